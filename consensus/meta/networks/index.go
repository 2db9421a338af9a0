package networks

import (
	"cmp"
	"slices"

	"scstore"
	"scstore/consensus/meta/internal/subject"
)

// portName names a port in the cluster.
type portName struct{ network, port string }

func comparePortNames(a, b portName) int {
	return cmp.Or(cmp.Compare(a.network, b.network), cmp.Compare(a.port, b.port))
}

// volumePorts has the ports at each volume, ascending. It is derived from the networks and never encoded.
type volumePorts map[scstore.VolumeID][]portName

func volumePortsOf(networks map[string]*Network) volumePorts {
	x := volumePorts{}
	for _, n := range networks {
		for _, p := range n.Ports {
			x.add(n.Name, p)
		}
	}
	return x
}

func (x volumePorts) add(network string, p Port) {
	if p.Kind == PortSocket {
		name := portName{network, p.Name}
		i, _ := slices.BinarySearchFunc(x[p.Volume], name, comparePortNames)
		x[p.Volume] = slices.Insert(x[p.Volume], i, name)
	}
}

func (x volumePorts) remove(network string, p Port) {
	x[p.Volume] = slices.DeleteFunc(x[p.Volume], func(name portName) bool { return name == portName{network, p.Name} })
	if len(x[p.Volume]) == 0 {
		delete(x, p.Volume)
	}
}

// NetworksAt returns the networks that have ports at some volumes, by name. Each has only these ports, so the others
// cost nothing, and Free is wrong.
func (s *State) NetworksAt(volumes ...scstore.VolumeID) (list []Network) {
	var names []portName
	for _, id := range volumes {
		names = append(names, s.byVolume[id]...)
	}
	slices.SortFunc(names, comparePortNames)
	for _, name := range slices.Compact(names) {
		n := s.networks[name.network]
		if len(list) == 0 || list[len(list)-1].Name != n.Name {
			list = append(list, n.withoutPorts())
		}
		p, _ := subject.Find(n.Ports, name.port, comparePort)
		list[len(list)-1].Ports = append(list[len(list)-1].Ports, *p)
	}
	return list
}

// NetworkWithPort is Network with only one of the ports, or none if that does not exist. Free is wrong.
func (s *State) NetworkWithPort(name, port string) (Network, bool) {
	n := s.networks[name]
	if n == nil {
		return Network{}, false
	}
	network := n.withoutPorts()
	if p, _ := subject.Find(n.Ports, port, comparePort); p != nil {
		network.Ports = []Port{*p}
	}
	return network, true
}

// withoutPorts returns a copy that shares no memory.
func (n *Network) withoutPorts() Network {
	network := *n
	network.Ports, network.Rules, network.Nameservers = nil, slices.Clone(n.Rules), slices.Clone(n.Nameservers)
	network.Routing = n.Routing.clone()
	return network
}
