package view

import (
	"fmt"
	"sync"
	"sync/atomic"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/cluster/clusterfile"
	"scstore/propagate/quicnet"
	"scstore/propagate/quicnet/authority"
)

// State reads the state of a group that this host has applied.
type State interface {
	View(g meta.GroupID, f func(*meta.State)) error
}

// Tracker holds the newest view. Its checks are those that the network between hosts asks for.
type Tracker struct {
	removed func(meta.Host)
	current atomic.Pointer[View]
	told    atomic.Pointer[View] // the hosts as another member knows them, or nil; it counts while it is newer
	doubt   atomic.Bool          // a key was refused

	refreshing sync.Mutex // keeps a slow Refresh from publishing its view over a newer one

	mu      sync.Mutex
	changed chan struct{} // closed and replaced when there is a new view
}

// NewTracker begins with the view saved in cluster.json, because the network needs one before the log is open. Refresh calls removed
// once for each host whose removal it finds. removed must not call Refresh.
func NewTracker(saved clusterfile.Known, removed func(meta.Host)) *Tracker {
	t := &Tracker{removed: removed, changed: make(chan struct{})}
	t.current.Store(FromFile(saved))
	return t
}

// Load returns the newest view. It takes no lock. Do not change the view.
func (t *Tracker) Load() *View { return t.current.Load() }

// Changed returns a channel that is closed when there is a new view.
func (t *Tracker) Changed() <-chan struct{} {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.changed
}

// Refresh updates the view from the namespace's state. Errors: those of state; the view stays.
func (t *Tracker) Refresh(state State) error {
	t.refreshing.Lock()
	defer t.refreshing.Unlock()
	next, old := &View{}, t.Load()
	if err := state.View(meta.GroupNamespace, next.Read); err != nil {
		return err
	}
	if next.Applied < old.Applied { // After a restart, the state may be older than cluster.json.
		next.Applied, next.Hosts = old.Applied, old.Hosts
	}
	t.current.Store(next)
	t.mu.Lock()
	close(t.changed)
	t.changed = make(chan struct{})
	t.mu.Unlock()
	for id, h := range next.Hosts {
		if h.State == meta.HostRemoved && old.Hosts[id].State != meta.HostRemoved {
			t.told.Store(nil) // That host may have told it.
			t.removed(h)
		}
	}
	return nil
}

// RemovedError returns the error with which a removed host is refused. It wraps ErrFenced.
func RemovedError(h meta.Host) error {
	return fmt.Errorf("host %s was removed from the cluster: %w", h.Name, scstore.ErrFenced)
}

// Tell gives the Tracker the hosts as another member knows them. They decide which peers are accepted until the view is as new.
func (t *Tracker) Tell(k clusterfile.Known) {
	if k.Applied > t.newest().Applied {
		t.told.Store(FromFile(k))
	}
}

// newest returns the view that decides which peers are accepted.
func (t *Tracker) newest() *View {
	own := t.Load()
	if told := t.told.Load(); told != nil && told.Applied > own.Applied {
		return told
	}
	return own
}

// Standing is that of quicnet.Options.
func (t *Tracker) Standing(id authority.Identity, keys []authority.KeyID) quicnet.Standing {
	standing := t.newest().standing(id, keys)
	if standing == quicnet.KeyUnlisted {
		t.doubt.Store(true)
	}
	return standing
}

// TakeDoubt reports whether Standing has refused a key since the last call.
func (t *Tracker) TakeDoubt() bool { return t.doubt.Swap(false) }

// Allowed returns an error for a host that may not connect to this one. Standing decides about unknown hosts.
func (t *Tracker) Allowed(p quicnet.Peer) error {
	h, ok := t.newest().Hosts[p.Disk.Disk()]
	switch {
	case !ok:
		return nil
	case h.State == meta.HostRemoved:
		return RemovedError(h)
	case p.Boot < h.Boots:
		return fmt.Errorf("host %s says it is start %d of its disk, start %d is registered: %w", h.Name, p.Boot, h.Boots, scstore.ErrFenced)
	}
	return nil
}

// CheckOwner returns an error if a host may not send for a replica of a group.
func (t *Tracker) CheckOwner(group, replica uint64, sender scstore.StoreID) error {
	v := t.Load()
	for _, m := range v.Members[meta.GroupID(group)] {
		if m.Replica == replica && m.Disk != sender.Disk() {
			return fmt.Errorf("replica %d of group %d is of host %s: %w", replica, group, v.HostName(m.Disk), scstore.ErrInvalid)
		}
	}
	return nil
}

// MayHoldKey reports whether a host may have the authority's key.
func (t *Tracker) MayHoldKey(p quicnet.Peer) bool { return t.Load().KeepsKey(p.Disk.Disk()) }

// Expected returns the name and site of a member, for a notice to a host of another cluster that answers at its address.
func (t *Tracker) Expected(store scstore.StoreID) (host, site string, ok bool) {
	h, ok := t.Load().Hosts[store.Disk()]
	return h.Name, string(h.Site), ok && h.State != meta.HostRemoved
}
