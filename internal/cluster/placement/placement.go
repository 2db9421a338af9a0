// Package placement answers "which host?" for every command. It turns the replicated state and the hosts' figures
// into a schedule.World, and lets schedule.Place decide. It has no rules of its own.
//
//	world       the records as a World: of the whole cluster, or as much as one choice needs
//	offers      the hardware of the hosts, remembered
//	room        which hosts have a full disk, remembered
//	placement   the questions, and the measuring of the hosts
//	successors  the hosts that may take over after a loss
//
// Concurrency: all methods of Placer are safe for concurrent use.
package placement

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/base/shell"
	"scstore/internal/cluster"
	"scstore/vmm/schedule"
)

// measureTimeout limits the wait for the figures of hosts.
const measureTimeout = 2 * time.Second

// Placer chooses hosts.
type Placer struct {
	Log cluster.State
	// Measure returns the figures and round trips of a host, which may be this one. Errors: ErrNotFound if its
	// release has none.
	Measure func(ctx context.Context, host meta.HostID) (api.Measurements, error)
	// Offers returns the hardware that a host has for VMs. Errors: as Measure. If it is nil, every host has all.
	Offers func(ctx context.Context, host meta.HostID) (api.Offers, error)

	offers   offers
	rooms    rooms
	admitted admitted
}

// Query asks for the host of a VM, or of a volume without one.
type Query struct {
	schedule.Request // Machine is the name of the VM or the volume, whose rules hold

	Volume    scstore.VolumeID      // unless zero, the query is about this volume, or about its VM if it has one
	Group     meta.GroupID          // of the volume
	New       *schedule.Machine     // unless nil, it does not exist. Its rules are added to those of its name
	DataBytes int64                 // that a host without a copy needs
	Copy      bool                  // it asks for the host of a copy: only the sites hold, and the owner is a candidate
	Planned   map[meta.HostID]int64 // bytes that the caller is going to bring to hosts besides
	Pending   []api.PendingVM
	Near      []string // further rules
	Apart     []string

	// These two are for a promote, which has asked the hosts already.
	Lost         []meta.HostID // hosts that have not answered
	OwnerAnswers bool          // the owner lacks data or is in doubt, and may take the volume from itself

	unmeasured bool // no host is measured, so the memory that other VMs use does not matter
	alone      bool // there is no choice, so no other VM matters
}

// Choice is the answer to a Query.
type Choice struct {
	schedule.Ranking
	*View
}

// Disk returns the host of a candidate.
func (c Choice) Disk(i int) meta.HostID { return c.Disks[c.Hosts[i].Host] }

// HasCopy reports whether a candidate has a complete copy, which may be behind.
func (c Choice) HasCopy(i int) bool {
	_, has := c.subject().Behind[c.Hosts[i].Host]
	return has
}

// Place measures the hosts that the records allow, and ranks them. The choice may have no host: see Ranking.Err.
// Errors: ErrNotFound if there is no such place.
func (p *Placer) Place(ctx context.Context, q Query) (Choice, error) {
	v := p.viewFor(&q)
	if err := v.CheckPlace(q.To); err != nil {
		return Choice{}, err
	}
	candidates := schedule.Place(&v.World, q.Request)
	candidates.Hosts = slices.DeleteFunc(candidates.Hosts, func(c schedule.Candidate) bool { return slices.Contains(q.Lost, v.Disks[c.Host]) })
	var barred schedule.Ranking
	for _, b := range candidates.Rejected {
		switch b.Rule { //nolint:exhaustive // the other rules do not depend on offers
		case schedule.RuleHardware, schedule.RuleKVM: // it may have more by now
			candidates.Hosts = append(candidates.Hosts, schedule.Candidate{Host: b.Host})
		case schedule.RuleApart, schedule.RuleNear: // its KVM still keeps the VM from hosts that emulate
			barred.Hosts = append(barred.Hosts, schedule.Candidate{Host: b.Host})
		}
	}
	p.measure(ctx, v, candidates)
	for i, h := range v.Hosts {
		if _, hasOlder := v.subject().Behind[h.Name]; hasOlder { // only that host knows how little it lacks
			h.FreeBytes += q.DataBytes
		}
		v.Hosts[i].FreeBytes = max(h.FreeBytes-q.Planned[v.Disks[h.Name]], 0)
	}
	patience := measureTimeout
	if q.Purpose == schedule.Create {
		patience = probePatience
	}
	p.learnFor(ctx, v, patience, among(candidates), *v.subject())
	if slices.ContainsFunc(v.Hosts, func(h schedule.Host) bool { return h.Accel == schedule.AccelEmulated }) {
		p.learnFor(ctx, v, measureTimeout, among(barred), *v.subject())
	}
	return Choice{schedule.Place(&v.World, q.Request), v}, nil
}

// Admit returns why the records do not allow a host for something new. Errors: those of Ranking.Err.
func (p *Placer) Admit(host meta.HostID, name string, sites []meta.SiteID, isVM bool) error {
	m := &schedule.Machine{Data: true} // the host itself knows best whether it has a hypervisor
	m.Rules.Sites, m.Rules.Confined = sites, len(sites) > 0
	return p.check(host, Query{Machine: name, Purpose: schedule.Create, IgnoreAffinity: !isVM, New: m})
}

// Evacuation ranks the hosts for all VMs at a place, by name. Errors: ErrNotFound if there is no such place.
func (p *Placer) Evacuation(ctx context.Context, from, to string) (names []string, choices []Choice, err error) {
	v := p.Cluster()
	if err := errors.Join(v.CheckPlace(from), v.CheckPlace(to)); err != nil {
		return nil, nil, err
	}
	var all schedule.Ranking
	for _, h := range v.Hosts {
		if !h.IsAt(from) && h.IsAt(to) {
			all.Hosts = append(all.Hosts, schedule.Candidate{Host: h.Name})
		}
	}
	if err := all.Err(); err != nil {
		return nil, nil, err
	}
	p.measure(ctx, v, all)
	p.learnFor(ctx, v, measureTimeout, among(all), v.Machines...)
	names, rankings := schedule.PlaceAll(&v.World, schedule.Request{Purpose: schedule.Evacuate, From: from, To: to})
	for _, r := range rankings {
		choices = append(choices, Choice{r, v})
	}
	return names, choices, nil
}

// measure adds the figures of the candidates. Those that do not answer soon are stale.
func (p *Placer) measure(ctx context.Context, v *View, candidates schedule.Ranking) {
	ctx, cancel := context.WithTimeout(ctx, measureTimeout)
	defer cancel()
	var mu sync.Mutex
	var asking sync.WaitGroup
	defer asking.Wait()
	for i := range v.Hosts {
		h := &v.Hosts[i]
		if !among(candidates)(h) {
			continue
		}
		asking.Go(func() {
			got, err := p.Measure(ctx, v.Disks[h.Name])
			mu.Lock()
			defer mu.Unlock()
			if h.Stale = err != nil && !errors.Is(err, scstore.ErrNotFound); err == nil {
				v.Add(h, got)
			}
		})
	}
}

// CheckPlace returns an error unless SITE or SITE/HOST is empty, or has a host for VMs and volumes. Errors: ErrNotFound.
func (v *View) CheckPlace(place string) error {
	if slices.ContainsFunc(v.Hosts, func(h schedule.Host) bool { return h.IsAt(place) }) {
		return nil
	}
	site, name, byHost := strings.Cut(place, "/")
	known, meant := false, ""
	for _, h := range v.All {
		known = known || string(h.Site) == site && h.State != meta.HostRemoved
		if h.Name == place && h.State != meta.HostRemoved {
			meant = string(h.Site) + "/" + h.Name
		}
	}
	switch {
	case !known && meant != "":
		err := fmt.Errorf("site %q: %w", site, scstore.ErrNotFound)
		return scstore.Hint(err, "name that host together with its site: %s", shell.Quote(meant))
	case !known:
		return scstore.Hint(fmt.Errorf("site %q has no host: %w", site, scstore.ErrNotFound), "list the hosts with scstore host ls, or add one with a token from scstore host token --site %s", shell.Quote(site))
	case byHost:
		return scstore.Hint(fmt.Errorf("site %q has no active host %q: %w", site, name, scstore.ErrNotFound), "list the hosts with scstore host ls")
	}
	return scstore.Hint(fmt.Errorf("site %q has no active host: %w", site, scstore.ErrNotFound), "list the hosts with scstore host ls")
}

// PlaceVM is that of api.VMService.
func (p *Placer) PlaceVM(ctx context.Context, req api.PlaceVM) (out api.Places, err error) {
	_, prefer, _ := strings.Cut(req.Prefer, "/")
	q := Query{Machine: req.Name, Purpose: schedule.Migrate, To: req.To, Prefer: prefer, Pending: req.Pending}
	if req.Soft {
		q.SoftNear, q.SoftApart = req.Near, req.Apart
	} else {
		q.Near, q.Apart, q.KeepNear = req.Near, req.Apart, len(req.Near) > 0 && !req.Lost
	}
	if _, _, exists := p.VM(req.Name); !exists {
		q.Purpose, q.New = schedule.Create, &schedule.Machine{Runs: true, CPUs: req.CPUs, MemoryBytes: req.MemoryBytes}
	} else if req.Lost {
		q.Purpose = schedule.Recover
	}
	c, err := p.Place(ctx, q)
	if err != nil {
		return out, err
	}
	c.RejectSilent() // the caller answers before the work begins, so it would not hear of them
	for _, h := range c.Hosts {
		out.Hosts = append(out.Hosts, c.PlaceOf(h.Host))
	}
	return out, c.Err()
}

// RejectSilent rejects the candidates that have not answered.
func (c *Choice) RejectSilent() {
	c.Hosts = slices.DeleteFunc(c.Hosts, func(h schedule.Candidate) bool {
		i := slices.IndexFunc(h.Breaks, func(b schedule.Rejection) bool { return b.Rule == schedule.RuleAnswers })
		if i >= 0 {
			c.Rejected = append(c.Rejected, h.Breaks[i])
		}
		return i >= 0
	})
}

// Confirm returns an error if a host is being drained, by the latest decisions if a leader answers soon. A move calls
// it once the log has its intent. A drain reads the intents once the log has its mark. So one of the two sees the
// other, and nothing arrives at a host that was reported as empty. Errors: ErrNoSpace.
func (p *Placer) Confirm(ctx context.Context, host meta.HostID) error {
	ctx, cancel := context.WithTimeout(ctx, measureTimeout)
	defer cancel()
	_ = p.Log.Read(ctx, meta.GroupNamespace, func(*meta.State) {}) // else the drain moves it on later
	return p.Admit(host, "", nil, false)
}

// Allows returns why the records do not allow a host to take a volume over, with its VM if it has one. Errors: those of
// Ranking.Err.
func (p *Placer) Allows(host meta.HostID, id scstore.VolumeID) error {
	q := Query{Purpose: schedule.Migrate, Volume: id, OwnerAnswers: true}
	p.namespace(func(s *meta.State) {
		inode, _ := s.Inode(id)
		q.Group = inode.Group
		q.Machine, _ = s.Path(id)
	})
	if q.Group == 0 { // it is new
		return p.Admit(host, q.Machine, nil, false)
	}
	return p.check(host, q)
}

// check returns why the records do not allow one host.
func (p *Placer) check(host meta.HostID, q Query) error {
	v := p.viewFor(&q)
	if _, known := v.Disks[v.All.Name(host)]; !known { // a witness, or a host that has not seen its own join: others say why not
		return nil
	}
	q.To = v.All.Place(host)
	return schedule.Place(&v.World, q.Request).Err()
}
