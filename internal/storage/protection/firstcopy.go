package protection

import (
	"context"
	"slices"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/control/family"
)

// PlaceNew gives a volume that nobody has flushed yet the default of the folder in which it has or will get a path. With mode sync, its
// flushes wait for the first copies from then on. It can be repeated.
func (s *Securer) PlaceNew(ctx context.Context, id scstore.VolumeID, g meta.GroupID, path string) error {
	if _, err := s.planner.inheritAt(ctx, id, g, path); err != nil {
		return err
	}
	return s.awaitInFlushes(id, g)
}

// awaitInFlushes makes the flushes of a volume wait for the copies that its placement has just asked for.
func (s *Securer) awaitInFlushes(id scstore.VolumeID, g meta.GroupID) error {
	if len(s.synchronous(id, g)) == 0 {
		return nil
	}
	return s.AwaitFirstCopies(id, s.dueSites(id, g))
}

// dueSites returns the site of each copy of a volume that is worth waiting for, in ascending order. A host that is down has had its time if
// it has been silent for as long as the placement lets a copy lag. Otherwise each new file would wait for it again.
func (s *Securer) dueSites(id scstore.VolumeID, g meta.GroupID) (sites []meta.SiteID) {
	var now placed
	var tenure meta.Tenure
	s.view(g, func(st *meta.State) {
		now = placedIn(st, id)
		tenure, _ = st.Holder(id)
	})
	if !now.Copies() {
		return nil
	}
	hosts, home := s.Log.Status().Hosts, meta.SiteID("")
	for _, h := range hosts {
		if h.Disk == tenure.Holder {
			home = h.Site
		}
	}
	due, insists := map[meta.SiteID]int{}, map[meta.SiteID]bool{}
	for _, h := range hosts {
		mode := now.ModeAt(h.Site)
		if !storesCopies(h) || h.Disk == tenure.Holder || mode == 0 || mode == meta.ModeLazy {
			continue
		}
		mayReturn := !h.Answers() && s.planner.silences.since(h.Disk) < time.Duration(now.timing.DegradeMs)*time.Millisecond
		isChosen := !h.Transient() || h.Site != home
		if isChosen && (mayReturn && mode == meta.ModeSync || h.Answers() && !s.Placer.IsFull(h.Disk)) {
			due[h.Site]++
		}
		insists[h.Site] = now.neverDegrades() && mode == meta.ModeSync
	}
	for _, site := range now.Sites {
		if insists[site] {
			due[site] = max(due[site], 1)
		}
		sites = append(sites, slices.Repeat([]meta.SiteID{site}, min(due[site], now.CopiesAt(site, home)))...)
	}
	return sites
}

// dueIn is dueSites for the copies of one mode.
func (s *Securer) dueIn(file family.Key, mode meta.Mode) []meta.SiteID {
	now := s.placedAt(file)
	return slices.DeleteFunc(s.dueSites(file.ID, file.Group), func(site meta.SiteID) bool { return now.ModeAt(site) != mode })
}

func (p placed) neverDegrades() bool { return p.Waits() && p.timing.DegradeMs == 0 }

// WarnOfMissingCopy says so if a new volume has mode sync, and no host could take its copy.
func (s *Securer) WarnOfMissingCopy(id scstore.VolumeID, g meta.GroupID, name string) (warnings []string) {
	var now placed
	copied := false
	s.view(g, func(st *meta.State) { now, copied = placedIn(st, id), hasSyncedCopy(st, id) })
	switch {
	case !now.Waits() || copied:
		return nil
	case len(s.dueIn(family.Key{ID: id, Group: g}, meta.ModeSync)) == 0:
		return []string{"no other host has a copy of " + name + " now, so flushes do not wait for one yet"}
	case now.neverDegrades():
		return []string{"no other host has a copy of " + name + " now, so flushes block until one has"}
	}
	return []string{"no other host has a copy of " + name + " now, so flushes wait for one until --degrade-after is over"}
}

func hasSyncedCopy(st *meta.State, id scstore.VolumeID) bool {
	return slices.ContainsFunc(st.Replicas(id), func(r meta.Replica) bool { return r.Synced })
}
