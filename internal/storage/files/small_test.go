package files

import (
	"errors"
	"fmt"
	"testing"
	"testing/synctest"

	"scstore/fs/fusefs"
)

// TestSmallFiles_ShareEntries: programs that write many small files do not wait for an entry of the log for each,
// and neither does the host afterwards.
func TestSmallFiles_ShareEntries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const files = 200
		w := newWorld(t)
		fs := w.start(t)
		owner := uint32(7)
		for i := range files {
			id := makeFile(t, fs, fmt.Sprint("f", i))
			f := open(t, fs, id, true)
			_, err := fs.Set(t.Context(), id, fusefs.Change{UID: &owner}) // as cp -p and tar do
			check(t, errors.Join(err, f.WriteAt(t.Context(), make([]byte, 4096), 0), f.Close()))
		}
		if w.entries.Load() > 0 || w.made.Load() > 0 {
			t.Errorf("%d files wait for %d entries and %d volumes", files, w.entries.Load(), w.made.Load())
		}
		fs.settling.Wait()
		if w.entries.Load() > 1 || w.made.Load() != files {
			t.Errorf("%d files took %d entries of their own, want 1, and %d volumes", files, w.entries.Load(), w.made.Load())
		}
	})
}

// TestSmallFiles_AJournalNeedsNothing: a database makes a journal for each transaction, syncs it and removes it.
// The log gets nothing of that, and there is no volume.
func TestSmallFiles_AJournalNeedsNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		fs := w.start(t)
		owner := uint32(0)
		for range 20 {
			id := makeFile(t, fs, "journal")
			f := open(t, fs, id, true)
			_, err := fs.Set(t.Context(), id, fusefs.Change{UID: &owner})
			check(t, errors.Join(err, f.WriteAt(t.Context(), make([]byte, 512), 0), f.Sync(t.Context()), fs.Sync(t.Context())))
			check(t, errors.Join(f.Close(), fs.Remove(t.Context(), fs.Root(), "journal", false)))
		}
		fs.settling.Wait()
		if w.entries.Load() > 0 || len(w.changes) > 0 || w.made.Load() > 0 || len(w.marks(t)) > 0 || len(fs.mine) > 0 {
			t.Errorf("20 journals took %d entries with %d changes, and %d volumes; left behind: %d marks, %d expected changes",
				w.entries.Load(), len(w.changes), w.made.Load(), len(w.marks(t)), len(fs.mine))
		}
	})
}
