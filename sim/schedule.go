package sim

import (
	"slices"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/consensus/meta/schedules"
	"scstore/vmm"
	"scstore/vmm/schedule"
)

// noticeTime is enough to empty a host of a world in which nothing fails.
const noticeTime = 60 * time.Second

// notice says that a host is about to be taken.
type notice struct {
	liveEnd, graceEnd, end time.Duration
	usedBytes              int64 // of the VM's memory: at a byte a second, some fit into the time
}

// survey returns the world as a host knows it. Hosts that it cannot reach are stale.
func (h *host) survey() *schedule.World {
	w := h.w
	vm, _ := h.state.VM(vmID)
	m := schedule.Machine{
		Name: vm.Name, Host: string(vm.Disk), Runs: vmm.UsesDisks(&vm), Busy: vmm.WayOf(&vm, false) == vmm.Wait, CPUs: 1, MemoryBytes: 1,
		Rules: schedules.Rules{Policy: schedules.Policy{Mode: schedules.Auto}},
	}
	if w.clientsAt != nil {
		m.Flows = []schedule.Flow{{Site: w.clientsAt.site, BytesPerSecond: 1e5}}
	}
	known := &schedule.World{Trips: schedule.Trips{}, Machines: []schedule.Machine{m}, Streaks: h.streaks, Check: true, Majority: w.quorum(h) || w.o.Bug == BugMovesAlone}
	for _, o := range w.data() {
		there := schedule.Host{Name: string(o.disk), Site: o.site, CPUs: 1, MemoryBytes: 1, FreeBytes: 1 << 40, Stale: !w.linked(h, o) || !w.linked(o, h)}
		if o.notice != nil {
			there.Mark = meta.MarkLeaving
		}
		known.Hosts = append(known.Hosts, there)
		for _, other := range w.data() {
			if other != o {
				known.Trips[[2]meta.SiteID{o.site, other.site}] = 80
			}
		}
	}
	return known
}

// tickScheduler is a check of a host that takes itself for the leader. The VM's host may have lost its majority
// by the time that it is asked; then the log refuses the move.
func (h *host) tickScheduler() {
	w := h.w
	if w.log.leader != h || !w.losing {
		h.streaks = nil
		return
	}
	plan := schedule.Decide(h.survey())
	if h.streaks = plan.Streaks; !w.quorum(h) {
		w.count.Withheld++
	}
	if plan.Due == nil {
		return
	}
	if w.count.Scheduled++; !w.quorum(h) {
		w.fail("%s moves the VM without a quorum", h.disk)
	}
	from, to := w.hostOf(meta.DiskID(plan.Due.Moves[0].From)), w.hostOf(meta.DiskID(plan.Due.Moves[0].To))
	w.say("the scheduler moves the VM to %s: %s", to.disk, plan.Due.Reason)
	w.send(h, from, func() { from.migrate(to) })
}

// getNotice begins a departure. If the host is still there at the deadline, that ends.
func (h *host) getNotice(left time.Duration) {
	if !h.up || h.notice != nil {
		return
	}
	h.w.say("%s gets a notice of %v", h.disk, left)
	h.w.count.Notices++
	live, grace := schedule.Budget(left)
	h.notice = &notice{h.w.now + live, h.w.now + grace, h.w.now + left, h.w.rng.Int64N(int64(left.Seconds()))}
}

// tickNotice takes the next steps of a departure, as package scheduler does.
func (h *host) tickNotice() {
	w, n := h.w, h.notice
	if n == nil || w.now > n.end {
		h.notice = nil
		return
	}
	known := h.survey()
	known.Machines[0].UsedBytes = n.usedBytes
	for _, step := range schedule.Leave(known, schedule.Notice{Host: string(h.disk), Live: n.liveEnd - w.now, BytesPerSecond: 1}) {
		if len(step.To) > 0 && h.migration == nil && h.sourceOf(w.volumes[0]) == nil {
			h.sendAway(w.hostOf(meta.DiskID(step.To[0])), step.Live)
		}
	}
	haven := w.data()[(h.n+1)%3]
	for _, x := range h.state.CanSwitchOff(h.disk) {
		p, _ := h.state.PlacementOf(x.ID)
		if c := h.copyOf(x.ID); x.Writer && x.ID != w.volumes[0] && h.acknowledges(c) && h.sourceOf(x.ID) == nil {
			h.move(haven, []scstore.VolumeID{x.ID})
		}
		if x.ID == w.volumes[0] && x.LastCopy && (p.Mode != meta.ModeAsync || !slices.Contains(p.Sites, haven.site)) {
			p.Sites, p.Mode = slices.Compact(slices.Sorted(slices.Values(append(p.Sites, haven.site)))), meta.ModeAsync
			h.ask("place", meta.SetPlacement{ID: x.ID, Placement: p})
		}
	}
}

// sendAway takes the next step of a move of the VM, live or with a shutdown.
func (h *host) sendAway(to *host, live bool) {
	w := h.w
	switch vm, _ := h.state.VM(vmID); {
	case live && vmm.WayOf(&vm, false) == vmm.Live:
		w.count.LeftLive++
		h.migrate(to)
	case live, vm.Moving:
	case vm.Wanted == meta.VMRunning:
		h.ask("vm", meta.SetVM{ID: vmID, Wanted: meta.VMMoving})
	case h.guest != nil && h.guest.Phase == vmm.Running && (w.one(4) || w.now > h.notice.graceEnd):
		h.guest.Phase = vmm.Off
	case h.guest == nil && vm.Report.State != meta.VMRunning && h.acknowledges(h.copyOf(w.volumes[0])):
		w.count.LeftCold++
		h.move(to, w.volumes[:1])
	}
}

// emptyHost gives the VM's host a notice in a world at rest, while the guest writes. Once the host says that it is
// empty, the others must have all of the VM's disk (I12).
func (w *World) emptyHost() {
	id := w.volumes[0]
	vm, _ := w.check.ref.VM(vmID)
	h := w.hostOf(vm.Disk)
	h.notice = nil // one from the time of failures may be too short
	h.getNotice(noticeTime)
	empty := func() bool {
		now, _ := h.state.VM(vmID)
		exposed := slices.ContainsFunc(h.state.CanSwitchOff(h.disk), func(x meta.Exposure) bool {
			return x.ID == id && (x.Root.Kind == meta.RootHead || x.Root.Kind == meta.RootTether) // copies fetch no snapshots here
		})
		return now.Disk != h.disk && now.Report.Disk == now.Disk && (!exposed || w.o.Bug == BugLeavesBlocks)
	}
	for n := 0; w.err == nil && !empty(); n++ {
		if h.notice == nil {
			w.fail("%s is not empty at its deadline", h.disk)
		}
		if w.stepChecked(n); n%16 == 0 {
			w.useVM()
		}
	}
	h.notice = nil
	r, _ := w.check.ref.Get(id)
	left := slices.ContainsFunc(w.data(), func(o *host) bool {
		c := o.copyOf(id)
		return o != h && (c.complete(r.Head) != nil || o.disk == r.Holder && (c.open.missing == 0 || slices.ContainsFunc(w.data(), func(third *host) bool {
			return third != h && third.copyOf(id).complete(c.open.base) != nil
		})))
	})
	if !left {
		w.fail("%s says that it is empty, and has the only blocks of the VM's disk", h.disk)
	}
	w.settle()
}
