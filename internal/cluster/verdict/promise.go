package verdict

import (
	"fmt"
	"slices"

	"scstore"
	"scstore/consensus/meta"
)

// Shortfall says that the verdict on a subject is worse than its placement promises.
type Shortfall struct {
	Volume scstore.VolumeID // unless zero, it is about this volume of the VM alone
	Site   meta.SiteID      // whose loss it is about; empty if that is a host's
	Host   meta.DiskID
	Text   string // the consequence, without figures that change while it lasts
	// Mends says that it ends by itself: each site of the placement has a host for the copy that answers.
	Mends bool
	// Passing says that it mends, and is normal for a while: no flush waits for what is missing.
	Passing bool
}

// Shortfalls compares the verdicts on a subject with its placement.
func Shortfalls(s *Subject, w World) (list []Shortfall) {
	first := s.Volumes[0].Placement
	same := !s.any(func(v Volume) bool {
		alike := v.Placement.Mode == first.Mode && slices.Equal(v.Placement.Sites, first.Sites)
		return v.Placement.Failover != first.Failover || !alike && first.Failover != meta.FailoverAuto
	})
	if same {
		return shortfall(s, w)
	}
	if auto := s.count(func(v Volume) bool { return v.Placement.Failover == meta.FailoverAuto }); auto > 0 && auto < len(s.Volumes) {
		return []Shortfall{{Text: "no host would take it over: only some of its disks have automatic failover"}}
	}
	for _, v := range s.Volumes { // somebody has decided about each disk alone, so nothing is promised for the whole
		for _, found := range shortfall(&Subject{Volumes: []Volume{v}, Earlier: s.Earlier, Maintenance: s.Maintenance}, w) {
			found.Volume = v.ID
			list = append(list, found)
		}
	}
	return list
}

// shortfall returns at most one, for a subject whose volumes have the same placement.
func shortfall(s *Subject, w World) []Shortfall {
	v, owner := s.Volumes[0], s.Owner()
	home := w.Hosts[owner].Site
	wide := slices.ContainsFunc(v.Placement.Sites, func(site meta.SiteID) bool { return site != home })
	neighbours := slices.ContainsFunc(w.At(home), func(d meta.DiskID) bool { return d != owner && !w.Hosts[d].Witness })
	// A placement that names only the site of a lone owner asks for no copy, unless the volume has come from a site that kept one.
	wantsCopy := wide || neighbours || v.Placement.Protects() || v.Terms.Copies > 1 || w.Hosts[v.Former].Removed
	if !v.Placement.Copies() || !w.Hosts[owner].Answers || !wantsCopy {
		return nil // nothing is promised, or the loss has happened
	}
	if v.Placement.Failover != meta.FailoverAuto {
		w.Voters = nil // a person who promotes it can also recover the cluster
	}
	suspects := append([]meta.DiskID{owner}, lenders(s)...)
	for _, host := range suspects {
		found, lost := Shortfall{Host: host}, []meta.DiskID{host}
		if wide {
			found, lost = Shortfall{Site: w.Hosts[host].Site}, w.At(w.Hosts[host].Site)
		}
		got := Judge(s, w, lost)
		if found.Text = broken(s, got, host != owner); found.Text != "" {
			found.Mends = (got.Hindrance == "" || got.Unasked) && got.Outcome != NoMajority && expected(v, w)
			found.Passing = found.Mends && (!v.Placement.Protects() || got.Outcome == TakenOver)
			return []Shortfall{found}
		}
	}
	if has := max(len(slices.DeleteFunc(slices.Clone(v.Placement.Sites), func(site meta.SiteID) bool { return site == home }))+1, 2); has < int(v.Terms.Copies) {
		return []Shortfall{{Text: fmt.Sprintf("it has %d of its %d copies, because no further site can hold one", has, v.Terms.Copies)}}
	}
	return nil
}

// lenders returns the hosts from which the owner still fetches data.
func lenders(s *Subject) (list []meta.DiskID) {
	for _, v := range s.Volumes {
		list = append(list, slices.Concat(v.Borrowed...)...)
	}
	slices.Sort(list)
	return slices.Compact(list)
}

// expected reports whether each site of a volume's placement has a host that answers and can hold a copy.
func expected(v Volume, w World) bool {
	return !slices.ContainsFunc(v.Placement.Sites, func(site meta.SiteID) bool {
		return !slices.ContainsFunc(w.At(site), func(d meta.DiskID) bool {
			return w.Hosts[d].Answers && !w.Hosts[d].Witness && !w.Hosts[d].Full && (d != v.Owner || len(v.Placement.Sites) > 1)
		})
	})
}

// broken describes how a verdict falls short of the placement; empty if it does not.
func broken(s *Subject, got Verdict, lender bool) string {
	p := s.Volumes[0].Placement
	switch {
	case lender && got.Outcome == Waits:
		return "it would have to wait: " + got.Why
	case got.Outcome == Continues, got.Outcome == Waits:
		return ""
	case got.Outcome == NoCopy:
		return "it would be lost: " + got.Why
	case p.Mode == meta.ModeSync && got.Loss > Unflushed && got.Outcome != NoMajority:
		return "flushed writes would be lost: no other host is in sync"
	case p.Failover == meta.FailoverAuto && got.Outcome != TakenOver && !s.Maintenance:
		return "no host would take it over: " + got.Why
	case got.Hindrance != "":
		return "it could not start again: " + got.Hindrance
	case got.Torn && !s.Earlier:
		return "its disks would be from different moments"
	case len(got.Snapshots) > 0:
		return "snapshots would be lost, because no other host has them yet"
	}
	return ""
}

// Describe returns the shortfall as a sentence.
func (s Shortfall) Describe(w World) string {
	switch {
	case s.Site != "":
		return fmt.Sprintf("if site %s were lost, %s", s.Site, s.Text)
	case s.Host != "":
		return fmt.Sprintf("if host %s were lost, %s", w.name(s.Host), s.Text)
	}
	return s.Text
}

// Unsecured reports whether a command that has changed a volume with mode sync still has to wait: for a member of the
// in-sync set to get a snapshot, or, if the volume is fresh, for its first copy.
func Unsecured(v Volume, w World, fresh bool) bool {
	if v.Placement.Mode != meta.ModeSync {
		return false
	}
	members := slices.DeleteFunc(slices.Clone(v.Replicas), func(r meta.Replica) bool {
		return !r.Synced && (r.Site == w.Hosts[v.Owner].Site || !slices.Contains(v.InSync, r.Site))
	})
	if len(members) == 0 || fresh && v.Protection.AcceptedMs != v.Protection.LeaseMs {
		return fresh && expected(v, w)
	}
	if len(v.Snapshots) == 0 {
		return false
	}
	newest := slices.MaxFunc(v.Snapshots, func(a, b Snapshot) int { return a.Position.Compare(b.Position) })
	return slices.Contains(newest.Holders, v.Owner) && slices.ContainsFunc(members, func(r meta.Replica) bool {
		return r.Synced && w.Hosts[r.Disk].Answers && !slices.Contains(newest.Holders, r.Disk)
	})
}
