package controltest

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"

	"scstore"
	"scstore/consensus"
	"scstore/consensus/meta"
	"scstore/internal/cluster"
	"scstore/internal/control"
)

// Cluster is the log and the members of a cluster, as its first host sees them. That host leads all groups.
type Cluster struct {
	Entries
	t *testing.T

	mu         sync.Mutex
	groups     map[meta.GroupID]*meta.State
	hosts      []cluster.HostStatus
	noMajority bool
	views      int
	lastID     uint32
}

var _ control.Membership = (*Cluster)(nil)

// HostID returns the id of the host with a name.
func HostID(name string) meta.HostID { return meta.HostID(fmt.Sprintf("%032x", name)) }

// NewCluster returns a cluster at the newest level. The first letter of a host's name is its site.
func NewCluster(t *testing.T, hosts ...string) *Cluster {
	t.Helper()
	c := &Cluster{t: t, groups: map[meta.GroupID]*meta.State{}}
	for _, g := range control.Groups() {
		c.groups[g] = meta.NewGroup(g)
		c.Apply(g, meta.SetLevel{Level: meta.MaxLevel})
	}
	for _, name := range hosts {
		c.Join(name)
	}
	return c
}

// Join adds an active host.
func (c *Cluster) Join(name string) {
	c.t.Helper()
	host := meta.Host{Disk: HostID(name), Name: name, Site: meta.SiteID(name[:1]), State: meta.HostActive}
	for _, g := range cluster.VolumeGroupIDs() {
		c.Apply(g, meta.AdmitDisk{Disk: host.Disk, Site: host.Site})
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.hosts = append(c.hosts, cluster.HostStatus{Host: host, Here: len(c.hosts) == 0, Reachable: true, Heard: true})
}

// ChangeHost changes what is known about a host, such as whether it is reachable.
func (c *Cluster) ChangeHost(name string, change func(*cluster.HostStatus)) {
	c.mu.Lock()
	defer c.mu.Unlock()
	change(&c.hosts[slices.IndexFunc(c.hosts, func(h cluster.HostStatus) bool { return h.Name == name })])
}

// SetMajority says whether there is a majority. Without one, Read and Propose fail at once.
func (c *Cluster) SetMajority(has bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.noMajority = !has
}

// Views returns how often the state has been read, which is a measure of work.
func (c *Cluster) Views() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.views
}

// Apply applies an operation even without a majority, and ends the test if it is refused.
func (c *Cluster) Apply(g meta.GroupID, op meta.Op) {
	c.t.Helper()
	if _, err := c.apply(g, op); err != nil {
		c.t.Fatalf("%T: %v", op, err)
	}
}

func (c *Cluster) apply(g meta.GroupID, op meta.Op) (meta.Result, error) {
	command := meta.Command{Op: op}
	if err := command.Validate(); err != nil {
		return meta.Result{}, err
	}
	c.mu.Lock()
	result := c.groups[g].Apply(command)
	c.mu.Unlock()
	c.Publish(g, consensus.Event{Command: command, Result: result})
	return result, result.Err()
}

// View is that of cluster.State.
func (c *Cluster) View(g meta.GroupID, read func(*meta.State)) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.views++
	read(c.groups[g])
	return nil
}

func (c *Cluster) checkMajority(ctx context.Context) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.noMajority {
		return scstore.ErrNoMajority
	}
	return context.Cause(ctx)
}

// Read is that of cluster.State.
func (c *Cluster) Read(ctx context.Context, g meta.GroupID, read func(*meta.State)) error {
	if err := c.checkMajority(ctx); err != nil {
		return err
	}
	return c.View(g, read)
}

// Propose is that of cluster.Log.
func (c *Cluster) Propose(ctx context.Context, g meta.GroupID, op meta.Op) (meta.Result, error) {
	if err := c.checkMajority(ctx); err != nil {
		return meta.Result{}, err
	}
	return c.apply(g, op)
}

// Raise is that of cluster.Log. Every group has the newest level already.
func (*Cluster) Raise(context.Context, meta.GroupID, meta.Level) (bool, error) { return false, nil }

// TryRaise is that of cluster.Log.
func (*Cluster) TryRaise(context.Context, meta.GroupID, meta.Level) bool { return true }

// CanRaise is that of cluster.Log.
func (*Cluster) CanRaise(context.Context, meta.Level) bool { return true }

// CheckSpace is that of cluster.Log.
func (*Cluster) CheckSpace() error { return nil }

// Leader is that of control.Membership.
func (c *Cluster) Leader(meta.GroupID) (meta.HostID, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.hosts[0].Disk, !c.noMajority
}

// HostName is that of control.Membership.
func (c *Cluster) HostName(id meta.HostID) string {
	for _, h := range c.Status().Hosts {
		if h.Disk == id {
			return h.Name
		}
	}
	return string(id)
}

// Status is that of control.Membership. Every host votes.
func (c *Cluster) Status() cluster.Status {
	c.mu.Lock()
	defer c.mu.Unlock()
	here := c.hosts[0]
	status := cluster.Status{Disk: here.Disk, Host: here.Name, Site: here.Site, Hosts: slices.Clone(c.hosts)}
	var voters []meta.HostID
	for _, h := range c.hosts {
		voters = append(voters, h.Disk)
		if !slices.ContainsFunc(status.Sites, func(s meta.Site) bool { return s.Name == h.Site }) {
			status.Sites = append(status.Sites, meta.Site{Name: h.Site})
		}
	}
	for _, g := range control.Groups() {
		status.Groups = append(status.Groups, cluster.GroupStatus{Group: g, Leader: here.Disk, Voters: voters, Majority: !c.noMajority})
	}
	return status
}
