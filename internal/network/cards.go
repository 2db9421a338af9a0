package network

import (
	"errors"
	"net/netip"
	"slices"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/net/overlay"
)

// Card is a network card of a virtual machine: a port of one of its disks. So the machine's
// record does not name it, and it moves with the disks.
type Card struct {
	Network meta.Network
	Port    meta.Port
	Exposed bool
	Socket  string     // where the machine listens for the host
	Host    string     // where the host listens for the machine
	Exit    *api.Exit  // of this host; nil without a gateway
	Public  netip.Addr // zero: none
}

// MAC returns the card's Ethernet address.
func (c Card) MAC() string { return api.MAC(c.Network.MAC(c.Network.Addr(c.Port))) }

// Cards returns the cards of machines with certain volumes, by network and name.
func (n *Networks) Cards(has func(scstore.VolumeID) bool) (list []Card, err error) {
	networks, exposed, err := n.read()
	public, unread := n.public()
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, network := range networks {
		for _, p := range network.Ports {
			if p.Kind == meta.PortSocket && has(p.Volume) {
				reachable := slices.ContainsFunc(exposed, func(e meta.Exposed) bool { return e.Network == network.Name && e.Port == p.Name })
				socket := n.socketPath(&network, p)
				card := Card{Network: network, Port: p, Exposed: reachable, Socket: socket, Host: overlay.HostPath(socket), Exit: n.exits.describe(&network)}
				if i := slices.IndexFunc(public, func(a meta.Public) bool { return a.Network == network.Name && a.Port == p.Name }); i >= 0 {
					card.Public = public[i].Addr
				}
				list = append(list, card)
			}
		}
	}
	return list, errors.Join(err, unread)
}
