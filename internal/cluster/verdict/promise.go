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
		alike := v.Placement.Mode == first.Mode && v.Placement.Local == first.Local && slices.Equal(v.Placement.Sites, first.Sites)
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
	for _, p := range promisesOf(v, wide, neighbours) {
		if found, isBroken := p.check(s, w); isBroken {
			return []Shortfall{found}
		}
	}
	if !wide && lacksDistantCopy(v, w) {
		text := "it has no copy at another site, because its placement names only site %s, where its owner is; name both sites in it"
		return []Shortfall{{Text: fmt.Sprintf(text, home)}}
	}
	return missingCopies(s, w)
}

// lacksDistantCopy reports whether the owner's site was named beside local copies, and so was meant for the distant one. That happens to a
// volume that is created there after a failover. A site that is in the placement only for local copies is its stand-in.
func lacksDistantCopy(v Volume, w World) bool {
	home := w.Hosts[v.Owner].Site
	if v.Placement.Local < 2 || v.Terms.StandIn == home || v.Terms.Copies > 0 {
		return false
	}
	for _, h := range w.Hosts {
		if h.Site != home && !h.Witness && !h.Removed {
			return true
		}
	}
	return false
}

// promise is what a placement says about one kind of loss.
type promise struct {
	ofSite    bool // It is about the loss of a whole site, and otherwise about that of one host.
	lossless  bool // No flushed write is lost.
	automatic bool // Another host takes over by itself.
}

// promisesOf returns the promises of a volume's placement. wide says that it names other sites than the owner's, and neighbours that the
// owner's site has other hosts.
func promisesOf(v Volume, wide, neighbours bool) (list []promise) {
	p, auto := v.Placement, v.Placement.Failover == meta.FailoverAuto
	wide = wide && p.Mode != meta.ModeLazy
	if !wide || p.Local > 1 && neighbours {
		list = append(list, promise{lossless: p.Waits(), automatic: auto})
	}
	if sync := p.Mode == meta.ModeSync; wide {
		list = append(list, promise{ofSite: true, lossless: sync, automatic: auto && (sync || p.Local < 2 || v.Protection.MaxLossMs > 0)})
	}
	return list
}

// check tries the loss of the owner, and that of each host from which it still fetches data.
func (p promise) check(s *Subject, w World) (found Shortfall, isBroken bool) {
	if !p.automatic {
		w.Voters = nil // a person who promotes it can also recover the cluster
	}
	v, owner := s.Volumes[0], s.Owner()
	for _, host := range append([]meta.DiskID{owner}, lenders(s)...) {
		found, lost := Shortfall{Host: host}, []meta.DiskID{host}
		if p.ofSite {
			found, lost = Shortfall{Site: w.Hosts[host].Site}, w.At(w.Hosts[host].Site)
		}
		got := Judge(s, w, lost)
		if found.Text = p.broken(s, got, host != owner); found.Text != "" {
			found.Mends = (got.Hindrance == "" || got.Unasked) && got.Outcome != NoMajority && expected(v, w, v.Placement.Sites)
			found.Passing = found.Mends && (!p.lossless && !p.automatic || got.Outcome == TakenOver)
			return found, true
		}
	}
	return found, false
}

// missingCopies compares the number of copies with the placement. A site needs no more of them than it has hosts.
func missingCopies(s *Subject, w World) []Shortfall {
	v, home, placed := s.Volumes[0], w.Hosts[s.Owner()].Site, 1
	for _, site := range v.Placement.Sites {
		hosts := otherHosts(v, w, site)
		placed += v.Placement.CopiesAt(site, home)
		if !v.Placement.CountsHosts() || v.Placement.ModeAt(site) == meta.ModeLazy {
			continue
		}
		wanted := min(v.Placement.CopiesAt(site, home), len(hosts))
		has := wanted
		for _, each := range s.Volumes { // The disks of a VM may have their copies at different hosts of a site.
			has = min(has, countIf(hosts, func(d meta.DiskID) bool { return w.Hosts[d].Answers && each.isCopiedAt(d) }))
		}
		if has >= wanted {
			continue
		}
		able := countIf(hosts, func(d meta.DiskID) bool { return w.Hosts[d].Answers && !w.Hosts[d].Full })
		found := Shortfall{Mends: able >= wanted, Passing: able == len(hosts)}
		if site == home {
			has, wanted = has+1, wanted+1
		}
		found.Text = fmt.Sprintf("it has %d of its %d copies at site %s", has, wanted, site)
		return []Shortfall{found}
	}
	if placed >= int(v.Terms.Copies) {
		return nil
	}
	why := "no further host can hold one"
	if !s.Streams {
		why = "no further site can hold one"
	}
	return []Shortfall{{Text: fmt.Sprintf("it has %d of its %d copies, because %s", placed, v.Terms.Copies, why)}}
}

// isCopiedAt reports whether a host has the volume, and is in sync if the placement asks for that.
func (v Volume) isCopiedAt(d meta.DiskID) bool {
	return slices.ContainsFunc(v.Replicas, func(r meta.Replica) bool {
		return r.Disk == d && len(r.Holds) > 0 && (r.Synced || v.Placement.ModeAt(r.Site) != meta.ModeSync)
	})
}

// otherHosts returns the hosts of a site that can hold a copy of a volume, without its owner.
func otherHosts(v Volume, w World, site meta.SiteID) []meta.DiskID {
	return slices.DeleteFunc(w.At(site), func(d meta.DiskID) bool { return d == v.Owner || w.Hosts[d].Witness })
}

func countIf[T any](list []T, is func(T) bool) (n int) {
	for _, each := range list {
		if is(each) {
			n++
		}
	}
	return n
}

// lenders returns the hosts from which the owner still fetches data.
func lenders(s *Subject) (list []meta.DiskID) {
	for _, v := range s.Volumes {
		list = append(list, slices.Concat(v.Borrowed...)...)
	}
	slices.Sort(list)
	return slices.Compact(list)
}

// expected reports whether copies can come at some sites of a volume's placement: each has a host for them that answers. The owner's site
// does not count if it needs no copy, or has no host for local ones.
func expected(v Volume, w World, sites []meta.SiteID) bool {
	home := w.Hosts[v.Owner].Site
	sites = slices.DeleteFunc(slices.Clone(sites), func(site meta.SiteID) bool {
		return site == home && (v.Placement.CopiesAt(site, home) == 0 || len(otherHosts(v, w, site)) == 0)
	})
	return len(sites) > 0 && !slices.ContainsFunc(sites, func(site meta.SiteID) bool {
		return !slices.ContainsFunc(otherHosts(v, w, site), func(d meta.DiskID) bool { return w.Hosts[d].Answers && !w.Hosts[d].Full })
	})
}

// broken describes how a verdict falls short of the promise; empty if it does not.
func (p promise) broken(s *Subject, got Verdict, lender bool) string {
	switch {
	case lender && got.Outcome == Waits:
		return "it would have to wait: " + got.Why
	case got.Outcome == Continues, got.Outcome == Waits:
		return ""
	case got.Outcome == NoCopy:
		return "it would be lost: " + got.Why
	case p.lossless && got.Loss > Unflushed && got.Outcome != NoMajority:
		return "flushed writes would be lost: no other host is in sync"
	case p.automatic && got.Outcome != TakenOver && !s.Maintenance:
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
	if !v.Placement.Waits() {
		return false
	}
	members := slices.DeleteFunc(slices.Clone(v.Replicas), func(r meta.Replica) bool {
		return !r.Synced && (r.Site == w.Hosts[v.Owner].Site || !slices.Contains(v.InSync, r.Site))
	})
	if len(members) == 0 || fresh && v.Protection.AcceptedMs != v.Protection.LeaseMs {
		isAsync := func(site meta.SiteID) bool { return v.Placement.ModeAt(site) != meta.ModeSync }
		return fresh && expected(v, w, slices.DeleteFunc(slices.Clone(v.Placement.Sites), isAsync))
	}
	if len(v.Snapshots) == 0 {
		return false
	}
	newest := slices.MaxFunc(v.Snapshots, func(a, b Snapshot) int { return a.Position.Compare(b.Position) })
	return slices.Contains(newest.Holders, v.Owner) && slices.ContainsFunc(members, func(r meta.Replica) bool {
		return r.Synced && w.Hosts[r.Disk].Answers && !slices.Contains(newest.Holders, r.Disk)
	})
}
