package network

import (
	"context"
	"errors"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/net/overlay"
	"scstore/net/vswitch"
)

// Flows returns the traffic of this host's ports.
func (n *Networks) Flows(ctx context.Context) ([]api.Flow, error) {
	list, _, err := n.read()
	if err != nil {
		return nil, err
	}
	hosts, err := n.hosts()
	out := []api.Flow{}
	for i := range list {
		for _, p := range list[i].Ports {
			bySite := map[string]int{} // index in out
			for _, f := range n.overlay.Flows(portID(&list[i], p)) {
				site := string(hosts[f.Host].Site)
				at, known := bySite[site]
				if !known {
					at = len(out)
					bySite[site] = at
					out = append(out, api.Flow{Network: list[i].Name, Port: p.Name, Site: site})
				}
				add(&out[at], f)
			}
		}
	}
	return out, errors.Join(err, ctx.Err())
}

func add(to *api.Flow, f overlay.Flow) {
	to.SentFrames += f.SentFrames
	to.SentBytes += f.SentBytes
	to.ReceivedFrames += f.ReceivedFrames
	to.ReceivedBytes += f.ReceivedBytes
}

// Traffic is what a VM has exchanged with another one, or with clients. VMs are named by a disk.
type Traffic struct {
	Disk        scstore.VolumeID
	Peer        scstore.VolumeID // zero for clients
	Site        meta.SiteID      // of the clients: where their device, relay or public address is
	Bytes       uint64
	Connections uint64
}

// TakeTraffic returns the traffic of this host's machines since its last call. It leaves out what they
// exchange with the internet through the gateway of their own site, which follows them.
func (n *Networks) TakeTraffic() (all []Traffic, err error) {
	if !n.overlay.HasNewFlows() {
		return nil, nil
	}
	list, _, err := n.read()
	hosts, unknown := n.hosts()
	public, unread := n.public()
	entrances := map[api.PortName]meta.HostID{}
	for _, a := range public {
		entrances[api.PortName{Network: a.Network, Port: a.Port}] = a.Host
	}
	byMAC := map[vswitch.MAC]meta.Port{} // no two networks share one
	for i := range list {
		for _, p := range list[i].Ports {
			byMAC[portID(&list[i], p).MAC] = p
		}
	}
	for i := range list {
		network := &list[i]
		for _, p := range network.Ports {
			if p.Kind != meta.PortSocket {
				continue
			}
			for _, f := range n.overlay.TakeFlows(portID(network, p)) {
				t := Traffic{Disk: p.Volume, Peer: byMAC[f.Peer].Volume, Bytes: f.SentBytes + f.ReceivedBytes, Connections: f.Connections}
				if f.Peer == network.MAC(network.Service()) {
					f.Host = entrances[api.PortName{Network: network.Name, Port: p.Name}]
				}
				if t.Peer.IsZero() {
					t.Site = hosts[f.Host].Site
				}
				if t.Bytes > 0 && (t.Site != "" || !t.Peer.IsZero()) {
					all = append(all, t)
				}
			}
		}
	}
	return all, errors.Join(err, unknown, unread)
}

// ClientRTTs returns the round trips between this host's relays and their clients, by a disk of the VM
// that they lead to. Of several relays to one VM the longest counts.
func (n *Networks) ClientRTTs() map[scstore.VolumeID]time.Duration {
	list, _, _ := n.read() // without the log there are no ports
	disks, rtts := map[api.PortName]scstore.VolumeID{}, map[scstore.VolumeID]time.Duration{}
	for _, network := range list {
		for _, p := range network.Ports {
			disks[api.PortName{Network: network.Name, Port: p.Name}] = p.Volume
		}
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, e := range n.relays {
		if disk := disks[api.PortName{Network: e.Network, Port: e.Port}]; e.relay != nil && e.relay.ClientRTT() > 0 {
			rtts[disk] = max(rtts[disk], e.relay.ClientRTT())
		}
	}
	return rtts
}
