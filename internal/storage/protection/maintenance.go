package protection

import (
	"context"
	"fmt"
	"slices"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/base/retry"
	"scstore/internal/base/wallclock"
	"scstore/internal/cluster"
)

// MaxMaintenance limits one maintenance, so that a forgotten one ends.
const MaxMaintenance = 24 * time.Hour

// Maintainer suspends takeovers from hosts.
type Maintainer struct{ *state }

// Maintain is that of api.Protecting. Each group gets its own entry. If the command ends between two, status shows the
// maintenance, and a repetition completes it.
func (m *Maintainer) Maintain(ctx context.Context, name string, req api.Maintain) (out api.Maintenance, err error) {
	if out, err = m.maintain(retry.Ensure(ctx), name, req.ForMs); err != nil {
		return api.Maintenance{}, fmt.Errorf("maintenance of host %q: %w", name, err)
	}
	return out, nil
}

func (m *Maintainer) maintain(ctx context.Context, name string, forMs int64) (out api.Maintenance, err error) {
	hosts := m.Log.Status().Hosts
	i := slices.IndexFunc(hosts, func(h cluster.HostStatus) bool {
		return h.State == meta.HostActive && (h.Name == name || string(h.Site)+"/"+h.Name == name)
	})
	switch {
	case i < 0:
		return out, scstore.Hint(scstore.ErrNotFound, "list the hosts with scstore host ls")
	case forMs != 0 && (forMs < 1000 || forMs > MaxMaintenance.Milliseconds()):
		return out, scstore.Hint(fmt.Errorf("the time is out of range: %w", scstore.ErrInvalid), "choose a duration from 1s to 24h, as in scstore host maintenance HOST --for 1h; repeat the command later to extend it")
	}
	op := meta.Maintain{Disk: hosts[i].Disk}
	if out.Host = string(hosts[i].Site) + "/" + hosts[i].Name; forMs > 0 {
		op.ForMs, op.UntilMs = forMs, wallclock.Now().UnixMilli()+forMs
		out.Until = new(time.UnixMilli(op.UntilMs).UTC())
		if err := m.raise(ctx); err != nil {
			return out, err
		}
	}
	for _, g := range cluster.VolumeGroupIDs() {
		has := false
		if err := m.Log.Read(ctx, g, func(s *meta.State) { has = s.MaintenanceOf(op.Disk).ForMs > 0 }); err != nil {
			return out, err
		}
		if has || forMs > 0 {
			if _, err := m.Log.Propose(ctx, g, op); err != nil {
				return out, err
			}
		}
	}
	return out, nil
}

// maintenance returns the hosts that are under maintenance in some group, by name.
func (st *state) maintenance() []api.Maintenance {
	list, hosts := []api.Maintenance{}, st.Log.Status().Hosts
	untilMs := make([]int64, len(hosts))
	for _, g := range cluster.VolumeGroupIDs() {
		st.view(g, func(s *meta.State) {
			for i, h := range hosts {
				untilMs[i] = max(untilMs[i], s.MaintenanceOf(h.Disk).UntilMs)
			}
		})
	}
	for i, h := range hosts {
		if untilMs[i] > 0 && h.State != meta.HostRemoved {
			list = append(list, api.Maintenance{Host: string(h.Site) + "/" + h.Name, Until: new(time.UnixMilli(untilMs[i]).UTC())})
		}
	}
	return list
}
