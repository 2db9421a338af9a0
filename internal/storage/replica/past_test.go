package replica

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/fs/volume"
	"scstore/internal/storage/replica/transfer"
	"scstore/internal/testkit"
)

// visit is a random history in which host B reads positions of a volume in any order, whatever it has of it.
type visit struct {
	w         *world
	random    *rand.Rand
	a, b      *testHost
	writes    uint64
	now       map[uint64]uint64
	snapshots []shownAt
	readers   []reading
}

type shownAt struct {
	at     scstore.Position
	blocks map[uint64]uint64
}

type reading struct {
	device Device
	blocks map[uint64]uint64
}

// visitedBlocks are few, so that positions share some and differ in others. They lie in three different MiBs.
var visitedBlocks = []uint64{1, 2, 3, 300, 301, 700}

func (v *visit) write() {
	block := visitedBlocks[v.random.IntN(len(visitedBlocks))]
	v.writes++
	v.now[block] = v.writes
	v.a.write(vol, map[uint64]uint64{block: v.writes})
}

func (v *visit) snapshot() {
	v.write()
	at := v.w.snapshot(v.a, vol, fmt.Sprint("s", len(v.snapshots)))
	v.snapshots = append(v.snapshots, shownAt{at, maps.Clone(v.now)})
	v.write()
}

func (v *visit) anySnapshot() shownAt { return v.snapshots[v.random.IntN(len(v.snapshots))] }

func (v *visit) keep(d Device, err error, blocks map[uint64]uint64) {
	v.w.t.Helper()
	if err != nil {
		v.w.t.Fatal(err)
	}
	v.readers = append(v.readers, reading{d, maps.Clone(blocks)})
}

func (v *visit) openNewest() {
	d, err := v.b.set.OpenNewest(v.w.t.Context(), vol)
	v.keep(d, err, v.now)
}

func (v *visit) openClone() {
	base := v.anySnapshot()
	v.writes++
	id := scstore.VolumeID{8, byte(v.writes)}
	op := meta.CreateVolume{ID: id, SizeBytes: smallBlocks * scstore.BlockSize, Base: vol, BasePosition: base.at, CreatedAtMs: 1}
	v.w.createOn("A", op)
	d, err := v.b.set.OpenNewest(v.w.t.Context(), id)
	v.keep(d, err, base.blocks)
}

func (v *visit) openSnapshot() {
	s := v.anySnapshot()
	d, err := v.b.set.OpenAt(v.w.t.Context(), vol, s.at)
	v.keep(d, err, s.blocks)
}

// finishRead reads all blocks of one reader, and ends it.
func (v *visit) finishRead() {
	if len(v.readers) == 0 {
		return
	}
	i := v.random.IntN(len(v.readers))
	r := v.readers[i]
	v.readers = append(v.readers[:i], v.readers[i+1:]...)
	if r.device.Revoked().Err() == nil {
		v.b.same(r.device, r.blocks)
	}
	r.device.Release()
}

func (v *visit) finishReads() {
	for len(v.readers) > 0 {
		v.finishRead()
	}
}

func (v *visit) restart() {
	v.finishReads()
	v.b.close()
	v.b.resume()
	time.Sleep(time.Second)
}

func (v *visit) moveThereAndBack() {
	v.w.move("A", "B", vol)
	v.b.shows(vol, v.now)
	time.Sleep(5 * time.Second)
	v.w.move("B", "A", vol)
	time.Sleep(5 * time.Second)
}

// placeLazily checks that a lazy copy shows the newest position, also without its owner's word.
func (v *visit) placeLazily() {
	v.w.t.Log("place a lazy copy")
	v.w.placeIn(meta.ModeLazy, vol, "A", "B")
	v.a.seal(vol)
	time.Sleep(10 * time.Second)
	v.b.shows(vol, v.now)
}

// placeWhole checks that a copy which counts as complete needs no other host.
func (v *visit) placeWhole() {
	v.w.t.Log("place a complete copy")
	v.w.place(vol, "A", "B")
	v.finishRead() // while the maps are being filled
	v.a.seal(vol)
	v.w.eventually("B has no complete copy", func() (all bool) {
		at, head := v.b.copyAt(vol, "B")
		all = at == head
		v.b.view(func(st *meta.State) {
			for _, s := range v.snapshots {
				all = all && len(st.CompleteHolders(vol, s.at)) == 2
			}
		})
		return all
	})
	v.w.cut("A", "B")
	defer v.w.heal("A", "B")
	v.b.shows(vol, v.now)
	for _, s := range v.snapshots {
		d, err := v.b.set.OpenAt(v.w.t.Context(), vol, s.at)
		if err != nil {
			v.w.t.Fatal(err)
		}
		v.b.same(d, s.blocks)
		d.Release()
	}
}

func (v *visit) walk() {
	steps := []struct {
		name string
		do   func()
	}{
		{"write", v.write}, {"snapshot", v.snapshot}, {"open the newest", v.openNewest}, {"open the newest", v.openNewest},
		{"open a clone", v.openClone}, {"open a snapshot", v.openSnapshot}, {"open a snapshot", v.openSnapshot},
		{"finish a read", v.finishRead}, {"finish a read", v.finishRead}, {"restart", v.restart}, {"move", v.moveThereAndBack},
		{"wait", func() { time.Sleep(5 * time.Second) }},
	}
	for range 10 {
		next := steps[v.random.IntN(len(steps))]
		v.w.t.Log(next.name)
		next.do()
	}
}

func TestReaders_SeeTheirPositionsInAnyOrder(t *testing.T) {
	for n := range uint64(testkit.Cases(6, 100)) {
		seed := testkit.Seed(t) + n
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			inVirtualTime(t, 2, func(t *testing.T, w *world) {
				v := &visit{w: w, random: rand.New(rand.NewPCG(seed, 1)), a: w.hosts["A"], b: w.hosts["B"], now: map[uint64]uint64{}}
				v.a.createSmall(vol)
				v.snapshot()
				v.snapshot()
				v.walk()
				if seed%2 == 0 {
					v.placeLazily()
					v.walk()
					v.placeLazily()
				}
				v.placeWhole()
				v.finishReads()
			})
		})
	}
}

// A host that is short of space reads blocks without storing them, so nothing else would notice those of another position.
func TestReaders_FetchAtTheirOwnPositionWhileAnOlderMapIsFilled(t *testing.T) {
	inVirtualTime(t, 2, func(t *testing.T, w *world) {
		a, b := w.hosts["A"], w.hosts["B"]
		a.createSmall(vol)
		a.write(vol, map[uint64]uint64{1: 1, 700: 2})
		older := w.snapshot(a, vol, "older")
		a.write(vol, map[uint64]uint64{700: 3})
		newer := w.snapshot(a, vol, "newer")
		for _, at := range []scstore.Position{older, newer} {
			d, err := b.set.OpenAt(t.Context(), vol, at)
			if err != nil {
				t.Fatal(err)
			}
			defer d.Release()
		}
		r := b.set.replica(vol)
		r.mu.Lock()
		r.facts.Partial = older // as when a placement begins to fill the snapshots, the oldest first
		r.mu.Unlock()
		got := make([]byte, scstore.BlockSize)
		missing := &volume.MissingError{Extents: []scstore.Extent{{First: 700, Count: 1}}}
		err := r.fetchMissing(missing, newer, func(target transfer.Target) error {
			return b.set.fetcher.Read(t.Context(), target, missing.Extents, transfer.NewBuffer(got, 700*scstore.BlockSize))
		})
		if err != nil || !bytes.Equal(got, content(3)) {
			t.Errorf("the reader of the newer snapshot gets other bytes, or an error: %v", err)
		}
	})
}

func TestOpenAt_WithoutACopySaysWhichHostDoesNotAnswer(t *testing.T) {
	inVirtualTime(t, 2, func(t *testing.T, w *world) {
		a, b := w.hosts["A"], w.hosts["B"]
		a.createSmall(vol)
		blocks := map[uint64]uint64{1: 1}
		a.write(vol, blocks)
		at := w.snapshot(a, vol, "s")
		w.cut("A", "B")
		if _, err := b.set.OpenAt(t.Context(), vol, at); !errors.Is(err, scstore.ErrAbsent) || !strings.Contains(err.Error(), "host A") {
			t.Errorf("open while the owner is cut off: %v", err)
		}
		w.heal("A", "B")
		d, err := b.set.OpenAt(t.Context(), vol, at)
		if err != nil {
			t.Fatal(err)
		}
		defer d.Release()
		b.same(d, blocks)
	})
}
