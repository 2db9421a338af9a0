package bench

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"
)

// prepare brings a target into the state that a metric measures: warm, cold or empty. It returns the target to measure,
// and a function to call afterwards.
func (r *run) prepare(ctx context.Context, m metric, t *target, o LoadOptions) (_ *target, done func() error, err error) {
	switch {
	case m.empty:
		return r.emptyExport(ctx, t)
	case m.cold && t.Kind != KindLimit:
		err = dropCache(t.files)
	case o.ReadPercent == 100:
		err = warm(ctx, t, o)
	}
	return t, func() error { return nil }, err
}

// warm reads the working set once, so that reads are served from memory for every target.
func warm(ctx context.Context, t *target, o LoadOptions) error {
	all := LoadOptions{
		URL: o.URL, ReadPercent: 100, BlockBytes: fillUnit, Sequential: true, QueueDepth: 4,
		OffsetBytes: o.OffsetBytes, WorkingSetBytes: o.WorkingSetBytes, Ops: o.WorkingSetBytes / fillUnit,
	}
	if t.image != nil {
		_, err := qemuJobFor(t, all).run(ctx)
		return err
	}
	_, err := Load(ctx, all)
	return err
}

// emptyExport returns a target like t whose export was never written.
func (r *run) emptyExport(ctx context.Context, t *target) (_ *target, remove func() error, err error) {
	r.empties++
	name, size := fmt.Sprint("empty", r.empties), r.o.ReadSetBytes
	if t.isBuild() {
		empty := *t
		empty.url, err = t.volume(ctx, name, size)
		return &empty, func() error { return discard(ctx, empty.url, size) }, err
	}
	dir, runDir := filepath.Join(r.dir, name), filepath.Join(r.runDir, name)
	if err := errors.Join(os.Mkdir(dir, 0o700), os.Mkdir(runDir, 0o700)); err != nil {
		return nil, nil, fmt.Errorf("make the directories of an empty export: %w", err)
	}
	var empty *target
	if t.Kind == KindLocal {
		empty, err = startLocal(ctx, t.Name, dir, size)
	} else {
		empty, err = startPeer(ctx, t.Name, dir, runDir, size)
	}
	return empty, func() error { return errors.Join(empty.stop(), os.RemoveAll(dir)) }, err
}

// discard frees the blocks of an export.
func discard(ctx context.Context, url string, sizeBytes int64) error {
	c, err := dial(ctx, url, 1)
	if err != nil {
		return err
	}
	return errors.Join(c.Trim(ctx, 0, sizeBytes, 0), c.Close())
}

// dropCache removes the pages of a file, or of all files in a folder, from memory, and those of no other file.
func dropCache(path string) error {
	return filepath.WalkDir(path, func(path string, e fs.DirEntry, err error) error {
		if err == nil && e.Type().IsRegular() {
			var f *os.File
			if f, err = os.Open(path); err == nil {
				err = errors.Join(f.Sync(), unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED), f.Close())
			}
		}
		if errors.Is(err, fs.ErrNotExist) { // the server has removed it meanwhile
			return nil
		}
		return err
	})
}
