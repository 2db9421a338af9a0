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
	// Passing says that copies are on their way to hosts that answer. With mode async that is normal for a while.
	Passing bool
}

// Shortfalls compares the verdicts on a subject with its placement.
func Shortfalls(s *Subject, w World) (list []Shortfall) {
	first := s.Volumes[0].Placement
	same := !s.any(func(v Volume) bool {
		return v.Placement.Mode != first.Mode || v.Placement.Failover != first.Failover || !slices.Equal(v.Placement.Sites, first.Sites)
	})
	if same {
		return shortfall(s, w)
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
	if !v.Placement.Copies() || !w.Hosts[owner].Answers || !wide && !neighbours && !v.Placement.Protects() && v.Terms.Copies < 2 {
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
			found.Passing = got.Hindrance == "" && (!v.Placement.Protects() || got.Outcome == TakenOver) && expected(v, w)
			return []Shortfall{found}
		}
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
			return w.Hosts[d].Answers && !w.Hosts[d].Witness && (d != v.Owner || len(v.Placement.Sites) > 1)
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

// Place names what would have to be lost.
func (s Shortfall) Place(w World) string {
	if s.Site != "" {
		return fmt.Sprint("site ", s.Site)
	}
	return "host " + w.name(s.Host)
}
