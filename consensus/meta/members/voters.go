package members

import (
	"cmp"
	"slices"

	"scstore"
	"scstore/consensus/meta/internal/subject"
)

// RenewReplica gives a member of a group a new replica id, under which it rejoins without a vote. It changes nothing
// unless the member has the id Old, so it can be repeated. Result.Number is the member's id afterwards. Errors:
// ErrNotFound, ErrFenced for a disk that was removed, ErrNoSpace.
type RenewReplica struct {
	Group scstore.GroupID
	Disk  scstore.DiskID
	Old   uint64
}

// VoterOps are the operations that subject.LevelVoters adds.
var VoterOps = subject.NewOps(op.validate, op.wire, []subject.Row{
	{Op: RenewReplica{}, Traits: subject.Repeatable | subject.OfMembers, About: subject.NoVolume},
})

// Kind returns the number of the operation in the log.
func (RenewReplica) Kind() subject.OpKind { return 69 }

func (o RenewReplica) validate() error { return validateMember(o.Group, o.Disk) }

func (o RenewReplica) wire(c *subject.Codec) subject.Op {
	subject.Number(c, &o.Group)
	subject.WireDisk(c, &o.Disk)
	subject.Number(c, &o.Old)
	return o
}

func (o RenewReplica) apply(s *State) subject.Result {
	if h, code := s.present(o.Disk); h == nil {
		return subject.Result{Code: code}
	}
	g := s.members[o.Group]
	if g == nil {
		return subject.Result{Code: subject.CodeNoHost}
	}
	m, i := subject.Find(g.List, o.Disk, compareMember)
	switch {
	case m == nil:
		return subject.Result{Code: subject.CodeNoHost}
	case m.Replica != o.Old:
		return subject.Result{Code: subject.CodeOK, Number: m.Replica}
	case g.Last >= subject.MaxCounter:
		return subject.Result{Code: subject.CodeLimit}
	}
	s.keepFirstSite()
	g.Last++
	g.List[i].Replica = g.Last
	return subject.Result{Code: subject.CodeOK, Number: g.Last}
}

// FirstSite returns the site at which the cluster began, or "" if it has no members. That is the site of the lowest
// replica id, until ids change.
func (s *State) FirstSite() scstore.SiteID {
	g := s.members[subject.GroupNamespace]
	if s.firstSite != "" || g == nil || len(g.List) == 0 {
		return s.firstSite
	}
	oldest := slices.MinFunc(g.List, func(a, b Member) int { return cmp.Compare(a.Replica, b.Replica) })
	if h := s.hosts[oldest.Disk]; h != nil {
		return h.Site
	}
	return ""
}

// keepFirstSite stores the first site before a replica id changes or goes.
func (s *State) keepFirstSite() {
	if s.group.Level >= subject.LevelVoters {
		s.firstSite = s.FirstSite()
	}
}

// maxMembers returns how many members a group may have at this level.
func (s *State) maxMembers() int {
	if s.group.Level < subject.LevelVoters {
		return MaxEarlyMembers
	}
	return MaxMembers
}

// Voters is the subject.Part of VoterOps.
type Voters struct{ *State }

// Apply implements subject.Part.
func (s Voters) Apply(o subject.Op) subject.Result { return o.(op).apply(s.State) }

// Wire implements subject.Part.
func (s Voters) Wire(c *subject.Codec) { subject.WireSite(c, &s.firstSite) }

// Empty implements subject.Part.
func (s Voters) Empty() bool { return s.firstSite == "" }

// Check implements subject.Part.
func (s Voters) Check() error {
	if s.firstSite != "" && subject.ValidateSite(s.firstSite) != nil {
		return subject.Corruptf("first site %q", s.firstSite)
	}
	return nil
}
