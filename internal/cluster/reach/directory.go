package reach

import (
	"context"
	"encoding/json"
	"fmt"
	"sync"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/cluster/view"
	"scstore/propagate/quicnet"
)

// maxAsked limits the hosts that are asked about one that is lost.
const maxAsked = 3

// location is the answer to quicnet.KindWhere, as JSON. The request is the id of a host.
type location struct {
	Boots     uint64   `json:"boots"` // the start that has recorded the addresses
	Addresses []string `json:"addresses"`
}

// Directory has the newest addresses of the hosts.
//
// A host that comes back at a new address must reach a leader to record that. If the leader has changed its address meanwhile too,
// neither finds the other. So a host without a leader asks those that it does reach, and their reports supplement the view.
type Directory struct {
	view func() *view.View

	mu       sync.Mutex
	reported map[meta.HostID]location
}

// NewDirectory returns a directory of the hosts in the current view. It needs no network, because the network needs it first.
func NewDirectory(current func() *view.View) *Directory {
	return &Directory{view: current, reported: map[meta.HostID]location{}}
}

// Resolve returns the newest addresses of a host. Errors: ErrNotFound, ErrRemoved.
func (d *Directory) Resolve(_ context.Context, store scstore.StoreID) ([]string, error) {
	h, ok := d.view().Hosts[store.Disk()]
	if !ok {
		return nil, fmt.Errorf("disk %s is not a host of the cluster: %w", store, scstore.ErrNotFound)
	}
	if h.State == meta.HostRemoved {
		return nil, fmt.Errorf("host %s: %w", h.Name, scstore.ErrRemoved)
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if reported := d.reported[h.Disk]; reported.Boots > h.Boots {
		return reported.Addresses, nil
	}
	return h.Addresses, nil
}

// AnswerWhere answers quicnet.KindWhere with the addresses of a host in the view. Errors: ErrNotFound.
func (d *Directory) AnswerWhere(_ context.Context, _ quicnet.Peer, request []byte) ([]byte, error) {
	h, known := d.view().Hosts[meta.HostID(request)]
	if !known {
		return nil, fmt.Errorf("no such host: %w", scstore.ErrNotFound)
	}
	return json.Marshal(location{h.Boots, h.Addresses})
}

// locate records newer addresses of a host, if one of some others knows any.
func (d *Directory) locate(ctx context.Context, network Net, lost meta.Host, others []meta.Host) {
	ctx, cancel := context.WithTimeout(ctx, Timeout)
	defer cancel()
	for _, other := range others[:min(len(others), maxAsked)] {
		reported, err := askWhere(ctx, network, other.Disk, lost.Disk)
		if err != nil || reported.Boots <= lost.Boots { // A host of an earlier release does not know the request.
			continue
		}
		d.mu.Lock()
		d.reported[lost.Disk] = reported
		d.mu.Unlock()
		return
	}
}

func askWhere(ctx context.Context, network Net, asked, lost meta.HostID) (location, error) {
	store, err := asked.Store()
	if err != nil {
		return location{}, err
	}
	answer, err := network.Request(ctx, store, quicnet.ClassRaft, quicnet.KindWhere, []byte(lost))
	if err != nil {
		return location{}, err
	}
	var reported location
	err = json.Unmarshal(answer, &reported)
	return reported, err
}
