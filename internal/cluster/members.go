package cluster

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/base/shell"
	"scstore/internal/cluster/clusterfile"
	"scstore/internal/cluster/groups"
	"scstore/internal/cluster/reach"
	"scstore/propagate/quicnet"
)

// mindSelf keeps the cluster's entry for this host up to date, until Close.
func (c *Cluster) mindSelf() {
	registered := false
	c.every(func() {
		ctx, cancel := context.WithTimeout(c.ctx, actTimeout)
		defer cancel()
		if err := c.tendSelf(ctx, &registered); err != nil && ctx.Err() == nil {
			c.log.Debug("not done yet", "err", err)
		}
	})
}

// every calls act at intervals, and when there is a new view, until Close begins.
func (c *Cluster) every(act func()) {
	ticker := time.NewTicker(managePeriod)
	defer ticker.Stop()
	for {
		changed := c.view.Changed()
		act()
		select {
		case <-changed:
		case <-ticker.C:
		case <-c.ctx.Done():
			return
		}
	}
}

// tendSelf does the next necessary step.
func (c *Cluster) tendSelf(ctx context.Context, registered *bool) error {
	if err := c.saveKnown(); err != nil {
		return err
	}
	leader, ok := c.Leader(meta.GroupNamespace)
	if !ok {
		c.checkFenced(ctx)
		return nil
	}
	if !*registered {
		if err := c.register(ctx); err != nil {
			return err
		}
		*registered = true
	}
	v := c.view.Load()
	self, ok := v.Hosts[c.disk]
	if !ok || v.Replica(meta.GroupNamespace, c.disk) == 0 { // this host has not yet applied its own joining
		return nil
	}
	if c.o.Spot && !self.Spot { // before it is active, and could be chosen to vote
		return c.setSpot(ctx)
	}
	if c.Witness() && !self.Witness {
		c.fail(scstore.Hint(fmt.Errorf("this witness was admitted by a host whose release does not support witnesses: %w", scstore.ErrVersion), "upgrade the hosts, remove this one, and join again with an empty folder"))
		return nil
	}
	if self.State == meta.HostJoining {
		return c.catchUp(ctx)
	}
	if self.Fingerprint != c.fingerprint() || !slices.Equal(self.Addresses, c.advertise) {
		if err := c.updateHost(ctx, false); err != nil {
			return err
		}
	}
	var err error
	if leader == c.disk {
		err = c.voters.Record(ctx, v)
	}
	if !c.keys.Authority().HoldsKey() && v.KeepsKey(c.disk) {
		err = errors.Join(err, c.fetchKey(ctx))
	}
	return err
}

// setSpot records that this host's provider may take it. A voter ends instead.
func (c *Cluster) setSpot(ctx context.Context) error {
	if _, err := c.Raise(ctx, meta.GroupNamespace, meta.LevelSchedule); err != nil {
		c.spotRefused.Do(func() { c.log.Warn("a host with --spot waits until all hosts know of such hosts", "err", err) })
		return err
	}
	r, err := c.client.ProposeRetrying(ctx, meta.GroupNamespace, meta.SetSpot{Disk: c.disk})
	if r.Code == meta.CodeVoter {
		c.fail(fmt.Errorf("--spot: %w", err))
	}
	return err
}

// saveKnown saves the addresses of the other hosts, for a restart without a majority.
func (c *Cluster) saveKnown() error {
	was, now := c.file.Get().Known, c.view.Load().Known()
	if now.Applied <= was.Applied || slices.EqualFunc(was.Hosts, now.Hosts, clusterfile.KnownHost.Equal) {
		return nil
	}
	return c.file.Change(func(p *clusterfile.Content) { p.Known = now })
}

// register registers this start. If it is refused, this host ends: another one runs with
// its disk, or it was removed.
func (c *Cluster) register(ctx context.Context) error {
	p := c.file.Get()
	_, err := c.client.ProposeRetrying(ctx, meta.GroupNamespace, meta.Boot{Disk: c.disk, N: p.Boot.N, Nonce: p.Boot.Nonce})
	if errors.Is(err, scstore.ErrFenced) {
		c.fail(fmt.Errorf("start %d of %s: %w", p.Boot.N, p.Host, err))
	}
	return err
}

// checkFenced is for a host that finds no majority. It may have been removed, or its disk
// may have been started elsewhere; the logs of the others then ignore it silently. So it
// contacts its peers, which refuse it if that is the case, and ends.
func (c *Cluster) checkFenced(ctx context.Context) {
	var others []meta.Host
	for _, h := range c.view.Load().BySeniority() {
		if h.Disk != c.disk {
			others = append(others, h)
		}
	}
	if len(others) > 0 {
		h := others[int(c.asked.Add(1))%len(others)]
		ctx, cancel := context.WithTimeout(ctx, reach.Timeout)
		defer cancel()
		if disk, err := h.Disk.Store(); err == nil {
			if _, err := c.net.Request(ctx, disk, quicnet.ClassRaft, quicnet.KindHello, nil); err != nil {
				c.log.Debug("no leader, and no answer", "host", h.Name, "err", err)
			}
		}
	}
	for _, p := range c.net.Status() {
		left := c.Incarnation() > 1 && c.view.Load().Replica(meta.GroupNamespace, p.Disk.Disk()) == 0 // it is in an earlier incarnation
		if p.Links == 0 && errors.Is(p.LastErr, scstore.ErrFenced) && !left {
			err := fmt.Errorf("%s refuses this host: %w", c.HostName(p.Disk.Disk()), p.LastErr)
			c.fail(scstore.Hint(err, "this host was removed, copied, or restored from an older copy: join again with an empty folder; "+
				"if the cluster was rebuilt with scstore cluster recover, keep the folder, and run %s", shell.Host().Join()))
			return
		}
	}
}

// catchUp makes this host active once it has the states of all groups.
func (c *Cluster) catchUp(ctx context.Context) error {
	for _, g := range groups.All() {
		if err := c.Read(ctx, g, func(*meta.State) {}); err != nil {
			return err
		}
	}
	if err := c.activate(ctx); err != nil {
		return err
	}
	c.log.Info("this host is an active member", "site", string(c.Site()), "host", c.Host())
	return nil
}

// fetchKey fetches the authority's key, so that hosts can join through this one.
func (c *Cluster) fetchKey(ctx context.Context) error {
	var errs []error
	for _, disk := range c.view.Load().KeyHolders(c.disk) {
		err := c.net.FetchAuthority(ctx, disk)
		if err == nil {
			return nil
		}
		errs = append(errs, err)
	}
	return errors.Join(errs...)
}
