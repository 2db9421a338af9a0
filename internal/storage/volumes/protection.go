package volumes

import (
	"slices"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/cluster"
	"scstore/internal/control/problem"
	"scstore/internal/storage/protection"
)

// protectionOf describes the in-sync set and the last takeover; nil if a volume has no timing and had no takeover.
func protectionOf(s *meta.State, id scstore.VolumeID, hosts cluster.Hosts, standing protection.Standing) *api.Protection {
	placement, inSync := s.PlacementOf(id)
	p, takeover := s.ProtectionOf(id), takeoverOf(s, id, hosts)
	if !placement.Protects() && takeover == nil {
		return nil
	}
	out := &api.Protection{InSync: []string{}, Takeover: takeover, Lossless: standing.Lossless, Manual: standing.Manual}
	for _, site := range inSync {
		out.InSync = append(out.InSync, string(site))
	}
	for _, r := range s.Replicas(id) {
		if r.Synced {
			out.InSyncHosts = append(out.InSyncHosts, hosts.Place(r.Disk))
		}
	}
	slices.Sort(out.InSyncHosts)
	if placement.Waits() && p.InSyncSinceMs != 0 {
		out.Since = new(time.UnixMilli(p.InSyncSinceMs).UTC())
	}
	return out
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

// degraded reports a site of a sync placement for which flushes do not wait.
func degraded(s *meta.State, e entry) []problem.Problem {
	p, inSync := s.PlacementOf(e.ID)
	out := slices.DeleteFunc(slices.Clone(p.Sites), func(site meta.SiteID) bool {
		return p.ModeAt(site) != meta.ModeSync || slices.Contains(inSync, site)
	})
	if len(out) == 0 {
		return nil
	}
	return []problem.Problem{problem.OutOfSync.Of(e.Name, problem.Values{"site": string(out[0])})}
}
