package volumes

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/api/caller"
	"scstore/internal/cluster"
	"scstore/internal/cluster/peers"
	"scstore/internal/storage/protection"
	"scstore/propagate"
	"scstore/propagate/quicnet"
)

const (
	// askTimeout limits the wait for a volume's owner, when it is asked for facts that only
	// it knows.
	askTimeout = 2 * time.Second
	// currentTimeout is how long a description waits for a group's leader. It is longer
	// than an election.
	currentTimeout = 5 * time.Second
)

// locator finds out which hosts have a volume's data, from the records and by asking these hosts.
type locator struct {
	*state
	records *records
}

// facts reads the facts from the records, as this host knows them.
func (c *locator) facts(e entry, exposed bool) (f facts, err error) {
	err = c.Log.View(e.group, func(s *meta.State) { f.read(s, e.ID, exposed) })
	return f, err
}

// where describes which hosts have a volume's data.
func (c *locator) where(ctx context.Context, outlook *protection.Outlook, e entry, ask bool) (*api.Where, error) {
	old := ""
	var received map[meta.HostID]propagate.Savings
	var asking sync.WaitGroup
	defer asking.Wait()
	if _, passedOn := caller.Host(ctx); ask && !passedOn {
		asking.Go(func() { received = c.Replicas.Received(ctx, e.ID) })
	}
	if ask {
		old = c.Outdated(ctx, e.group)
	}
	f, err := c.facts(e, ask)
	if err != nil {
		return nil, err
	}
	f.old = old
	hosts, err := c.hostsByDisk()
	if err != nil {
		return nil, err
	}
	w := &api.Where{
		Owner: hosts.Name(f.tenure.Holder), Site: string(hosts[f.tenure.Holder].Site), Here: f.here(c.Here),
		Phase: f.tenure.Phase.String(), Fence: f.tenure.Fence, Head: f.head,
		Copies: f.copies(hosts, outlook.Answers), Branches: branchNames(e),
	}
	w.BranchHosts = c.branchHosts(e, hosts)
	if f.tenure.Phase == meta.PhaseMoving {
		w.Announced = c.records.announced(e.ID)
	}
	standing := outlook.Of(ctx, e.ID, e.group, ask)
	if err := c.Log.View(e.group, func(s *meta.State) { w.IfLost, w.Protection = standing.IfLost, protectionOf(s, e.ID, hosts, standing) }); err != nil {
		return nil, err
	}
	alone, err := c.alone(ctx, e, f.tenure.Holder, ask)
	ownerSilent := err != nil && slices.Contains([]quicnet.Outcome{quicnet.OutcomeGone, quicnet.OutcomeUndecided}, peers.OutcomeOf(err))
	if err != nil {
		w.Unknown = aloneUnknown(w.Owner, err)
	}
	if f.old != "" {
		w.Unknown = f.old
	}
	if alone.doubtful {
		w.Phase = phaseInDoubt
	}
	f.markLeftovers(w, ask && err == nil && alone.bytes == 0)
	bypassed := w.IfLost != nil && w.IfLost.Host.Bypass != ""
	for i := range w.Copies {
		w.Copies[i].Current = w.Copies[i].Current && !bypassed
	}
	if ask {
		c.askMaps(ctx, e, f, w.Copies)
		w.Kept = c.keptFor(e.ID)
	}
	asking.Wait()
	addReceived(w.Copies, received, hosts.Name)
	w.OnlyBytes, w.OnlyAtMost = alone.bytes, alone.fewer && alone.bytes > 0
	w.OnlyAtSite = alone.atSite && alone.bytes > 0
	w.OnlyForMs, w.OnlyForLonger = alone.age.Milliseconds(), alone.older
	if alone.missing > 0 {
		w.Tether = &api.Tether{Source: alone.source, MissingBytes: alone.missing, EtaMs: alone.eta.Milliseconds()}
		_ = c.Log.View(e.group, func(s *meta.State) { w.Tether.FromBackup = s.Past().Restoring(e.ID) }) // the log only fails when the host ends
	}
	return w, c.addDependencies(w, e, f, hosts, ownerSilent, outlook.Answers)
}

// branchHosts returns the hosts that have each branch of a volume, by the name of the branch.
func (c *locator) branchHosts(e entry, hosts cluster.Hosts) map[string][]string {
	if len(e.branches) == 0 {
		return nil
	}
	out := map[string][]string{}
	_ = c.Log.View(e.group, func(s *meta.State) { // The log only fails when the host ends.
		for i, name := range branchNames(e) {
			for _, r := range s.Replicas(e.branches[i].ID) {
				out[name] = append(out[name], hosts.Place(r.Disk))
			}
		}
	})
	return out
}

// addDependencies says which hosts need others for a volume, and which sites can be switched off.
func (c *locator) addDependencies(w *api.Where, e entry, f facts, hosts cluster.Hosts, ownerSilent bool, up func(meta.HostID) bool) error {
	names, err := c.baseNames(f)
	if err != nil {
		return err
	}
	names[e.ID] = e.Name
	w.Depends = f.dependencies(hosts, names)
	for _, site := range f.sites() {
		reasons := f.reasons(site, hosts, w, e.ID, names)
		if len(reasons) == 0 && ownerSilent {
			reasons = []string{fmt.Sprintf("its owner, host %s, does not answer, so the copy there may be needed", w.Owner)}
		}
		if len(reasons) == 0 && f.isLastSource(site, hosts, up) {
			reasons = []string{fmt.Sprintf("its owner, host %s, still fetches data, and no other host that has them answers", w.Owner)}
		}
		if w.IfLost != nil && w.IfLost.Host.Bypass != "" && string(site) == w.Site {
			reasons = append(reasons, w.IfLost.Host.Bypass)
		}
		w.CanSwitchOff = append(w.CanSwitchOff, api.SwitchOff{Site: string(site), OK: len(reasons) == 0, Reason: strings.Join(reasons, "; ")})
	}
	return nil
}

func addReceived(copies []api.CopyInfo, received map[meta.HostID]propagate.Savings, name func(meta.HostID) string) {
	for disk, s := range received {
		if i := slices.IndexFunc(copies, func(c api.CopyInfo) bool { return c.Host == name(disk) }); i >= 0 && s != (propagate.Savings{}) {
			copies[i].Received = &api.Received{
				Bytes: int64(s.Received), SavedByHoles: int64(s.Holes), SavedByLineage: int64(s.Lineage), SavedByDigest: int64(s.Digest), SavedByCompression: int64(s.Compression),
			}
		}
	}
}

// aloneUnknown explains why it is unknown which data only an owner has.
func aloneUnknown(owner string, err error) string {
	switch peers.OutcomeOf(err) {
	case quicnet.OutcomeRemoved:
		return fmt.Sprintf("its owner, host %s, was removed from the cluster: data that only it had are lost", owner)
	case quicnet.OutcomeGone, quicnet.OutcomeUndecided:
		return fmt.Sprintf("host %s does not answer, so it is unknown which data only it has: %v", owner, err)
	case quicnet.OutcomeAnswered, quicnet.OutcomeRefused, quicnet.OutcomeBusy:
	}
	return fmt.Sprintf("host %s does not report which data only it has: %v", owner, err)
}

// baseNames returns the names of a volume's bases.
func (c *locator) baseNames(f facts) (map[scstore.VolumeID]string, error) {
	names := map[scstore.VolumeID]string{}
	var ids []scstore.VolumeID
	for _, l := range f.bases {
		ids = append(ids, l.id)
	}
	all, err := c.records.named(ids)
	for _, l := range f.bases {
		names[l.id] = l.id.String() // removed, but kept for its clones
		if i := slices.IndexFunc(all, func(e entry) bool { return e.ID == l.id }); i >= 0 {
			names[l.id] = baseName(all[i], f.origins[l.id])
		}
	}
	return names, err
}

// askMaps asks all hosts with lazy copies for their state, in parallel.
func (c *locator) askMaps(ctx context.Context, e entry, f facts, copies []api.CopyInfo) {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	_, passedOn := caller.Host(ctx)
	var asking sync.WaitGroup
	for _, r := range f.replicas {
		i := slices.IndexFunc(copies, func(o api.CopyInfo) bool { return o.Host == c.hostName(r.Disk) })
		switch {
		case i < 0 || !copies[i].Lazy:
		case r.Disk == c.Here:
			copies[i].Map = c.ownMap(e)
		case !passedOn:
			asking.Go(func() { copies[i].Map = c.mapOf(ctx, r.Disk, e) })
		}
	}
	asking.Wait()
}

// ownMap returns the state of this host's lazy copy.
func (c *locator) ownMap(e entry) *api.Map {
	i, err := c.Replicas.Info(e.ID)
	if err != nil || i.Lazy == nil { // it was just removed
		return nil
	}
	return &api.Map{BehindMs: i.Lazy.BehindFor.Milliseconds(), HereBytes: i.Lazy.HereBytes, MissingBytes: i.Lazy.MissingBytes}
}

// infoAt describes a volume as another host does.
func (c *locator) infoAt(ctx context.Context, disk meta.HostID, e entry) (api.Volume, error) {
	host, err := c.Hosts.At(ctx, disk)
	if err != nil {
		return api.Volume{}, err
	}
	return host.Get(ctx, KindOf(e.Kind), e.Name)
}

// mapOf asks another host for the state of its lazy copy.
func (c *locator) mapOf(ctx context.Context, disk meta.HostID, e entry) *api.Map {
	v, err := c.infoAt(ctx, disk, e)
	if err != nil {
		return &api.Map{Unknown: fmt.Sprintf("host %s does not answer: %v", c.hostName(disk), err)}
	}
	if v.Where == nil {
		return nil
	}
	for _, o := range v.Where.Copies {
		if o.Host == c.hostName(disk) {
			return o.Map
		}
	}
	return nil
}

// ownerFacts are the facts that only a volume's owner knows: the data that no other host
// has, and the data that it lacks.
type ownerFacts struct {
	bytes   int64         // written, and on no other host
	fewer   bool          // bytes is an upper bound
	atSite  bool          // local copies may have them too
	age     time.Duration // of the oldest of these writes
	older   bool          // age is a lower bound
	missing int64         // still to be fetched
	source  string        // host that has the missing data
	eta     time.Duration // until all are fetched; 0 if unknown

	doubtful bool // the owner does not serve the volume
}

// holderOf names what alone has the bytes that ownerFacts counts.
func holderOf(atSite bool) string {
	if atSite {
		return "site"
	}
	return "host"
}

// phaseInDoubt is the phase of a volume whose owner can't rely on what it knows of it.
const phaseInDoubt = "in doubt"

// alone returns the facts that only the owner knows. With ask, another host is asked for
// them.
func (c *locator) alone(ctx context.Context, e entry, owner meta.HostID, ask bool) (ownerFacts, error) {
	switch _, passedOn := caller.Host(ctx); {
	case owner == "" || !ask:
		return ownerFacts{}, nil
	case owner == c.Here:
		return c.own(e)
	case passedOn:
		return ownerFacts{}, nil
	}
	ctx, cancel := context.WithTimeoutCause(ctx, askTimeout, fmt.Errorf("no answer within %v: %w", askTimeout, scstore.ErrUnreachable))
	defer cancel()
	v, err := c.infoAt(ctx, owner, e)
	if err != nil {
		return ownerFacts{}, err
	}
	if v.Where == nil {
		return ownerFacts{}, fmt.Errorf("the answer is incomplete: %w", scstore.ErrInvalid)
	}
	w := v.Where
	out := ownerFacts{
		bytes: w.OnlyBytes, fewer: w.OnlyAtMost, atSite: w.OnlyAtSite,
		age: time.Duration(w.OnlyForMs) * time.Millisecond, older: w.OnlyForLonger, doubtful: w.Phase == phaseInDoubt,
	}
	if w.Tether != nil {
		out.missing, out.source, out.eta = w.Tether.MissingBytes, w.Tether.Source, time.Duration(w.Tether.EtaMs)*time.Millisecond
	}
	return out, nil
}

// own returns the facts that only this host knows about a volume that it owns.
func (c *locator) own(e entry) (ownerFacts, error) {
	i, err := c.Replicas.Info(e.ID)
	if err != nil {
		return ownerFacts{}, err
	}
	out := ownerFacts{
		bytes: i.OnlyBytes, fewer: i.OnlyAtMost, atSite: i.OnlyAtSite, age: i.OnlyFor, older: i.OnlyForLonger, doubtful: i.Doubt != nil,
	}
	if t := i.Tether; t != nil {
		out.missing, out.source, out.eta = t.MissingBytes, c.hostName(t.Source), t.ETA
	}
	return out, i.Doubt
}
