package cluster

import (
	"fmt"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/base/shell"
	"scstore/propagate/quicnet"
)

// noticed handles a notice: another cluster searches for one of its hosts at this host's
// address.
//
// The usual cause is a member that lost its folder and was started as if it were the first
// host. noticed assumes that if the notice names this host's site, and this host is alone
// in a cluster in which nothing was ever created. It then ends the host, before anybody
// uses it. A forged notice can do no more than stop an empty cluster. In all other cases
// the notice is only reported.
func (c *Cluster) noticed(n quicnet.Notice) {
	text := fmt.Sprintf("host %s of another cluster, %s, searches for its host %s of site %.64q at this host's address", n.From.Host, n.From.Cluster, n.To.Host, n.Site)
	c.mu.Lock()
	c.notice = text
	c.mu.Unlock()
	if n.Site != string(c.Site()) || !c.untouched() {
		return
	}
	c.fail(scstore.Hint(fmt.Errorf("%s, and this cluster is new and empty: %w", text, scstore.ErrExists),
		"if this host was a member of that cluster, remove it from the cluster (scstore host remove %s), "+
			"empty the data directory and run %s; otherwise listen on another port",
		shell.Operand(n.To.Host), shell.Host().Join()))
}

// untouched reports whether this host is alone in its cluster, and nothing was created in
// it.
func (c *Cluster) untouched() bool {
	if len(c.view.Load().Hosts) > 1 {
		return false
	}
	for _, g := range VolumeGroupIDs() {
		records := 1
		if err := c.View(g, func(st *meta.State) { records = len(st.Records()) }); err != nil || records > 0 {
			return false
		}
	}
	return true
}
