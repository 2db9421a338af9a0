package protection

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/base/retry"
	"scstore/internal/cluster"
)

const (
	// defaultAwayAfter is longer than a restart of the service, which should not cause a new copy.
	defaultAwayAfter = 30 * time.Second
	// siteGoneAfter is how many times Options.AwayAfter a site may be silent before another one gets the copies that a
	// number of copies has put there. That sends whole volumes over the WAN, so it takes longer.
	siteGoneAfter = 20
	// roundInterval is the least time between two rounds of the steward.
	roundInterval = 2 * time.Second
	// alertAfter is how long a shortfall has to last before it is an event, so that a move or a restart is none.
	alertAfter = 5 * time.Second
	// raiseInterval is the time between two attempts to raise the level while a host runs an earlier release.
	raiseInterval = time.Minute
)

// silences remembers since when hosts have not answered.
type silences struct {
	mu    sync.Mutex
	begun map[meta.HostID]time.Time
}

func (s *silences) note(hosts []cluster.HostStatus) {
	s.mu.Lock()
	defer s.mu.Unlock()
	before := s.begun
	s.begun = map[meta.HostID]time.Time{}
	for _, h := range hosts {
		if at, was := before[h.Disk]; !h.Answers() && was {
			s.begun[h.Disk] = at
		} else if !h.Answers() {
			s.begun[h.Disk] = time.Now()
		}
	}
}

// since returns for how long a host has been silent; 0 if it answers.
func (s *silences) since(d meta.HostID) time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	if at, silent := s.begun[d]; silent {
		return time.Since(at)
	}
	return 0
}

// Steward keeps placements true while nobody gives a command. Only Serve uses its fields.
type Steward struct {
	*state
	planner  *Planner
	surveyor *Surveyor
	silences *silences

	lacking map[scstore.VolumeID]bool // the families that lacked something in the last round, by their last volumes
	alerts  map[string]*alert         // by name
	raiseAt time.Time                 // not before
}

// alert is a shortfall that lasts.
type alert struct {
	found
	since time.Time
	told  bool
}

// Serve works until ctx ends. The rounds take a fixed share of one processor, however many volumes there are.
func (s *Steward) Serve(ctx context.Context) {
	s.alerts = map[string]*alert{}
	for pause := roundInterval; ; {
		select {
		case <-time.After(pause):
		case <-ctx.Done():
			return
		}
		status := s.Log.Status()
		s.silences.note(status.Hosts)
		begun := time.Now()
		due := s.look(ctx)
		pause = max(roundInterval, restFactor*time.Since(begun))
		if slices.ContainsFunc(status.Groups, func(g cluster.GroupStatus) bool { return !g.Majority }) {
			continue
		}
		for _, g := range cluster.VolumeGroupIDs() {
			if leader, _ := s.Log.Leader(g); leader == s.Here {
				s.lead(ctx, g, status.Hosts)
			}
		}
		for _, work := range due {
			if err := work(); err != nil && ctx.Err() == nil {
				s.Logger.Warn("a volume has not got the placement of its folder yet", "err", err)
				break
			}
		}
		s.Outlook().refresh(ctx)
	}
}

// look tells of shortfalls, and returns the changes of placements that the volumes of this host need. A volume has to
// need one in two rounds in a row, because a command may be about to do the same or something else.
func (s *Steward) look(ctx context.Context) (due []func() error) {
	s.alert(ctx, s.surveyor.survey().shortfalls)
	pl, before := s.planner.begin(), s.lacking
	s.lacking = map[scstore.VolumeID]bool{}
	for _, g := range cluster.VolumeGroupIDs() {
		for _, f := range pl.families(g, func(owner meta.HostID) bool { return owner == s.Here }) {
			id, _ := f.lead()
			ops, _ := pl.plan(&f, s.pathOf(id)) // a forbidden default has none
			if len(ops) > 0 {
				s.lacking[id] = true
			}
			if len(ops) > 0 && before[id] {
				due = append(due, func() error { _, err := s.planner.Inherit(ctx, id, g); return err })
			}
		}
	}
	return due
}

// alert makes events of the shortfalls that begin and end. Every host follows all of them, and the owner tells.
func (s *Steward) alert(ctx context.Context, now []found) {
	tell := func(a *alert, state, text string) {
		if a.owner == s.Here {
			s.Tell(ctx, api.Event{Kind: api.EventAlert, Subject: a.Name, Text: text, Fields: map[string]string{"state": state}})
		}
	}
	ended := maps.Clone(s.alerts)
	for _, f := range now {
		a := s.alerts[f.Name]
		if delete(ended, f.Name); a == nil {
			a = &alert{since: time.Now()}
			s.alerts[f.Name] = a
		}
		if a.owner = f.owner; !a.told && time.Since(a.since) >= alertAfter {
			a.found, a.told = f, true
			tell(a, "begun", a.Text)
		}
	}
	for name, a := range ended {
		if delete(s.alerts, name); a.told {
			tell(a, "ended", "no longer: "+a.Text)
		}
	}
}

// lead does what the leader of a group does for all: it says which hosts are away, and raises the level.
func (s *Steward) lead(ctx context.Context, g meta.GroupID, hosts []cluster.HostStatus) {
	ctx, cancel := context.WithTimeout(retry.Begin(ctx, 0, nil), s.AwayAfter)
	defer cancel()
	var marks []meta.MarkAway
	raise := false
	s.view(g, func(st *meta.State) {
		if st.Level() < meta.LevelPromises {
			raise = slices.ContainsFunc(st.Promised(), func(id scstore.VolumeID) bool {
				p := placedIn(st, id).Placement
				p.Sites = nil // a second host at a site is no reason to close the way back unasked
				return needsPromises(st, id, p)
			})
			return
		}
		for _, h := range hosts {
			away := st.IsAway(h.Disk)
			gone := s.silences.since(h.Disk) >= s.AwayAfter && st.MaintenanceOf(h.Disk).ForMs == 0
			if h.State == meta.HostActive && !h.Witness && (away && h.Answers() || !away && gone) {
				marks = append(marks, meta.MarkAway{Disk: h.Disk, Away: !away})
			}
		}
	})
	silent := slices.ContainsFunc(hosts, func(h cluster.HostStatus) bool { return !h.Answers() && h.State != meta.HostRemoved })
	if raise && !silent && time.Now().After(s.raiseAt) && !s.Log.TryRaise(ctx, g, meta.LevelPromises) {
		s.raiseAt = time.Now().Add(raiseInterval)
	}
	for _, op := range marks {
		if _, err := s.Log.Propose(ctx, g, op); err != nil {
			s.Logger.Debug("the log does not know yet whether a host is away", "host", op.Disk, "err", err) // the next round repeats it
		}
	}
}
