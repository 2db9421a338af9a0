package replica

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/propagate/quicnet"
)

// lostOwner is a world in which the owner, host a, wrote what only it has.
type lostOwner struct {
	kept   map[uint64]uint64 // complete at b
	lost   map[uint64]uint64 // written after it: committed, then open
	at     scstore.Position  // of what b has
	head   scstore.Position
	epochs uint64
}

// loseOwner has a write what b gets, then what is committed and b does not get, then what
// is not committed; and cuts a off.
func loseOwner(w *world) (o lostOwner) {
	w.t.Helper()
	a, b := w.hosts["A"], w.hosts["B"]
	a.createSmall(vol, a, b)
	o.kept = map[uint64]uint64{0: 1, 5: 2, 900: 3}
	a.write(vol, o.kept)
	w.eventually("the copy is not complete", func() bool {
		at, head := a.copyAt(vol, b.disk)
		o.at = at
		return at == head && head != scstore.Position{}
	})
	w.losing(func(_, _ meta.DiskID, kind quicnet.Kind) bool { return kind == quicnet.KindVolumes })
	o.lost = map[uint64]uint64{5: 20, 6: 21}
	for n := range uint64(3) {
		a.write(vol, map[uint64]uint64{5: 20, 6: 21, 100 + n: n + 30})
		o.lost[100+n] = n + 30
		w.eventually("an epoch is not committed", func() bool { _, o.head = a.copyAt(vol, a.disk); return o.head.Epoch == o.at.Epoch+scstore.Epoch(n)+1 })
		time.Sleep(time.Second)
	}
	o.epochs = 3
	w.isolate(a, true)
	a.write(vol, map[uint64]uint64{200: 40})
	o.lost[200] = 40
	return o
}

func TestPromote_ReportsWhatIsLostAndTheOldOwnersBranchHoldsIt(t *testing.T) {
	inVirtualTime(t, 3, func(t *testing.T, w *world) {
		a, b, c := w.hosts["A"], w.hosts["B"], w.hosts["C"]
		o := loseOwner(w)
		report, err := c.set.Promote(t.Context(), vol, "", PromoteOptions{})
		if err != nil {
			t.Fatal(err)
		}
		w.losing(nil)
		if report.Epochs != o.epochs || report.Position != o.at || report.Head != o.head || report.To != b.disk || report.Owner != a.disk || report.Fence != 2 || !report.Complete {
			t.Errorf("the report says %+v, want %+v", report, o)
		}
		if !slices.Equal(report.Reachable, []meta.DiskID{b.disk, c.disk}) || !slices.Equal(report.Silent, []meta.DiskID{a.disk}) || report.Bytes != nil || report.Unknown == "" {
			t.Errorf("the report says %+v", report)
		}
		w.eventually("the new owner does not write", func() bool { return b.tryWrite(vol, map[uint64]uint64{7: 50}) == nil })
		b.shows(vol, merged(o.kept, map[uint64]uint64{6: 0, 7: 50, 200: 0}))

		w.isolate(a, false)
		var branches []meta.Record
		w.eventually("there is no branch", func() bool {
			b.view(func(st *meta.State) { branches = st.Branches(vol) })
			return len(branches) == 1
		})
		br := branches[0]
		if br.BasePosition != o.at || br.Fence != 1 || br.DeltaBytes != int64(len(o.lost))*scstore.BlockSize {
			t.Errorf("the branch is %+v", br)
		}
		opened, err := a.set.OpenAt(t.Context(), br.ID, br.Head)
		if err != nil {
			t.Fatal(err)
		}
		defer opened.Release()
		a.same(opened, merged(o.kept, o.lost, map[uint64]uint64{7: 0}))
		w.eventually("the old owner is no copy of what followed", func() bool {
			at, head := b.copyAt(vol, a.disk)
			return at == head && head.Fence == 2
		})
		a.shows(vol, merged(o.kept, map[uint64]uint64{6: 0, 7: 50, 200: 0}))
		a.same(opened, merged(o.kept, o.lost, map[uint64]uint64{7: 0}))
	})
}

func TestPromote_TheNewOwnerDoesNotAskASilentHostForTheMap(t *testing.T) {
	inVirtualTime(t, 3, func(t *testing.T, w *world) {
		a, b, c := w.hosts["A"], w.hosts["B"], w.hosts["C"]
		w.createInSync()
		a.put(vol, 1, 0)
		want := a.read(vol)
		if err := a.device(vol).Flush(t.Context()); err != nil {
			t.Fatal(err)
		}
		time.Sleep(10 * time.Second)
		w.cut("A", "B") // C can still reach A, so that its questions are counted.
		a.silent.Store(true)
		if _, err := b.set.Promote(t.Context(), vol, c.disk, PromoteOptions{}); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Second)
		if !bytes.Equal(c.read(vol), want) {
			t.Error("the new owner shows other bytes")
		}
		w.mu.Lock()
		defer w.mu.Unlock()
		if n := w.opened[[2]meta.DiskID{c.disk, a.disk}]; n > 0 {
			t.Errorf("it has opened %d streams to the silent host", n)
		}
	})
}

func TestPromote_ToAHostWithoutACopyShowsTheSizeBeforeTheMapComes(t *testing.T) {
	inVirtualTime(t, 3, func(t *testing.T, w *world) {
		b, c := w.hosts["B"], w.hosts["C"]
		loseOwner(w) // no map gets through
		report, err := b.set.Promote(t.Context(), vol, c.disk, PromoteOptions{})
		if err != nil {
			t.Fatal(err)
		}
		var d Device
		w.eventually("it cannot be opened", func() bool {
			d, _ = c.set.Open(t.Context(), vol)
			return d != nil
		})
		if d.Size() != report.SizeBytes {
			t.Errorf("it has %d bytes, want %d", d.Size(), report.SizeBytes)
		}
	})
}

func TestPromote_SecondsAreKnownToWhoSawTheCommits(t *testing.T) {
	for _, restarted := range []bool{false, true} {
		t.Run(fmt.Sprint("restarted: ", restarted), func(t *testing.T) {
			inVirtualTime(t, 3, func(t *testing.T, w *world) {
				b := w.hosts["B"]
				o := loseOwner(w)
				if restarted { // and reads the log again, entry by entry
					b.close()
					b.resumeAt(1)
					for b.log.step() {
						time.Sleep(100 * time.Millisecond)
					}
				}
				report, err := b.set.Promote(t.Context(), vol, "", PromoteOptions{})
				if err != nil {
					t.Fatal(err)
				}
				w.losing(nil)
				if known := report.Seconds != nil; report.Epochs != o.epochs || report.Epochs == 0 || known == restarted {
					t.Errorf("the report says %+v", report)
				}
			})
		})
	}
}

func TestPromote_TheOldOwnerRestartsAndItsBranchHoldsWhatItFlushed(t *testing.T) {
	inVirtualTime(t, 3, func(t *testing.T, w *world) {
		a, b := w.hosts["A"], w.hosts["B"]
		o := loseOwner(w)
		a.close()
		if _, err := b.set.Promote(t.Context(), vol, "", PromoteOptions{}); err != nil {
			t.Fatal(err)
		}
		w.losing(nil)
		a.resume() // it does not know yet
		a.write(vol, map[uint64]uint64{201: 41})
		o.lost[201] = 41
		a.close()
		a.resume()
		w.isolate(a, false)
		var branches []meta.Record
		w.eventually("there is no branch", func() bool {
			b.view(func(st *meta.State) { branches = st.Branches(vol) })
			return len(branches) == 1
		})
		a.close()
		a.resume()
		w.eventually("the branch is not here after a restart", func() bool {
			opened, err := a.set.OpenAt(t.Context(), branches[0].ID, branches[0].Head)
			if err != nil {
				return false
			}
			defer opened.Release()
			a.same(opened, merged(o.kept, o.lost))
			return true
		})
		w.moveTo(b, a)
		a.shows(vol, merged(o.kept, map[uint64]uint64{6: 0, 201: 0}))
	})
}

func TestPromote_NoBranchOfNothing(t *testing.T) {
	inVirtualTime(t, 3, func(t *testing.T, w *world) {
		a, b := w.hosts["A"], w.hosts["B"]
		a.createSmall(vol, a, b)
		first := map[uint64]uint64{0: 1}
		a.write(vol, first)
		w.eventually("the copy is not complete", func() bool {
			at, head := a.copyAt(vol, b.disk)
			return at == head && head != scstore.Position{}
		})
		w.isolate(a, true)
		report, err := b.set.Promote(t.Context(), vol, "", PromoteOptions{})
		if err != nil {
			t.Fatal(err)
		}
		if report.Epochs != 0 || report.Bytes == nil || *report.Bytes != 0 || report.Seconds == nil || *report.Seconds != 0 {
			t.Errorf("nothing is lost, and the report says %+v", report)
		}
		w.eventually("the new owner does not write", func() bool { return b.tryWrite(vol, map[uint64]uint64{1: 5}) == nil })
		w.isolate(a, false)
		w.eventually("the old owner does not report", func() (ok bool) {
			b.view(func(st *meta.State) {
				ok = !slices.ContainsFunc(st.Forks(vol), func(f meta.Fork) bool { return f.Waiting }) && len(st.Branches(vol)) == 0
			})
			return ok
		})
		w.eventually("the old owner is no copy of what followed", func() bool {
			at, head := b.copyAt(vol, a.disk)
			return at == head && head.Fence == 2
		})
		a.shows(vol, merged(first, map[uint64]uint64{1: 5}))
	})
}

func TestPromote_RefusedWhileTheOwnerAnswers(t *testing.T) {
	inVirtualTime(t, 3, func(t *testing.T, w *world) {
		a, b := w.hosts["A"], w.hosts["B"]
		a.createSmall(vol, a, b)
		a.write(vol, map[uint64]uint64{0: 1})
		for _, dry := range []bool{true, false} {
			for _, h := range []*testHost{a, b} {
				if _, err := h.set.Promote(t.Context(), vol, b.disk, PromoteOptions{DryRun: dry}); !errors.Is(err, scstore.ErrBusy) {
					t.Errorf("asked of %s, dry %v: got %v, want ErrBusy", h.site, dry, err)
				}
			}
		}
		if got := a.tenure(vol); got.Fence != 1 || got.Holder != a.disk {
			t.Errorf("the right is %+v", got)
		}
		a.write(vol, map[uint64]uint64{0: 2})
	})
}

func TestPromote_ADryRunChangesNothing(t *testing.T) {
	inVirtualTime(t, 3, func(t *testing.T, w *world) {
		a, b, c := w.hosts["A"], w.hosts["B"], w.hosts["C"]
		o := loseOwner(w)
		w.eventually("the log does not come to rest", func() bool {
			n := len(w.entries(testGroup))
			time.Sleep(10 * time.Second)
			return n == len(w.entries(testGroup))
		})
		before := len(w.entries(testGroup))
		report, err := c.set.Promote(t.Context(), vol, "", PromoteOptions{DryRun: true})
		if err != nil {
			t.Fatal(err)
		}
		if !report.DryRun || report.Epochs != o.epochs || report.Position != o.at || report.To != b.disk {
			t.Errorf("the report says %+v, want %+v", report, o)
		}
		if len(w.entries(testGroup)) != before {
			t.Errorf("a dry run made %d entries", len(w.entries(testGroup))-before)
		}
		w.losing(nil)
		w.isolate(a, false)
		a.write(vol, map[uint64]uint64{201: 41})
		a.shows(vol, merged(o.kept, o.lost, map[uint64]uint64{201: 41}))
	})
}

func TestPromote_GoesOnAfterItWasCutOff(t *testing.T) {
	inVirtualTime(t, 3, func(t *testing.T, w *world) {
		b, c := w.hosts["B"], w.hosts["C"]
		o := loseOwner(w)
		w.losing(nil)
		w.refusing(func(_ meta.DiskID, op meta.Op) error {
			if _, ok := op.(meta.Promote); ok {
				return scstore.ErrNoMajority
			}
			return nil
		})
		if _, err := b.set.Promote(t.Context(), vol, "", PromoteOptions{}); !errors.Is(err, scstore.ErrNoMajority) {
			t.Fatalf("got %v, want ErrNoMajority", err)
		}
		if got := b.tenure(vol); got.Phase != meta.PhaseRevoked {
			t.Fatalf("the right is %+v", got)
		}
		w.refusing(nil)
		report, err := c.set.Promote(t.Context(), vol, c.disk, PromoteOptions{}) // to a host that has nothing
		if err != nil {
			t.Fatal(err)
		}
		if report.Epochs != o.epochs || report.To != c.disk || report.Complete || report.Owner != w.hosts["A"].disk {
			t.Errorf("the report says %+v, want %+v", report, o)
		}
		w.eventually("the new owner does not write", func() bool { return c.tryWrite(vol, map[uint64]uint64{7: 50}) == nil })
		c.shows(vol, merged(o.kept, map[uint64]uint64{6: 0, 7: 50}))
	})
}

func TestPromote_TheOwnerReturnsBeforeItIsDoneAndNothingIsLost(t *testing.T) {
	inVirtualTime(t, 3, func(t *testing.T, w *world) {
		a, b := w.hosts["A"], w.hosts["B"]
		o := loseOwner(w)
		w.losing(nil)
		w.refusing(func(_ meta.DiskID, op meta.Op) error {
			if _, ok := op.(meta.Promote); ok {
				return scstore.ErrNoMajority
			}
			return nil
		})
		if _, err := b.set.Promote(t.Context(), vol, "", PromoteOptions{}); err == nil {
			t.Fatal("the promote was not cut off")
		}
		w.refusing(nil)
		w.isolate(a, false)
		w.eventually("the owner does not give up", func() bool { return a.tryWrite(vol, map[uint64]uint64{7: 1}) != nil })
		report, err := b.set.Promote(t.Context(), vol, "", PromoteOptions{})
		if err != nil {
			t.Fatal(err)
		}
		if report.Epochs != 0 || report.Position != o.head || report.To != a.disk {
			t.Errorf("the report says %+v, want nothing lost and the old owner", report)
		}
		delete(o.lost, 200) // not committed: it is in the branch
		w.eventually("the old owner does not write again", func() bool { return a.tryWrite(vol, map[uint64]uint64{7: 50}) == nil })
		a.shows(vol, merged(o.kept, o.lost, map[uint64]uint64{7: 50, 200: 0}))
	})
}

func TestPromote_BackToTheOldOwnerItWritesThoughNothingElseHappens(t *testing.T) {
	for _, committed := range []bool{false, true} {
		t.Run(fmt.Sprint("something was committed: ", committed), func(t *testing.T) {
			inVirtualTime(t, 2, func(t *testing.T, w *world) {
				a, b := w.hosts["A"], w.hosts["B"]
				a.createSmall(vol) // placed nowhere: no other host makes entries
				want := map[uint64]uint64{0: 0, 5: 0, 7: 50}
				if committed {
					a.write(vol, map[uint64]uint64{5: 2})
					a.seal(vol)
					want[5] = 2
				}
				a.write(vol, map[uint64]uint64{0: 1})
				w.isolate(a, true)
				w.must(testGroup, meta.Revoke{ID: vol, Fence: 1})
				w.isolate(a, false)
				w.eventually("the owner does not give up", func() bool { return a.tryWrite(vol, map[uint64]uint64{7: 1}) != nil })
				if report, err := b.set.Promote(t.Context(), vol, a.disk, PromoteOptions{LoseEverything: true}); err != nil || report.To != a.disk {
					t.Fatalf("got %+v, %v", report, err)
				}
				w.eventually("the old owner does not write again", func() bool { return a.tryWrite(vol, map[uint64]uint64{7: 50}) == nil })
				a.shows(vol, want) // what was not committed is in the branch
			})
		})
	}
}

// With a copy nowhere else a promote is refused before anything is revoked, and goes on
// with an empty disk if that is what was asked for.
func TestPromote_WithoutAnyCopyIsRefusedBeforeTheFenceIsRevoked(t *testing.T) {
	for _, mapped := range []bool{false, true} {
		t.Run(fmt.Sprint("a host has the map: ", mapped), func(t *testing.T) {
			inVirtualTime(t, 3, func(t *testing.T, w *world) {
				a, b, c := w.hosts["A"], w.hosts["B"], w.hosts["C"]
				a.createSmall(vol)
				written := map[uint64]uint64{0: 1, 5: 2, 900: 3}
				a.write(vol, written)
				a.seal(vol)
				_, head := a.copyAt(vol, a.disk)
				if mapped {
					b.set.join(vol, testGroup)
					if _, err := b.set.replica(vol).follower.fetchMap(t.Context(), head, a.disk); err != nil {
						t.Fatal(err)
					}
				}
				w.isolate(a, true)
				for _, h := range []*testHost{b, c} {
					_, err := h.set.Promote(t.Context(), vol, "", PromoteOptions{})
					if !errors.Is(err, scstore.ErrUnreachable) || !strings.Contains(fmt.Sprint(err), fmt.Sprintf("committed epochs: %d", head.Epoch)) {
						t.Errorf("asked of %s: %v", h.site, err)
					}
				}
				plan, err := b.set.Promote(t.Context(), vol, "", PromoteOptions{DryRun: true})
				if err != nil || !plan.Anew || plan.Epochs != uint64(head.Epoch) || plan.Head != head {
					t.Errorf("the plan is %+v, %v", plan, err)
				}
				if known := plan.Bytes != nil; known != mapped || known && *plan.Bytes != int64(len(written))*scstore.BlockSize {
					t.Errorf("the plan counts %v bytes", plan.Bytes)
				}
				if got := b.tenure(vol); got.Fence != 1 || got.Holder != a.disk || got.Phase != meta.PhaseNormal {
					t.Fatalf("a promote that was refused left %+v", got)
				}
				w.isolate(a, false)
				a.write(vol, map[uint64]uint64{6: 4}) // the owner was not touched
				written[6] = 4
				w.isolate(a, true)

				report, err := c.set.Promote(t.Context(), vol, b.disk, PromoteOptions{LoseEverything: true})
				if err != nil {
					t.Fatal(err)
				}
				if !report.Anew || report.Position != (scstore.Position{}) || report.Epochs != uint64(report.Head.Epoch) || report.Epochs == 0 || report.To != b.disk || report.Owner != a.disk {
					t.Errorf("the report says %+v", report)
				}
				w.eventually("the new owner does not write", func() bool { return b.tryWrite(vol, map[uint64]uint64{7: 50}) == nil })
				b.shows(vol, map[uint64]uint64{0: 0, 5: 0, 6: 0, 7: 50, 900: 0})

				w.isolate(a, false)
				var branches []meta.Record
				w.eventually("there is no branch", func() bool {
					b.view(func(st *meta.State) { branches = st.Branches(vol) })
					return len(branches) == 1
				})
				opened, err := a.set.OpenAt(t.Context(), branches[0].ID, branches[0].Head)
				if err != nil {
					t.Fatal(err)
				}
				defer opened.Release()
				a.same(opened, merged(written, map[uint64]uint64{7: 0}))
				w.moveTo(b, a)
				a.shows(vol, map[uint64]uint64{0: 0, 5: 0, 6: 0, 7: 50, 900: 0})
			})
		})
	}
}

// A clone that begins anew begins with its base's content, at whichever host it is.
func TestPromote_ACloneBeginsAnewWithItsBase(t *testing.T) {
	clone := scstore.VolumeID{0x70}
	base := map[uint64]uint64{0: 1, 5: 2, 900: 3}
	setUp := func(t *testing.T, w *world, placed ...*testHost) {
		a := w.hosts["A"]
		a.createSmall(vol, placed...)
		a.write(vol, base)
		a.seal(vol)
		_, golden := a.copyAt(vol, a.disk)
		w.must(testGroup, meta.Snapshot{ID: vol, Name: "golden", Position: golden})
		for _, h := range placed {
			w.eventually("the base is not copied", func() bool { at, _ := a.copyAt(vol, h.disk); return at == golden })
		}
		op := meta.CreateVolume{ID: clone, SizeBytes: smallBlocks * scstore.BlockSize, Base: vol, BasePosition: golden, CreatedAtMs: 1}
		if err := a.set.Create(t.Context(), testGroup, op); err != nil {
			t.Fatal(err)
		}
		a.write(clone, map[uint64]uint64{0: 10, 6: 11})
		a.seal(clone)
		w.isolate(a, true)
	}
	for _, far := range []bool{false, true} {
		t.Run(fmt.Sprint("to a host without the base: ", far), func(t *testing.T) {
			inVirtualTime(t, 3, func(t *testing.T, w *world) {
				b, c := w.hosts["B"], w.hosts["C"]
				setUp(t, w, b)
				to, want := meta.DiskID(""), b
				if far {
					to, want = c.disk, c
				}
				report, err := c.set.Promote(t.Context(), clone, to, PromoteOptions{LoseEverything: true})
				if err != nil || !report.Anew || report.To != want.disk || report.Complete == far {
					t.Fatalf("the report says %+v, %v", report, err)
				}
				w.eventually("the new owner does not write", func() bool { return want.tryWrite(clone, map[uint64]uint64{7: 50}) == nil })
				want.shows(clone, merged(base, map[uint64]uint64{6: 0, 7: 50}))
			})
		})
	}
	t.Run("refused without the base", func(t *testing.T) {
		inVirtualTime(t, 3, func(t *testing.T, w *world) {
			c := w.hosts["C"]
			setUp(t, w)
			_, err := c.set.Promote(t.Context(), clone, "", PromoteOptions{LoseEverything: true})
			if !errors.Is(err, scstore.ErrUnreachable) {
				t.Errorf("got %v, want ErrUnreachable", err)
			}
			if got := c.tenure(clone); got.Fence != 1 || got.Phase != meta.PhaseNormal {
				t.Errorf("a promote that was refused left %+v", got)
			}
		})
	})
}

func TestPromote_OfTwoAtOnceNoneReportsWhatTheOtherDid(t *testing.T) {
	inVirtualTime(t, 3, func(t *testing.T, w *world) {
		b, c := w.hosts["B"], w.hosts["C"]
		o := loseOwner(w)
		w.losing(nil)
		b.net.Answer(quicnet.KindHolds, func(ctx context.Context, from meta.DiskID, request []byte) ([]byte, error) {
			pause(ctx, 2*time.Second)
			return b.set.server.answerHolds(ctx, from, request)
		})
		type answer struct {
			report PromoteReport
			err    error
		}
		late := make(chan answer, 1)
		go func() {
			report, err := c.set.Promote(t.Context(), vol, b.disk, PromoteOptions{})
			late <- answer{report, err}
		}()
		time.Sleep(time.Second)
		report, err := b.set.Promote(t.Context(), vol, b.disk, PromoteOptions{})
		if err != nil || report.Epochs != o.epochs || report.Head != o.head {
			t.Fatalf("got %+v, %v, want %+v", report, err, o)
		}
		if got := <-late; got.err == nil && (got.report.Epochs != o.epochs || got.report.Head != o.head) {
			t.Errorf("the other promote reports %+v, want %+v", got.report, o)
		}
		w.eventually("the new owner does not write", func() bool { return b.tryWrite(vol, map[uint64]uint64{7: 50}) == nil })
	})
}

func TestPromote_ReturnsWhenTheNewOwnerTakesWrites(t *testing.T) {
	for _, hosts := range [][2]meta.DiskID{{"B", "B"}, {"C", "B"}, {"B", "C"}, {"C", "C"}} { // only B has a copy
		t.Run(fmt.Sprintf("at %s to %s", hosts[0], hosts[1]), func(t *testing.T) {
			inVirtualTime(t, 3, func(t *testing.T, w *world) {
				by, to := w.hosts[hosts[0]], w.hosts[hosts[1]]
				o := loseOwner(w)
				w.losing(nil)
				if report, err := by.set.Promote(t.Context(), vol, to.disk, PromoteOptions{}); err != nil || report.Unconfirmed {
					t.Fatalf("got %+v, %v", report, err)
				}
				to.write(vol, map[uint64]uint64{7: 50})
				to.shows(vol, merged(o.kept, map[uint64]uint64{7: 50}))
			})
		})
	}
}

func TestPromote_SaysThatTheNewOwnerDoesNotServeYet(t *testing.T) {
	inVirtualTime(t, 3, func(t *testing.T, w *world) {
		b, c := w.hosts["B"], w.hosts["C"]
		o := loseOwner(w) // transfers are lost from here on, so C gets no map
		if report, err := b.set.Promote(t.Context(), vol, c.disk, PromoteOptions{}); err != nil || !report.Unconfirmed {
			t.Fatalf("got %+v, %v", report, err)
		}
		w.losing(nil)
		w.eventually("the new owner does not write", func() bool { return c.tryWrite(vol, map[uint64]uint64{7: 50}) == nil })
		c.shows(vol, merged(o.kept, map[uint64]uint64{7: 50}))
	})
}
