package cluster

import (
	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/cluster/view"
)

// refresh updates the view from the namespace's state that this host has applied.
func (c *Cluster) refresh() error { return c.view.Refresh(c.raft) }

// disconnect ends the connections with a host that was removed. If it is this one, this host ends.
func (c *Cluster) disconnect(h meta.Host) {
	if h.Disk == c.disk {
		c.fail(scstore.Hint(view.RemovedError(h), "join again with an empty data directory"))
		return
	}
	c.divergence.Forget(h.Disk)
	if store, err := h.Disk.Store(); err == nil {
		c.net.Disconnect(store, view.RemovedError(h))
	}
}

// HostName returns the name and the site of a host for messages, or its id if this host does not know it. It sends no requests.
func (c *Cluster) HostName(host meta.HostID) string { return c.view.Load().HostName(host) }
