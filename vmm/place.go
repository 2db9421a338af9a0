package vmm

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"scstore"
	"scstore/consensus/meta"
	"scstore/consensus/meta/schedules"
)

// Cluster is what the choice of a machine's new host depends on.
type Cluster struct {
	VMs    []meta.PlacedVM
	Hosts  []meta.Host
	Silent map[meta.DiskID]bool                // hosts that do not answer
	Copies map[scstore.VolumeID][]meta.Replica // of the first disk of each machine, which is the largest as a rule
	Rules  map[string]schedules.Rules          // by machine
}

// Leaving is a machine that has to leave its host.
type Leaving struct {
	meta.PlacedVM
	To []meta.Host // that may take it, the best first
}

// isAt reports whether a host is at a place: SITE, SITE/HOST, or any if that is empty.
func isAt(h meta.Host, place string) bool {
	return place == "" || strings.HasPrefix(string(h.Site)+"/"+h.Name+"/", place+"/")
}

// Places returns the hosts to which a machine could move, the best first: those that answer and stay before
// others, then those whose copy of its disk was updated under the latest owner, then those whose machines have the
// least memory. from and to are SITE or SITE/HOST; to may be empty. Errors: ErrNotFound.
func (c *Cluster) Places(vm *meta.PlacedVM, from, to string) ([]meta.Host, error) {
	const never = 1 << 10 // owners ago
	copies, newest := c.Copies[vm.Disks[0].Volume], scstore.Fence(0)
	for _, r := range copies {
		newest = max(newest, r.Complete.Fence)
	}
	weights := map[meta.DiskID]int64{}
	for _, h := range c.Hosts {
		updated := int64(never)
		for _, r := range copies {
			if r.Disk == h.Disk && r.Complete != (scstore.Position{}) {
				updated = min(updated, int64(newest-r.Complete.Fence))
			}
		}
		if c.Silent[h.Disk] || h.Mark.Kind != 0 {
			updated += 2 * never
		}
		weights[h.Disk] = updated << 50 // more than any memory in bytes
	}
	for i := range c.VMs {
		if other := &c.VMs[i]; UsesDisks(other) {
			weights[other.Disk] += other.MemoryBytes
		}
	}
	list := slices.DeleteFunc(slices.Clone(c.Hosts), func(h meta.Host) bool {
		return h.State != meta.HostActive || h.Witness || isAt(h, from) || !isAt(h, to)
	})
	if len(list) == 0 {
		return nil, scstore.Hint(fmt.Errorf("no other host could run it there: %w", scstore.ErrNotFound), "list the sites and hosts with scstore host ls, or add a host with scstore host token")
	}
	rules := c.Rules[vm.Name]
	if list = slices.DeleteFunc(list, func(h meta.Host) bool { return !rules.Allows(h.Site) }); len(list) == 0 {
		return nil, scstore.Hint(fmt.Errorf("the rules of %s allow none of these sites: %w", vm.Name, scstore.ErrNotFound), "see scstore schedule rules, and change them with scstore vm set --sites")
	}
	slices.SortFunc(list, func(a, b meta.Host) int {
		return cmp.Or(cmp.Compare(weights[a.Disk], weights[b.Disk]), cmp.Compare(a.Site, b.Site), cmp.Compare(a.Name, b.Name))
	})
	return list, nil
}

// Evacuate chooses new hosts for all machines at a place, by name, and counts each at the best one from then
// on. Places and errors are those of Places.
func (c *Cluster) Evacuate(from, to string) (list []Leaving, err error) {
	leaves := map[meta.DiskID]bool{}
	for _, h := range c.Hosts {
		if isAt(h, from) && h.State == meta.HostActive {
			leaves[h.Disk] = true
		}
	}
	if len(leaves) == 0 {
		return nil, scstore.Hint(fmt.Errorf("%q has no host: %w", from, scstore.ErrNotFound), "list the hosts with scstore host ls")
	}
	slices.SortFunc(c.VMs, func(a, b meta.PlacedVM) int { return strings.Compare(a.Name, b.Name) })
	for i := range c.VMs {
		vm := &c.VMs[i]
		if !leaves[vm.Disk] {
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
