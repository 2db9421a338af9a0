// Package dependents answers "what depends on this host?", for a drain, for the removal of a host and for status.
//
// The replicated state knows all of it but the NAT connections and the readers, which only their own hosts know, and the work
// in flight, which only the host itself knows.
//
// Concurrency: all methods of Finder are safe for concurrent use.
package dependents

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/api/caller"
	"scstore/internal/base/shell"
	"scstore/internal/cluster"
	"scstore/internal/storage/replica"
)

// askTimeout limits the wait for the connections of other hosts. One that does not answer has lost them anyway.
const askTimeout = 2 * time.Second

// Voters is this host's membership. *cluster.Cluster is one, and says more about the methods.
type Voters interface {
	cluster.State
	Votes(meta.HostID) []meta.GroupID
}

// Finder finds dependents.
type Finder struct {
	Here     meta.HostID
	Log      Voters
	Client   func(context.Context, meta.HostID) (*api.Client, error)
	Names    func() (map[scstore.VolumeID]string, error) // of all volumes, images and branches
	NATVia   func(meta.HostID) []string                  // the ports of this host with TCP connections through a host
	Work     func() []api.Dependent                      // of this host: what it creates, its jobs and its clients
	Readings func() []replica.Reading                    // of this host
	Silent   func() map[meta.HostID]bool                 // the hosts that do not answer
}

// Dependent is an api.Dependent with what a drain needs to act on it.
type Dependent struct {
	api.Dependent
	Volume scstore.VolumeID // zero unless it is about data
	Group  meta.GroupID
	At     meta.HostID // of a reader or of NAT connections, the host that has them
	Stuck  bool        // it stays until a person acts

	disks []scstore.VolumeID // of a VM, those that the host writes
}

// Plain returns a list as the API has it.
func Plain(list []Dependent) []api.Dependent {
	out := []api.Dependent{}
	for _, d := range list {
		out = append(out, d.Dependent)
	}
	return out
}

// Current is Of after this host has applied all decisions so far. Errors: ErrNoMajority.
func (f *Finder) Current(ctx context.Context, host meta.HostID) ([]Dependent, error) {
	work := f.work(ctx, host)
	for _, g := range append([]meta.GroupID{meta.GroupNamespace}, cluster.VolumeGroupIDs()...) {
		if err := f.Log.Read(ctx, g, func(*meta.State) {}); err != nil {
			return nil, err
		}
	}
	return f.with(ctx, host, work), nil
}

// Rescues returns the volumes whose owner does not answer, and whose promote would lose more without a host. A drain waits for such owners,
// but a removal does not.
func (f *Finder) Rescues(host meta.HostID) (list []Dependent) {
	silent := f.Silent()
	for _, g := range cluster.VolumeGroupIDs() {
		_ = f.Log.View(g, func(s *meta.State) { // the log only fails when the host ends
			for _, r := range s.Records() {
				tenure, _ := s.Holder(r.ID)
				lost := tenure.Holder != host && silent[tenure.Holder] || tenure.Phase == meta.PhaseRevoked
				if lost && r.Kind == meta.KindVolume && !r.InTrash && hasBestCopy(s.Replicas(r.ID), host, silent) {
					list = append(list, Dependent{Kind: api.DependsCopy, Volume: r.ID, Group: g})
				}
			}
		})
	}
	return list
}

// hasBestCopy reports whether a host has a copy with writes that no other host has that answers. Each member of the in-sync set has every
// flush, and no other copy is known to.
func hasBestCopy(copies []meta.Replica, host meta.HostID, silent map[meta.HostID]bool) bool {
	i := slices.IndexFunc(copies, func(c meta.Replica) bool { return c.Disk == host && c.Complete != scstore.Position{} })
	return i >= 0 && !slices.ContainsFunc(copies, func(c meta.Replica) bool {
		asGood := c.Synced || !copies[i].Synced && c.Complete.Compare(copies[i].Complete) >= 0
		return c.Disk != host && !silent[c.Disk] && asGood
	})
}

// work returns the work in flight at a host. It must be read before the records: work that ends in between has left a
// record. A host that does not answer has lost its work, and one of an earlier release cannot tell.
func (f *Finder) work(ctx context.Context, host meta.HostID) []api.Dependent {
	if host == f.Here {
		return f.Work()
	} else if f.Silent()[host] {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	return f.ask(ctx, host, f.hosts().Name(host))
}

// ask returns what only another host knows of the dependents of a host.
func (f *Finder) ask(ctx context.Context, other meta.HostID, about string) (list []api.Dependent) {
	if there, err := f.Client(ctx, other); err == nil {
		list, _ = there.Dependents(ctx, about) // earlier releases cannot tell
	}
	return list
}

// order is the order of the kinds in a list.
var order = []api.DependentKind{
	api.DependsVM, api.DependsArriving, api.DependsCreation, api.DependsVolume, api.DependsCopy, api.DependsSync, api.DependsJob, api.DependsClient,
	api.DependsReader, api.DependsAddress, api.DependsNAT, api.DependsVote,
}

// Of returns what depends on a host, by kind and name, as far as this host knows. For a host that is being drained,
// the others that are drained count as gone too.
func (f *Finder) Of(ctx context.Context, host meta.HostID) []Dependent {
	return f.with(ctx, host, f.work(ctx, host))
}

// with adds what the records and the other hosts know to the work of a host.
func (f *Finder) with(ctx context.Context, host meta.HostID, work []api.Dependent) []Dependent {
	q := query{host: host, gone: []meta.HostID{host}}
	_ = f.Log.View(meta.GroupNamespace, func(s *meta.State) { // the log only fails when the host ends
		q.hosts = cluster.HostsOf(s)
		q.addAddresses(s.PublicAddresses())
	})
	for disk, h := range q.hosts {
		if draining(q.hosts[host]) && draining(h) && disk != host {
			q.gone = append(q.gone, disk)
		}
	}
	for _, g := range cluster.VolumeGroupIDs() {
		_ = f.Log.View(g, q.addGroup)
	}
	if len(f.Log.Votes(host)) > 0 {
		q.addVote()
	}
	list := append(f.named(q.list), f.connections(ctx, &q)...)
	for _, d := range work {
		list = append(list, Dependent{Dependent: d})
	}
	slices.SortFunc(list, compare)
	return slices.CompactFunc(list, func(a, b Dependent) bool { return compare(a, b) == 0 })
}

// compare gives the order of a list.
func compare(a, b Dependent) int {
	byKind := cmp.Compare(slices.Index(order, a.Kind), slices.Index(order, b.Kind))
	return cmp.Or(byKind, cmp.Compare(a.Name, b.Name), cmp.Compare(a.User, b.User), cmp.Compare(a.At, b.At))
}

func draining(h meta.Host) bool { return h.State == meta.HostActive && h.Mark.Kind == meta.MarkLeaving }

// named gives the dependents that are volumes their names. One that was just created has only its id.
func (f *Finder) named(list []Dependent) []Dependent {
	var names map[scstore.VolumeID]string
	for i := range list {
		if d := &list[i]; d.Name == "" && !d.Volume.IsZero() {
			if names == nil {
				names, _ = f.Names() // else ids are shown
			}
			d.Name = cmp.Or(names[d.Volume], d.Volume.String())
		}
	}
	return list
}

// Data returns the names of the volumes and images behind some dependents that the host writes or has alone, sorted.
func (f *Finder) Data(list []Dependent) (names []string) {
	var data []Dependent
	for _, d := range list {
		if d.Kind == api.DependsVolume || d.Kind == api.DependsCopy {
			data = append(data, d)
		}
		for _, id := range d.disks {
			data = append(data, Dependent{Volume: id})
		}
	}
	for _, d := range f.named(data) {
		names = append(names, d.Name)
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// connections asks the other hosts for their NAT connections through the host, and for their readers of its data.
func (f *Finder) connections(ctx context.Context, q *query) (list []Dependent) {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	var mu sync.Mutex
	var asking sync.WaitGroup
	silent := f.Silent()
	for disk, h := range q.hosts {
		if disk == q.host || h.State != meta.HostActive || h.Witness || silent[disk] {
			continue
		}
		asking.Go(func() {
			var theirs []api.Dependent
			if disk == f.Here {
				theirs = f.reliance(q.host)
			} else {
				theirs = f.ask(ctx, disk, q.hosts.Name(q.host))
			}
			mu.Lock()
			defer mu.Unlock()
			for _, d := range theirs {
				list = append(list, Dependent{Dependent: d, At: disk})
			}
		})
	}
	asking.Wait()
	return list
}

// reliance returns the ports and the readers of this host that depend on another one.
func (f *Finder) reliance(via meta.HostID) []api.Dependent {
	list := f.readers(via)
	for _, port := range f.NATVia(via) {
		list = append(list, api.Dependent{Kind: api.DependsNAT, Name: port, Hint: "close these connections in the guest; new connections use the NAT of its current host"})
	}
	return list
}

// readers returns the volumes of which a program at this host reads a version that is gone without another host.
func (f *Finder) readers(of meta.HostID) []api.Dependent {
	hosts := f.hosts()
	stays := func(d meta.HostID) bool { return d != of && (!draining(hosts[of]) || !draining(hosts[d])) }
	var list []Dependent
	for _, r := range f.Readings() {
		if slices.Contains(r.Sources, of) && !slices.ContainsFunc(r.Holders, stays) {
			d := api.Dependent{Kind: api.DependsReader, Why: "at host " + hosts.Name(f.Here)}
			d.Hint = "stop that program, or let it open the volume again, so that it reads the newest version"
			list = append(list, Dependent{Dependent: d, Volume: r.ID})
		}
	}
	return Plain(f.named(list))
}

// Dependents is that of api.Scheduling.
func (f *Finder) Dependents(ctx context.Context, name string) ([]api.Dependent, error) {
	hosts := f.hosts()
	for disk, h := range hosts {
		if h.State == meta.HostRemoved || h.Name != name && hosts.Place(disk) != name {
			continue
		}
		if _, passedOn := caller.Host(ctx); passedOn && disk == f.Here {
			return append([]api.Dependent{}, f.Work()...), nil
		} else if passedOn {
			return f.reliance(disk), nil
		}
		list, err := f.Current(ctx, disk)
		return Plain(list), err
	}
	return nil, scstore.Hint(fmt.Errorf("host %q: %w", name, scstore.ErrNotFound), "list the hosts with scstore host ls")
}

// Drains returns the hosts that are being drained, by name.
func (f *Finder) Drains(ctx context.Context) (list []api.Drain) {
	hosts := f.hosts()
	for disk, h := range hosts {
		if draining(h) {
			list = append(list, api.Drain{Host: hosts.Place(disk), Dependents: Plain(f.Of(ctx, disk))})
		}
	}
	slices.SortFunc(list, func(a, b api.Drain) int { return cmp.Compare(a.Host, b.Host) })
	return list
}

func (f *Finder) hosts() (hosts cluster.Hosts) {
	_ = f.Log.View(meta.GroupNamespace, func(s *meta.State) { hosts = cluster.HostsOf(s) }) // the log only fails when the host ends
	return hosts
}

// query collects the dependents of one host from the records.
type query struct {
	host  meta.HostID
	gone  []meta.HostID // it, and others that will be switched off
	hosts cluster.Hosts
	list  []Dependent
}

func (q *query) add(kind api.DependentKind, name string, id scstore.VolumeID, g meta.GroupID) *Dependent {
	q.list = append(q.list, Dependent{Kind: kind, Name: name, Volume: id, Group: g})
	return &q.list[len(q.list)-1]
}

// other reports whether another active host that stays is as wanted.
func (q *query) other(wanted func(meta.Host) bool) bool {
	for disk, h := range q.hosts {
		if h.State == meta.HostActive && !slices.Contains(q.gone, disk) && wanted(h) {
			return true
		}
	}
	return false
}

// addAddresses adds the public addresses that ports use. Such a port also sends through the address's host.
func (q *query) addAddresses(list []meta.Public) {
	for _, a := range list {
		if a.Host == q.host && a.Port != "" {
			d := q.add(api.DependsAddress, a.Addr.String(), scstore.VolumeID{}, 0)
			d.Stuck, d.Why = true, fmt.Sprintf("port %s of network %s receives and sends through it", a.Port, a.Network)
			d.Hint = "a public address cannot move to another host: detach it with scstore net address detach " + shell.Operand(a.Addr.String())
		}
	}
}

// addVote adds the host's vote, unless no host would be left to miss it.
func (q *query) addVote() {
	if !q.other(func(meta.Host) bool { return true }) {
		return
	}
	if d := q.add(api.DependsVote, "", scstore.VolumeID{}, 0); !q.other(func(h meta.Host) bool { return !h.Spot }) {
		d.Stuck, d.Why, d.Hint = true, "no other host may vote", "add a host that is not a spot host"
	}
}

// addGroup adds the VMs and the data of a group.
func (q *query) addGroup(s *meta.State) {
	vmOf := func(id scstore.VolumeID) string { vm, _ := s.VMOf(id); return vm.Name }
	for _, x := range s.CanSwitchOff(q.gone...) {
		record, _ := s.Get(x.ID)
		switch owned := record.Holder == q.host && record.Kind == meta.KindVolume && !record.InTrash; {
		case owned && vmOf(x.ID) != "":
			q.add(api.DependsVM, vmOf(x.ID), x.ID, s.Group()).disks = slices.DeleteFunc(s.Together(x.ID), func(id scstore.VolumeID) bool {
				tenure, _ := s.Holder(id)
				return tenure.Holder != q.host
			})
		case owned:
			q.add(api.DependsVolume, "", x.ID, s.Group())
		case Matters(x) && slices.Contains(s.CompleteHolders(x.ID, x.Root.Position), q.host):
			q.add(api.DependsCopy, "", x.ID, s.Group())
		}
	}
	for _, m := range s.Moves() {
		if m.To == q.host {
			q.add(api.DependsArriving, vmOf(m.Volumes[0]), m.Volumes[0], s.Group())
		}
	}
	for _, r := range s.Records() {
		q.addSync(s, r)
	}
}

// Matters reports whether the loss of a position is a loss for users. One that only a reader or a copy uses is not.
func Matters(x meta.Exposure) bool {
	return x.LastCopy && slices.Contains([]meta.RootKind{meta.RootHead, meta.RootSnapshot, meta.RootClone, meta.RootTether, meta.RootPoint, meta.RootMilestone}, x.Root.Kind)
}

// addSync adds a volume whose flushes wait for the host, or that the host would take over: until another host of its
// site has that part, or for ever if there is none and the placement never degrades.
func (q *query) addSync(s *meta.State, r meta.Record) {
	site := q.hosts[q.host].Site
	p, inSync := s.PlacementOf(r.ID)
	earlier := s.Level() < meta.LevelPromises
	wanted := p.CopiesAt(site, q.hosts[r.Holder].Site)
	if r.Holder == q.host || r.InTrash || !p.Protects() || earlier && !slices.Contains(inSync, site) || wanted == 0 {
		return
	}
	serves := func(copy meta.Replica) bool {
		if earlier { // the log does not say for which host of a site flushes wait
			return copy.Disk == r.Holder || copy.Complete != scstore.Position{} || copy.Disk == q.host
		}
		return copy.Synced || p.ModeAt(site) != meta.ModeSync && copy.WithinMs > 0
	}
	here := false
	var others []meta.HostID
	for _, copy := range s.Replicas(r.ID) {
		here = here || copy.Disk == q.host && serves(copy)
		if copy.Site == site && !slices.Contains(q.gone, copy.Disk) && serves(copy) {
			others = append(others, copy.Disk)
		}
	}
	isSpare := func(h meta.Host) bool {
		return h.Site == site && !h.Witness && h.Disk != r.Holder && !slices.Contains(others, h.Disk)
	}
	switch {
	case !here || len(others) >= wanted:
	case q.other(isSpare):
		q.add(api.DependsSync, "", r.ID, s.Group())
	case len(others) > 0: // The site has no host for all its copies, and flushes go on with those that stay.
	case p.ModeAt(site) == meta.ModeSync && s.ProtectionOf(r.ID).DegradeMs == 0:
		d := q.add(api.DependsSync, "", r.ID, s.Group())
		d.Stuck, d.Why, d.Hint = true, "its site has no other host", "change the volume's placement with scstore placement set"
	}
}
