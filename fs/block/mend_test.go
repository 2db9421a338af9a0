package block

import (
	"errors"
	"testing"

	"scstore"
	"scstore/fs/block/disk/crashdisk"
)

func TestMend_TakesOnlyTheVersionThatWasStored(t *testing.T) {
	d, index := crashdisk.New(crashdisk.Options{Seed: 1}), &memoryIndex{}
	s := openTest(t, d, index)
	t.Cleanup(s.abandon)
	tab := mustCreate(t, s, CreateOptions{ID: testID(1), SizeBytes: 64 * scstore.BlockSize})
	writeVersion(t, tab, 7, 1)
	writeVersion(t, tab, 7, 2)
	if err := s.Sync(); err != nil {
		t.Fatal(err)
	}
	g, headers := lastGroups(t, s)
	last := headers[len(headers)-1]
	if err := d.FlipBit(g.name, int64(last.slot+last.dataSlots)*scstore.BlockSize+99, 3); err != nil {
		t.Fatal(err)
	}
	p := make([]byte, scstore.BlockSize)
	for _, version := range []uint64{1, 3, 2} {
		_, _, err := tab.ReadBlocks(7, p, nil, false)
		damaged, ok := errors.AsType[*DamagedError](err)
		if !ok {
			t.Fatalf("before version %d is offered: got %v", version, err)
		}
		fillBlock(p, 7, version)
		if ok, err := s.Mend(damaged.Damage, p); err != nil || ok != (version == 2) {
			t.Fatalf("version %d: got %v, %v", version, ok, err)
		}
	}
	wantVersion(t, tab, 7, 2)
	if left := s.Damage(); len(left) > 0 {
		t.Errorf("still listed: %v", left)
	}
}
