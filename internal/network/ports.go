package network

import (
	"errors"
	"path/filepath"

	"scstore"
	"scstore/consensus/meta"
	"scstore/net/overlay"
)

// An update costs as much as there are ports. Creating a VM must not, so a new port of a VM is added by itself, and
// a new owner of a volume without ports changes nothing.

// absorb brings this host up to date with an applied operation if that is possible without an update, and reports
// whether it was.
func (n *Networks) absorb(op meta.Op) bool {
	switch op := op.(type) {
	case meta.OpenFence:
		return !n.hasPorts(op.ID)
	case meta.AttachPort:
		return op.Place.Kind == meta.PortSocket && !op.Move && n.addPort(op.Network, op.Name)
	}
	return false
}

func (n *Networks) hasPorts(id scstore.VolumeID) bool {
	has := true
	_ = n.o.Cluster.View(meta.GroupNamespace, func(s *meta.State) { has = len(s.NetworksAt(id)) > 0 }) // the update reports an error
	return has
}

// readPort returns a network with at most one port, and that port's host.
func (n *Networks) readPort(network, port string) (in meta.Network, known bool, err error) {
	err = n.o.Cluster.View(meta.GroupNamespace, func(s *meta.State) { in, known = s.NetworkWithPort(network, port) })
	if err == nil {
		err = n.locate([]meta.Network{in})
	}
	return in, known, err
}

// addPort adds the port of a VM to the overlay, and opens its device if it is here. It returns false if that takes
// an update. Whatever else has changed since the last update is followed by another one.
func (n *Networks) addPort(network, name string) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	in, _, err := n.readPort(network, name)
	public, unread := n.public()
	basis, switched := n.bases[in.VNI]
	if n.closed || err != nil || unread != nil || !switched || len(in.Ports) == 0 || in.Ports[0].Kind != meta.PortSocket {
		return false
	}
	p := in.Ports[0]
	if id := portID(&in, p); n.devices[id] != nil { // the command and the log both report a port
		return n.devices[id].place == p.Place
	}
	if !n.overlay.AddPort(in.VNI, basis.convert(&in, n.o.Here, public).Ports[0]) {
		return false
	}
	if p.Host == n.o.Here {
		n.plugLocked(&in, p)
	}
	return true
}

// locate sets the hosts of the ports of VMs: the owners of their volumes.
func (n *Networks) locate(list []meta.Network) (err error) {
	machines := map[meta.GroupID][]*meta.Port{}
	for i := range list {
		for j := range list[i].Ports {
			if p := &list[i].Ports[j]; p.Kind == meta.PortSocket {
				machines[p.Group] = append(machines[p.Group], p)
			}
		}
	}
	for g, ports := range machines {
		err = errors.Join(err, n.o.Cluster.View(g, func(s *meta.State) {
			for _, p := range ports {
				tenure, _ := s.Holder(p.Volume)
				p.Host = tenure.Holder
			}
		}))
	}
	return err
}

// openSocketLocked returns the device for the port of a VM.
func (n *Networks) openSocketLocked(path string) overlay.Device {
	if n.sockets == nil && n.unwatched == nil {
		if n.sockets, n.unwatched = overlay.WatchSockets(n.o.Dir); n.unwatched != nil {
			n.o.Logger.Warn("the ports of stopped virtual machines poll their sockets", "err", n.unwatched)
		}
	}
	if n.sockets == nil {
		return overlay.OpenSocket(path)
	}
	return n.sockets.Open(filepath.Base(path))
}
