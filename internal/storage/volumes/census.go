package volumes

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/control"
	"scstore/internal/control/health"
	"scstore/internal/control/problem"
	"scstore/internal/storage/replica"
)

// What status tells of all volumes is counted as they change (meta.State.Count). So its cost depends
// on the volumes with a problem, and not on how many there are.

// Census counts the volumes and finds their problems, for package health.
type Census struct {
	*state
	records *records
	locator *locator
}

// Count returns the numbers of volumes and images that have a name.
func (c *Census) Count() (volumes, images int, err error) {
	err = c.Log.View(meta.GroupNamespace, func(s *meta.State) { volumes = s.Contents().N })
	err = errors.Join(err, c.volumeGroups(func(s *meta.State) { images += s.Count(meta.KindImage) }))
	return max(volumes-images, 0), images, err // an image gets its name a moment after its record
}

// AllNamed reports whether the files with content are exactly the volumes and images, so that no
// search for records without a name can find any.
func (c *Census) AllNamed() bool {
	var files, records meta.Tally
	err := c.Log.View(meta.GroupNamespace, func(s *meta.State) { files = s.Contents() })
	err = errors.Join(err, c.volumeGroups(func(s *meta.State) { records = records.With(s.Live()) }))
	return err == nil && files == records
}

// Writers returns the number of volumes that each disk owns.
func (c *Census) Writers() (map[meta.HostID]int, error) {
	all := map[meta.HostID]int{}
	err := c.volumeGroups(func(s *meta.State) {
		for disk, n := range s.Writers() {
			all[disk] += n
		}
	})
	return all, err
}

// notable returns all volumes that may have a problem: those without an owner, or whose owner lacks
// data, and of this host's those with old writes that no other host has.
func (c *Census) notable() (ids []scstore.VolumeID) {
	here := c.Replicas.Unsafe(lagLimit)
	_ = c.volumeGroups(func(s *meta.State) { // an unreadable group is reported separately
		ids = slices.Concat(ids, s.Unsettled(), s.Degraded())
		for queue := slices.Clone(here); len(queue) > 0; queue = queue[1:] {
			if r, ok := s.Get(queue[0]); ok && r.Holder == c.Here {
				ids = append(ids, r.ID)
			}
			for _, r := range s.Refs(queue[0]) { // a clone lacks what its base lacks
				queue = append(queue, r.Clone)
			}
		}
	})
	slices.SortFunc(ids, func(a, b scstore.VolumeID) int { return bytes.Compare(a[:], b[:]) })
	return slices.Compact(ids)
}

const (
	// lagLimit is for how long the newest data of a placed volume may be on one host only.
	lagLimit = time.Minute
	// lookBudget limits the time for describing the volumes of this host in one reply.
	lookBudget = 200 * time.Millisecond
)

// recordsOf converts records with names.
func recordsOf(all []entry) (list []health.Volume) {
	for _, e := range all {
		list = append(list, health.Volume{Record: e.Record, Name: e.Name, Snapshots: e.snaps})
	}
	return list
}

// Named is that of health.Volumes.
func (c *Census) Named() ([]health.Volume, error) {
	all, err := c.records.entries()
	return recordsOf(all), err
}

// Doubts is that of health.Volumes.
func (c *Census) Doubts() (list []health.Doubt) {
	for _, d := range c.Replicas.Doubts() {
		list = append(list, health.Doubt{ID: d.Volume, Name: c.records.nameOf(d.Volume), Err: d.Err})
	}
	return list
}

// Problems is that of health.Volumes. All hosts see most of them, so only the owner announces them.
func (c *Census) Problems() (list []problem.Problem) {
	deadline := time.Now().Add(lookBudget)
	all, err := c.records.named(c.notable())
	if err != nil {
		c.Logger.Debug("not all volumes can be described", "err", err) // an unreadable group is reported separately
	}
	for _, e := range all {
		var found []problem.Problem
		restoring := false
		control.View(c.Log, e.group, func(s *meta.State) { restoring, found = s.Past().Restoring(e.ID), degraded(s, e) })
		announced := e.Holder == c.Here
		switch {
		case e.Phase == meta.PhaseRevoked:
			found, announced = append(found, problem.NoOwner.Of(e.Name, nil)), true
		case restoring: // package backup reports it
		case e.Phase == meta.PhaseTethered && e.Holder != c.Here:
			missing := "host " + c.Log.HostName(e.Holder) + " does not have all of it yet"
			found = append(found, problem.MoveIncomplete.Of(e.Name, problem.Values{"source": "another host", "missing": missing}))
		case e.Kind != meta.KindVolume || e.Holder != c.Here || time.Now().After(deadline):
		case e.Phase == meta.PhaseTethered || c.placedElsewhere(e):
			found = append(found, c.ownProblems(e)...)
		}
		list = append(list, problem.AnnouncedIf(announced, found...)...)
	}
	return list
}

// Rebuilds describes the first copies that this host is fetching, or returns nil.
func (c *Census) Rebuilds() *api.Rebuilds {
	now := replica.Rebuilds(c.Replicas)
	if now.Running+now.Waiting == 0 {
		return nil
	}
	return &api.Rebuilds{Running: now.Running, Waiting: now.Waiting, DoneBytes: now.DoneBytes, TotalBytes: now.TotalBytes}
}

// Lacking lists the copies for which this host has no space, by name.
func (c *Census) Lacking() (list []api.Lacking) {
	for _, l := range c.Replicas.Lacking() {
		list = append(list, api.Lacking{Volume: c.records.nameOf(l.ID), NeedsBytes: l.NeedsBytes, LacksBytes: l.LacksBytes})
	}
	slices.SortFunc(list, func(a, b api.Lacking) int { return strings.Compare(a.Volume, b.Volume) })
	return list
}

// ownProblems lists the problems of a volume that this host owns.
func (c *Census) ownProblems(e entry) []problem.Problem {
	own, err := c.locator.own(e)
	switch {
	case err != nil:
		return []problem.Problem{problem.VolumeUnreadable.Of(e.Name, problem.Values{"error": err.Error()})}
	case own.missing > 0:
		values := problem.Values{"source": "host " + own.source, "missing": fmt.Sprintf("%d bytes are not fetched yet", own.missing)}
		return []problem.Problem{problem.MoveIncomplete.Of(e.Name, values)}
	case own.age > lagLimit:
		values := problem.Values{"holder": holderOf(own.atSite), "lag": own.age.Round(time.Second).String()}
		return []problem.Problem{problem.CopyLags.Of(e.Name, values)}
	}
	return nil
}

// placedElsewhere reports whether a volume's policy requires copies at other sites.
func (c *Census) placedElsewhere(e entry) (yes bool) {
	// An unreadable group is reported separately.
	_ = c.Log.View(e.group, func(s *meta.State) {
		p, _ := s.PlacementOf(e.ID)
		yes = p.Mode != meta.ModeLazy && slices.ContainsFunc(p.Sites, func(site meta.SiteID) bool { return site != c.Site })
	})
	return yes
}

// NamesByID returns the names of all volumes, images and branches.
func (c *Census) NamesByID() (map[scstore.VolumeID]string, error) {
	all, err := c.records.entries()
	names := map[scstore.VolumeID]string{}
	for _, e := range all {
		names[e.ID] = e.Name
		for _, b := range e.branches {
			names[b.ID] = e.Name + meta.BranchSuffix(b.Fence)
		}
	}
	return names, err
}

// Stored collects the records in the log of a host that does not run.
type Stored struct {
	names map[meta.GroupID]map[scstore.VolumeID]named
	all   []entry
}

// Add adds the state of a group. That of the namespace comes first.
func (st *Stored) Add(g meta.GroupID, s *meta.State) {
	if g == meta.GroupNamespace {
		st.names = namesByGroup(s)
	} else {
		st.all = append(st.all, collect(s, g, st.names[g])...)
	}
}

// List returns the records that have a name, by name.
func (st *Stored) List() []health.Volume { return recordsOf(byName(st.all)) }
