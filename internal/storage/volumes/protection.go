package volumes

import (
	"fmt"
	"slices"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/cluster"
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
	if placement.Mode == meta.ModeSync && p.InSyncSinceMs != 0 {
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

// degraded describes the sites of a sync placement that are not in sync.
func degraded(s *meta.State, e entry) string {
	p, inSync := s.PlacementOf(e.ID)
	if out := slices.DeleteFunc(p.Sites, func(site meta.SiteID) bool { return slices.Contains(inSync, site) }); p.Mode == meta.ModeSync && len(out) > 0 {
		return fmt.Sprintf("volume %s is not in sync at site %s: flushes do not wait for it", e.Name, out[0])
	}
	return ""
}
