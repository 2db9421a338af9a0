package block

import (
	"errors"
	"slices"
	"syscall"
	"testing"

	"scstore"
	"scstore/fs/block/disk/crashdisk"
)

// newLost makes a store that a process left without closing it: block 1 was written before
// a checkpoint, block 2 flushed after it.
func newLost(t *testing.T) (*crashdisk.Disk, *memoryIndex) {
	t.Helper()
	d, index := crashdisk.New(crashdisk.Options{Seed: 1}), &memoryIndex{}
	s := openTest(t, d, index)
	tab := mustCreate(t, s, CreateOptions{ID: testID(1), SizeBytes: 64 * scstore.BlockSize})
	writeVersion(t, tab, 1, 1)
	if err := s.Checkpoint(); err != nil {
		t.Fatal(err)
	}
	writeVersion(t, tab, 2, 2)
	if err := s.Sync(); err != nil {
		t.Fatal(err)
	}
	s.abandon()
	return d.Kill(), index
}

func wantLost(t *testing.T, d *crashdisk.Disk, index *memoryIndex) *Store {
	t.Helper()
	s, tab := reopen(t, d, index)
	wantVersion(t, tab, 1, 1)
	wantVersion(t, tab, 2, 2)
	return s
}

// tryOpen opens a copy of the index with the disk.
func tryOpen(t *testing.T, d *crashdisk.Disk, index *memoryIndex, change func(*Options)) error {
	t.Helper()
	pointer := *index
	o := Options{FS: d, SegmentSlots: testSlots, ReserveBytes: 1 << 20, MapMemoryBytes: 1 << 20, index: &pointer}
	if change != nil {
		change(&o)
	}
	s, err := Open(t.Context(), o)
	if err == nil {
		s.abandon()
	}
	return err
}

// resize cuts a file and returns its former content.
func resize(t *testing.T, d *crashdisk.Disk, name string, size int64) []byte {
	t.Helper()
	f, err := d.Open(name)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	was, err := f.Size()
	if err != nil {
		t.Fatal(err)
	}
	content := make([]byte, was)
	if err := errors.Join(readFull(f, content, 0), f.Truncate(size)); err != nil {
		t.Fatal(err)
	}
	return content
}

func TestOpen_SegmentThatIsCutShortIsKeptAndNamed(t *testing.T) {
	d, index := newLost(t)
	names, err := d.List()
	if err != nil {
		t.Fatal(err)
	}
	refused := 0
	for _, name := range names {
		if _, ok := parseSegmentName(name); !ok {
			continue
		}
		content := resize(t, d, name, scstore.BlockSize*3/2)
		err := tryOpen(t, d.Kill(), index, nil)
		if err != nil {
			refused++
			if _, hint := errors.AsType[*scstore.HintError](err); !errors.Is(err, scstore.ErrCorrupt) || !hint {
				t.Errorf("%s cut short: %v", name, err)
			}
		}
		f, err := d.Open(name)
		if err != nil {
			t.Fatalf("%s is gone: %v", name, err)
		}
		if _, err := f.WriteAt(content, 0); err != nil {
			t.Fatal(err)
		}
		if err := f.Close(); err != nil {
			t.Fatal(err)
		}
	}
	if refused < 2 {
		t.Errorf("%d segments were missed, want those of the log and of the map", refused)
	}
	wantLost(t, d, index)
}

func TestOpen_SuperblockIsMadeAnewFromTheSegments(t *testing.T) {
	for what, damage := range map[string]func(d *crashdisk.Disk) error{
		"missing": func(d *crashdisk.Disk) error { return d.Remove(superName) },
		"flipped": func(d *crashdisk.Disk) error { return d.FlipBit(superName, 9, 6) },
		"cut":     func(d *crashdisk.Disk) error { resize(t, d, superName, 100); return nil },
		"older": func(d *crashdisk.Disk) error {
			b, err := readSuperblock(d)
			b.incarnation = 1
			return errors.Join(err, writeSuperblock(d, b))
		},
	} {
		d, index := newLost(t)
		wantLost(t, d, index).abandon()
		was, err := readSuperblock(d)
		if err != nil {
			t.Fatal(err)
		}
		if err := damage(d); err != nil {
			t.Fatal(err)
		}
		if id, err := Identify(d); err != nil || id != was.id {
			t.Errorf("%s: identified as %v, %v", what, id, err)
		}
		if s := wantLost(t, d, index); s.id != was.id || s.incarnation <= was.incarnation {
			t.Errorf("%s: store %v in incarnation %d after %v in %d", what, s.id, s.incarnation, was.id, was.incarnation)
		}
	}
}

func TestOpen_FilesThatAreGoneOrAnothersAreRefused(t *testing.T) {
	d, index := newLost(t)
	names, err := d.List()
	if err != nil {
		t.Fatal(err)
	}
	err = tryOpen(t, d.Kill(), index, func(o *Options) { o.StoreID = scstore.StoreID{9} })
	if !errors.Is(err, scstore.ErrInvalid) {
		t.Errorf("the segments of another store: %v", err)
	}
	b, err := readSuperblock(d)
	if err != nil {
		t.Fatal(err)
	}
	b.id[0]++
	other := d.Kill()
	if err := writeSuperblock(other, b); err != nil {
		t.Fatal(err)
	}
	b.id[0]--
	err = tryOpen(t, other, index, func(o *Options) { o.StoreID = b.id })
	if !errors.Is(err, scstore.ErrInvalid) {
		t.Errorf("the superblock of another store: %v", err)
	}
	for _, name := range slices.DeleteFunc(names, func(name string) bool { return name == superName }) {
		if err := d.Remove(name); err != nil {
			t.Fatal(err)
		}
	}
	if err := d.Remove(superName); err != nil {
		t.Fatal(err)
	}
	if err := tryOpen(t, d, index, func(o *Options) { o.MustExist = true }); !errors.Is(err, scstore.ErrCorrupt) {
		t.Errorf("a store whose files are gone: %v", err)
	}
}

// TestOpen_WhatTheSystemRefusesIsNoDamage fails each read and each open of a file in turn:
// the store is not opened, nothing is called corrupt, and nothing is cut off.
//
//test:slow
func TestOpen_WhatTheSystemRefusesIsNoDamage(t *testing.T) {
	d, index := newLost(t)
	for _, errno := range []syscall.Errno{syscall.EIO, syscall.EMFILE} {
		for n := 1; ; n++ {
			if n > 10000 {
				t.Fatal("the opening never ends")
			}
			try := d.Kill()
			reads, failed := 0, false
			try.Fail(func(op crashdisk.Op) error {
				if op.Kind != crashdisk.Read && op.Kind != crashdisk.Open && op.Kind != crashdisk.List {
					return nil
				}
				if reads++; reads == n {
					failed = true
					return errno
				}
				return nil
			})
			err := tryOpen(t, try, index, nil)
			if !failed {
				break
			}
			if !errors.Is(err, errno) || errors.Is(err, scstore.ErrCorrupt) {
				t.Fatalf("call %d fails with %v: got %v", n, errno, err)
			}
			try.Fail(nil)
			pointer := *index
			wantLost(t, try.Kill(), &pointer).abandon()
		}
	}
}

// A store that was opened fewer times than recorded elsewhere is too old. It is refused at
// every attempt.
func TestOpen_RefusesAStoreThatIsOlderThanWhatIsKnown(t *testing.T) {
	d, index := newLost(t)
	s, err := Open(t.Context(), Options{FS: d, SegmentSlots: testSlots, ReserveBytes: 1 << 20, MapMemoryBytes: 1 << 20, index: index})
	if err != nil {
		t.Fatal(err)
	}
	known := s.Stats().Incarnation
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	for range 3 {
		err := tryOpen(t, d.Kill(), index, func(o *Options) { o.Incarnation, o.OlderHint = known+1, "put it back" })
		if hint, ok := errors.AsType[*scstore.HintError](err); !errors.Is(err, scstore.ErrCorrupt) || !ok || hint.Hint != "put it back" {
			t.Fatalf("a store that is older than what is known: %v", err)
		}
	}
	if err := tryOpen(t, d.Kill(), index, func(o *Options) { o.Incarnation = known }); err != nil {
		t.Fatal(err)
	}
}
