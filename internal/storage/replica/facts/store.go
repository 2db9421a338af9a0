package facts

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"

	"scstore"
	"scstore/consensus/meta"
	"scstore/fs/block"
	"scstore/fs/block/disk"
	"scstore/internal/storage/replica/core"
)

// Notes is the store whose log has the first copy. Package block documents the errors.
type Notes interface {
	PutNote(id scstore.VolumeID, text []byte) error // durable when it returns
	DropNote(id scstore.VolumeID) error
	Notes(ctx context.Context) ([]block.Note, error)
	Tables() []block.TableInfo
}

// Store keeps the facts of one host's volumes. Calls for one volume must not overlap.
type Store struct {
	Disk   meta.DiskID // of the host
	Files  disk.FS     // a folder for the second copy
	Notes  Notes
	Logger *slog.Logger
	// Equal says that the files are known to be the same as the notes. Recall reads the file of a
	// volume only if its note can't be used.
	Equal bool
}

// Save writes the facts with the next generation.
//
// Durability: they are on stable storage when it returns. Errors: those of the disk. After an error
// the next start finds either the old facts or the new ones.
func (k *Store) Save(f *core.Facts) error {
	text, err := SaveNote(f, k.Notes.PutNote)
	empty := f.Creating && f.Fence == 0 && len(f.Holds) == 0 // a new volume has nothing to lose yet
	if err != nil || empty {
		return err
	}
	return k.SaveFile(f.ID, text)
}

// SaveNote is the first half of Save. It hands the next generation of the facts to put, and returns their text.
func SaveNote(f *core.Facts, put func(scstore.VolumeID, []byte) error) (text []byte, err error) {
	f.Generation++
	if text, err = Encode(f); err == nil {
		err = put(f.ID, text)
	}
	if err != nil {
		return nil, fmt.Errorf("write the facts of volume %s: %w", f.ID, err)
	}
	return text, nil
}

// SaveFile is the second half of Save. The note with this text must be durable, so that the file is never newer.
func (k *Store) SaveFile(id scstore.VolumeID, text []byte) error {
	if err := writeFile(k.Files, id, text); err != nil {
		return fmt.Errorf("write the facts of volume %s: %w", id, err)
	}
	return nil
}

// Forget removes both copies, durably. It removes the file first. If a power loss restored that
// file after the volume was created again under the same id, it would seem newer than the new note.
func (k *Store) Forget(id scstore.VolumeID) error {
	err := remove(k.Files, FileName(id))
	if err == nil {
		err = k.Files.SyncDir()
	}
	if err != nil {
		return fmt.Errorf("forget the facts of volume %s: %w", id, err)
	}
	return k.Notes.DropNote(id)
}

// Recalled has the facts of a volume, as a start found them.
type Recalled struct {
	Facts   core.Facts
	Doubt   error // not nil: neither copy is valid
	Rewrite bool  // both copies have to be written again
}

// Recall returns the facts of all volumes. It also repairs files if the log has a better copy.
// Errors: ErrVersion for facts of another format; those of the disk.
func (k *Store) Recall(ctx context.Context) (map[scstore.VolumeID]Recalled, error) {
	list, others, err := recall(ctx, k.Files, k.Disk, k.Notes, k.Equal)
	if err != nil {
		return nil, err
	}
	if len(others) > 0 {
		k.Logger.Warn("the directory of facts holds files that are not scstore's; they are left alone", "files", others)
	}
	known, branches := map[scstore.VolumeID]Recalled{}, map[scstore.VolumeID]bool{}
	for _, c := range list {
		for _, err := range []error{c.noteErr, c.fileErr} {
			if errors.Is(err, scstore.ErrVersion) {
				return nil, scstore.Hint(fmt.Errorf("facts of volume %s: %w", c.id, err),
					"use the version of scstore that wrote this directory")
			}
		}
		got := c.settle()
		k.mend(c, got)
		if got.known {
			known[c.id] = got.Recalled
		}
		for _, l := range got.Facts.Left {
			branches[l.Branch] = true
		}
	}
	for id := range branches { // a branch gets its facts last; without them it is created again
		if got := known[id]; got.Doubt != nil && got.Facts.ID.IsZero() {
			delete(known, id)
		}
	}
	return known, nil
}

// Generation returns the highest generation in both copies of a volume's facts, 0 for none.
func (k *Store) Generation(ctx context.Context, id scstore.VolumeID) (uint64, error) {
	list, _, err := recall(ctx, k.Files, k.Disk, k.Notes, false)
	i := slices.IndexFunc(list, func(c record) bool { return c.id == id })
	if i < 0 {
		return 0, err
	}
	return max(list[i].note.Generation, list[i].file.Generation), err
}

// mend replaces a file by the newer copy in the log. An error is only logged: the note is enough.
func (k *Store) mend(c record, got settled) {
	var err error
	if got.aside {
		k.Logger.Warn("a file of facts can't be used, and is kept aside", "volume", c.id, "why", c.fileErr)
		if err = setAside(k.Files, c.id); err == nil {
			err = k.Files.SyncDir() // for good, as in Forget
		}
	}
	if err == nil && got.stale {
		var b []byte
		if b, err = Encode(&got.Facts); err == nil {
			err = writeFile(k.Files, c.id, b)
		}
	}
	if err != nil {
		k.Logger.Warn("a file of facts could not be written anew; the log has the facts", "volume", c.id, "err", err)
	}
}
