package e2e_test

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"scstore/internal/api"
	"scstore/internal/testkit"
)

const (
	wardBytes = mib
	// patientMs is a time to degrade that only a lost host reaches.
	patientMs = 60_000
	// inheriting is the folder that has a default placement.
	inheriting = "prod/"
)

func placementText(p api.Placement) string {
	return fmt.Sprintf("replicas %v copies %d local %d %s %s degrade %d lease %d max-loss %d",
		p.Sites, p.CopyCount, p.LocalCopies, p.Mode, p.Failover, p.DegradeAfterMs, p.LeaseMs, p.MaxLossMs)
}

// draft adds a ward, which does not exist in the cluster yet.
func (w *trial) draft(p wardPlan) *ward {
	v := &ward{
		stateLog: newStateLog(w.record.Log("client-" + p.Name)), number: uint64(len(w.wards)), name: p.Name, disks: []string{p.Name},
		host: p.Host, mounted: p.Mounted, inherits: p.Placement == nil, placement: *cmp.Or(p.Placement, &w.folder),
	}
	if p.VM {
		v.disks = []string{v.name + "-0", v.name + "-1"}
	}
	w.wards = append(w.wards, v)
	w.note("create %v at %s, mounted %v: %s", v.disks, v.host, v.mounted, placementText(v.placement))
	return v
}

// create creates a ward.
func (w *trial) create(v *ward) (err error) {
	c := w.clients[v.host]
	for _, disk := range v.disks {
		if _, err := c.CreateVolume(w.ctx, api.CreateVolume{Name: disk, SizeBytes: wardBytes}); err != nil {
			return err
		}
	}
	if v.isVM() {
		_, err = c.CreateVM(w.ctx, api.CreateVM{Name: v.name, CPUs: 1, MemoryBytes: 64 * mib, Volumes: v.disks})
	}
	if err == nil && !v.inherits {
		_, err = c.SetPlacement(w.ctx, v.disks[0], v.placement)
	}
	return err
}

// step carries out one step of the plan.
func (w *trial) step(s stepPlan) {
	w.note("step %d: %s %s %s", w.stage, s.Kind, s.Ward, s.Host)
	w.askAt = s.AskAt
	var v *ward
	if i := slices.IndexFunc(w.wards, func(v *ward) bool { return v.name == s.Ward }); i >= 0 {
		v = w.wards[i]
	} else if s.Ward != "" {
		w.t.Fatalf("the plan has not created %s", s.Ward)
	}
	switch s.Kind {
	case "work":
		w.work(s.Time)
	case "look back":
		w.lookBack(v, s.Time)
	case "undelete":
		w.undelete(v)
	case "drill":
		w.drill()
	case "move":
		w.move(v, s.Host)
	case "move under sync flushes":
		w.moveSynced(w.draft(*s.New), s.Host)
	case "snapshot":
		w.snapshot(v)
	case "rollback":
		w.rollback(v)
	case "create":
		v = w.draft(*s.New)
		check(w.t, w.create(v))
		v.steady = w.calm
	case "set default":
		w.setDefault(*s.Placement)
	case "place":
		w.place(v, s.Host, *s.Placement)
	case "drain":
		w.drain(s.Host, false)
	case "drain and switch off":
		w.drain(s.Host, true)
	case "kill and start":
		w.restart(s.Host, w.sites.Kill)
	case "stop and start":
		w.restart(s.Host, w.sites.Stop)
	case "cut":
		w.cut(s.Host, s.Time)
	default:
		w.t.Fatalf("there is no step %q", s.Kind)
	}
}

// command gives a command at the planned host. It may fail, for example because a takeover gets in its way. It then promises
// nothing.
func (w *trial) command(kind, about string, do func(context.Context, *api.Client) error) bool {
	ctx, cancel := context.WithTimeout(w.ctx, sitesPatience)
	defer cancel()
	host := w.askAt
	err := do(ctx, w.clients[host])
	if w.note("%s %s, asked at %s: %v", kind, about, host, err); err != nil {
		kind += ", failed"
	}
	w.tally.add("step: " + kind)
	return err == nil
}

// work lets all clients write for some time.
func (w *trial) work(d time.Duration) {
	w.all(func(v *ward) error {
		if v.writing() {
			return nil
		}
		return w.inspect(v, true)
	})
	time.Sleep(d)
}

func (w *trial) move(v *ward, to string) {
	if v.host == to { // the cluster has chosen this host itself
		return
	}
	if v.mounted || v.isVM() || !v.writing() { // the others are moved under their clients
		check(w.t, w.inspect(v, false))
	}
	from, moved := v.host, w.command("move", v.name+" to "+to, func(ctx context.Context, c *api.Client) (err error) {
		if v.isVM() {
			_, err = c.MigrateVM(ctx, v.name, api.Migrate{To: placeOf(to)}, nil)
		} else {
			_, err = c.Move(ctx, v.name, api.Move{To: placeOf(to)}, nil)
		}
		return err
	})
	where, err := w.where(w.ctx, to, v)
	if moved && err == nil && (&sight{Where: where}).takeover(v.takenAt) == nil {
		v.host = to // it is not read there, because that would fetch what the move has left behind
		return
	}
	v.host, v.steady = from, false
	check(w.t, w.inspect(v, false))
}

// moveSynced creates a ward of mode sync, and moves it to its copy while its client flushes. No copy may leave the in-sync set.
func (w *trial) moveSynced(v *ward, to string) {
	check(w.t, w.create(v))
	var before api.Where
	testkit.Eventually(w.t, v.name+" is in sync", func() bool {
		var err error
		before, err = w.where(w.ctx, v.host, v)
		return err == nil && inSyncAtTwoSites(before)
	})
	check(w.t, w.inspect(v, true))
	w.move(v, to)
	if v.host != to {
		w.t.Fatalf("%s has not moved to %s", v.name, to)
	}
	after, err := w.where(w.ctx, to, v)
	check(w.t, err)
	stayedInSync(w.t, before, after)
	v.steady = w.calm
}

func (w *trial) snapshot(v *ward) {
	w.work(0)
	w.snapshots++
	name := fmt.Sprint("s", w.snapshots)
	if v.snapshot = ""; !w.command("snapshot", v.name+"@"+name, func(ctx context.Context, c *api.Client) (err error) {
		if v.isVM() {
			_, err = c.SnapshotVM(ctx, v.name, api.SnapshotVM{Snapshot: name})
		} else {
			_, err = c.CreateSnapshot(ctx, v.name+"@"+name, nil)
		}
		return err
	}) {
		return
	}
	if s, err := w.open(w.ctx, v.host, v, "@"+name, false); err == nil { // else it has just been taken over
		v.snapshot, v.shot = name, s.picture
		s.close()
	}
}

func (w *trial) rollback(v *ward) {
	if v.snapshot == "" {
		if v.isVM() { // only a guest is paused for a snapshot, so other clients have to rest
			check(w.t, w.inspect(v, false))
		}
		w.snapshot(v)
		w.work(400 * time.Millisecond)
	}
	if check(w.t, w.inspect(v, false)); v.snapshot == "" {
		return
	}
	if !w.command("rollback", v.name+"@"+v.snapshot, func(ctx context.Context, c *api.Client) error {
		return v.change("rollback to "+v.snapshot, func(p *picture) { *p = v.shot }, func() (err error) {
			if v.isVM() {
				_, err = c.RollbackVM(ctx, v.name, api.RollbackVM{Snapshot: v.snapshot})
			} else {
				_, err = c.Rollback(ctx, v.name+"@"+v.snapshot, api.RemoveOptions{Force: true}, nil)
			}
			return err
		})
	}) {
		check(w.t, w.inspect(v, false))
		return
	}
	for d := range v.disks {
		v.flushed(d)
	}
}

// setDefault gives the folder another default.
func (w *trial) setDefault(p api.Placement) {
	w.folder = p
	w.note("default of %s: %s", inheriting, placementText(p))
	_, err := w.clients[w.askAt].SetDefault(w.ctx, api.SetDefault{Folder: inheriting, Placement: &p})
	check(w.t, err)
	for _, v := range w.wards {
		if v.inherits {
			v.placement, v.steady = p, false
		}
	}
	w.tally.add("step: placement")
}

// place gives a ward a placement that was drawn for an owner, or for any owner if that is empty.
func (w *trial) place(v *ward, owner string, p api.Placement) {
	check(w.t, w.inspect(v, true))
	if owner != "" && siteOf(v.host) != siteOf(owner) {
		w.note("%s is at %s instead of %s, where the cluster may be unable to keep the planned placement", v.name, v.host, owner)
		w.tally.add("step: placement, left out")
		return
	}
	v.placement, v.inherits, v.steady = p, false, false
	w.note("placement of %s: %s", v.name, placementText(p))
	_, err := w.clients[v.host].SetPlacement(w.ctx, v.disks[0], p)
	check(w.t, err)
	w.tally.add("step: placement")
}

// disturb records that promises may be broken for a while, with good reason.
func (w *trial) disturb() {
	w.calm = false
	for _, v := range w.wards {
		v.steady = false
	}
}

// drain empties a host. With switchOff it then stays off until the cluster is healed.
func (w *trial) drain(host string, switchOff bool) {
	w.disturb()
	w.all(func(v *ward) error { return w.inspect(v, false) }) // a drain waits for open volumes
	drained := w.command("drain", host, func(ctx context.Context, c *api.Client) error {
		_, err := c.DrainHost(ctx, host, api.DrainHost{WithinMs: 30_000})
		return err
	})
	w.all(func(v *ward) error { return w.inspect(v, true) })
	cancel := func() {
		check(w.t, w.until("the drain ends", func(ctx context.Context) error {
			_, err := w.clients[host].DrainHost(ctx, host, api.DrainHost{Cancel: true})
			return err
		}))
	}
	if !drained || !switchOff {
		cancel()
		return
	}
	w.note("switch off %s", host)
	w.tally.add("step: switch off")
	check(w.t, w.sites.Stop(host))
	w.down, w.afterHealing = append(w.down, host), cancel
	w.meet()
}

func (w *trial) restart(host string, end func(string) error) {
	w.note("restart %s", host)
	w.tally.add("step: restart")
	w.disturb()
	check(w.t, end(host))
	check(w.t, w.sites.Start(w.ctx, host))
	w.meet()
	w.all(func(v *ward) error { return w.inspect(v, true) })
}

func (w *trial) cut(host string, d time.Duration) {
	w.work(0)
	w.note("cut off %s for %v", host, d)
	w.tally.add("step: cut")
	w.disturb()
	check(w.t, w.sites.Cut(host))
	time.Sleep(d)
	check(w.t, w.sites.Heal(host))
	w.meet()
	w.all(func(v *ward) error { return w.inspect(v, true) })
}
