package scheduler

import (
	"context"
	"time"

	"golang.org/x/sync/errgroup"

	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/base/wallclock"
	"scstore/internal/cluster"
	"scstore/internal/cluster/placement"
	"scstore/vmm/schedule"
)

// survey is the cluster at one moment.
type survey struct {
	*placement.View
	demand schedule.Meter
}

// recorded returns the cluster as this host's log has it, without measurements.
func (h *here) recorded() *survey {
	s, now := &survey{View: h.Placer.Cluster()}, wallclock.Now().UTC()
	s.Minute = now.Hour()*60 + now.Minute()
	return s
}

// survey measures the cluster. Hosts that have not answered within limit are stale. The others are then asked for
// their hardware, unless that is known.
func (m *meter) survey(ctx context.Context, limit time.Duration) *survey {
	soon, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	var reading errgroup.Group
	for _, g := range append(cluster.VolumeGroupIDs(), meta.GroupNamespace) {
		reading.Go(func() error { return m.Log.Read(soon, g, func(*meta.State) {}) })
	}
	measured := m.measureAll(ctx, false, limit)
	majority := reading.Wait() == nil
	s := m.recorded()
	s.Majority = majority
	s.add(measured, 2*m.settings.Period)
	m.Placer.Learn(ctx, s.View, limit)
	return s
}

// add adds measurements. Older ones than maxAge leave their host stale.
func (s *survey) add(measured map[meta.HostID]api.Measurements, maxAge time.Duration) {
	sizes := map[string]api.VMSize{}
	for i := range s.Hosts {
		h := &s.Hosts[i]
		got, answers := measured[s.Disks[h.Name]]
		s.Add(h, got)
		h.Stale = !answers || got.AgeMs > api.Milliseconds(maxAge)
		for _, size := range got.VMs {
			sizes[size.VM] = size
		}
		addDemand(&s.demand, got.Demand)
	}
	for i := range s.Machines {
		m := &s.Machines[i]
		if size, known := sizes[m.Name]; known {
			m.UsedBytes, m.DiskBytes = size.UsedBytes, size.DiskBytes
		}
		m.Flows = s.demand.Flows(m.Name)
	}
}
