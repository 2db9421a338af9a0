package budget_test

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"scstore"
	"scstore/internal/storage/space/budget"
	"scstore/internal/storage/space/plan"
)

const mib = 1 << 20

// disk has 1 GiB, so its headroom is 128 MiB, and 16 MiB are left to guests. It has one volume of each kind.
type disk struct {
	*budget.Budget

	mu       sync.Mutex
	free     int64
	held     map[plan.Kind]int64
	stuck    plan.Kind // does not go
	measured int
	starting bool // it knows no holdings until somebody waits for them
}

func onDisk(t *testing.T, free int64, held map[plan.Kind]int64, test func(*testing.T, *disk)) {
	synctest.Test(t, func(t *testing.T) {
		d := &disk{free: free, held: held}
		spawn := func(f func(context.Context)) bool { go f(t.Context()); return true }
		d.Budget = budget.New(budget.Options{Store: d, Spawn: spawn, Logger: slog.New(slog.DiscardHandler)})
		spawn(d.Serve)
		test(t, d)
	})
}

func (d *disk) Measure() plan.Disk {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.measured++
	return plan.Disk{FreeBytes: d.free, TotalBytes: 1 << 30}
}

func (*disk) Recount(context.Context) error                { return nil }
func (*disk) AwaitRemoval(context.Context, plan.Ref) error { return nil }

func (d *disk) AwaitHoldings(context.Context) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.starting = false
}

func holdingOf(kind plan.Kind) plan.Holding {
	return plan.Holding{Kind: kind, Deletes: []plan.Ref{{Volume: scstore.VolumeID{1: byte(kind)}}}}
}

func (d *disk) Count(_ context.Context, id scstore.VolumeID, _ plan.Purpose) plan.Inventory {
	kind := plan.Kind(id[1])
	return plan.Inventory{Holdings: []plan.Holding{holdingOf(kind)}, Tables: []plan.Table{{Volume: id, Parts: []plan.Part{{Bytes: d.has(kind)}}}}}
}

func (d *disk) has(kind plan.Kind) int64 {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.held[kind]
}

func (d *disk) Holdings(plan.Purpose) (list []plan.Holding) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.starting {
		return nil
	}
	for kind := range d.held {
		list = append(list, holdingOf(kind))
	}
	return list
}

func (d *disk) GiveUp(_ context.Context, steps []plan.Step, _ string) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, s := range steps {
		if s.Kind == d.stuck {
			return scstore.ErrBusy
		}
		d.free += d.held[s.Kind]
		delete(d.held, s.Kind)
		d.Freed()
	}
	return nil
}

func (d *disk) store(volume byte, bytes int64) {
	d.mu.Lock()
	d.free -= bytes
	d.mu.Unlock()
	d.Stored(scstore.VolumeID{volume}, bytes)
}

func command(volume byte, bytes int64) budget.Request {
	return budget.Request{Purpose: plan.ForCommand, Sizes: budget.Sizes{{volume}: bytes}}
}

func (d *disk) admits(t *testing.T, q budget.Request, want bool) *budget.Work {
	t.Helper()
	work, err := d.Reserve(t.Context(), q)
	if want && err != nil || !want && !errors.Is(err, scstore.ErrNoSpace) {
		t.Fatalf("%d MiB: %v; should be admitted: %v", q.Sizes.Bytes()/mib, err, want)
	}
	return work
}

func TestReserve_TheNextWorkSeesIt(t *testing.T) {
	onDisk(t, 500*mib, nil, func(t *testing.T, d *disk) {
		first := d.admits(t, command(1, 300*mib), true)
		for _, purpose := range []plan.Purpose{plan.ForCommand, plan.ForCopy, plan.ForHeadroom} {
			d.admits(t, budget.Request{Purpose: purpose, Sizes: budget.Sizes{{2}: 300 * mib}}, false)
		}
		d.admits(t, command(1, 300*mib), true).End() // the same blocks
		d.store(1, 100*mib)
		d.admits(t, command(2, 170*mib), true).End()
		d.store(3, 190*mib)
		if !d.HasRoom(scstore.VolumeID{1}) || d.HasRoom(scstore.VolumeID{3}) {
			t.Error("a copy may take the reserved space, or the admitted work may not")
		}
		first.End()
		d.admits(t, command(2, 170*mib), true)
	})
}

func TestReserve_AgreesWithItsDryRunAndWithRoom(t *testing.T) {
	onDisk(t, 100*mib, map[plan.Kind]int64{plan.Trash: 100 * mib, plan.RestorePoint: 500 * mib}, func(t *testing.T, d *disk) {
		room := d.Room(t.Context())
		dry := command(1, room)
		dry.DryRun = true
		d.admits(t, dry, true)
		d.admits(t, command(1, room+mib), false)
		if d.has(plan.Trash) == 0 || d.ReservedBytes() > 0 {
			t.Fatal("a dry run or a refusal has had an effect")
		}
		d.admits(t, command(1, room), true)
		if d.has(plan.Trash) > 0 || d.has(plan.RestorePoint) == 0 {
			t.Error("not just the trash has gone")
		}
	})
}

func TestReserve_KeepsTheTrashIfAnotherStepFails(t *testing.T) {
	onDisk(t, 100*mib, map[plan.Kind]int64{plan.Trash: 100 * mib, plan.Spare: 100 * mib}, func(t *testing.T, d *disk) {
		d.stuck = plan.Spare
		d.admits(t, command(1, 250*mib), false)
		if d.has(plan.Trash) == 0 {
			t.Error("the trash was purged in vain")
		}
	})
}

func TestServe_WorkThatMayNotFitCausesNoScarcity(t *testing.T) {
	onDisk(t, 200*mib, map[plan.Kind]int64{plan.Trash: 100 * mib}, func(t *testing.T, d *disk) {
		work := d.Begin(scstore.VolumeID{1})
		d.store(1, 180*mib)
		d.Written(mib)
		time.Sleep(time.Minute)
		if d.has(plan.Trash) == 0 {
			t.Fatal("the trash was purged for work that may fail")
		}
		work.Done()
		time.Sleep(time.Minute)
		if d.has(plan.Trash) > 0 {
			t.Error("the trash stays although the work has kept its space")
		}
	})
}

func TestServe_DoesNothingOnAnIdleHost(t *testing.T) {
	onDisk(t, 0, map[plan.Kind]int64{plan.Trash: 100 * mib}, func(t *testing.T, d *disk) {
		time.Sleep(time.Hour)
		if d.has(plan.Trash) == 0 || d.measured > 0 {
			t.Errorf("the trash has %d bytes after %d measurements", d.has(plan.Trash), d.measured)
		}
	})
}

func TestAwaitRoom_AnswersAtOnce(t *testing.T) {
	for free, helps := range map[int64]bool{0: true, -100 * mib: false} { // other programs have taken of the store's reserve
		onDisk(t, free, map[plan.Kind]int64{plan.Trash: 50 * mib}, func(t *testing.T, d *disk) {
			began := time.Now()
			got := d.AwaitRoom(t.Context(), d.Gains())
			if got != helps || helps != (d.has(plan.Trash) == 0) || time.Since(began) > 0 {
				t.Errorf("with %d bytes free: %v after %v, and the trash has %d bytes", free, got, time.Since(began), d.has(plan.Trash))
			}
		})
	}
}

func TestServe_ACommandThatFitsCostsNoRestorePoints(t *testing.T) {
	onDisk(t, 200*mib, map[plan.Kind]int64{plan.UndoPoint: 100 * mib}, func(t *testing.T, d *disk) {
		work := d.admits(t, command(1, 160*mib), true)
		d.store(1, 160*mib)
		work.End()
		for _, written := range []int64{5 * mib, 25 * mib} {
			time.Sleep(time.Minute)
			if d.has(plan.UndoPoint) == 0 {
				t.Fatal("the point has gone before guests needed the space")
			}
			d.store(2, written)
		}
		time.Sleep(time.Minute)
		if d.has(plan.UndoPoint) > 0 {
			t.Error("the point stays although little is left")
		}
	})
}

func TestBudget_CommandsWaitUntilAHostThatHasJustStartedKnowsItsHoldings(t *testing.T) {
	for name, ask := range map[string]func(*testing.T, *disk){
		"a move":       func(t *testing.T, d *disk) { d.admits(t, command(1, 100*mib), true) },
		"a map":        func(t *testing.T, d *disk) { d.MakeRoomForMap(t.Context(), scstore.VolumeID{1}) },
		"a new volume": func(t *testing.T, d *disk) { d.MakeRoomForRecords(t.Context()) },
		"gc":           func(t *testing.T, d *disk) { d.Collect(t.Context()) },
	} {
		onDisk(t, 0, map[plan.Kind]int64{plan.Unneeded: 500 * mib}, func(t *testing.T, d *disk) {
			synctest.Wait()
			d.starting = true
			ask(t, d)
			if d.has(plan.Unneeded) != 0 {
				t.Errorf("no space was freed for %s", name)
			}
		})
	}
}
