package cluster

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"

	"scstore"
	"scstore/consensus/meta"
	"scstore/propagate/quicnet"
)

// A host that comes back at a new address must reach a leader to record that. If the leader has changed its address
// meanwhile too, neither finds the other. So a host without a leader asks those that it does reach.

// maxAsked limits the hosts that are asked about one that is lost.
const maxAsked = 3

// whereabouts is the answer to quicnet.KindWhere, as JSON. The request is the disk id of a host.
type whereabouts struct {
	Boots     uint64   `json:"boots"` // the start that has recorded the addresses
	Addresses []string `json:"addresses"`
}

func (c *Cluster) answerWhere(_ context.Context, _ quicnet.Peer, request []byte) ([]byte, error) {
	h, known := c.view.Load().Hosts[meta.HostID(request)]
	if !known {
		return nil, fmt.Errorf("no such host: %w", scstore.ErrNotFound)
	}
	return json.Marshal(whereabouts{h.Boots, h.Addresses})
}

// askWhere notes newer addresses of a host, if one of some others knows any. An earlier release does not answer.
func (c *Cluster) askWhere(lost meta.Host, others []HostStatus) {
	others = slices.DeleteFunc(slices.Clone(others), func(h HostStatus) bool { return h.Here || !h.Reachable })
	ctx, cancel := context.WithTimeout(c.ctx, helloTimeout)
	defer cancel()
	for _, other := range others[:min(len(others), maxAsked)] {
		disk, _ := other.Disk.Store() // it is connected
		var told whereabouts
		answer, err := c.net.Request(ctx, disk, quicnet.ClassRaft, quicnet.KindWhere, []byte(lost.Disk))
		if err == nil && json.Unmarshal(answer, &told) == nil && told.Boots > lost.Boots {
			c.told.Store(lost.Disk, told)
			return
		}
	}
}

// addressesOf returns the newest addresses of a host.
func (c *Cluster) addressesOf(h meta.Host) []string {
	noted, _ := c.told.Load(h.Disk)
	if told, _ := noted.(whereabouts); told.Boots > h.Boots {
		return told.Addresses
	}
	return h.Addresses
}
