package meta

import (
	"scstore"
	"scstore/consensus/meta/accounts"
	"scstore/consensus/meta/annex"
	"scstore/consensus/meta/internal/subject"
	"scstore/consensus/meta/machines"
	"scstore/consensus/meta/members"
	"scstore/consensus/meta/names"
	"scstore/consensus/meta/networks"
	"scstore/consensus/meta/schedules"
	"scstore/consensus/meta/settings"
	"scstore/consensus/meta/volumes"
	"scstore/internal/base/invariant"
)

// State is the replicated state of one group. It has the queries of all subjects as its methods.
// Not safe for concurrent use; its user orders the calls (package consensus).
type State struct {
	memberState
	nameState
	volumeState
	machineState
	networkState
	accounts  accounts.State
	schedules schedules.State
	annex     annex.State
	settings  settings.State

	group    subject.Group
	sessions map[ClientID]*session
	parts    []subject.Part // one for each row of subjects
}

// The subjects are embedded under names that are not exported, so only Apply can change them.
type (
	memberState  = members.State
	nameState    = names.State
	volumeState  = volumes.State
	machineState = machines.State
	networkState = networks.State
)

// subjects joins the subjects, in the order of their parts in a state snapshot. A new subject
// gets the last row and a new level, which needs no new version of the format. So do later fields of the
// subjects that precede the level.
var subjects = []struct {
	ops     subject.Ops
	scope   subject.Scope // the groups in which it has records
	level   Level         // below it, its operations get CodeWrongGroup, and a snapshot lacks its part
	version byte          // the first version of snapshots that has its part; 0: all
	flagged bool          // in later versions a flag precedes its part, which is left out if it is empty
	init    func(*State) subject.Part
}{
	{ops: members.Ops, scope: subject.ScopeNames, init: func(s *State) subject.Part {
		return members.Init(&s.memberState, &s.group)
	}},
	{ops: names.Ops, scope: subject.ScopeNames, init: func(s *State) subject.Part {
		return names.Init(&s.nameState, &s.group, s.members(), settings.Subject{State: &s.settings}.Forget)
	}},
	{ops: volumes.Ops, scope: subject.ScopeVolumes, init: func(s *State) subject.Part {
		return volumes.Init(&s.volumeState, &s.group, s.machines())
	}},
	{ops: ownOps, init: func(s *State) subject.Part { return ownPart{s} }},
	{ops: levelOps, version: stateVersionLevel, init: func(s *State) subject.Part { return levelPart{s} }},
	{ops: machines.Ops, version: stateVersionVMs, init: func(s *State) subject.Part {
		return machines.Init(&s.machineState, &s.group, s.volumes(), func(name string) {
			schedules.Subject{State: &s.schedules}.Forget(name)
			settings.Subject{State: &s.settings}.Forget(settings.OfVM(name))
		})
	}},
	{ops: networks.Ops, scope: subject.ScopeNames, version: stateVersionNet, flagged: true, init: func(s *State) subject.Part {
		return networks.Init(&s.networkState, &s.group, s.members())
	}},
	{ops: accounts.Ops, scope: subject.ScopeNames, level: LevelAccounts, init: func(s *State) subject.Part {
		return accounts.Init(&s.accounts)
	}},
	{ops: schedules.Ops, scope: subject.ScopeNames, level: LevelSchedule, init: func(s *State) subject.Part {
		return schedules.Init(&s.schedules, &s.group)
	}},
	{ops: members.MarkOps, scope: subject.ScopeNames, level: LevelSchedule, init: func(s *State) subject.Part {
		return members.Marks{State: &s.memberState}
	}},
	{ops: volumes.MarkOps, scope: subject.ScopeVolumes, level: LevelSchedule, init: func(s *State) subject.Part {
		return volumes.Marks{State: &s.volumeState}
	}},
	{ops: annex.Ops, scope: subject.ScopeNames, level: LevelAnnex, init: func(s *State) subject.Part { return annex.Init(&s.annex) }},
	{ops: volumes.ProtectionOps, scope: subject.ScopeVolumes, level: LevelFailover, init: func(s *State) subject.Part {
		return volumes.Protections{State: &s.volumeState}
	}},
	{ops: accounts.ParentOps, scope: subject.ScopeNames, level: LevelOrigins, init: func(s *State) subject.Part {
		return accounts.Parents{State: &s.accounts}
	}},
	{ops: members.VoterOps, scope: subject.ScopeNames, level: LevelVoters, init: func(s *State) subject.Part {
		return members.Voters{State: &s.memberState}
	}},
	{ops: accounts.ScopeOps, scope: subject.ScopeNames, level: LevelScopes, init: func(s *State) subject.Part {
		return accounts.Scopes{State: &s.accounts}
	}},
	{ops: volumes.OriginOps, scope: subject.ScopeVolumes, level: LevelClones, init: func(s *State) subject.Part {
		return volumes.OriginNames{State: &s.volumeState}
	}},
	{ops: volumes.PromiseOps, scope: subject.ScopeVolumes, level: LevelPromises, init: func(s *State) subject.Part {
		return volumes.Promises{State: &s.volumeState}
	}},
	{ops: settings.Ops, scope: subject.ScopeNames, level: LevelPromises, init: func(s *State) subject.Part {
		return settings.Init(&s.settings, &s.nameState, &s.machineState)
	}},
	{ops: accounts.SnapshotOps, scope: subject.ScopeNames, level: LevelPromises, init: func(s *State) subject.Part {
		return accounts.SnapshotQuotas{State: &s.accounts}
	}},
	{ops: volumes.PastOps, scope: subject.ScopeVolumes, level: LevelHistory, init: func(s *State) subject.Part {
		return volumes.Pasts{State: &s.volumeState}
	}},
	{ops: volumes.TieOps, scope: subject.ScopeVolumes, level: LevelTies, init: func(s *State) subject.Part {
		return volumes.Ties{State: &s.volumeState}
	}},
	{ops: volumes.FirstBytesOps, scope: subject.ScopeVolumes, level: LevelFirstBytes, init: func(s *State) subject.Part {
		return volumes.FirstBytes{State: &s.volumeState}
	}},
	{ops: volumes.StreamOps, scope: subject.ScopeVolumes, level: LevelStreams, init: func(s *State) subject.Part {
		return volumes.Streams{State: &s.volumeState}
	}},
	{ops: volumes.HostOps, scope: subject.ScopeVolumes, level: LevelHosts, init: func(s *State) subject.Part {
		return volumes.Hosts{State: &s.volumeState}
	}},
	{ops: members.AuthorityOps, scope: subject.ScopeNames, level: LevelAuthority, init: func(s *State) subject.Part {
		return members.Authorities{State: &s.memberState}
	}},
}

// Together returns the volumes that fail over with one, ascending: those of its VM or its tie, or else the volume alone.
func (s *State) Together(id scstore.VolumeID) []scstore.VolumeID { return s.volumeState.Together(id) }

// Accounts returns the queries about users and projects.
func (s *State) Accounts() *accounts.State { return &s.accounts }

// Schedules returns the queries about the scheduler's policies and decisions.
func (s *State) Schedules() *schedules.State { return &s.schedules }

// Annex returns the queries about the entries of front ends.
func (s *State) Annex() *annex.State { return &s.annex }

// Settings returns the queries about the settings of folders.
func (s *State) Settings() *settings.State { return &s.settings }

// Past returns the queries about restore points and the trash.
func (s *State) Past() volumes.Past { return volumes.PastOf(&s.volumeState) }

// The subjects on which others depend.

func (s *State) members() members.Subject   { return members.Subject{State: &s.memberState} }
func (s *State) volumes() volumes.Subject   { return volumes.Subject{State: &s.volumeState} }
func (s *State) machines() machines.Subject { return machines.Subject{State: &s.machineState} }

// opRow is a kind of operation with the index of its subject.
type opRow struct {
	subject.Row
	part int
}

// ops has the operations of all subjects by kind. Op is nil for an unknown kind.
var ops = func() (all [256]opRow) {
	for i, sub := range subjects {
		for _, row := range sub.ops.Rows {
			known := &all[row.Op.Kind()]
			invariant.Check(known.Op == nil, "%T and %T have the same kind", known.Op, row.Op)
			*known = opRow{row, i}
		}
	}
	return all
}()

func validateOp(o Op) error { return subjects[ops[o.Kind()].part].ops.Validate(o) }

func wireOp(c *subject.Codec, o Op) Op { return subjects[ops[o.Kind()].part].ops.Wire(o, c) }

// applyOp applies a valid operation that the group accepts.
func (s *State) applyOp(o Op) Result { return s.parts[ops[o.Kind()].part].Apply(o) }

// accepts reports whether the group accepts operations of this kind.
func (s *State) accepts(o Op) bool {
	row := &ops[o.Kind()]
	return s.has(row.part) && subject.Takes(s.group.ID, row.Scope) && s.group.Level >= row.Level
}

// has reports whether the group may have records of a subject.
func (s *State) has(part int) bool {
	return subject.Takes(s.group.ID, subjects[part].scope) && s.group.Level >= subjects[part].level
}
