package files

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/fs/file"
	"scstore/fs/fusefs"
	"scstore/internal/base/retry"
	"scstore/internal/storage/sums"
)

// startPatience is how long the start of a mount waits for a majority.
const startPatience = time.Second

// A mark is a file whose name is an id. It means that the file with this id is being
// written on this host, so its inode may have an old length (I2). The mark is empty, or has
// the first bytes of a new file (stage).

func markPath(dir string, id fusefs.ID) string { return filepath.Join(dir, id.String()) }

func (fs *FS) markPath(id fusefs.ID) string { return markPath(fs.o.Dir, id) }

// mark makes the mark of a file, unless it has one. Precondition: c.turn is held.
func (c *content) mark() error {
	if c.marked.Load() {
		return nil
	}
	if c.fs.spares.take(c.fs.markPath(c.id)) {
		c.marks.Add(1)
		c.marked.Store(true)
		return nil
	}
	f, err := os.OpenFile(c.fs.markPath(c.id), os.O_CREATE|os.O_WRONLY, 0o600)
	if err != nil {
		return fmt.Errorf("mark a file that is written: %w", err)
	}
	c.marks.Add(1)
	c.marked.Store(true)
	return f.Close()
}

// saveTime saves the time of the first change under a mark, and of each one on the stage. A write within the length does not do
// that by itself, so after a crash the file would look unchanged. If it fails, the next Sync or Close tries again.
func (c *content) saveTime(f *file.File) {
	marks := c.marks.Load()
	if first := c.dated.Swap(marks) != marks; first || c.staging.Load() != nil {
		_ = f.Save()
	}
}

func (fs *FS) unmark(id fusefs.ID) error {
	if err := fs.sums.Forget(fs.markPath(id)); err != nil {
		return err
	}
	return fs.spares.give(fs.markPath(id))
}

// Check verifies the synced files in the folder of the marks. The folder must not be in use.
// Errors: ErrCorrupt, with a hint.
func Check(dir string) error {
	synced, err := sums.Open(dir)
	if err != nil {
		return err
	}
	return synced.Check(func(f *os.File) bool {
		if new(fusefs.ID).UnmarshalText([]byte(filepath.Base(f.Name()))) != nil {
			return true // a journal
		}
		_, staged, _ := file.ReadTrailer(stage{f: f}) // the first block changes with each write, and has no sum
		return staged
	})
}

// syncMark makes the mark durable, and that it is empty.
func (c *content) syncMark() error {
	paths, marks := []string{c.fs.o.Dir}, c.marks.Load()+1 // the last use may have removed a mark
	if c.synced.Load() == marks {
		return nil
	}
	if c.emptied.Load() {
		paths = []string{c.fs.markPath(c.id), c.fs.o.Dir}
	}
	for _, path := range paths {
		if err := syncPath(path); err != nil && !errors.Is(err, os.ErrNotExist) { // the folder knows of a removal
			return fmt.Errorf("sync the mark of a file: %w", err)
		}
	}
	c.emptied.Store(false)
	c.synced.Store(marks)
	return nil
}

func syncPath(path string) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	return errors.Join(f.Sync(), f.Close())
}

// wrote writes the length and the time of a file's content to its inode, if that still exists.
// changedNs is the time of the latest change.
func (fs *FS) wrote(ctx context.Context, id fusefs.ID, t file.Trailer, changedNs int64) error {
	inode, err := fs.o.Catalog.Inode(id)
	changedNs = max(changedNs, inode.CtimeNs)
	switch {
	case err != nil:
	case t.MtimeNs <= changedNs:
		err = fs.o.Catalog.Wrote(ctx, meta.Written{ID: id, SizeBytes: t.Length, MtimeNs: t.MtimeNs})
	default: // a program has set a time in the future, at which nothing changed
		set := meta.SetAttr{ID: id, Set: timesOfContent, SizeBytes: t.Length, MtimeNs: t.MtimeNs, AtNs: changedNs}
		_, err = fs.o.Catalog.SetAttr(ctx, set)
	}
	if errors.Is(err, scstore.ErrNotFound) {
		return nil
	}
	return err
}

// recover updates the inodes of files that the last process left open. Without a majority it does so
// later: until this host knows all names, a file that it does not know is no removed one.
func (fs *FS) recover(ctx context.Context) error {
	if err := os.MkdirAll(fs.o.Dir, 0o700); err != nil {
		return err
	}
	if err := errors.Join(fs.spares.clear(), fs.o.Catalog.OpenDrafts(fs.life, fs.o.Dir)); err != nil {
		return err
	}
	fs.sums = fs.o.Catalog.Sums()
	list, err := os.ReadDir(fs.o.Dir)
	if err != nil {
		return err
	}
	var marked []fusefs.ID
	for _, mark := range list {
		var id fusefs.ID
		switch name, diverged := strings.CutSuffix(mark.Name(), divergedSuffix); {
		case id.UnmarshalText([]byte(name)) != nil:
		case diverged:
			fs.lasting.Go(func() { fs.keepDiverged(fs.life, id) })
		default:
			marked = append(marked, id)
		}
	}
	again := func(ctx context.Context) (err error) {
		marked, err = fs.recoverAll(ctx, marked)
		return err
	}
	if err := again(retry.Begin(ctx, startPatience, nil)); err != nil {
		fs.o.Logger.Warn("the lengths of some files may be old until there is a quorum", "files", len(marked), "err", err)
		fs.settling.Go(func() { _ = persist(fs.life, func(error) bool { return true }, again) }) // fails if this process ends: the next one goes on
	}
	return nil
}

// recoverAll returns the files that have to be tried again, and why.
func (fs *FS) recoverAll(ctx context.Context, marked []fusefs.ID) (left []fusefs.ID, why error) {
	if len(marked) == 0 {
		return nil, nil
	}
	unknown := fs.o.Catalog.CatchUp(ctx)
	for _, id := range marked {
		err := fs.recoverOne(ctx, id, unknown)
		if _, gone := fs.o.Catalog.Inode(id); unknown == nil && errors.Is(gone, scstore.ErrNotFound) {
			err = fs.unmark(id)
		}
		if err != nil {
			left, why = append(left, id), err
		}
	}
	return left, why
}

// recoverOne updates one inode with the length of its content, or creates missing content. unknown is why
// this host may not know yet who owns the file.
func (fs *FS) recoverOne(ctx context.Context, id fusefs.ID, unknown error) error {
	c, err := fs.join(id)
	if err != nil {
		return err
	}
	if err = c.prepare(ctx, false, false); err == nil && c.staging.Load() == nil {
		if err = unknown; err == nil {
			err = fs.recoverAttributes(ctx, id)
		}
	}
	return errors.Join(err, c.leave(err == nil))
}

// resume reports whether the last process was writing the file. If its content was still on the stage,
// resume continues with that. Precondition: c.turn is held.
func (c *content) resume() (written bool, err error) {
	s, err := c.fs.stageOf(c.id)
	if errors.Is(err, os.ErrNotExist) {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	t, staged, err := file.ReadTrailer(s)
	if err != nil || !staged {
		return true, errors.Join(err, s.f.Close())
	}
	set, err := c.fs.savedAttributes(c.id)
	if err != nil {
		return true, errors.Join(err, s.f.Close())
	}
	f, err := file.Open(s)
	if err != nil {
		return true, errors.Join(err, s.f.Close())
	}
	c.marked.Store(true)
	c.durable.Store(true) // the last process may have synced it
	c.attributes.Store(set)
	c.sawChange(t.MtimeNs)
	if set != nil {
		c.sawChange(set.AtNs)
	}
	state := newStaging(c.fs.o.Catalog.Alone())
	state.resumed = true
	return true, c.begin(s, f, state, func() {})
}
