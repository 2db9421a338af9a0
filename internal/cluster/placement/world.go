package placement

import (
	"cmp"
	"slices"
	"strings"

	"scstore"
	"scstore/consensus/meta"
	"scstore/consensus/meta/schedules"
	"scstore/internal/api"
	"scstore/internal/cluster"
	"scstore/vmm"
	"scstore/vmm/schedule"
)

// View is the cluster as this host's log has it. Its world names hosts without their sites, and has no figures until
// Add is called.
type View struct {
	schedule.World
	All   cluster.Hosts            // also witnesses and removed hosts
	Disks map[string]meta.HostID   // of the hosts in the world
	VMs   map[string]meta.PlacedVM // in the world
}

// Usable reports whether a host can have VMs and volumes.
func Usable(h meta.Host) bool { return h.State == meta.HostActive && !h.Witness }

// PlaceOf returns a host of the world as SITE/HOST; empty for none.
func (v *View) PlaceOf(host string) string {
	if host == "" {
		return ""
	}
	return v.All.Place(v.Disks[host])
}

// Add adds the figures and round trips of a host.
func (v *View) Add(h *schedule.Host, got api.Measurements) {
	h.CPUs, h.Load, h.MemoryBytes, h.FreeBytes, h.Unmeasured = got.CPUs, got.Load, got.MemoryBytes, got.FreeBytes+got.ReclaimableBytes, false
	if got.RoomBytes != nil {
		h.FreeBytes = *got.RoomBytes
	}
	for site, ms := range got.RTTMs {
		pair := [2]meta.SiteID{min(h.Site, meta.SiteID(site)), max(h.Site, meta.SiteID(site))}
		if known := v.Trips[pair]; known == 0 || ms < known { // queues only make it longer
			v.Trips[pair] = ms
		}
	}
}

func (p *Placer) namespace(f func(*meta.State)) { _ = p.Log.View(meta.GroupNamespace, f) }

func (p *Placer) groups(f func(*meta.State)) {
	for _, g := range cluster.VolumeGroupIDs() {
		_ = p.Log.View(g, f)
	}
}

// VM returns the record of a VM.
func (p *Placer) VM(name string) (vm meta.PlacedVM, g meta.GroupID, exists bool) {
	var n meta.VMName
	if p.namespace(func(s *meta.State) { n, exists = s.VMName(name) }); exists {
		_ = p.Log.View(n.Group, func(s *meta.State) { vm, exists = s.VM(n.ID) })
	}
	return vm, n.Group, exists
}

// hosts returns a view without VMs.
func (p *Placer) hosts() *View {
	v, prices := &View{Disks: map[string]meta.HostID{}, VMs: map[string]meta.PlacedVM{}}, ""
	p.namespace(func(s *meta.State) { v.All, prices = cluster.HostsOf(s), s.Schedules().Prices() })
	v.Trips = schedule.Trips{}
	v.Prices, _ = schedule.ParsePrices(prices) // it was checked before it was proposed
	for disk, h := range v.All {
		if Usable(h) {
			v.Disks[h.Name] = disk
			v.Hosts = append(v.Hosts, schedule.Host{Name: h.Name, Site: h.Site, Spot: h.Spot, Mark: h.Mark.Kind, Unmeasured: true})
			p.offers.of(disk).describe(&v.Hosts[len(v.Hosts)-1])
		}
	}
	return v
}

// Cluster returns the view with all VMs.
func (p *Placer) Cluster() *View {
	v := p.hosts()
	p.groups(func(s *meta.State) { v.addVMs(s, s.VMs()...) })
	p.namespace(func(s *meta.State) {
		_, v.Moving = s.Schedules().Open()
		for i := range v.Machines {
			m := &v.Machines[i]
			m.Rules, m.Rest = rulesOf(s, m.Name, v.VMs[m.Name].Volumes()), s.Schedules().Rest(m.Name)
		}
	})
	return v
}

// rulesOf returns the rules of a name, within the sites that the names of some volumes allow: a VM takes its disks
// along, and they may be in other folders.
func rulesOf(s *meta.State, name string, volumes []scstore.VolumeID) schedules.Rules {
	r := s.Schedules().Rules(name)
	for _, id := range volumes {
		if path, named := s.Path(id); named {
			confine(&r, s.Schedules().Rules(path))
		}
	}
	return r
}

// confine leaves a rule the sites that another one allows too.
func confine(r *schedules.Rules, by schedules.Rules) {
	if by.Confined {
		r.Sites, r.Confined = slices.DeleteFunc(slices.Clone(by.Sites), func(site meta.SiteID) bool { return !r.Allows(site) }), true
	}
}

// viewFor returns as much as a query depends on: its subject, which is the last VM, the VMs that rules relate to
// that, and those that use memory. So stopped VMs cost nothing. It completes the query's name.
func (p *Placer) viewFor(q *Query) *View {
	v := p.hosts()
	subject, isVM := p.subject(v, q)
	if !isVM && subject.Rules.Confined && !q.Volume.IsZero() {
		subject.Rules.Sites = p.withPlacedSites(subject.Rules.Sites, q)
	}
	for i := range v.Hosts {
		v.Hosts[i].Stale = slices.Contains(q.Lost, v.Disks[v.Hosts[i].Name])
	}
	if q.OwnerAnswers || q.Copy {
		subject.Host = ""
	}
	if subject.Data = subject.Data || !isVM || q.Copy; q.Copy {
		subject.Runs, subject.Needs = false, nil
	} else if isVM && !q.alone {
		p.addRelated(v, q)
	}
	p.namespace(func(s *meta.State) {
		for i := range v.Machines {
			v.Machines[i].Rules = s.Schedules().Rules(v.Machines[i].Name)
		}
	})
	if subject.Runs && !q.unmeasured {
		p.groups(func(s *meta.State) { v.addVMs(s, s.ActiveVMs()...) })
	}
	for _, vm := range q.Pending {
		_, host, _ := strings.Cut(vm.Host, "/")
		v.replace(schedule.Machine{Name: vm.Name, Host: host, Runs: true, MemoryBytes: vm.MemoryBytes})
	}
	subject.Rules.Near, subject.Rules.Apart = append(subject.Rules.Near, q.Near...), append(subject.Rules.Apart, q.Apart...)
	v.replace(subject)
	return v
}

// withPlacedSites adds the sites of a volume's placement, which may be older than its rules. The data are there
// already, so a move or a promote to such a site brings them nowhere new.
func (p *Placer) withPlacedSites(sites []meta.SiteID, q *Query) []meta.SiteID {
	var placed meta.Placement
	_ = p.Log.View(q.Group, func(s *meta.State) { placed, _ = s.PlacementOf(q.Volume) })
	return slices.Compact(slices.Sorted(slices.Values(slices.Concat(sites, placed.Sites))))
}

// replace makes a VM the last one of the world, instead of any of its name.
func (v *View) replace(m schedule.Machine) {
	v.Machines = append(slices.DeleteFunc(v.Machines, func(o schedule.Machine) bool { return o.Name == m.Name }), m)
}

// subject returns what a query is about, with its rules.
func (p *Placer) subject(v *View, q *Query) (m schedule.Machine, isVM bool) {
	var vm meta.PlacedVM
	var volumes []scstore.VolumeID
	switch {
	case q.New != nil:
		m, isVM = *q.New, !q.IgnoreAffinity
	case q.Volume.IsZero():
		var g meta.GroupID
		if vm, g, isVM = p.VM(q.Machine); isVM {
			_ = p.Log.View(g, func(s *meta.State) { m, volumes = v.machine(s, &vm), vm.Volumes() })
		}
	default:
		_ = p.Log.View(q.Group, func(s *meta.State) {
			if vm, isVM = s.VMOf(q.Volume); isVM {
				m, volumes, q.Machine = v.machine(s, &vm), vm.Volumes(), vm.Name
			} else {
				tenure, _ := s.Holder(q.Volume)
				m = v.data(s, tenure.Holder, []scstore.VolumeID{q.Volume})
			}
		})
	}
	given := m.Rules
	p.namespace(func(s *meta.State) { m.Rules = rulesOf(s, q.Machine, volumes) })
	confine(&m.Rules, given)
	m.Name, m.DiskBytes = q.Machine, q.DataBytes
	return m, isVM
}

// addRelated adds the VMs that a rule puts near the query's VM or apart from it, whichever of the two has that rule.
func (p *Placer) addRelated(v *View, q *Query) {
	names := slices.Concat(q.Near, q.Apart, q.SoftNear, q.SoftApart)
	var folders []string
	p.namespace(func(s *meta.State) {
		own := s.Schedules().Rules(q.Machine)
		names = slices.Concat(names, own.Near, own.Apart)
		for _, policy := range s.Schedules().Naming(q.Machine) {
			if policy.IsFolder() {
				folders = append(folders, strings.TrimPrefix(policy.Name, "/"))
			} else {
				names = append(names, policy.Name)
			}
		}
	})
	for _, name := range names {
		if vm, g, exists := p.VM(name); exists {
			_ = p.Log.View(g, func(s *meta.State) { v.addVMs(s, vm) })
		}
	}
	for _, folder := range folders {
		p.groups(func(s *meta.State) {
			v.addVMs(s, slices.DeleteFunc(s.VMs(), func(vm meta.PlacedVM) bool { return !strings.HasPrefix(vm.Name, folder) })...)
		})
	}
}

// addVMs adds those VMs of a group that the view lacks.
func (v *View) addVMs(s *meta.State, list ...meta.PlacedVM) {
	for i := range list {
		if _, has := v.VMs[list[i].Name]; !has {
			v.VMs[list[i].Name], v.Machines = list[i], append(v.Machines, v.machine(s, &list[i]))
		}
	}
}

// machine converts the record of a VM, without its rules.
func (v *View) machine(s *meta.State, vm *meta.PlacedVM) schedule.Machine {
	var disks []scstore.VolumeID
	for _, d := range vm.Disks {
		disks = append(disks, d.Volume)
	}
	m := v.data(s, vm.Host(), disks)
	cpus, memory := vm.Uses()
	m.Name, m.Runs, m.Busy = vm.Name, vmm.UsesDisks(vm), vmm.WayOf(vm, false) == vmm.Wait
	m.CPUs, m.MemoryBytes, m.UsedBytes = int(cpus), memory, memory
	if h := vmm.HardwareOf(vm.CPUModel); h.Revision >= vmm.Modular { // every host has the others
		m.Needs = h.Needs()
	}
	return m
}

// data returns a stopped VM that has some volumes at a host. The first one is the largest as a rule.
func (v *View) data(s *meta.State, at meta.HostID, volumes []scstore.VolumeID) (m schedule.Machine) {
	if Usable(v.All[at]) {
		m.Host = v.All[at].Name
	}
	replicas := s.Replicas(volumes[0])
	m.Behind = vmm.Behind(replicas, v.All.Name)
	slices.SortStableFunc(replicas, func(a, b meta.Replica) int { return cmp.Compare(v.All.Name(a.Disk), v.All.Name(b.Disk)) })
	for _, r := range replicas {
		lacks := func(id scstore.VolumeID) bool { return !follows(s, id, r.Disk) }
		if r.Disk != at && Usable(v.All[r.Disk]) && !slices.ContainsFunc(volumes, lacks) {
			m.Copies = append(m.Copies, v.All[r.Disk].Name)
		}
	}
	return m
}

// follows reports whether a host has a complete copy of a volume that its placement keeps up to date.
func follows(s *meta.State, id scstore.VolumeID, disk meta.HostID) bool {
	p, _ := s.PlacementOf(id)
	return slices.ContainsFunc(s.Replicas(id), func(r meta.Replica) bool {
		return r.Disk == disk && r.Complete != scstore.Position{} && p.ModeAt(r.Site) > meta.ModeLazy
	})
}

// CheckSites returns an error unless the rules of a volume, and of its VM if it has one, allow data at some sites.
// Errors: ErrInvalid.
func (p *Placer) CheckSites(id scstore.VolumeID, g meta.GroupID, name string, sites []meta.SiteID) error {
	q := Query{Machine: name, Volume: id, Group: g}
	m, _ := p.subject(p.hosts(), &q)
	return m.CheckSites(sites)
}

// AllowedSites returns a function that reports whether those rules allow data at a site.
func (p *Placer) AllowedSites(id scstore.VolumeID, g meta.GroupID, name string) func(meta.SiteID) bool {
	m, _ := p.subject(p.hosts(), &Query{Machine: name, Volume: id, Group: g})
	return m.Rules.Allows
}
