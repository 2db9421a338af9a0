package e2e_test

import (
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

// oneOf draws an element.
func oneOf[T any](w *trial, list ...T) T { return list[w.dice.IntN(len(list))] }

// somePlacement draws a placement that the cluster can keep for a volume at some host; for a folder the host is empty.
func (w *trial) somePlacement(host string) (p api.Placement) {
	if w.focus.placement != nil {
		return *w.focus.placement
	}
	sites := w.dataSites()
	others := slices.DeleteFunc(slices.Clone(sites), func(site string) bool { return host != "" && site == siteOf(host) })
	switch n := w.dice.IntN(10); {
	case n == 0 && host != "":
		return api.Placement{CopyCount: 1}
	case n < 4:
		p.CopyCount = oneOf(w, 2, max(2, len(sites)))
	case n < 6 || host == "":
		p.Sites = sites
	case len(others) == 0 || n < 8 && siteOf(host) == "a": // site a has a second host
		p.Sites = []string{siteOf(host)}
	default:
		p.Sites = []string{oneOf(w, others...)}
	}
	p.Mode, p.Failover = oneOf(w, "sync", "async"), oneOf(w, "auto", "auto", "auto", "manual")
	if p.Mode == "sync" {
		p.DegradeAfterMs = oneOf[int64](w, 1000, patientMs)
	}
	if p.Failover == "auto" {
		if p.LeaseMs = oneOf[int64](w, 3000, 4000, 5000); p.Mode == "async" || w.dice.IntN(4) == 0 {
			p.MaxLossMs = oneOf[int64](w, 4000, 4000, 6000)
		}
	}
	return p
}

func placementText(p api.Placement) string {
	return fmt.Sprintf("replicas %v copies %d %s %s degrade %d lease %d max-loss %d", p.Sites, p.CopyCount, p.Mode, p.Failover, p.DegradeAfterMs, p.LeaseMs, p.MaxLossMs)
}

// draft draws a new ward at a host.
func (w *trial) draft(host string, vm, inherits bool) *ward {
	v := &ward{ledger: newLedger(), name: fmt.Sprint("v", len(w.wards)), host: host, inherits: inherits, placement: w.folder}
	if v.mounted = !vm && w.dice.IntN(4) == 0; inherits {
		v.name = inheriting + v.name
	} else {
		v.placement = w.somePlacement(host)
	}
	if v.disks = []string{v.name}; vm {
		v.disks = []string{v.name + "-0", v.name + "-1"}
	}
	w.wards = append(w.wards, v)
	w.note("create %v at %s, mounted %v: %s", v.disks, host, v.mounted, placementText(v.placement))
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

// step does one random thing, mostly to a ward of the host that is about to be lost.
func (w *trial) step(victim string) {
	v := oneOf(w, w.wards...)
	for range 2 {
		if v.host != victim {
			v = oneOf(w, w.wards...)
		}
	}
	if w.focus.bug == "" && w.dice.IntN(4) == 0 {
		oneOf(w, w.lookBack, w.undelete, w.drill)(v)
		return
	}
	switch n := w.dice.IntN(testkit.Cases(14, 20)); { // the steps from 14 on take seconds
	case n < 4:
		if v = oneOf(w, w.wards...); v.host != victim {
			w.move(v, victim)
		} else {
			w.move(v, oneOf(w, w.besides([]string{victim, w.witness})...))
		}
	case n < 7:
		w.snapshot(v)
	case n < 10:
		w.rollback(v)
	case n < 12:
		v = w.draft(victim, false, true)
		check(w.t, w.create(v))
		v.steady = w.calm
	case n < 14:
		w.place(v)
	case n < 15:
		w.drain(oneOf(w, w.dataHosts()...), victim)
	case n < 17:
		w.restart(oneOf(w, w.up()...), oneOf(w, w.sites.Kill, w.shutDown))
	case n < 18:
		w.cut(oneOf(w, w.up()...), w.someTime(5*time.Second))
	default:
		w.work(w.someTime(1500 * time.Millisecond))
	}
}

func (w *trial) someTime(most time.Duration) time.Duration {
	return time.Duration(w.dice.Int64N(most.Milliseconds())) * time.Millisecond
}

// command gives a command at any host. It may fail, for example because a takeover gets in its way. It then promises
// nothing.
func (w *trial) command(kind, about string, do func(context.Context, *api.Client) error) bool {
	ctx, cancel := context.WithTimeout(w.ctx, sitesPatience)
	defer cancel()
	host := oneOf(w, w.dataHosts()...)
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
		return v.change(func(p *picture) { *p = v.shot }, func() (err error) {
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

// place gives a ward another placement, or the folder another default.
func (w *trial) place(v *ward) {
	if v.inherits && w.dice.IntN(2) == 0 {
		w.folder = w.somePlacement("")
		w.note("default of %s: %s", inheriting, placementText(w.folder))
		_, err := w.clients[v.host].SetDefault(w.ctx, api.SetDefault{Folder: inheriting, Placement: &w.folder})
		check(w.t, err)
		for _, v := range w.wards {
			if v.inherits {
				v.placement, v.steady = w.folder, false
			}
		}
	} else {
		check(w.t, w.inspect(v, true))
		v.placement, v.inherits, v.steady = w.somePlacement(v.host), false, false
		w.note("placement of %s: %s", v.name, placementText(v.placement))
		_, err := w.clients[v.host].SetPlacement(w.ctx, v.disks[0], v.placement)
		check(w.t, err)
	}
	w.tally.add("step: placement")
}

// disturb records that promises may be broken for a while, with good reason.
func (w *trial) disturb() {
	w.calm = false
	for _, v := range w.wards {
		v.steady = false
	}
}

// drain empties a host. One whose neighbour can vote in its place stays switched off until the cluster is healed.
func (w *trial) drain(host, victim string) {
	if len(w.down) > 0 {
		return
	}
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
	if !drained || len(w.hosts) < 4 || siteOf(host) != "a" || host == victim {
		cancel()
		return
	}
	w.note("switch off %s", host)
	w.tally.add("step: switch off")
	check(w.t, w.shutDown(host))
	w.down, w.afterHealing = append(w.down, host), cancel
	w.meet()
}

// shutDown stops a host, which may have to cut off a flush that waits for a copy.
func (w *trial) shutDown(host string) error {
	const exitBusy = 8
	if err := w.sites.Stop(host); exitCode(err) != exitBusy {
		return err
	}
	return nil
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
