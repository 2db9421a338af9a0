package scheduler

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/cluster"
	"scstore/internal/cluster/placement"
	"scstore/vmm/schedule"
)

// askTimeout limits the wait for another host's measurements.
const askTimeout = 5 * time.Second

// meter counts the demand on this host's machines.
type meter struct {
	*here

	mu      sync.Mutex
	demand  schedule.Meter
	counted time.Time
}

// countPeriod returns the time between two counts.
func (o *Options) countPeriod() time.Duration { return min(o.settings.Period/5, 10*time.Second) }

// nameOf returns the name of the VM that has a volume, or "".
func (h *here) nameOf(disk scstore.VolumeID) (name string) {
	h.groups(func(s *meta.State) {
		if vm, has := s.VMOf(disk); has {
			name = vm.Name
		}
	})
	return name
}

// hostOf returns the host of the VM with a name; "" if it has none.
func (h *here) hostOf(name string) (at meta.HostID, known bool) {
	var n meta.VMName
	h.namespace(func(s *meta.State) { n, known = s.VMName(name) })
	if known {
		var vm meta.PlacedVM
		_ = h.Log.View(n.Group, func(s *meta.State) { vm, known = s.VM(n.ID) }) // see here
		at = vm.Host()
	}
	return at, known
}

// update adds the traffic since its last call.
func (m *meter) update() {
	m.mu.Lock()
	defer m.mu.Unlock()
	traffic, err := m.Networks.TakeTraffic()
	if err != nil {
		return // the counts grow old
	}
	now := time.Now()
	m.demand.Advance(now.Sub(m.counted), m.period.HalfLife())
	m.counted = now
	for _, t := range traffic {
		f := schedule.Flow{Site: t.Site, Machine: m.nameOf(t.Peer), Bytes: t.Bytes, Connections: t.Connections}
		if name := m.nameOf(t.Disk); name != "" && (f.Site != "" || f.Machine != "") {
			m.demand.Count(name, f)
		}
	}
}

// count updates the counts, and hands those of VMs that have left to their new hosts.
func (m *meter) count(ctx context.Context) {
	m.update()
	m.mu.Lock()
	names := m.demand.Machines()
	m.mu.Unlock()
	for _, name := range names {
		switch at, known := m.hostOf(name); {
		case !known:
			m.take(name)
		case at != m.Here && at != "":
			m.handOver(ctx, name, at)
		}
	}
}

// handOver sends the counts of a VM once, after its host has answered. Until then surveys find them here.
func (m *meter) handOver(ctx context.Context, name string, to meta.HostID) {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	there, err := m.Hosts.Client(ctx, to)
	if err == nil {
		err = there.AddDemand(ctx, m.take(name))
	}
	if err != nil {
		m.Logger.Debug("the counts of a VM have not reached its new host", "vm", name, "err", err)
	}
}

// take returns the counts of a VM, and forgets them.
func (m *meter) take(name string) []api.Demand {
	m.mu.Lock()
	defer m.mu.Unlock()
	defer m.demand.Forget(name)
	return demandOf(&m.demand, name)
}

func demandOf(meter *schedule.Meter, names ...string) []api.Demand {
	list := []api.Demand{}
	for _, name := range names {
		for _, f := range meter.Flows(name) {
			list = append(list, api.Demand{VM: name, Site: string(f.Site), Peer: f.Machine, BytesPerSecond: f.BytesPerSecond, Bytes: f.Bytes, Connections: f.Connections, AccessMs: f.AccessMs})
		}
	}
	return list
}

func addDemand(meter *schedule.Meter, list []api.Demand) {
	for _, d := range list {
		meter.Add(d.VM, schedule.Flow{Site: meta.SiteID(d.Site), Machine: d.Peer, BytesPerSecond: d.BytesPerSecond, Bytes: d.Bytes, Connections: d.Connections, AccessMs: d.AccessMs})
	}
}

// AddDemand adds the counts of another host.
func (m *meter) AddDemand(_ context.Context, list []api.Demand) error {
	if slices.ContainsFunc(list, func(d api.Demand) bool { return d.BytesPerSecond < 0 || d.AccessMs < 0 }) {
		return fmt.Errorf("a negative demand: %w", scstore.ErrInvalid)
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	addDemand(&m.demand, list)
	return nil
}

// Measure returns what this host has measured.
func (m *meter) Measure(ctx context.Context, brief bool) (out api.Measurements, err error) {
	if out.Figures, err = m.figures(); err != nil || brief {
		out.RTTMs, _ = m.knownRoundTrips()
		return out, err
	}
	out.RTTMs, out.VMs = m.roundTrips(ctx), m.Machines.Sizes()
	m.update()
	m.mu.Lock()
	out.Demand, out.AgeMs = demandOf(&m.demand, m.demand.Machines()...), api.Milliseconds(time.Since(m.counted))
	m.mu.Unlock()
	site := string(m.self().Site)
	for disk, rtt := range m.Networks.ClientRTTs() {
		if name := m.nameOf(disk); name != "" {
			out.Demand = append(out.Demand, api.Demand{VM: name, Site: site, AccessMs: api.Milliseconds(rtt)})
		}
	}
	return out, nil
}

// knownRoundTrips returns the shortest round trip to each other site, and the hosts of sites that have none.
func (m *meter) knownRoundTrips() (map[string]float64, []cluster.HostStatus) {
	st, ms := m.Log.Status(), map[string]float64{}
	for _, h := range st.Hosts {
		if rtt, site := api.Milliseconds(h.RTT), string(h.Site); rtt > 0 && h.Site != st.Site && (ms[site] == 0 || rtt < ms[site]) {
			ms[site] = rtt
		}
	}
	return ms, slices.DeleteFunc(st.Hosts, func(h cluster.HostStatus) bool {
		return h.Site == st.Site || ms[string(h.Site)] > 0 || !placement.Usable(h.Host)
	})
}

// roundTrips returns the shortest round trip to each other site. It connects with sites that have none.
func (m *meter) roundTrips(ctx context.Context) map[string]float64 {
	_, missing := m.knownRoundTrips()
	ctx, cancel := context.WithTimeout(ctx, askTimeout/5)
	defer cancel()
	var meeting sync.WaitGroup
	for _, h := range missing {
		meeting.Go(func() { _, _ = m.Hosts.Client(ctx, h.Disk) }) // else its site has no round trip
	}
	meeting.Wait()
	ms, _ := m.knownRoundTrips()
	return ms
}

// measureAll returns the measurements of the hosts that answer in time.
func (m *meter) measureAll(ctx context.Context, brief bool, limit time.Duration) map[meta.HostID]api.Measurements {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	var mu sync.Mutex
	var asking sync.WaitGroup
	all := map[meta.HostID]api.Measurements{}
	ask := func(disk meta.HostID) (api.Measurements, error) {
		if disk == m.Here {
			return m.Measure(ctx, brief)
		}
		there, err := m.Hosts.Client(ctx, disk)
		if err != nil {
			return api.Measurements{}, err
		}
		return there.Measure(ctx, brief)
	}
	for disk, h := range m.hosts() {
		if h.State != meta.HostActive {
			continue
		}
		asking.Go(func() {
			if got, err := ask(disk); err == nil {
				mu.Lock()
				defer mu.Unlock()
				all[disk] = got
			}
		})
	}
	asking.Wait()
	return all
}
