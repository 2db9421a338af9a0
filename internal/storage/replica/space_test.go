package replica

import (
	"bytes"
	"os"
	"testing"

	"scstore"
	"scstore/consensus/meta"
	"scstore/fs/block"
	"scstore/fs/block/disk"
)

// smallDisk is a folder that says that the file system below it is small. The store asks
// before it makes a file.
type smallDisk struct {
	disk.FS
	dir      string
	capacity uint64
	foreign  uint64 // further bytes of the file system, which other programs have filled
}

// indexSpace stays free on a small disk. Unlike a real host's reserve, it is too small for the store to borrow from.
const indexSpace = block.OpenBytes

func (d *smallDisk) Usage() (disk.Usage, error) {
	entries, err := os.ReadDir(d.dir)
	used := uint64(0)
	for _, e := range entries {
		if info, err := e.Info(); err == nil { // else it has just gone
			used += uint64(info.Size())
		}
	}
	free := d.capacity - min(d.capacity, used)
	return disk.Usage{TotalBytes: d.capacity + d.foreign, FreeBytes: free}, err
}

// newSmallWorld makes hosts A and B, of which B has a disk of so many bytes beside what
// its index takes.
func newSmallWorld(t *testing.T, capacity uint64) *world {
	w := newWorld(t, "A", "B")
	b := w.hosts["B"]
	b.close()
	b.capacity = capacity + indexSpace
	b.dir = t.TempDir()
	b.open()
	return w
}

// lacks returns what a host lacks for a volume's copy; 0 for nothing.
func (h *testHost) lacks(id scstore.VolumeID) int64 {
	for _, l := range h.set.Lacking() {
		if l.ID == id {
			return l.LacksBytes
		}
	}
	return 0
}

// gone reports whether nothing of a volume is at a host, nor said to be.
func (h *testHost) gone(id scstore.VolumeID) bool {
	_, err := h.blocks.Table(id)
	said := false
	h.view(func(st *meta.State) {
		for _, m := range st.Replicas(id) {
			said = said || m.Disk == h.disk
		}
	})
	return err != nil && !said
}

const mib = 1 << 20

//test:slow
func TestSpace_CopyThatDoesNotFitGivesBackAndBeginsAgain(t *testing.T) {
	t.Parallel()
	for name, help := range map[string]func(w *world, id scstore.VolumeID){
		"what is not needed is discarded at the owner": func(w *world, id scstore.VolumeID) {
			d := w.hosts["A"].device(id)
			if err := d.Discard(4*mib, d.Size()-4*mib); err != nil {
				w.t.Fatal(err)
			}
			w.hosts["A"].seal(id)
		},
		"another copy is not wanted here any more": func(w *world, _ scstore.VolumeID) {
			for _, v := range w.placed(w.hosts["B"]) {
				if size := w.size(v); size == 48*mib {
					w.place(v, "A")
				}
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			w := newSmallWorld(t, 100*mib)
			a, b := w.hosts["A"], w.hosts["B"]
			other := w.create("A", 48*mib)
			a.fill(other, 1)
			at := a.seal(other)
			w.place(other, "A", "B")
			w.eventually("the first copy is there", func() bool { return b.claims(other, at) })

			big := w.create("A", 64*mib)
			a.fill(big, 2)
			a.seal(big)
			w.place(big, "A", "B")
			w.eventually("it is said to lack space", func() bool { return b.lacks(big) > 0 })

			small := w.create("A", 8*mib, "A", "B")
			data := a.fill(small, 3)
			at = a.seal(small)
			w.eventually("another copy comes nevertheless", func() bool { return b.claims(small, at) })
			if got := b.read(small); !bytes.Equal(got, data) {
				t.Error("the small copy differs")
			}

			help(w, big)
			want := a.read(big)
			w.eventually("the copy has begun again and is there", func() bool {
				var head scstore.Position
				a.view(func(st *meta.State) { rec, _ := st.Get(big); head = rec.Head })
				return b.holds(big, head) && b.lacks(big) == 0
			})
			if got := b.read(big); !bytes.Equal(got, want) {
				t.Error("the copy differs")
			}
		})
	}
}

// A copy has no space for its next position beside the present one, most of which the owner does not
// need any more: it gives up the present one.
//
//test:slow
func TestSpace_CopyGoesOnWhenOnlyItsOldContentIsInTheWay(t *testing.T) {
	t.Parallel()
	for name, change := range map[string]func(d Device) error{
		"trimmed": func(d Device) error {
			p := randomBytes(40*mib, 2)
			for off := 0; off < len(p); off += mib {
				if err := d.WriteAt(p[off:off+mib], int64(60*mib+off)); err != nil {
					return err
				}
			}
			return nil
		},
		"written again": func(d Device) error {
			p := randomBytes(50*mib, 3)
			for off := 0; off < len(p); off += mib {
				if err := d.WriteAt(p[off:off+mib], int64(off)); err != nil {
					return err
				}
			}
			return nil
		},
	} {
		t.Run(name, func(t *testing.T) {
			w := newSmallWorld(t, 84*mib)
			a, b := w.hosts["A"], w.hosts["B"]
			id := w.create("A", 100*mib, "A", "B")
			d := a.device(id)
			p := randomBytes(60*mib, 1)
			for off := 0; off < len(p); off += mib {
				if err := d.WriteAt(p[off:off+mib], int64(off)); err != nil {
					t.Fatal(err)
				}
			}
			at := a.seal(id)
			w.eventually("the copy is there", func() bool { return b.claims(id, at) })
			if err := change(d); err != nil {
				t.Fatal(err)
			}
			if name == "trimmed" {
				a.seal(id)
				w.eventually("it is said to lack space", func() bool { return b.lacks(id) > 0 })
				if err := d.Discard(0, 55*mib); err != nil {
					t.Fatal(err)
				}
			}
			want, at := a.read(id), a.seal(id)
			w.eventually("the copy is at the head", func() bool { return b.claims(id, at) && b.lacks(id) == 0 })
			if got := b.read(id); !bytes.Equal(got, want) {
				t.Error("the copy differs")
			}
		})
	}
}

func TestSpace_CopyThatDoesNotFitIsForgottenWhenItIsNotWanted(t *testing.T) {
	t.Parallel()
	w := newSmallWorld(t, 32*mib)
	a, b := w.hosts["A"], w.hosts["B"]
	id := w.create("A", 48*mib)
	a.fill(id, 1)
	a.seal(id)
	w.place(id, "A", "B")
	w.eventually("it is said to lack space", func() bool { return b.lacks(id) > 0 })
	b.restart()
	w.eventually("it is said again after a restart", func() bool { return b.lacks(id) > 0 })
	w.place(id, "A")
	w.eventually("nothing of it is left", func() bool { return b.gone(id) && b.lacks(id) == 0 })
}

// A site that is full again and again gives back all that it staged, each time: the twentieth
// copy has the space of the first.
//
//test:slow
func TestSpace_FullAndFreeAgainAndAgain(t *testing.T) {
	t.Parallel()
	w := newSmallWorld(t, 20*mib)
	a, b := w.hosts["A"], w.hosts["B"]
	small := w.create("A", 2*mib, "A", "B")
	for round := range fullRounds {
		id := w.create("A", 24*mib)
		a.fill(id, uint64(round))
		a.seal(id)
		w.place(id, "A", "B")
		w.eventually("it is said to lack space", func() bool { return b.lacks(id) > 0 })
		data := a.fill(small, uint64(100+round))
		at := a.seal(small)
		w.eventually("another copy goes on", func() bool { return b.claims(small, at) })
		if got := b.read(small); !bytes.Equal(got, data) {
			t.Fatalf("round %d: the other copy differs", round)
		}
		if round%2 == 0 {
			d := a.device(id)
			if err := d.Discard(4*mib, d.Size()-4*mib); err != nil {
				t.Fatal(err)
			}
			at := a.seal(id)
			w.eventually("what is left of it comes", func() bool { return b.claims(id, at) })
		}
		w.place(id, "A")
		w.eventually("nothing of it is left", func() bool { return b.gone(id) && b.lacks(id) == 0 })
	}
}

func TestSpace_SiteThatIsDroppedFreesItsCopy(t *testing.T) {
	t.Parallel()
	w := newWorld(t, "A", "B", "C")
	a, b := w.hosts["A"], w.hosts["B"]
	id := w.create("A", 4*mib, "A", "B")
	data := a.fill(id, 1)
	at := a.seal(id)
	w.eventually("the copy is there", func() bool { return b.claims(id, at) })
	reader := b.device(id)

	w.cut("A", "C") // and C gets it from nobody
	w.cut("B", "C")
	w.place(id, "A", "C")
	b.set.reviewer.wakeUp()
	w.eventually("its host says that nobody wants it", func() bool {
		r, _ := b.set.lookup(id)
		r.mu.Lock()
		defer r.mu.Unlock()
		return r.readers.Count() == 1
	})
	if b.gone(id) {
		t.Error("a copy that is read, and the last but one, is gone")
	}
	if got := readDevice(t, reader); !bytes.Equal(got, data) {
		t.Error("what is read differs")
	}
	reader.Release()
	other := w.create("A", 4*mib, "A", "B") // B reviews what it has until this is there
	a.fill(other, 2)
	next := a.seal(other)
	w.eventually("another copy is there", func() bool { return b.claims(other, next) })
	if got := b.read(id); !bytes.Equal(got, data) {
		t.Error("the last copy but one, which the placement still needs, differs or is gone")
	}
	w.heal("A", "C")
	w.heal("B", "C")
	w.eventually("C has it, and B nothing any more", func() bool { return w.hosts["C"].claims(id, at) && b.gone(id) })

	w.place(id, "A", "B", "C")
	w.eventually("it comes back when it is wanted again", func() bool { return b.claims(id, at) })
	if got := b.read(id); !bytes.Equal(got, data) {
		t.Error("the copy that came back differs")
	}
}

func TestSpace_LastCompleteCopyStaysWhateverThePlacement(t *testing.T) {
	t.Parallel()
	w := newWorld(t, "A", "B")
	a, b := w.hosts["A"], w.hosts["B"]
	id := w.create("A", 4*mib, "A", "B")
	data := a.fill(id, 1)
	if _, err := a.set.Snapshot(t.Context(), id, "s", nil); err != nil {
		t.Fatal(err)
	}
	at := a.seal(id)
	w.eventually("the copy is there", func() bool { return b.claims(id, at) })
	stopped := stopFill(b.set)
	w.handOver(id, "A", "B") // B writes; A has what it wrote
	w.place(id, "B")
	stopped()
	w.eventually("the old owner frees its copy once the new one has all", func() bool { return a.gone(id) })
	if got := b.read(id); !bytes.Equal(got, data) {
		t.Error("the last copy differs")
	}
}

// placed returns the volumes that a host has a table of.
func (w *world) placed(h *testHost) (list []scstore.VolumeID) {
	for _, t := range h.blocks.Tables() {
		list = append(list, t.ID)
	}
	return list
}

// size returns a volume's.
func (w *world) size(id scstore.VolumeID) (size int64) {
	w.hosts["A"].view(func(st *meta.State) { rec, _ := st.Get(id); size = rec.SizeBytes })
	return size
}
