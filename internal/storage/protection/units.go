package protection

import (
	"cmp"
	"context"
	"slices"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/cluster"
	"scstore/internal/cluster/verdict"
)

// Unit is what changes its host as a whole: a VM, the tied disks of another platform's guest, or a volume alone.
type Unit struct {
	Name      string
	Group     meta.GroupID
	IDs       []scstore.VolumeID
	Paths     []string       // These are the names of the volumes. That of a VM's first disk comes first.
	Machine   *meta.PlacedVM // It is nil without a VM.
	SizeBytes int64
	Owner     meta.HostID // This is the former one while a promote is under way.
	Verdict   api.Verdict // Only [Outlook.AffectedBy] sets it.
}

// Host describes a host.
func (o *Outlook) Host(d meta.HostID) verdict.Host { return o.hosts[d] }

// Answers reports whether a host answers.
func (o *Outlook) Answers(d meta.HostID) bool { return o.hosts[d].Answers }

// PathOf returns the name of a volume, or its id if it has none.
func (o *Outlook) PathOf(id scstore.VolumeID) string { return cmp.Or(o.pathOf(id), id.String()) }

// NoteAnswer replaces what the outlook knows about a host with the result of a question to it.
func (o *Outlook) NoteAnswer(d meta.HostID, answers bool) {
	h := o.hosts[d]
	h.Answers = answers && !h.Removed
	o.hosts[d] = h
}

// FindFull asks the hosts that answer whether their disks are full, and returns the places of those that are.
func (o *Outlook) FindFull(ctx context.Context) (places []string) {
	hosts := o.answeringHosts()
	o.Placer.RefreshRoom(ctx, hosts)
	for _, d := range hosts {
		if o.Placer.IsFull(d) {
			places = append(places, o.Place(d))
		}
	}
	return places
}

// HasMajority reports whether most voters of each group answer.
func (o *Outlook) HasMajority() bool {
	for _, voters := range o.voters {
		up := slices.DeleteFunc(slices.Clone(voters), func(d meta.HostID) bool { return !o.hosts[d].Answers })
		if len(voters) > 0 && 2*len(up) <= len(voters) {
			return false
		}
	}
	return true
}

// AffectedBy returns the units that do not simply go on without some hosts, with their verdicts. It includes the VMs that have got a new
// host already, but have not run since a failover stopped them at one of those hosts.
func (o *Outlook) AffectedBy(place string, lost []meta.HostID) []Unit {
	list, isOlder := o.newFilesAt(place, lost)
	o.eachUnit(isOlder, func(u Unit, s *subject) {
		wasThere := slices.ContainsFunc(s.Volumes, func(v verdict.Volume) bool { return slices.Contains(lost, v.Owner) })
		if u.Verdict = o.judge(s, place, lost); wasThere || u.Verdict.Outcome == api.OutcomeWaits || u.StoppedAt(lost) {
			list = append(list, u)
		}
	})
	return list
}

// newFilesAt returns the files that some hosts were just creating, with the verdict on the loss of those hosts. Such a file may have a
// record already, which isOlder tells from those of other volumes.
func (o *Outlook) newFilesAt(place string, lost []meta.HostID) (list []Unit, isOlder func(meta.Record) bool) {
	members := slices.DeleteFunc(slices.Clone(lost), func(d meta.HostID) bool { return o.hosts[d].Removed })
	makers := o.volumes.Unpublished(members)
	for id, maker := range makers {
		name := o.PathOf(id)
		v := api.Verdict{
			Name: name, Owner: o.Place(maker), Lost: place, Outcome: api.OutcomeNoCopy, Loss: api.LossEverything,
			Why: "the file is new and was never flushed, so only the host that made it has its bytes",
		}
		v.Text = v.Describe()
		list = append(list, Unit{Name: name, Paths: []string{name}, Owner: maker, Verdict: v})
	}
	return list, func(r meta.Record) bool { return makers[r.ID] == "" }
}

// StoppedAt reports whether a failover has ended the last run of the unit's VM at one of some hosts.
func (u *Unit) StoppedAt(hosts []meta.HostID) bool {
	return u.Machine != nil && u.Machine.Report.EndedByFailover() && slices.Contains(hosts, u.Machine.Report.Disk)
}

// DisplacedFrom returns the units that a failover has taken from some hosts, and that none of these owns now. A group below
// meta.LevelHosts cannot tell a promote from a move. There it returns all that those hosts had last, and guessed says so.
func (o *Outlook) DisplacedFrom(hosts []meta.HostID) (list []Unit, guessed bool) {
	isElsewhere := func(r meta.Record) bool { return r.Holder != "" && !slices.Contains(hosts, r.Holder) }
	o.eachUnit(isElsewhere, func(u Unit, s *subject) {
		displaced, unknown := false, false
		o.view(u.Group, func(st *meta.State) {
			displaced = slices.ContainsFunc(u.IDs, func(id scstore.VolumeID) bool { return slices.Contains(hosts, st.DisplacedFrom(id)) })
			unknown = !displaced && st.Level() < meta.LevelHosts && slices.Contains(hosts, s.Volumes[0].Former)
		})
		if guessed = guessed || unknown; displaced || unknown {
			list = append(list, u)
		}
	})
	return list, guessed
}

// eachUnit calls f once for the unit of each volume that is wanted.
func (o *Outlook) eachUnit(wanted func(meta.Record) bool, f func(Unit, *subject)) {
	for _, g := range cluster.VolumeGroupIDs() {
		seen := map[scstore.VolumeID]bool{}
		o.each(g, o.volumesIn(g, wanted), func(s *subject) {
			if first := s.Volumes[0].ID; !seen[first] {
				seen[first] = true
				f(o.unitOf(s), s)
			}
		})
	}
}

func (o *Outlook) unitOf(s *subject) Unit {
	u := Unit{Name: s.name, Group: s.group, Owner: s.Owner()}
	first := s.asked
	o.view(s.group, func(st *meta.State) {
		if vm, isVM := st.VMOf(first); isVM {
			u.Machine, first = &vm, vm.Disks[0].Volume
		}
	})
	o.view(meta.GroupNamespace, func(st *meta.State) {
		for _, v := range s.Volumes {
			inode, _ := st.Inode(v.ID) // The volume of a mount's file always has the largest possible size.
			u.IDs, u.SizeBytes = append(u.IDs, v.ID), u.SizeBytes+inode.SizeBytes
		}
	})
	u.Paths = []string{o.PathOf(first)}
	for _, id := range u.IDs {
		if id != first {
			u.Paths = append(u.Paths, o.PathOf(id))
		}
	}
	return u
}
