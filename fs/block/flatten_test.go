package block

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"

	"scstore"
	"scstore/fs/block/disk/crashdisk"
	"scstore/internal/testkit"
)

// The tables of a family: an image, a clone of it, and a larger clone of a mark of that.
var imageID, middleID, cloneID = testID(1), testID(2), testID(3)

const (
	familyBlocks = 96
	// remoteVersion stands for a remote block in a content.
	remoteVersion = ^uint64(0)
)

// beginning marks the empty clone.
var beginning = goldenTag(100)

// versions has the version of each block: 0 for zeros.
type versions [familyBlocks]uint64

// versionsOf reads a view through its bases, as package volume does.
func versionsOf(top Reader, bases []*Base) (got versions, err error) {
	chain := []Reader{top}
	for _, b := range bases {
		chain = append(chain, b)
	}
	p, want := make([]byte, scstore.BlockSize), make([]byte, scstore.BlockSize)
	for block := range uint64(familyBlocks) {
		for _, r := range chain {
			if int64(block)*scstore.BlockSize >= r.SizeBytes() {
				break
			}
			gaps, _, err := r.ReadBlocks(scstore.BlockIndex(block), p, nil, false)
			switch {
			case err != nil:
				return got, err
			case len(gaps) == 0:
				got[block] = uint64(p[14])<<8 | uint64(p[15])
				if fillBlock(want, block, got[block]); !bytes.Equal(p, want) {
					return got, fmt.Errorf("block %d has other bytes than any that were written to it", block)
				}
			case gaps[0].State == scstore.PieceAbsent:
				continue
			case gaps[0].State == scstore.PieceRemote:
				got[block] = remoteVersion
			}
			break
		}
	}
	return got, nil
}

// family is a store with a clone, and what the clone must show.
type family struct {
	t     *testing.T
	rng   *rand.Rand
	d     *crashdisk.Disk
	index *syncedIndex
	store *Store
	clone *Table
	marks map[scstore.Tag]versions

	version uint64
	mu      sync.Mutex
	synced  versions // the head at the last sync
	head    versions // with the write in progress
}

func (f *family) must(err error) {
	f.t.Helper()
	if err != nil {
		f.t.Fatal(err)
	}
}

func (f *family) open() {
	f.t.Helper()
	var err error
	f.store, err = Open(f.t.Context(), Options{FS: f.d, SegmentSlots: testSlots, ReserveBytes: 1 << 20, MapMemoryBytes: 1 << 20, index: f.index})
	f.must(err)
	f.clone, _ = f.store.Table(cloneID) // a new store has none
}

// change writes, zeroes or, in a base, marks as remote some blocks of a table, durably.
func (f *family) change(t *Table) {
	f.t.Helper()
	blocks := uint64(t.SizeBytes()) / scstore.BlockSize
	first := f.rng.Uint64N(blocks)
	e, kind := scstore.Extent{First: scstore.BlockIndex(first), Count: min(1+f.rng.Uint64N(9), blocks-first)}, f.rng.IntN(8)
	f.version++
	version, do := f.version, func() error {
		p := make([]byte, e.Count*scstore.BlockSize)
		for i := range e.Count {
			fillBlock(p[i*scstore.BlockSize:][:scstore.BlockSize], first+i, f.version)
		}
		return t.WriteBlocks(e.First, p)
	}
	switch {
	case kind < 2:
		version, do = 0, func() error { return t.ZeroBlocks(e, true) }
	case kind == 2 && t.id != cloneID:
		version, do = remoteVersion, func() error { return t.MarkRemote([]scstore.Extent{e}, scstore.Tag{}) }
	}
	f.mu.Lock()
	for i := range e.Count {
		f.head[first+i] = version
	}
	f.mu.Unlock()
	f.must(errors.Join(do(), f.store.Sync()))
	f.mu.Lock()
	f.synced = f.head
	f.mu.Unlock()
}

func newFamily(t *testing.T, seed uint64) *family {
	f := &family{t: t, rng: rand.New(rand.NewPCG(seed, 1)), d: crashdisk.New(crashdisk.Options{Seed: seed}), index: &syncedIndex{}, marks: map[scstore.Tag]versions{}}
	f.open()
	changes := func(tab *Table, n int) {
		for range n {
			f.change(tab)
		}
	}
	image := mustCreate(t, f.store, CreateOptions{ID: imageID, SizeBytes: (familyBlocks - 16) * scstore.BlockSize})
	changes(image, 30)
	f.must(image.Freeze())
	middle := mustCreate(t, f.store, CreateOptions{ID: middleID, SizeBytes: (familyBlocks - 8) * scstore.BlockSize, Base: imageID})
	changes(middle, 6)
	f.must(middle.Mark(goldenTag(1)))
	based := f.head
	changes(middle, 6) // which the clone must not show
	f.head, f.synced = based, based
	f.clone = mustCreate(t, f.store, CreateOptions{ID: cloneID, SizeBytes: familyBlocks * scstore.BlockSize, Base: middleID, BaseMark: goldenTag(1)})
	f.must(f.clone.Mark(beginning))
	for n := range byte(f.rng.IntN(4)) {
		changes(f.clone, f.rng.IntN(5))
		f.must(f.clone.Mark(goldenTag(n + 1)))
		f.marks[goldenTag(n+1)] = f.head
		if f.rng.IntN(2) == 0 {
			f.must(f.store.Checkpoint())
		}
	}
	changes(f.clone, 3)
	return f
}

// verify compares the head and all marks with the model. A block of the head may be as at the last sync.
func (f *family) verify(when string) {
	f.t.Helper()
	got, err := versionsOf(f.clone, f.clone.Bases(f.clone))
	f.must(err)
	for i := range got {
		if got[i] != f.head[i] && got[i] != f.synced[i] {
			f.t.Fatalf("%s: block %d has version %d, want %d or %d", when, i, got[i], f.synced[i], f.head[i])
		}
	}
	f.head, f.synced = got, got
	for tag, want := range f.marks {
		pin, err := f.clone.At(tag)
		f.must(err)
		got, err := versionsOf(pin, f.clone.Bases(pin))
		if pin.Release(); err != nil || got != want {
			f.t.Fatalf("%s: mark %s shows %v, %v; want %v", when, tag, got, err, want)
		}
	}
}

// flatten frees the clone and deletes its bases. meanwhile runs before each part is copied.
func (f *family) flatten(meanwhile func()) {
	f.t.Helper()
	flat, err := f.clone.Flatten(beginning)
	f.must(err)
	defer flat.Release()
	f.must(flat.Copy(f.t.Context(), func(int64) error { meanwhile(); return nil }))
	if stored, remote, err := flat.Left(f.t.Context()); stored+remote != 0 || err != nil {
		f.t.Fatalf("%d and %d bytes are left after the copy, %v", stored, remote, err)
	}
	f.must(flat.Detach())
	for _, id := range []scstore.VolumeID{middleID, imageID} {
		if err := f.store.Delete(id); !errors.Is(err, scstore.ErrNotFound) {
			f.must(err)
		}
	}
	_, err = f.store.GC(f.t.Context())
	f.must(err)
}

// changes returns the differences between neighbouring marks.
func (f *family) changes() (all [][]scstore.Extent) {
	for n := 1; n < len(f.marks); n++ {
		list, err := f.clone.Changed(f.t.Context(), goldenTag(byte(n)), goldenTag(byte(n+1)), 0, familyBlocks)
		f.must(err)
		all = append(all, list)
	}
	return all
}

// cutPower collects what power cuts at random operations would leave.
func (f *family) cutPower(seed uint64) (stop func() []*family) {
	var cuts []*family
	rng := rand.New(rand.NewPCG(seed, 2))
	f.d.Fail(func(crashdisk.Op) error {
		f.mu.Lock()
		defer f.mu.Unlock()
		if rng.IntN(25) == 0 {
			index := f.index.copy()
			cuts = append(cuts, &family{t: f.t, index: index, d: f.d.Crash(rng), marks: maps.Clone(f.marks), synced: f.synced, head: f.head})
		}
		return nil
	})
	return func() []*family {
		f.d.Fail(nil)
		f.mu.Lock()
		defer f.mu.Unlock()
		return cuts
	}
}

func TestFlatten_KeepsEveryViewThroughWritesAndPowerCuts(t *testing.T) {
	attached, detached, first := 0, 0, testkit.Seed(t)
	for n := range testkit.Cases(12, 300) {
		seed := first + uint64(n)
		f := newFamily(t, seed)
		before, stop := f.changes(), f.cutPower(seed)
		f.flatten(func() {
			switch f.change(f.clone); f.rng.IntN(12) {
			case 0:
				f.must(f.store.Checkpoint())
			case 1:
				_, err := f.store.GC(t.Context())
				f.must(err)
			}
		})
		cuts := append(stop(), &family{t: t, index: f.index.copy(), d: f.d.Kill(), marks: f.marks, synced: f.synced, head: f.head})
		f.verify(fmt.Sprint("seed ", seed))
		if after := f.changes(); !slices.EqualFunc(before, after, slices.Equal) {
			t.Fatalf("seed %d: the marks differed in %v, and now in %v", seed, before, after)
		}
		f.store.abandon()
		for i, cut := range cuts {
			cut.open()
			if cut.clone.Base() != nil {
				attached++
			} else {
				detached++
			}
			cut.verify(fmt.Sprintf("seed %d, after cut %d", seed, i))
			cut.flatten(func() {})
			cut.verify(fmt.Sprintf("seed %d, flattened after cut %d", seed, i))
			cut.store.abandon()
		}
	}
	if attached == 0 || detached == 0 {
		t.Errorf("%d cuts left the base attached and %d detached, want some of both", attached, detached)
	}
}

func TestFlatten_ReadersThatWereOpenOutliveTheBases(t *testing.T) {
	f := newFamily(t, 1)
	defer f.store.abandon()
	pin, err := f.clone.Pin()
	f.must(err)
	defer pin.Release()
	want, bases := f.head, f.clone.Bases(pin)
	// This reader has found every block absent that was so before the copy, and asks the base only now.
	late := &staleReader{Reader: pin}
	for block := range scstore.BlockIndex(familyBlocks) {
		pieces, err := pin.Status(scstore.Extent{First: block, Count: 1}, nil)
		f.must(err)
		late.absent[block] = pieces[0].State == scstore.PieceAbsent
	}
	f.flatten(func() { f.change(f.clone) })
	for _, top := range []Reader{pin, late} {
		if got, err := versionsOf(top, bases); err != nil || got != want {
			t.Errorf("%T shows %v, %v; want %v", top, got, err, want)
		}
	}
}

// staleReader reports blocks as absent that were so earlier.
type staleReader struct {
	Reader
	absent [familyBlocks]bool
}

func (r *staleReader) ReadBlocks(first scstore.BlockIndex, p []byte, gaps []scstore.Piece, now bool) ([]scstore.Piece, bool, error) {
	if r.absent[first] {
		return append(gaps, scstore.Piece{First: first, Count: 1, State: scstore.PieceAbsent}), true, nil
	}
	return r.Reader.ReadBlocks(first, p, gaps, now)
}

func TestFlatten_RacesWithAGuest(t *testing.T) {
	for seed := range uint64(20) {
		f := newFamily(t, seed)
		flat, err := f.clone.Flatten(beginning)
		f.must(err)
		copied := make(chan error, 1)
		go func() { copied <- flat.Copy(t.Context(), func(int64) error { return nil }) }()
		for f.change(f.clone); len(copied) == 0; {
			f.change(f.clone)
		}
		f.must(errors.Join(<-copied, flat.Detach()))
		flat.Release()
		f.verify(fmt.Sprint("seed ", seed))
		f.store.abandon()
	}
}

func TestFlatten_ARollbackShowsTheCopiedBlocks(t *testing.T) {
	f := newFamily(t, 3)
	defer f.store.abandon()
	f.must(f.clone.Mark(goldenTag(9)))
	want := f.head
	f.flatten(func() { f.change(f.clone) })
	f.must(f.clone.Rollback(goldenTag(9)))
	f.head, f.synced = want, want
	f.verify("after the rollback")
	_, err := f.store.GC(t.Context())
	f.must(err)
	f.verify("after a merge")
	f.marks[beginning] = versions{} // else it would keep every copied block for ever
	f.verify("at the beginning")
}

func TestFlatten_KeepsTheBaseUntilEveryViewHasItsBlocks(t *testing.T) {
	f := newFamily(t, 2)
	defer f.store.abandon()
	flat, err := f.clone.Flatten(beginning)
	f.must(err)
	defer flat.Release()
	ctx, cancel := context.WithCancel(t.Context())
	if err := flat.Copy(ctx, func(int64) error { cancel(); return nil }); !errors.Is(err, context.Canceled) {
		t.Errorf("an interrupted copy: %v, want %v", err, context.Canceled)
	}
	if err := flat.Detach(); !errors.Is(err, scstore.ErrInvalid) {
		t.Errorf("detach after it: %v, want %v", err, scstore.ErrInvalid)
	}
	f.must(flat.Copy(t.Context(), func(int64) error { return nil }))
	older, err := f.clone.At(beginning)
	f.must(err)
	defer older.Release()
	if err := flat.Detach(); !errors.Is(err, scstore.ErrBusy) {
		t.Errorf("detach while an older view is read: %v, want %v", err, scstore.ErrBusy)
	}
	if err := f.store.Delete(middleID); !errors.Is(err, scstore.ErrBusy) {
		t.Errorf("delete the base: %v, want %v", err, scstore.ErrBusy)
	}
}
