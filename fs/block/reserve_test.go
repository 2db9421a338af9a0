package block

import (
	"bytes"
	"errors"
	"sync"
	"testing"

	"scstore"
	"scstore/fs/block/disk/crashdisk"
)

// brimful is a store whose only table has taken all the space that guests may have.
type brimful struct {
	store *Store
	table *Table
	next  scstore.BlockIndex // the first block that was refused
}

func fillToTheBrim(t *testing.T, reserveBytes uint64) *brimful {
	t.Helper()
	d := crashdisk.New(crashdisk.Options{CapacityBytes: int64(reserveBytes) + 16<<20})
	s, err := Open(t.Context(), Options{FS: d, SegmentSlots: testSlots, ReserveBytes: reserveBytes, index: &syncedIndex{}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(s.abandon)
	b := &brimful{store: s, table: mustCreate(t, s, CreateOptions{ID: testID(1), SizeBytes: 1 << 30})}
	for ; ; b.next++ {
		err := writeOneBlock(b.table, b.next)
		if errors.Is(err, scstore.ErrNoSpace) {
			return b
		}
		if err != nil {
			t.Fatal(err)
		}
	}
}

func writeOneBlock(table *Table, at scstore.BlockIndex) error {
	return table.WriteBlocks(at, bytes.Repeat([]byte{1}, scstore.BlockSize))
}

// useReservedSegments appends blocks that stay alive, with the rights of records that free space, until done says so.
func (b *brimful) useReservedSegments(t *testing.T, done func() bool) {
	t.Helper()
	for ; !done(); b.next++ {
		r := record{kind: recordData, table: b.table.no, first: uint64(b.next), count: 1}
		if err := b.store.appendIf(nil, b.table, r, bytes.Repeat([]byte{1}, scstore.BlockSize), reserveCleaner); err != nil {
			t.Fatal(err)
		}
	}
}

func (b *brimful) logIsReserved() bool {
	b.store.pool.mu.Lock()
	defer b.store.pool.mu.Unlock()
	return b.store.pool.logIsReserved
}

func (b *brimful) mustBeFreed(t *testing.T) {
	t.Helper()
	if err := b.store.Delete(b.table.ID()); err != nil {
		t.Fatalf("remove the table that fills the store: %v", err)
	}
	other := mustCreate(t, b.store, CreateOptions{ID: testID(2), SizeBytes: 1 << 30})
	for at := range scstore.BlockIndex(4 * testSlots) {
		if err := writeOneBlock(other, at); err != nil {
			t.Fatalf("write after the removal: %v", err)
		}
	}
}

// Each writer that is refused makes the pool look for space again. The others must not take that for space.
func TestFull_WritersThatRetryLeaveTheReservedSegment(t *testing.T) {
	b := fillToTheBrim(t, 1<<20) // too little to borrow from
	b.useReservedSegments(t, b.logIsReserved)
	var writers sync.WaitGroup
	for writer := range scstore.BlockIndex(8) {
		writers.Go(func() {
			for n := range scstore.BlockIndex(500) {
				if err := writeOneBlock(b.table, b.next+1000*writer+n); !errors.Is(err, scstore.ErrNoSpace) {
					t.Errorf("a write to the full store returns %v", err)
					return
				}
			}
		})
	}
	writers.Wait()
	b.mustBeFreed(t)
}

func TestFull_RecordsThatFreeSpaceBorrowFromTheReserve(t *testing.T) {
	b := fillToTheBrim(t, MinReserveBytes)
	beyondAllSpares := b.next + scstore.BlockIndex(b.store.pool.available()*testSlots)
	b.useReservedSegments(t, func() bool { return b.next == beyondAllSpares })
	b.mustBeFreed(t)
}
