package replica

import (
	"bytes"
	"errors"
	"strings"
	"testing"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/storage/replica/core"
	"scstore/internal/storage/replica/transfer"
	"scstore/propagate/quicnet"
)

// mapAt returns the position of a map that a disk has, by the log.
func (h *testHost) mapAt(id scstore.VolumeID) (at scstore.Position) {
	h.view(func(st *meta.State) {
		for _, r := range st.Replicas(id) {
			if r.Disk == h.disk {
				at = r.Partial
			}
		}
	})
	return at
}

// knowsNewest waits until a host's lazy copy shows the head, and the log knows it.
func (w *world) knowsNewest(h *testHost, id scstore.VolumeID) {
	w.t.Helper()
	w.eventually("the lazy copy does not know the newest position", func() bool {
		_, head := h.copyAt(id, h.disk)
		return head != scstore.Position{} && h.mapAt(id) == head
	})
}

// remoteBlocks returns how many blocks the head of a host's copy lacks.
func (h *testHost) remoteBlocks(id scstore.VolumeID) uint64 {
	h.w.t.Helper()
	r := h.set.replica(id)
	r.mu.Lock()
	table := r.table
	r.mu.Unlock()
	if table == nil {
		h.w.t.Fatalf("%s has nothing of the volume", h.site)
	}
	list, err := table.RemoteIn(h.w.t.Context(), table.Blocks())
	if err != nil {
		h.w.t.Fatal(err)
	}
	return scstore.CountBlocks(list)
}

// lazyInfo returns what a host says of its lazy copy.
func (h *testHost) lazyInfo(id scstore.VolumeID) Lazy {
	h.w.t.Helper()
	i, err := h.set.Info(id)
	if err != nil || i.Lazy == nil {
		h.w.t.Fatalf("what %s says of its lazy copy: %+v, %v", h.site, i, err)
	}
	return *i.Lazy
}

// lazily is a world in which host a writes a volume that is placed lazily at b.
func lazily(w *world) (a, b *testHost, blocks map[uint64]uint64) {
	w.t.Helper()
	a, b = w.hosts["A"], w.hosts["B"]
	a.createSmall(vol)
	w.placeIn(meta.ModeLazy, vol, "A", "B")
	blocks = map[uint64]uint64{}
	for n := range uint64(smallBlocks) {
		blocks[n] = n + 1
	}
	a.write(vol, blocks)
	a.seal(vol)
	w.knowsNewest(b, vol)
	return a, b, blocks
}

// snapshot names a volume as it is now, and returns the position.
func (w *world) snapshot(owner *testHost, id scstore.VolumeID, name string) scstore.Position {
	w.t.Helper()
	at, err := owner.set.Snapshot(w.t.Context(), id, name, nil)
	if err != nil {
		w.t.Fatal(err)
	}
	return at
}

func TestLazy_ACopyKnowsWhatIsNewestAndFetchesWhatIsRead(t *testing.T) {
	inVirtualTime(t, 2, func(t *testing.T, w *world) {
		a, b, blocks := lazily(w)
		if n := b.remoteBlocks(vol); n != smallBlocks {
			t.Errorf("nobody read, and the copy lacks %d blocks of %d", n, smallBlocks)
		}
		b.shows(vol, map[uint64]uint64{5: 6, 900: 901})
		if n := b.remoteBlocks(vol); n != smallBlocks-2 {
			t.Errorf("two blocks were read, and the copy lacks %d of %d", n, smallBlocks)
		}
		if at, head := b.copyAt(vol, b.disk); at != (scstore.Position{}) || head == at {
			t.Errorf("the lazy copy counts as complete at %s", at)
		}
		_, head := a.copyAt(vol, a.disk)
		if got := b.lazyInfo(vol); got.Position != head || got.BehindFor != 0 || got.HereBytes != 2*scstore.BlockSize || got.MissingBytes != (smallBlocks-2)*scstore.BlockSize {
			t.Errorf("what is said of the copy: %+v", got)
		}
		newer := map[uint64]uint64{6: 60, 7: 0}
		a.write(vol, newer)
		a.seal(vol)
		w.knowsNewest(b, vol)
		w.cut("A", "B")
		b.shows(vol, map[uint64]uint64{5: 6, 900: 901}) // what did not change is here
		w.heal("A", "B")
		b.shows(vol, merged(blocks, newer))
		if n := b.remoteBlocks(vol); n != 0 {
			t.Errorf("all was read, and the copy lacks %d blocks", n)
		}
		w.cut("A", "B")
		b.shows(vol, merged(blocks, newer))
		if at, _ := b.copyAt(vol, b.disk); at != (scstore.Position{}) {
			t.Errorf("the lazy copy counts as complete at %s", at)
		}
	})
}

func TestLazy_AReaderKeepsItsPositionWhileTheCopyGoesOn(t *testing.T) {
	inVirtualTime(t, 2, func(t *testing.T, w *world) {
		a, b, blocks := lazily(w)
		old, err := b.set.Open(t.Context(), vol)
		if err != nil {
			t.Fatal(err)
		}
		now := blocks
		for n := range uint64(5) { // the history goes on, and so does the copy
			newer := map[uint64]uint64{10: 1000 + n, 20 + n: 2000 + n}
			a.write(vol, newer)
			now = merged(now, newer)
			a.seal(vol)
			w.knowsNewest(b, vol)
		}
		time.Sleep(3 * time.Minute) // longer than a lease
		b.shows(vol, now)
		b.same(old, blocks)
		old.Release()
		w.eventually("what nobody reads any more is kept", func() bool {
			kept := 0
			b.view(func(st *meta.State) { kept = len(st.Pins(vol)) })
			return kept == 0
		})
		w.eventually("marks stay", func() bool {
			r := a.set.replica(vol)
			r.mu.Lock()
			defer r.mu.Unlock()
			return len(r.table.Marks()) <= 2 // the beginning, the head
		})
		b.shows(vol, now)
	})
}

func TestLazy_TheNextPositionIsTheOneThatIsLeased(t *testing.T) {
	inVirtualTime(t, 2, func(t *testing.T, w *world) {
		a, b, _ := lazily(w)
		w.cut("A", "B") // no map comes
		a.write(vol, map[uint64]uint64{1: 10})
		a.seal(vol)
		var leased scstore.Position
		w.eventually("there is no lease on the head", func() bool {
			a.view(func(st *meta.State) {
				for _, pin := range st.Pins(vol) {
					if pin.Kind == meta.PinJump && pin.Disk == b.disk {
						leased = pin.Position
					}
				}
			})
			return leased != scstore.Position{}
		})
		a.write(vol, map[uint64]uint64{1: 11})
		a.seal(vol)
		r := b.set.replica(vol)
		r.mu.Lock()
		v, err := r.view()
		h := r.here()
		if got := core.NextMap(&v, &h); err != nil || got != leased {
			t.Errorf("the copy goes to %s, %v, and has a lease on %s", got, err, leased)
		}
		r.mu.Unlock()
		w.heal("A", "B")
		w.knowsNewest(b, vol)
		b.shows(vol, map[uint64]uint64{1: 11})
	})
}

func TestLazy_SnapshotsAreReadAndGoWhenTheyAreRemoved(t *testing.T) {
	inVirtualTime(t, 2, func(t *testing.T, w *world) {
		a, b := w.hosts["A"], w.hosts["B"]
		a.createSmall(vol)
		old := map[uint64]uint64{1: 1, 2: 2, 700: 3}
		a.write(vol, old)
		first := w.snapshot(a, vol, "first") // before it is placed
		w.placeIn(meta.ModeLazy, vol, "A", "B")
		a.write(vol, map[uint64]uint64{2: 20, 3: 30})
		second := w.snapshot(a, vol, "second")
		a.write(vol, map[uint64]uint64{1: 100, 2: 200, 3: 300, 700: 0})
		a.seal(vol)
		w.knowsNewest(b, vol)
		for at, want := range map[scstore.Position]map[uint64]uint64{first: merged(old, map[uint64]uint64{3: 0}), second: merged(old, map[uint64]uint64{2: 20, 3: 30})} {
			d, err := b.set.OpenAt(t.Context(), vol, at)
			if err != nil {
				t.Fatal(err)
			}
			b.same(d, want)
			d.Release()
		}
		b.shows(vol, map[uint64]uint64{1: 100, 2: 200, 3: 300, 700: 0})
		w.must(testGroup, meta.DeleteSnapshot{ID: vol, Name: "first"})
		r := b.set.replica(vol)
		w.eventually("the mark of a removed snapshot stays", func() bool { return !r.marked(first) })
		if !r.marked(second) {
			t.Error("the other snapshot has gone, too")
		}
		if _, err := b.set.OpenAt(t.Context(), vol, first); !errors.Is(err, scstore.ErrAbsent) {
			t.Errorf("the removed snapshot opens: %v", err)
		}
	})
}

func TestLazy_WithoutASourceAReadSaysWhichHostAndLaterItSucceeds(t *testing.T) {
	inVirtualTime(t, 2, func(t *testing.T, w *world) {
		a, b, _ := lazily(w)
		d, err := b.set.Open(t.Context(), vol)
		if err != nil {
			t.Fatal(err)
		}
		b.same(d, map[uint64]uint64{3: 4})
		a.close()
		_, err = d.ReadAt(make([]byte, scstore.BlockSize), 500*scstore.BlockSize, nil)
		if !errors.Is(err, scstore.ErrAbsent) || !strings.Contains(err.Error(), string(a.disk)) {
			t.Errorf("a block that nobody can send: %v", err)
		}
		b.same(d, map[uint64]uint64{3: 4})
		a.resume()
		b.same(d, map[uint64]uint64{500: 501})
		d.Release()
		a.close()
		d, err = b.set.Open(t.Context(), vol) // it opens although its source is down
		if err != nil {
			t.Fatal(err)
		}
		defer d.Release()
		time.AfterFunc(10*time.Second, a.resume)
		b.same(d, map[uint64]uint64{501: 502}) // a read waits for a source that comes back soon
	})
}

func TestLazy_ARestartedHostGoesOnWithWhatItHad(t *testing.T) {
	inVirtualTime(t, 2, func(t *testing.T, w *world) {
		a, b, blocks := lazily(w)
		b.shows(vol, map[uint64]uint64{5: 6})
		// Its next map is cut off in the middle.
		cut := false
		w.losing(func(from, _ meta.DiskID, kind quicnet.Kind) bool {
			cut = cut || from == b.disk && kind == quicnet.KindVolumes
			return cut
		})
		newer := map[uint64]uint64{6: 60}
		a.write(vol, newer)
		a.seal(vol)
		w.eventually("the copy asked for no map", func() bool { w.hooks.Lock(); defer w.hooks.Unlock(); return cut })
		b.close()
		a.write(vol, map[uint64]uint64{8: 80})
		a.seal(vol)
		b.resume()
		b.shows(vol, map[uint64]uint64{5: 6}) // at the old position, at once and without a source
		w.losing(nil)
		w.knowsNewest(b, vol)
		b.shows(vol, merged(blocks, newer, map[uint64]uint64{8: 80}))
	})
}

func TestLazy_BecomesACompleteCopyAndAMapAgain(t *testing.T) {
	inVirtualTime(t, 2, func(t *testing.T, w *world) {
		a, b := w.hosts["A"], w.hosts["B"]
		a.createSmall(vol)
		w.placeIn(meta.ModeLazy, vol, "A", "B")
		old := map[uint64]uint64{1: 1, 2: 2, 700: 3}
		a.write(vol, old)
		snap := w.snapshot(a, vol, "s")
		newer := map[uint64]uint64{2: 20, 3: 30}
		a.write(vol, newer)
		a.seal(vol)
		w.knowsNewest(b, vol)
		b.shows(vol, map[uint64]uint64{1: 1})
		w.placeIn(meta.ModeAsync, vol, "A", "B")
		w.eventually("the copy is not filled", func() bool {
			at, head := b.copyAt(vol, b.disk)
			claimed := false
			b.view(func(st *meta.State) { claimed = len(st.CompleteHolders(vol, snap)) == 2 })
			return at == head && claimed
		})
		w.cut("A", "B")
		b.shows(vol, merged(old, newer))
		d, err := b.set.OpenAt(t.Context(), vol, snap)
		if err != nil {
			t.Fatal(err)
		}
		b.same(d, old)
		d.Release()
		w.heal("A", "B")

		full, _ := b.copyAt(vol, b.disk)
		w.placeIn(meta.ModeLazy, vol, "A", "B")
		latest := map[uint64]uint64{4: 40, 700: 70}
		a.write(vol, latest)
		a.seal(vol)
		w.knowsNewest(b, vol)
		time.Sleep(time.Minute)
		if n := b.remoteBlocks(vol); n != 2 {
			t.Errorf("two blocks are newer, and the copy lacks %d", n)
		}
		if at, _ := b.copyAt(vol, b.disk); at != full {
			t.Errorf("the copy that was complete at %s counts at %s", full, at)
		}
		b.shows(vol, merged(old, newer, latest))
	})
}

func TestLazy_WhatWasReadAndBecameNewerIsFetchedUnasked(t *testing.T) {
	inVirtualTime(t, 2, func(t *testing.T, w *world) {
		a, b, blocks := lazily(w)
		b.shows(vol, map[uint64]uint64{5: 6, 6: 7})
		newer := map[uint64]uint64{5: 50, 6: 60, 7: 70, 900: 90}
		a.write(vol, newer)
		a.seal(vol)
		w.knowsNewest(b, vol)
		w.eventually("what was read before is not fetched", func() bool { return b.remoteBlocks(vol) == smallBlocks-2 })
		time.Sleep(time.Minute)
		if n := b.remoteBlocks(vol); n != smallBlocks-2 {
			t.Errorf("more was fetched than was read before: %d blocks are missing", n)
		}
		w.cut("A", "B")
		b.shows(vol, map[uint64]uint64{5: 50, 6: 60})
		w.heal("A", "B")
		b.shows(vol, merged(blocks, newer))
	})
}

func TestLazy_ACloneWhoseBaseIsElsewhere(t *testing.T) {
	inVirtualTime(t, 2, func(t *testing.T, w *world) {
		a, b := w.hosts["A"], w.hosts["B"]
		a.createSmall(vol)
		blocks := map[uint64]uint64{}
		for n := range uint64(smallBlocks) {
			blocks[n] = n + 1
		}
		a.write(vol, blocks)
		at := w.snapshot(a, vol, "golden")
		clone := scstore.VolumeID{8}
		op := meta.CreateVolume{ID: clone, SizeBytes: smallBlocks * scstore.BlockSize, Base: vol, BasePosition: at, CreatedAtMs: 1}
		if err := a.set.Create(t.Context(), testGroup, op); err != nil {
			t.Fatal(err)
		}
		w.placeIn(meta.ModeLazy, clone, "A", "B")
		own := map[uint64]uint64{3: 300}
		a.write(clone, own)
		a.seal(clone)
		w.knowsNewest(b, clone)
		b.shows(clone, map[uint64]uint64{3: 300, 4: 5})
		time.Sleep(time.Minute)
		if n := b.remoteBlocks(vol); n != smallBlocks-1 {
			t.Errorf("one block of the base was read, and it lacks %d of %d", n, smallBlocks)
		}
		b.shows(clone, merged(blocks, own))
		b.close()
		b.resume()
		w.cut("A", "B")
		b.shows(clone, merged(blocks, own))
		w.heal("A", "B")
		w.placeIn(meta.ModeAsync, clone, "A", "B")
		w.eventually("the clone is not complete with its base", func() bool {
			have, head := b.copyAt(clone, b.disk)
			base, _ := b.copyAt(vol, b.disk)
			return have == head && base == at
		})
	})
}

func TestLazy_AMoveToItFillsItAndTheFormerOwnerFollows(t *testing.T) {
	inVirtualTime(t, 2, func(t *testing.T, w *world) {
		a, b, blocks := lazily(w)
		b.shows(vol, map[uint64]uint64{5: 6})
		// A move that is taken back leaves the copy as it was.
		lost := true
		w.losing(func(_, _ meta.DiskID, kind quicnet.Kind) bool { return lost && kind == quicnet.KindRelease })
		w.refusing(func(_ meta.DiskID, op meta.Op) error {
			if _, ok := op.(meta.HandOff); ok {
				return scstore.ErrUnreachable
			}
			return nil
		})
		if _, err := a.set.Move(t.Context(), vol, b.disk, MoveOptions{}, nil); err == nil {
			t.Fatal("the move was not taken back")
		}
		w.losing(nil)
		w.refusing(nil)
		w.eventually("the copy is not what it was", func() bool {
			r := b.set.replica(vol)
			r.mu.Lock()
			ended := r.target == nil && r.writer.device == nil
			r.mu.Unlock()
			return ended && b.remoteBlocks(vol) == smallBlocks-1
		})
		b.shows(vol, map[uint64]uint64{5: 6})

		if _, err := a.set.Move(t.Context(), vol, b.disk, MoveOptions{WaitComplete: true}, nil); !errors.Is(err, scstore.ErrInvalid) {
			t.Errorf("a move that waits until a lazy copy is complete: %v", err)
		}
		w.moveTo(a, b)
		newer := map[uint64]uint64{6: 60, 7: 70}
		b.write(vol, newer)
		w.eventually("the new owner does not get all of it", func() bool { at, head := b.copyAt(vol, b.disk); return at == head && b.remoteBlocks(vol) == 0 })
		b.seal(vol)
		w.eventually("the former owner does not follow", func() bool {
			_, head := a.copyAt(vol, a.disk)
			return a.mapAt(vol) == head || func() bool { at, _ := a.copyAt(vol, a.disk); return at == head }()
		})
		a.shows(vol, merged(blocks, newer))
		w.cut("A", "B")
		b.shows(vol, merged(blocks, newer))
		a.shows(vol, merged(blocks, newer))
	})
}

func TestLazy_APromoteTakesItBackToTheFork(t *testing.T) {
	inVirtualTime(t, 3, func(t *testing.T, w *world) {
		a, b, c := w.hosts["A"], w.hosts["B"], w.hosts["C"]
		a.createSmall(vol)
		w.placeIn(meta.ModeAsync, vol, "A", "C")
		kept := map[uint64]uint64{1: 1, 2: 2}
		a.write(vol, kept)
		w.eventually("the copy is not complete", func() bool { at, head := c.copyAt(vol, c.disk); return at == head && head != scstore.Position{} })
		w.cut("A", "C")
		w.placeIn(meta.ModeLazy, vol, "A", "B", "C")
		a.write(vol, map[uint64]uint64{2: 20, 3: 30})
		a.seal(vol)
		w.knowsNewest(b, vol)
		b.shows(vol, map[uint64]uint64{2: 20})
		w.isolate(a, true)
		report, err := c.set.Promote(t.Context(), vol, c.disk, PromoteOptions{})
		if err != nil {
			t.Fatal(err)
		}
		if report.Epochs == 0 {
			t.Errorf("a map at another host is no copy, and the report says %+v", report)
		}
		newer := map[uint64]uint64{4: 40}
		w.eventually("the new owner does not write", func() bool { return c.tryWrite(vol, newer) == nil })
		c.seal(vol)
		w.knowsNewest(b, vol)
		b.shows(vol, merged(kept, newer, map[uint64]uint64{3: 0}))
	})
}

func TestLazy_ASiteThatIsNotWantedAnyMoreGivesItsMapBack(t *testing.T) {
	inVirtualTime(t, 2, func(t *testing.T, w *world) {
		_, b, _ := lazily(w)
		b.shows(vol, map[uint64]uint64{5: 6})
		w.placeIn(meta.ModeLazy, vol, "A")
		w.eventually("the map stays", func() bool { return !b.set.replica(vol).hasTable() && b.mapAt(vol) == scstore.Position{} })
		if _, err := b.set.Open(t.Context(), vol); !errors.Is(err, scstore.ErrAbsent) {
			t.Errorf("it opens: %v", err)
		}
		w.placeIn(meta.ModeLazy, vol, "A", "B")
		w.knowsNewest(b, vol)
		b.shows(vol, map[uint64]uint64{5: 6, 7: 8})
	})
}

func TestLazy_ReadsInOrderAreFetchedAhead(t *testing.T) {
	inVirtualTime(t, 2, func(t *testing.T, w *world) {
		_, b, blocks := lazily(w)
		d, err := b.set.Open(t.Context(), vol)
		if err != nil {
			t.Fatal(err)
		}
		defer d.Release()
		p := make([]byte, 64<<10)
		for off := int64(0); off < 1<<20; off += int64(len(p)) {
			if _, err := d.ReadAt(p, off, nil); err != nil {
				t.Fatal(err)
			}
			if n := uint64(off) / scstore.BlockSize; !bytes.Equal(p[:scstore.BlockSize], content(blocks[n])) {
				t.Fatalf("block %d differs", n)
			}
		}
		w.eventually("nothing comes ahead", func() bool { return b.remoteBlocks(vol) <= smallBlocks-2*transfer.SpanBlocks })
		time.Sleep(time.Minute)
		if n := b.remoteBlocks(vol); n < smallBlocks-2*transfer.SpanBlocks {
			t.Errorf("one MiB was read, and the copy lacks only %d blocks", n)
		}
	})
}
