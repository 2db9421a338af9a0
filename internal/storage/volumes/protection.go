package volumes

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/cluster"
)

// The defaults of a timing, in milliseconds.
const defaultDegradeMs, defaultLeaseMs = 5000, 20_000

// protects reports whether a placement has a timing.
func protects(p meta.Placement) bool {
	return p.Mode == meta.ModeSync || p.Failover == meta.FailoverAuto
}

// timingOf returns the timing of a request. Errors: ErrInvalid.
func timingOf(req api.Placement, p meta.Placement) (t meta.Timing, err error) {
	sync, auto := p.Mode == meta.ModeSync, p.Failover == meta.FailoverAuto
	if t.MaxLossMs = req.MaxLossMs; sync && req.DegradeAfterMs != api.Never {
		t.DegradeMs = cmp.Or(req.DegradeAfterMs, defaultDegradeMs)
	}
	if auto {
		t.LeaseMs = cmp.Or(req.LeaseMs, defaultLeaseMs)
	}
	outside := func(ms, least int64) bool { return ms != 0 && (ms < least || ms > meta.MaxTimingMs) }
	what, hint := "", ""
	switch {
	case !sync && req.DegradeAfterMs != 0:
		what, hint = "a time to degrade, and no flush waits", "add --mode sync, or leave out --degrade-after"
	case !auto && (req.LeaseMs != 0 || req.MaxLossMs != 0):
		what, hint = "a lease or a loss, and no host takes over", "add --failover auto, or leave out --lease and --max-loss"
	case auto && p.Mode == meta.ModeLazy:
		what, hint = "a lazy copy cannot take over", "use --mode sync or --mode async"
	case auto && !sync && t.MaxLossMs == 0:
		what, hint = "a copy in mode async lacks the last writes, and no loss is allowed", "use --mode sync, or allow a loss, like --max-loss 10s"
	case outside(t.DegradeMs, 1):
		what, hint = "the time to degrade is out of range", "--degrade-after is 1ms to 24h, or never"
	case outside(t.LeaseMs, meta.MinLeaseMs):
		what, hint = "the lease is out of range", "--lease is 3s to 24h"
	case outside(t.MaxLossMs, meta.MinLossMs):
		what, hint = "the loss is out of range", "--max-loss is 4s to 24h"
	default:
		return t, nil
	}
	return t, scstore.Hint(fmt.Errorf("%s: %w", what, scstore.ErrInvalid), "%s", hint)
}

// place sets the placement of a volume, and of the volumes that follow it (meta.State.PlacedWith). All are checked
// first. The named one is the last, so that a repeated command still finds the others. It returns how many volumes it
// has placed.
func (pl *Placements) place(ctx context.Context, e entry, p meta.Placement, t meta.Timing) (int, error) {
	var ids []scstore.VolumeID
	if err := pl.Log.View(e.group, func(s *meta.State) { ids = s.PlacedWith(e.ID, p) }); err != nil {
		return 0, err
	}
	if err := pl.Placer.CheckSites(e.ID, e.group, e.Name, p.Sites); err != nil {
		return 0, err
	}
	if protects(p) {
		if e.Kind != meta.KindVolume {
			return 0, scstore.Hint(fmt.Errorf("nobody writes it: %w", scstore.ErrInvalid), "use --mode async and --failover manual")
		}
		if _, err := pl.Log.Raise(ctx, e.group, meta.LevelFailover); err != nil {
			return 0, err
		}
	}
	for _, id := range ids {
		var op meta.Op = meta.SetPlacement{ID: id, Placement: p}
		if protects(p) {
			op = meta.Protect{SetPlacement: meta.SetPlacement{ID: id, Placement: p}, Timing: t}
		}
		if _, err := pl.propose(ctx, e.group, op); err != nil {
			return 0, err
		}
	}
	if vm, ok := pl.Machines.MachineOf(e.ID, e.group); ok && vm.Disks[0].Volume == e.ID {
		return len(ids), pl.placeCD(ctx, vm.CD, p)
	}
	return len(ids), nil
}

// protectionOf describes what the loss of a volume's owner would cost; nil if it has no timing and had no takeover.
func protectionOf(s *meta.State, id scstore.VolumeID, hosts cluster.Hosts) *api.Protection {
	placement, inSync := s.PlacementOf(id)
	p, takeover := s.ProtectionOf(id), takeoverOf(s, id, hosts)
	if !protects(placement) && takeover == nil {
		return nil
	}
	out := &api.Protection{InSync: []string{}, Takeover: takeover, Lossless: lossless(s, id, hosts)}
	for _, site := range inSync {
		out.InSync = append(out.InSync, string(site))
	}
	if placement.Mode == meta.ModeSync && p.InSyncSinceMs != 0 {
		out.Since = new(time.UnixMilli(p.InSyncSinceMs).UTC())
	}
	for _, each := range append([]scstore.VolumeID{id}, s.Together(id)...) {
		if why := whyManual(s, each, hosts); why != "" && out.Manual == "" {
			if out.Manual = why; each != id {
				out.Manual = "for another disk of its VM, " + why
			}
		}
	}
	return out
}

// lossless reports whether a site besides the owner's is in the in-sync set.
func lossless(s *meta.State, id scstore.VolumeID, hosts cluster.Hosts) bool {
	_, inSync := s.PlacementOf(id)
	tenure, _ := s.Holder(id)
	return slices.ContainsFunc(inSync, func(site meta.SiteID) bool { return site != hosts[tenure.Holder].Site })
}

// whyManual returns why no host would take a volume over now.
func whyManual(s *meta.State, id scstore.VolumeID, hosts cluster.Hosts) string {
	tenure, _ := s.Holder(id)
	copied := func(r meta.Replica) bool { return r.Disk != tenure.Holder && r.Complete != scstore.Position{} }
	switch p := s.ProtectionOf(id); {
	case p.LeaseMs == 0:
		return "failover is manual"
	case p.AcceptedMs == 0:
		return "the owner has not accepted its lease yet"
	case !slices.ContainsFunc(s.Replicas(id), copied):
		return "no other host has a copy"
	case p.MaxLossMs == 0 && !lossless(s, id, hosts):
		return "no other site is in sync, and no loss is allowed"
	}
	return ""
}

// takeoverOf returns the report of a volume's last takeover, or nil.
func takeoverOf(s *meta.State, id scstore.VolumeID, hosts cluster.Hosts) *api.Takeover {
	t := s.ProtectionOf(id).Last
	if t.To == "" {
		return nil
	}
	at := func(ms int64) time.Time { return time.UnixMilli(ms).UTC() }
	out := &api.Takeover{
		From: hosts.Place(t.From), To: hosts.Place(t.To), Position: t.Position, Lossless: t.Lossless, LostEpochs: t.Loss.Epochs,
		LastAnswerAt: at(t.RenewedAtMs), LeaseOverAt: at(t.LapsedAtMs), TakenAt: at(t.TakenAtMs),
	}
	if !t.Lossless {
		out.LostSeconds = t.Loss.Seconds
	}
	if t.Reported {
		out.LostBytes = &t.BranchBytes
	}
	return out
}

// degraded describes the sites of a sync placement that are not in sync.
func degraded(s *meta.State, e entry) string {
	p, inSync := s.PlacementOf(e.ID)
	if out := slices.DeleteFunc(p.Sites, func(site meta.SiteID) bool { return slices.Contains(inSync, site) }); p.Mode == meta.ModeSync && len(out) > 0 {
		return fmt.Sprintf("volume %s is not in sync at site %s: flushes do not wait for it", e.Name, out[0])
	}
	return ""
}
