// Package safeguard keeps a command from weakening a protection in passing.
//
// A volume inherits most of its protection from its folders and its VM, so a rename, an attach or an undelete can change it. Each such
// command could check the policies that its author knows of, but then every new policy would be forgotten by some command. Instead, one
// function says how a volume is protected, and the Guard compares its results around every call that the API's table marks as a
// rearrangement, and around every change of a name in a mount.
//
//	profile   how a volume is protected
//	loss      what one profile lacks of another, in words
//	scene     the volumes that a change concerns, and what it is expected to do to them
//	guard     runs a change: keeps what exists, compares, warns and records an event
//	mount     the changes of programs in a mount
//
// Invariants:
//
//	I1 Of, the comparison and the forecast only compute.
//	I2 What keeps restore points and backups under their former retention is in the log before the change is. A crash in between leaves
//	   a former retention that equals the present one.
//	I3 A dry run has the warnings of its command.
//
// Concurrency: a Guard is safe for concurrent use.
package safeguard

import (
	"slices"

	"scstore"
	"scstore/internal/backup"
	"scstore/internal/control/family"
	"scstore/internal/control/policy"
	"scstore/internal/storage/history"
	"scstore/internal/storage/history/rules"
	"scstore/internal/storage/limits"
	"scstore/internal/storage/protection"
)

// Policies has all policies of the cluster at one moment.
type Policies struct {
	Placements protection.Defaults
	Histories  history.Tree
	Backups    backup.Tree
	Limits     limits.Tree
	BackupLock map[string]int64 // in milliseconds, by target
	NowMs      int64
}

func (p Policies) isEmpty() bool {
	return !p.Placements.HasFolders() && p.Histories.IsEmpty() && p.Backups.IsEmpty() && p.Limits.IsEmpty()
}

// renamed returns the policies once some folders have other names.
func (p Policies) renamed(rename func(string) string) Policies {
	p.Placements, p.Histories = p.Placements.Renamed(rename), p.Histories.Renamed(rename)
	p.Backups, p.Limits = p.Backups.Renamed(rename), p.Limits.Renamed(rename)
	return p
}

// setOn names the kinds of policies that a folder has itself.
func (p Policies) setOn(folder policy.Holder) (kinds []string) {
	_, placement := p.Placements.Get(folder)
	_, history := p.Histories.Get(folder)
	_, backup := p.Backups.Get(folder)
	_, limit := p.Limits.Get(folder)
	for kind, has := range map[string]bool{"placement": placement, "history": history, "backup": backup, "limit": limit} {
		if has {
			kinds = append(kinds, kind)
		}
	}
	slices.Sort(kinds)
	return kinds
}

// Subject is a family with what the log has about its volumes.
type Subject struct {
	family.Family
	Volumes []Volume // one for each of IDs
}

// Volume is what the log has about one volume.
type Volume struct {
	family.Key
	Placement  protection.Member
	BackedUpAt []string // the targets at which backups begin with it
	InTrash    bool
	// PromisedMs is the retention that its history had when it went to the trash.
	PromisedMs int64
}

func (s *Subject) members() (list []protection.Member) {
	for _, v := range s.Volumes {
		list = append(list, v.Placement)
	}
	return list
}

// Profile says how a volume is protected.
type Profile struct {
	Path   string // of the volume
	Family string // the name of its VM, or else Path
	// VM and FirstDisk are zero without a VM. The restore points of a VM end when it gets another first disk.
	VM        [16]byte
	FirstDisk scstore.VolumeID
	SizeBytes int64 // of the family
	InTrash   bool

	// Placement says which copies it has, what a flush waits for, and who takes over. It is the one that its owner applies.
	Placement       protection.Policy
	PlacementSource string // as for protection.Expect
	Home            scstore.SiteID
	Scattered       bool // the disks of its VM have no copy at a common site

	History rules.Policy // with its lock
	// Backups has the terms of each target with a policy or with backups.
	Backups map[string]backup.Terms
	// Limits has the names of the folders and the VM whose limits apply, by their records. These protect the other volumes.
	Limits map[scstore.VolumeID]string
}

// Of returns the profile of one of the volumes of a subject.
func Of(p Policies, s *Subject, i int) Profile {
	v, members := s.Volumes[i], s.members()
	out := Profile{Path: s.Paths[i], Family: s.Name, SizeBytes: s.SizeBytes, Home: v.Placement.Home, InTrash: v.InTrash}
	if s.IsVM() {
		out.VM, out.FirstDisk = s.VM.ID, s.Lead()
	}
	out.Placement, out.PlacementSource = protection.Expect(p.Placements, members, i)
	out.Scattered = protection.Scattered(p.Placements, members)
	out.History = history.Resolve(p.Histories, &s.Family, p.NowMs)
	out.History.KeepMs = max(out.History.KeepMs, v.PromisedMs)
	out.Backups = backup.Resolve(p.Backups, &s.Family, s.Volumes[0].BackedUpAt, p.BackupLock)
	out.Limits = limits.Shared(p.Limits, &s.Family, i)
	return out
}
