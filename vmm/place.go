package vmm

import (
	"fmt"
	"slices"
	"strings"

	"scstore"
	"scstore/consensus/meta"
	"scstore/consensus/meta/schedules"
	"scstore/vmm/schedule"
)

// Cluster asks schedule.Place about the records of a cluster. It is kept for programs that use it; scstore itself
// adds measurements, and asks directly.
type Cluster struct {
	VMs    []meta.PlacedVM
	Hosts  []meta.Host
	Silent map[meta.HostID]bool                // hosts that do not answer
	Copies map[scstore.VolumeID][]meta.Replica // of the first disk of each VM, which is the largest as a rule
	Rules  map[string]schedules.Rules          // by VM
}

// Leaving is a VM that has to leave its host.
type Leaving struct {
	meta.PlacedVM
	To []meta.Host // that may take it, the best first
}

// world converts the cluster. Nothing of it is measured, so all hosts count as equally large and equally near.
func (c *Cluster) world() (w schedule.World, hosts map[string]meta.Host) {
	hosts, names := map[string]meta.Host{}, map[meta.HostID]string{}
	for _, h := range c.Hosts {
		if h.State == meta.HostActive && !h.Witness {
			hosts[h.Name], names[h.Disk] = h, h.Name
			w.Hosts = append(w.Hosts, schedule.Host{Name: h.Name, Site: h.Site, Stale: c.Silent[h.Disk] || h.Mark.Kind != 0, Unmeasured: true, MemoryBytes: 1 << 50})
		}
	}
	w.Trips = schedule.Trips{}
	for _, a := range w.Hosts {
		for _, b := range w.Hosts {
			w.Trips[[2]scstore.SiteID{a.Site, b.Site}] = 0
		}
	}
	for i := range c.VMs {
		vm := &c.VMs[i]
		w.Machines = append(w.Machines, schedule.Machine{
			Name: vm.Name, Host: names[vm.Host()], Rules: c.Rules[vm.Name], Runs: UsesDisks(vm), MemoryBytes: vm.MemoryBytes,
			Behind: Behind(c.Copies[vm.Disks[0].Volume], func(d meta.HostID) string { return names[d] }),
		})
	}
	return w, hosts
}

// Behind returns schedule.Machine.Behind for the replicas of a volume.
func Behind(replicas []meta.Replica, name func(meta.HostID) string) map[string]int {
	behind := map[string]int{}
	for _, r := range replicas {
		newer := 0
		for _, other := range replicas {
			if other.Complete.Compare(r.Complete) > 0 && !r.Synced { // A copy in sync has more than it has reported.
				newer++
			}
		}
		if r.Complete != (scstore.Position{}) {
			behind[name(r.Disk)] = newer
		}
	}
	return behind
}

// Places returns the hosts to which a VM could move, the best first. from and to are SITE or SITE/HOST; to may
// be empty. Errors: ErrNotFound.
func (c *Cluster) Places(vm *meta.PlacedVM, from, to string) (list []meta.Host, err error) {
	with := *c
	if !slices.ContainsFunc(c.VMs, func(o meta.PlacedVM) bool { return o.Name == vm.Name }) {
		with.VMs = append(slices.Clip(c.VMs), *vm)
	}
	w, hosts := with.world()
	r := schedule.Place(&w, schedule.Request{Machine: vm.Name, Purpose: schedule.Migrate, From: from, To: to, IgnoreAffinity: true})
	for _, h := range r.Hosts {
		list = append(list, hosts[h.Host])
	}
	return list, NoHost(vm.Name, r)
}

// NoHost is Ranking.Err for the move of a VM, for which a site that its rules forbid is not found.
func NoHost(name string, r schedule.Ranking) error {
	if len(r.Hosts) == 0 && r.Rule() == schedule.RuleSites {
		return scstore.Hint(fmt.Errorf("the rules of %s allow none of these sites: %w", name, scstore.ErrNotFound), "see scstore schedule rules, and change them with scstore vm set --sites")
	}
	return r.Err()
}

// Evacuate chooses new hosts for all VMs at a place, by name, and counts each at the best one from then
// on. Places and errors are those of Places.
func (c *Cluster) Evacuate(from, to string) (list []Leaving, err error) {
	leaves := map[meta.HostID]bool{}
	for _, h := range c.Hosts {
		if (&schedule.Host{Name: h.Name, Site: h.Site}).IsAt(from) && h.State == meta.HostActive {
			leaves[h.Disk] = true
		}
	}
	if len(leaves) == 0 {
		return nil, scstore.Hint(fmt.Errorf("%q has no host: %w", from, scstore.ErrNotFound), "list the hosts with scstore host ls")
	}
	slices.SortFunc(c.VMs, func(a, b meta.PlacedVM) int { return strings.Compare(a.Name, b.Name) })
	for i := range c.VMs {
		vm := &c.VMs[i]
		if !leaves[vm.Host()] {
			continue
		}
		hosts, err := c.Places(vm, from, to)
		if err != nil {
			return nil, err
		}
		list = append(list, Leaving{*vm, hosts})
		vm.Disk = hosts[0].Disk
	}
	return list, nil
}
