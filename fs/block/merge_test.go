package block

import (
	"errors"
	"testing"

	"scstore"
	"scstore/fs/block/disk/crashdisk"
)

// The size of a merge is only estimated, so its very last pages may find no segment.
func TestMerge_FailsIfItsLastPagesFindNoSpace(t *testing.T) {
	s := openTest(t, crashdisk.New(crashdisk.Options{Seed: 1, CapacityBytes: 16 << 20}), &memoryIndex{})
	defer s.abandon()
	tab := mustCreate(t, s, CreateOptions{ID: testID(1), SizeBytes: scstore.BlockSize})
	writeVersion(t, tab, 0, 1)
	if err := s.Checkpoint(); err != nil {
		t.Fatal(err)
	}
	s.ckptMu.Lock()
	defer s.ckptMu.Unlock()
	s.capture = &capture{tables: []rootTable{{no: tab.no}}}
	d := s.newDraft()
	for err := error(nil); err == nil; {
		_, err = s.appendPages(record{kind: recordMapPage}, make([]byte, scstore.BlockSize))
	}
	if err := d.finish(d.merge(d.layout.rebase(0, 1))); !errors.Is(err, scstore.ErrNoSpace) {
		t.Errorf("got %v, want %v", err, scstore.ErrNoSpace)
	}
	s.capture = nil
}
