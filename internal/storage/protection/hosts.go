package protection

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/base/retry"
	"scstore/internal/cluster"
)

const (
	// defaultAwayAfter is longer than a restart of the service, which should not make a host unfit for new copies.
	defaultAwayAfter = 30 * time.Second
	// siteGoneAfter is how many times Options.AwayAfter a site may be silent before another one gets the copies that a
	// number of copies has put there. That sends whole volumes over the WAN, so it takes longer.
	siteGoneAfter = 20
	// hostsInterval is the time between two checks of the hosts. The log does not show that one has stopped answering.
	hostsInterval = 2 * time.Second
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

// hostWatcher follows which hosts answer. Only its task uses its fields.
type hostWatcher struct {
	*state
	planner *Planner
	changed func(*planning) // is called with the new state of the hosts, if that can change a placement or a verdict

	last    string    // the summary of the last check
	raiseAt time.Time // not before
}

func (w *hostWatcher) check(ctx context.Context) (err error) {
	status := w.Log.Status()
	w.planner.silences.note(status.Hosts)
	pl, outlook := w.planner.begin(), w.Outlook()
	if summary := summarize(pl, outlook); summary != w.last {
		w.last = summary
		w.changed(pl)
	}
	if !pl.hasMajority {
		return nil
	}
	for _, g := range cluster.VolumeGroupIDs() {
		if leader, _ := w.Log.Leader(g); leader == w.Here {
			err = errors.Join(err, w.lead(ctx, g, status.Hosts, pl))
		}
	}
	outlook.Refresh(ctx)
	return err
}

// summarize returns a text that changes with the state of the hosts. It leaves out round trips and free space, which
// change all the time, and only matter once a new site has to be chosen.
func summarize(pl *planning, outlook *Outlook) string {
	sites := slices.Clone(pl.sites)
	for i := range sites {
		sites[i].room, sites[i].rtt = 0, 0
	}
	return fmt.Sprint(sites, pl.joining, pl.hasMajority, pl.countsHosts, outlook.hosts, outlook.voters)
}

// lead does what the leader of a group does for all: it says which hosts are away, and raises the level.
func (w *hostWatcher) lead(ctx context.Context, g meta.GroupID, hosts []cluster.HostStatus, pl *planning) (err error) {
	ctx, cancel := context.WithTimeout(retry.Begin(ctx, 0, nil), w.AwayAfter)
	defer cancel()
	var marks []meta.MarkAway
	var needed meta.Level
	w.view(g, func(s *meta.State) {
		if needed = pl.neededLevel(s); s.Level() >= meta.LevelPromises {
			marks = w.awayMarks(s, hosts)
		}
	})
	silent := slices.ContainsFunc(hosts, func(h cluster.HostStatus) bool { return !h.Answers() && h.State != meta.HostRemoved })
	if needed != 0 && !silent && time.Now().After(w.raiseAt) && !w.Log.TryRaise(ctx, g, needed) {
		w.raiseAt = time.Now().Add(raiseInterval)
	}
	for _, op := range marks {
		if _, failed := w.Log.Propose(ctx, g, op); failed != nil {
			err = errors.Join(err, fmt.Errorf("record whether host %s is away: %w", w.Log.HostName(op.Disk), failed))
		}
	}
	return err
}

// neededLevel returns the next level that the placements of a group would gain from, or 0.
func (pl *planning) neededLevel(s *meta.State) meta.Level {
	isSync := func(id scstore.VolumeID) bool { return placedIn(s, id).Mode == meta.ModeSync }
	lacksCopies := func(id scstore.VolumeID) bool { return pl.needsHosts(s.TermsOf(id).Copies) }
	switch {
	case s.Level() < meta.LevelPromises && anyNeedsPromises(s):
		return meta.LevelPromises
	case s.Level() >= meta.LevelPromises && s.Level() < meta.LevelStreams && slices.ContainsFunc(s.Promised(), isSync):
		return meta.LevelStreams
	case s.Level() < meta.LevelHosts && slices.ContainsFunc(s.Promised(), lacksCopies):
		return meta.LevelHosts
	}
	return 0
}

func anyNeedsPromises(s *meta.State) bool {
	return slices.ContainsFunc(s.Promised(), func(id scstore.VolumeID) bool {
		p := placedIn(s, id).Placement
		p.Sites = nil // a second host at a site is no reason to close the way back unasked
		return needsPromises(s, id, p)
	})
}

// awayMarks returns an operation for each host that has been silent for long, or has come back.
func (w *hostWatcher) awayMarks(s *meta.State, hosts []cluster.HostStatus) (marks []meta.MarkAway) {
	for _, h := range hosts {
		away := s.IsAway(h.Disk)
		gone := w.planner.silences.since(h.Disk) >= w.AwayAfter && s.MaintenanceOf(h.Disk).ForMs == 0
		if h.State == meta.HostActive && !h.Witness && (away && h.Answers() || !away && gone) {
			marks = append(marks, meta.MarkAway{Disk: h.Disk, Away: !away})
		}
	}
	return marks
}
