package cluster

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"

	"scstore"
	"scstore/consensus"
	"scstore/consensus/meta"
	"scstore/internal/cluster/callers"
	"scstore/internal/cluster/clusterfile"
	"scstore/internal/cluster/divergence"
	"scstore/internal/cluster/leaders"
	"scstore/internal/cluster/levels"
	"scstore/internal/cluster/logclient"
	"scstore/internal/cluster/reach"
	"scstore/internal/cluster/registration"
	"scstore/internal/cluster/trust"
	"scstore/internal/cluster/view"
	"scstore/internal/cluster/voters"
	"scstore/propagate/quicnet"
	"scstore/propagate/quicnet/authority"
	"scstore/propagate/quicnet/raftnet"
)

// Cluster is this host's membership in its cluster.
//
// Concurrency: all methods are safe for concurrent use.
type Cluster struct {
	o         Options
	log       *slog.Logger
	disk      meta.HostID
	advertise []string // addresses at which others find this host

	keys  *authority.Keys
	net   *quicnet.Net
	raft  *consensus.Cluster
	notes *consensus.Watcher
	open  atomic.Bool // raft and all parts may be used by the network's handlers

	file       *clusterfile.File
	view       *view.Tracker
	reach      *reach.Monitor
	callers    *callers.Counter
	leaders    *leaders.Manager
	client     *logclient.Client
	levels     *levels.Raiser
	voters     *voters.Manager
	divergence *divergence.Detector
	trust      *trust.Manager
	registrar  *registration.Registrar

	ctx       context.Context // ends when Close begins
	cancel    context.CancelCauseFunc
	wg        sync.WaitGroup
	closeOnce sync.Once
	closeErr  error

	mu      sync.Mutex // guards everything below
	notice  string     // another cluster looks for one of its hosts here
	failure error
	failed  chan struct{}
}

// Open opens this host's keys, network and log. If necessary, it first founds a new cluster
// or joins an existing one. Register handlers on Net next, then call Start to accept peers.
// Except to join, Open does not wait for other hosts.
//
// Durability: the next start continues an interrupted first start.
// Errors: ErrInvalid; ErrExists for a host's name that is in use; ErrBusy if the UDP port
// is; ErrUnreachable if no host in the token answers; ErrVersion; ErrCorrupt, also if the
// log is missing; ErrNoSpace.
func Open(ctx context.Context, o Options) (*Cluster, error) {
	o, err := o.withDefaults()
	if err == nil {
		err = o.validate()
	}
	if err != nil {
		return nil, fmt.Errorf("open cluster: %w", err)
	}
	c := &Cluster{
		o: o, log: o.Logger, disk: o.Disk.Disk(), callers: callers.NewCounter(),
		notes: consensus.NewWatcher(isNote), failed: make(chan struct{}),
	}
	c.ctx, c.cancel = context.WithCancelCause(context.Background())
	if err := c.openAll(ctx); err != nil {
		if c.net == nil && o.Conn != nil {
			_ = o.Conn.Close() // no other owner is left
		}
		return nil, errors.Join(fmt.Errorf("open cluster: %w", err), c.Close())
	}
	return c, nil
}

func (c *Cluster) openAll(ctx context.Context) (err error) {
	c.file, err = clusterfile.Open(c.o.Dir, c.o.Disk, c.log)
	if err != nil {
		return err
	}
	token, err := c.checkOptions()
	if err != nil {
		return err
	}
	conn, listen, err := c.socket(ctx)
	if err != nil {
		return err
	}
	if c.keys, err = c.enter(ctx, token, conn, listen); err == nil {
		err = c.begins(conn, listen)
	}
	if err == nil {
		c.view = view.NewTracker(c.file.Get().Known, c.disconnect)
		err = c.openNet(ctx, conn)
	}
	if err != nil {
		return errors.Join(err, conn.Close())
	}
	if err := c.openRaft(ctx); err != nil {
		return err
	}
	c.wg.Go(c.watchRaft)
	return c.settleIn(ctx)
}

// checkOptions compares the options with cluster.json.
func (c *Cluster) checkOptions() (*authority.Token, error) {
	p := c.file.Get()
	var token *authority.Token
	if c.o.Join != "" {
		t, err := authority.ParseToken(c.o.Join)
		if err != nil {
			return nil, err
		}
		token = &t
	}
	switch {
	case p.Format == 0 && c.hasRemains():
		err := fmt.Errorf("%s and its copy are gone, but this host was in a cluster: %w", clusterfile.Name, scstore.ErrCorrupt)
		return nil, scstore.Hint(err, "restore the file to its state when this host last stopped; nothing was changed")
	case p.Format == 0:
		return token, nil
	case c.o.Site != "" && c.o.Site != p.Site:
		return nil, scstore.Hint(fmt.Errorf("this host is in site %q, not in %q: %w", p.Site, c.o.Site, scstore.ErrInvalid),
			"a host cannot change its site: leave the site unset, or join again with an empty data directory")
	case c.o.Witness && !p.Witness:
		return nil, scstore.Hint(fmt.Errorf("this host is not a witness: %w", scstore.ErrInvalid),
			"an existing host cannot become a witness: leave witness unset, or join again with an empty data directory")
	case c.o.Host != "" && c.o.Host != p.Host:
		return nil, fmt.Errorf("this host is %q, not %q: a host keeps its name: %w", p.Host, c.o.Host, scstore.ErrInvalid)
	case token != nil && token.Cluster != scstore.ClusterID(p.Cluster):
		return nil, scstore.Hint(fmt.Errorf("this host belongs to cluster %s, but the token is for cluster %s: %w", meta.ClusterID(p.Cluster), token.Cluster, scstore.ErrInvalid),
			"use an empty data directory to join another cluster")
	}
	return token, nil
}

// hasRemains reports whether the folder has a log, or this host is known to have been in a
// cluster. A host writes cluster.json before it has a log.
func (c *Cluster) hasRemains() bool {
	_, err := os.Stat(filepath.Join(c.o.Dir, raftName))
	return c.o.Member || err == nil
}

// begins records that this host starts once more, before other hosts can notice (I1).
func (c *Cluster) begins(conn net.PacketConn, listen string) error {
	var nonce clusterfile.ID
	rand.Read(nonce[:])
	return c.file.Change(func(p *clusterfile.Content) {
		p.Boot.N++
		p.Boot.Nonce = nonce
		p.Listen = listen
		p.Advertise, p.Advertised = c.findable(listen, conn.LocalAddr(), p, nil)
		c.advertise = p.Advertise
	})
}

// openNet opens the network, which then owns conn.
func (c *Cluster) openNet(ctx context.Context, conn net.PacketConn) (err error) {
	p := c.file.Get()
	directory := reach.NewDirectory(c.view.Load)
	c.net, err = quicnet.Open(ctx, quicnet.Options{
		Keys: c.keys, Conn: conn, Incarnation: p.Incarnation, Boot: p.Boot.N,
		Resolve: directory.Resolve, Allowed: c.view.Allowed, Expected: c.view.Expected, Noticed: c.noticed, Joiner: joiner{c},
		Standing: c.view.Standing, MayHoldKey: c.view.MayHoldKey,
		// Certificates are requested only after Open has returned, and the parts exist by then.
		KeyHolders: func() []scstore.StoreID { return c.trust.KeyHolders() }, KeepHostKey: func() bool { return c.trust.KeepHostKey() },
		Logger: c.log, Registerer: c.o.Registerer,
	})
	if err == nil {
		c.reach = reach.NewMonitor(c.disk, c.net, directory)
		c.net.Answer(quicnet.KindLead, c.answerLead)
		c.net.Answer(quicnet.KindPast, c.answerDigests)
		c.net.Answer(quicnet.KindEntries, c.answerEntries)
		c.net.Answer(quicnet.KindTrust, c.answerTrust)
		c.net.Answer(quicnet.KindAuthority, c.answerAuthority)
		c.net.Answer(quicnet.KindHello, reach.AnswerHello)
		c.net.Answer(quicnet.KindWhere, directory.AnswerWhere)
	}
	return err
}

// openRaft opens the log. It creates or joins one only if this host is not yet a member
// (I2).
func (c *Cluster) openRaft(ctx context.Context) error {
	factory, err := raftnet.New(raftnet.Options{Net: c.net, Owner: c.view.CheckOwner, Logger: c.log, Registerer: c.o.Registerer})
	if err != nil {
		return err
	}
	p := c.file.Get()
	disk := c.o.Disk
	o := consensus.ClusterOptions{
		Cluster: scstore.ClusterID(p.Cluster), Disk: disk, Transport: factory, StartBytes: c.o.StartBytes, Rejoins: true,
		Watchers: map[scstore.GroupID]*consensus.Watcher{meta.GroupNamespace: c.notes},
		Fatal:    c.o.Fatal, Logger: c.log, Registerer: c.o.Registerer,
	}
	for _, f := range p.Groups {
		g := consensus.Group{ID: f.Group, Replica: consensus.ReplicaID(f.Replica), NonVoting: f.NonVoting, Alone: f.Alone, End: f.End}
		switch p.Stage {
		case clusterfile.StageNew:
			g.Members = map[consensus.ReplicaID]scstore.StoreID{g.Replica: disk}
		case clusterfile.StageJoining:
			g.Join = true
		case clusterfile.StageMember:
			g.Join = f.Rejoins
		}
		o.Groups = append(o.Groups, g)
	}
	c.o.tune(&o)
	if c.raft, err = consensus.OpenCluster(ctx, filepath.Join(c.o.Dir, raftName), o); err != nil {
		return err
	}
	c.makeParts()
	c.open.Store(true)
	return c.refresh()
}

// makeParts creates the parts that need the log. Each one uses only those before it.
func (c *Cluster) makeParts() {
	c.leaders = leaders.New(leaders.Options{
		Self: c.disk, Raft: c.raft, Net: c.net, View: c.view.Load, Calls: c.callers.BySite, Logger: c.log,
	})
	c.client = logclient.New(c.ctx, c.disk, c.raft, c.leaders.Lost)
	c.levels = levels.New(c.disk, c.client, c.reach, c.log)
	c.voters = voters.New(voters.Options{
		Self: c.disk, Raft: c.raft, Log: c.client, Leaders: c.leaders, Peers: c.reach, View: c.view.Load,
		TryRaise: c.levels.TryRaise, SetAlone: c.file.SetAlone, Logger: c.log,
	})
	c.divergence = divergence.New(divergence.Options{
		Self: c.disk, Raft: c.raft, Net: c.net, View: c.view.Load, Voters: c.leaders.Voters,
		Fail: c.fail, Failure: c.Failure, Logger: c.log,
	})
	c.trust = trust.New(trust.Options{
		Self: c.disk, Encryption: c.o.Encryption, Keys: c.keys, Net: c.net, View: c.view, Refresh: c.refresh, Log: c.client,
		Hears: c.reach.Hears, CheckLevel: c.levels.CheckAuthority, RaiseLevel: c.levels.RaiseAuthority, Logger: c.log,
	})
	c.registrar = registration.New(registration.Options{
		Self: c.disk, Spot: c.o.Spot, Addresses: c.advertise, Fingerprint: c.trust.Fingerprint,
		Log: c.client, File: c.file, View: c.view.Load,
		Leader: c.leaders.Leader, Raise: c.levels.Raise, Hello: c.reach.Hello, Peers: c.net.Status, Fail: c.fail, Logger: c.log,
	})
}

// settleIn makes a host with a log a member.
func (c *Cluster) settleIn(ctx context.Context) error {
	switch c.file.Get().Stage {
	case clusterfile.StageMember:
		if !slices.ContainsFunc(c.file.Get().Groups, func(f clusterfile.Group) bool { return f.Rejoins }) {
			return nil
		}
	case clusterfile.StageNew:
		if err := c.registrar.Establish(ctx); err != nil {
			return fmt.Errorf("begin a cluster: %w", err)
		}
	case clusterfile.StageJoining:
	}
	return c.file.Change(func(p *clusterfile.Content) {
		p.Stage, p.Groups = clusterfile.StageMember, slices.Clone(p.Groups)
		for i := range p.Groups {
			p.Groups[i].Rejoins = false
		}
	})
}

// watchRaft fails when the log does.
func (c *Cluster) watchRaft() {
	select {
	case <-c.raft.Failed():
		c.fail(c.raft.Failure())
	case <-c.ctx.Done():
	}
}

// Close stops the work of Start, leaves the groups and closes the network. Running handlers
// are cancelled. Closing again returns the same error.
func (c *Cluster) Close() error {
	c.closeOnce.Do(func() {
		c.cancel(fmt.Errorf("cluster: %w", scstore.ErrClosed))
		c.wg.Wait()
		var errs []error
		if c.raft != nil {
			if err := c.noteLogEnds(); err != nil { // an earlier record works too
				c.log.Warn("cannot record the ends of the logs", "err", err)
			}
			errs = append(errs, c.raft.Close())
		}
		if c.net != nil {
			errs = append(errs, c.net.Close())
		}
		c.closeErr = errors.Join(errs...)
	})
	return c.closeErr
}

// noteLogEnds records how far this host's logs reach. A start with shorter logs is refused.
func (c *Cluster) noteLogEnds() error {
	p := c.file.Get()
	if p.Stage != clusterfile.StageMember {
		return nil
	}
	facts := slices.Clone(p.Groups)
	for i := range facts {
		if facts[i].Rejoins { // the log that runs may be that of the earlier replica
			continue
		}
		end, err := c.raft.LogEnd(facts[i].Group)
		if err != nil {
			return err
		}
		facts[i].End = max(facts[i].End, end)
	}
	return c.file.Change(func(p *clusterfile.Content) { p.Groups = facts })
}

// Disk returns this host's disk.
func (c *Cluster) Disk() meta.HostID { return c.disk }

// Site returns this host's site.
func (c *Cluster) Site() meta.SiteID { return c.file.Get().Site }

// Host returns this host's name.
func (c *Cluster) Host() string { return c.file.Get().Host }

// Boot returns the number of this start.
func (c *Cluster) Boot() uint64 { return c.file.Get().Boot.N }

// Addr returns the address on which this host listens, or "" if it has no port.
func (c *Cluster) Addr() string {
	if c.file.Get().Listen == "" {
		return ""
	}
	return c.net.Addr().String()
}

// Net returns the network between hosts.
func (c *Cluster) Net() *quicnet.Net { return c.net }

// Failed returns a channel that is closed when this host must not continue: see Failure.
// The owner of the Cluster then closes it and ends.
func (c *Cluster) Failed() <-chan struct{} { return c.failed }

// Failure returns why Failed is closed, or nil before that. Errors: ErrFenced for a host
// that was removed, or whose disk was started elsewhere since; ErrVersion, ErrCorrupt,
// ErrNoSpace as consensus.Cluster.Failure.
func (c *Cluster) Failure() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.failure
}

func (c *Cluster) fail(err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.failure == nil {
		c.failure = err
		close(c.failed)
		c.log.Error("this host must leave the cluster", "err", err)
	}
}
