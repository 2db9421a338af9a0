package block

import (
	"slices"
	"testing"

	"scstore"
	"scstore/fs/block/disk/crashdisk"
)

func TestWritten_ListsEachWriteOnceAndKeepsNothing(t *testing.T) {
	s := openTest(t, crashdisk.New(crashdisk.Options{Seed: 1}), &memoryIndex{})
	defer s.Close()
	mustCreate(t, s, CreateOptions{ID: testID(1), SizeBytes: 64 * scstore.BlockSize})
	tab := mustCreate(t, s, CreateOptions{ID: testID(2), SizeBytes: 64 * scstore.BlockSize})
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	take := func(want ...scstore.Extent) {
		t.Helper()
		if got := s.WrittenTables(); !slices.Equal(got, []*Table{tab}) {
			t.Fatalf("%d tables are listed", len(got))
		}
		w, err := tab.TakeWritten()
		check(err)
		if got, err := w.Extents(t.Context(), 0, 10); err != nil || !slices.Equal(got, want) || s.AnyWritten() {
			t.Errorf("got %v, %v, want %v; still listed: %v", got, err, want, s.AnyWritten())
		}
	}
	writeVersion(t, tab, 1, 1)
	writeVersion(t, tab, 2, 1)
	check(s.PutNote(testID(1), []byte("a note is no volume")))
	take(scstore.Extent{First: 1, Count: 2})

	writeVersion(t, tab, 2, 2)
	writeVersion(t, tab, 7, 1)
	check(s.Checkpoint())
	check(tab.ZeroBlocks(scstore.Extent{First: 7, Count: 1}, true))
	take(scstore.Extent{First: 2, Count: 1})
	if len(tab.pinned()) > 0 {
		t.Errorf("generations %v are pinned", tab.pinned())
	}

	end := tab.Unnoted()
	writeVersion(t, tab, 3, 1)
	if end(); s.AnyWritten() {
		t.Error("a write that should not count is listed")
	}
	tab.NoteAll()
	take(scstore.Extent{First: 1, Count: 3})

	writeVersion(t, tab, 4, 1)
	if check(s.Delete(tab.ID())); s.AnyWritten() {
		t.Error("a deleted table is listed")
	}
}

func TestWritten_IncludesWhatFlatteningHasCopied(t *testing.T) {
	f := newFamily(t, 1)
	defer f.store.abandon()
	for _, tab := range f.store.WrittenTables() {
		tab.DropWritten()
	}
	if f.flatten(func() {}); len(f.store.WrittenTables()) != 1 {
		t.Errorf("%d tables are listed", len(f.store.WrittenTables()))
	}
}
