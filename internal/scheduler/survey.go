package scheduler

import (
	"context"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/cluster"
	"scstore/internal/wall"
	"scstore/vmm"
	"scstore/vmm/schedule"
)

// survey is the cluster at one moment. Its world names hosts without their sites.
type survey struct {
	schedule.World
	hosts  cluster.Hosts
	disks  map[string]meta.DiskID // of the hosts in the world
	vms    map[string]meta.PlacedVM
	demand schedule.Meter
}

// place returns a host of the world as SITE/HOST; empty for none.
func (s *survey) place(host string) string {
	if host == "" {
		return ""
	}
	return s.hosts.Place(s.disks[host])
}

// recorded returns the cluster as this host's log has it, without measurements.
func (h *here) recorded() *survey {
	s := &survey{hosts: h.hosts(), disks: map[string]meta.DiskID{}, vms: map[string]meta.PlacedVM{}}
	now := wall.Now().UTC()
	s.World = schedule.World{Trips: schedule.Trips{}, Prices: h.prices(), Minute: now.Hour()*60 + now.Minute()}
	for disk, host := range s.hosts {
		if runsMachines(host) {
			s.disks[host.Name] = disk
			s.Hosts = append(s.Hosts, schedule.Host{Name: host.Name, Site: host.Site, Spot: host.Spot, Mark: host.Mark.Kind, Stale: true})
		}
	}
	h.groups(func(st *meta.State) {
		for _, vm := range st.VMs() {
			s.vms[vm.Name], s.Machines = vm, append(s.Machines, s.machine(st, &vm))
		}
	})
	h.namespace(func(st *meta.State) {
		_, s.Moving = st.Schedules().Open()
		for i := range s.Machines {
			m := &s.Machines[i]
			m.Rules, m.Rest = st.Schedules().Rules(m.Name), st.Schedules().Rest(m.Name)
		}
	})
	return s
}

// machine converts the record of a machine.
func (s *survey) machine(st *meta.State, vm *meta.PlacedVM) schedule.Machine {
	cpus, memory := vm.Uses()
	m := schedule.Machine{Name: vm.Name, Runs: vmm.UsesDisks(vm), Busy: vmm.WayOf(vm, false) == vmm.Wait, CPUs: int(cpus), MemoryBytes: memory, UsedBytes: memory}
	if runsMachines(s.hosts[vm.Disk]) {
		m.Host = s.hosts[vm.Disk].Name
	}
	for _, r := range st.Replicas(vm.Disks[0].Volume) {
		lacks := func(d meta.VMDisk) bool { return !follows(st, d.Volume, r.Disk) }
		if r.Disk != vm.Disk && runsMachines(s.hosts[r.Disk]) && !slices.ContainsFunc(vm.Disks, lacks) {
			m.Copies = append(m.Copies, s.hosts[r.Disk].Name)
		}
	}
	return m
}

// follows reports whether a host has a complete copy of a volume that its placement keeps up to date.
func follows(st *meta.State, id scstore.VolumeID, disk meta.DiskID) bool {
	p, _ := st.PlacementOf(id)
	return p.Mode != meta.ModeLazy && slices.ContainsFunc(st.Replicas(id), func(r meta.Replica) bool {
		return r.Disk == disk && r.Complete != scstore.Position{} && slices.Contains(p.Sites, r.Site)
	})
}

// survey measures the cluster. It takes at most about limit: hosts that have not answered by then are stale.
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
	return s
}

// add adds measurements. Older ones than maxAge leave their host stale.
func (s *survey) add(measured map[meta.DiskID]api.Measurements, maxAge time.Duration) {
	sizes := map[string]api.VMSize{}
	for i := range s.Hosts {
		h := &s.Hosts[i]
		got, answers := measured[s.disks[h.Name]]
		h.CPUs, h.Load, h.MemoryBytes, h.FreeBytes = got.CPUs, got.Load, got.MemoryBytes, got.FreeBytes
		h.Stale = !answers || got.AgeMs > api.Milliseconds(maxAge)
		for site, ms := range got.RTTMs {
			pair := [2]meta.SiteID{min(h.Site, meta.SiteID(site)), max(h.Site, meta.SiteID(site))}
			if known := s.Trips[pair]; known == 0 || ms < known { // queues only make it longer
				s.Trips[pair] = ms
			}
		}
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
