package vswitch

import (
	"maps"
	"net/netip"
	"slices"

	"scstore"
)

// MaxAdded is how many ports Table.With adds to a network before a new table is needed.
const MaxAdded = 64

// index finds ports. It has two levels, so that a table with one more port shares the first with its predecessor.
type index[K comparable, V any] struct{ given, added map[K]V }

func (x index[K, V]) get(key K) V {
	if v, ok := x.given[key]; ok {
		return v
	}
	return x.added[key]
}

// with returns an index with one more entry, and leaves x as it is.
func (x index[K, V]) with(key K, v V) index[K, V] {
	added := make(map[K]V, len(x.added)+1)
	maps.Copy(added, x.added)
	added[key] = v
	return index[K, V]{x.given, added}
}

// newNetwork indexes a network for a host.
func newNetwork(here scstore.DiskID, given Network) *network {
	count := len(given.Ports)
	n := &network{Network: given, uplink: &Port{MAC: given.ServiceMAC, Addr: given.Service}}
	n.byMAC.given, n.byAddr.given, n.byName.given = make(map[MAC]*Port, count), make(map[netip.Addr]*Port, 2*count), make(map[string]*Port, count)
	n.guards.given = map[MAC]Guard{}
	for i := range n.Ports {
		p := &n.Ports[i]
		n.byMAC.given[p.MAC], n.byAddr.given[p.Addr], n.byAddr.given[p.MAC.linkLocal()], n.byName.given[p.Name] = p, p, p, p
		if guard, has := n.guardOf(here, p); has {
			n.guards.given[p.MAC] = guard
		}
		if len(p.Sources) > 0 {
			n.sharing = append(n.sharing, p)
		}
	}
	return n
}

func (n *network) guardOf(here scstore.DiskID, p *Port) (_ Guard, has bool) {
	if p.Host != here || p.Policy == nil {
		return Guard{}, false
	}
	return Guard{p.Policy, p.Policy.Inside(), n.ServiceMAC}, true
}

// all returns the ports of both levels.
func (n *network) all() []*Port {
	return slices.AppendSeq(slices.Collect(maps.Values(n.byMAC.given)), maps.Values(n.byMAC.added))
}

// With returns a table with one more port, at a cost that does not depend on the other ports. It returns nil if the
// network is unknown, has the port's name or an address of it, or has got MaxAdded ports this way, and for a port
// with Sources.
func (t *Table) With(vni uint32, p Port) *Table {
	was := t.networks[vni]
	if was == nil || len(p.Sources) > 0 || len(was.byMAC.added) >= MaxAdded || was.byMAC.get(p.MAC) != nil || was.byAddr.get(p.Addr) != nil || was.byName.get(p.Name) != nil {
		return nil
	}
	n := *was
	n.byMAC, n.byAddr, n.byName = n.byMAC.with(p.MAC, &p), n.byAddr.with(p.Addr, &p).with(p.MAC.linkLocal(), &p), n.byName.with(p.Name, &p)
	if guard, has := n.guardOf(t.here, &p); has {
		n.guards = n.guards.with(p.MAC, guard)
	}
	next := &Table{here: t.here, networks: maps.Clone(t.networks)}
	next.networks[vni] = &n
	return next
}
