package volumes

import (
	"fmt"
	"slices"
	"strings"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/cluster"
)

// facts are a volume's owner, copies and policy according to the records.
type facts struct {
	tenure   meta.Tenure
	policy   meta.Placement
	head     scstore.Position
	replicas []meta.Replica
	exposed  map[meta.SiteID][]meta.Exposure // of the sites with any of its data, if requested
	bases    []level                         // its bases, nearest first
	origins  map[scstore.VolumeID][]string   // the snapshots of each of them: see originsOf
	depends  []lacking
	forks    []meta.Fork
	old      string // why the records may be outdated; empty if they are not
}

// level is a base of a volume.
type level struct {
	id scstore.VolumeID
	at scstore.Position
}

// lacking says which data a disk lacks, and which disks have them.
type lacking struct {
	disk meta.HostID
	level
	on []meta.HostID
}

// maxBases limits the length of a chain of bases.
const maxBases = 64

// basesOf returns the bases of a volume, and their snapshots in that chain.
func basesOf(s *meta.State, r meta.Record) (list []level, origins map[scstore.VolumeID][]string) {
	origins = map[scstore.VolumeID][]string{}
	for ok := true; ok && !r.Base.IsZero() && len(list) < maxBases; r, ok = s.Get(r.Base) {
		list, origins[r.Base] = append(list, level{r.Base, r.BasePosition}), originsOf(s, r)
	}
	return list, origins
}

// lacks lists the data that the owner, and hosts with a partial copy, have to fetch from
// others: parts of the volume and of its bases.
func (f *facts) lacks(s *meta.State, id scstore.VolumeID) (list []lacking) {
	without := func(disk meta.HostID, l level) {
		on := s.CompleteHolders(l.id, l.at)
		if l.at != (scstore.Position{}) && !slices.Contains(on, disk) {
			list = append(list, lacking{disk, l, on})
		}
	}
	for _, r := range f.replicas {
		owner := r.Disk == f.tenure.Holder
		switch {
		case s.Past().Restoring(id): // it depends on no host
		case owner:
			for _, at := range s.Tethers(id) {
				without(r.Disk, level{id, at})
			}
		case r.Partial != (scstore.Position{}):
			without(r.Disk, level{id, r.Partial})
		}
		if owner || r.Partial != (scstore.Position{}) || r.Complete != (scstore.Position{}) {
			for _, l := range f.bases {
				without(r.Disk, l)
			}
		}
	}
	return list
}

// exposures returns the data that would be lost with a site: those of the volume and of its
// bases.
func (f *facts) exposures(s *meta.State, site meta.SiteID, id scstore.VolumeID) (list []meta.Exposure) {
	ids := []scstore.VolumeID{id}
	for _, l := range f.bases {
		ids = append(ids, l.id)
	}
	for _, x := range s.Exposures(site, ids...) {
		base := slices.Contains(f.bases, level{x.ID, x.Root.Position}) && x.LastCopy
		if x.ID == id || base {
			list = append(list, x)
		}
	}
	return list
}

func (f *facts) read(s *meta.State, id scstore.VolumeID, exposed bool) {
	f.tenure, _ = s.Holder(id)
	f.policy, _ = s.PlacementOf(id)
	if r, ok := s.Get(id); ok {
		f.head = r.Head
		f.bases, f.origins = basesOf(s, r)
	}
	f.replicas = s.Replicas(id)
	if !exposed {
		return
	}
	f.depends, f.forks = f.lacks(s, id), s.Forks(id)
	f.exposed = map[meta.SiteID][]meta.Exposure{}
	holders := slices.Clone(f.replicas)
	for _, l := range f.bases {
		holders = append(holders, s.Replicas(l.id)...)
	}
	for _, r := range holders {
		if _, done := f.exposed[r.Site]; !done && r.Site != "" {
			f.exposed[r.Site] = f.exposures(s, r.Site, id)
		}
	}
}

// dependencies converts the data that hosts lack.
func (f *facts) dependencies(hosts cluster.Hosts, names map[scstore.VolumeID]string) (list []api.Dependency) {
	for _, l := range f.depends {
		d := api.Dependency{Host: hosts.Name(l.disk), Volume: names[l.id], On: []string{}}
		for _, disk := range l.on {
			d.On = append(d.On, hosts.Place(disk))
		}
		slices.Sort(d.On)
		list = append(list, d)
	}
	return list
}

// here describes the copy of a host.
func (f *facts) here(disk meta.HostID) string {
	if f.tenure.Holder == disk {
		return "owner"
	}
	for _, r := range f.replicas {
		switch {
		case r.Disk != disk:
		case f.lazy(r):
			return "lazy"
		case r.Complete != (scstore.Position{}):
			return "replica"
		case r.Partial != (scstore.Position{}):
			return "partial"
		}
	}
	return "none"
}

// lazy reports whether the placement requires only the manifest on a disk.
func (f *facts) lazy(r meta.Replica) bool {
	return f.policy.ModeAt(r.Site) == meta.ModeLazy && r.Disk != f.tenure.Holder
}

// copies lists the copies, by host.
func (f *facts) copies(hosts cluster.Hosts, answers func(meta.HostID) bool) []api.CopyInfo {
	list := []api.CopyInfo{}
	for _, r := range f.replicas {
		list = append(list, api.CopyInfo{
			Host: hosts.Name(r.Disk), Site: string(r.Site), Position: r.Complete,
			Partial: r.Partial, Current: r.Complete == f.head && f.head != (scstore.Position{}), Owner: r.Disk == f.tenure.Holder, Lazy: f.lazy(r),
			Silent: !answers(r.Disk),
		})
	}
	if owner := f.tenure.Holder; owner != "" && hosts[owner].State != meta.HostRemoved && !slices.ContainsFunc(f.replicas, func(r meta.Replica) bool { return r.Disk == owner }) {
		list = append(list, api.CopyInfo{Host: hosts.Name(owner), Site: string(hosts[owner].Site), Owner: true, Silent: !answers(owner)})
	}
	slices.SortFunc(list, func(a, b api.CopyInfo) int { return strings.Compare(a.Host, b.Host) })
	return list
}

// markLeftovers marks the copies that nothing updates. They are current only if same says that the
// owner has written nothing since.
func (f *facts) markLeftovers(w *api.Where, same bool) {
	for i := range w.Copies {
		c := &w.Copies[i]
		if f.tenure.Holder == "" || c.Owner || slices.Contains(f.policy.Sites, meta.SiteID(c.Site)) {
			continue
		}
		c.Leftover, c.Current = true, c.Current && same
	}
}

// sites returns the sites with exposures, by name.
func (f *facts) sites() (list []meta.SiteID) {
	for site := range f.exposed {
		list = append(list, site)
	}
	slices.Sort(list)
	return list
}

// isLastSource reports whether the owner lacks data that it can now get only from a site. The exposures in the log do not show that,
// because they also count the copies of hosts that do not answer, such as the owner before a failover.
func (f *facts) isLastSource(site meta.SiteID, hosts cluster.Hosts, answers func(meta.HostID) bool) bool {
	return slices.ContainsFunc(f.depends, func(l lacking) bool {
		sources := slices.DeleteFunc(slices.Clone(l.on), func(d meta.HostID) bool { return !answers(d) })
		elsewhere := slices.ContainsFunc(sources, func(d meta.HostID) bool { return hosts[d].Site != site })
		return l.disk == f.tenure.Holder && len(sources) > 0 && !elsewhere
	})
}

// reasons explains why a site cannot be switched off.
func (f *facts) reasons(site meta.SiteID, hosts cluster.Hosts, w *api.Where, id scstore.VolumeID, names map[scstore.VolumeID]string) (list []string) {
	add := func(format string, args ...any) {
		if text := fmt.Sprintf(format, args...); !slices.Contains(list, text) {
			list = append(list, text)
		}
	}
	if f.old != "" {
		add("%s", f.old)
	}
	switch owner := f.tenure.Holder; {
	case f.tenure.Phase == meta.PhaseRevoked:
		add("the volume has no owner: complete the promote that was started (scstore volume promote)")
	case hosts[owner].State == meta.HostRemoved:
		add("the volume's owner, host %s, was removed: make another host the owner first (scstore volume promote)", hosts.Name(owner))
	}
	for _, fork := range f.forks {
		if fork.Waiting && hosts[fork.Owner].Site == site {
			add("host %s owned the volume before a promote, and may have writes that are not a branch yet", hosts.Name(fork.Owner))
		}
	}
	for _, x := range f.exposed[site] {
		if x.ID != id {
			add("it has the only complete copy of the volume's base %s", names[x.ID])
			continue
		}
		if x.Writer {
			add("host %s owns the volume: move it first", hosts.Name(f.tenure.Holder))
		}
		if !x.LastCopy {
			continue
		}
		switch x.Root.Kind {
		case meta.RootHead:
			add("it has the only complete copy of the newest epoch")
		case meta.RootSnapshot:
			add("it has the only complete copy of snapshot %s", x.Root.Name)
		case meta.RootPoint, meta.RootMilestone:
			add("it has the only complete copy of some restore points")
		case meta.RootBackup: // without it, the next backup only sends more
		case meta.RootClone:
			add("it has the only complete copy of a position on which clones are based")
		case meta.RootTether:
			add("host %s has not yet fetched all data of the volume from it", w.Owner)
		case meta.RootFork:
			add("it has the only copy with which the writes of a lost owner can be compared")
		case meta.RootMap:
			add("the copy at host %s fetches its blocks from there", hosts.Name(x.Root.Disk))
		case meta.RootRead, meta.RootJump, meta.RootMoment:
			add("it has the only copy of a position that is being read")
		}
	}
	if hosts[f.tenure.Holder].Site == site {
		if w.OnlyAtMost {
			add("host %s has up to %d bytes that no other %s has", w.Owner, w.OnlyBytes, holderOf(w.OnlyAtSite))
		} else if w.OnlyBytes > 0 {
			add("host %s has %d bytes that no other %s has", w.Owner, w.OnlyBytes, holderOf(w.OnlyAtSite))
		}
		if w.Unknown != "" {
			add("%s", w.Unknown)
		}
	}
	return list
}
