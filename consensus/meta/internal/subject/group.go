package subject

import "scstore"

// Group is the part of a state that all subjects read. Only package meta changes it.
type Group struct {
	ID      scstore.GroupID
	Applied uint64 // commands applied, including refused ones
	Level   Level
	Planted Bug // only set by tests of the checkers
}

// The groups. All others are volume groups.
const (
	GroupNamespace scstore.GroupID = 1 // names, sites, hosts
	FirstVolumes   scstore.GroupID = 2 // this and above: volumes, each in one group
)

// Scope says to which groups a command belongs.
type Scope uint8

// The scopes.
const (
	ScopeAny     Scope = iota
	ScopeNames         // GroupNamespace
	ScopeVolumes       // volume groups
)

// Takes reports whether the group accepts commands of the scope.
func Takes(g scstore.GroupID, s Scope) bool {
	switch s {
	case ScopeNames:
		return g == GroupNamespace
	case ScopeVolumes:
		return g >= FirstVolumes
	case ScopeAny:
	}
	return true
}

// Level says which rules a group follows. Each host computes the same results, so rules may only
// change once every host of the cluster knows the new ones. A group begins at LevelFirst. The host
// that first needs more raises it with SetLevel, after it has asked all others (internal/cluster).
// From then on earlier releases cannot read the group, and say so.
type Level uint64

// The levels; stored, never renumber.
const (
	LevelFirst    Level = 0  // release 0.1
	LevelXattrs   Level = 1  // MaxXattrBytes is for one extended attribute, not for all of an inode
	LevelAccounts Level = 2  // the namespace has users and projects
	LevelDevices  Level = 3  // VMs have settings, and can be changed
	LevelGateways Level = 4  // networks have gateways, public addresses and rules
	LevelSchedule Level = 5  // the scheduler has policies and decisions; hosts can leave
	LevelAnnex    Level = 6  // front ends keep entries, and networks have name servers
	LevelFailover Level = 7  // placements have a timing, owners have leases, and VMs are taken over
	LevelOrigins  Level = 8  // VM snapshots name their disks, restrictions their role, and tokens their parent
	LevelVoters   Level = 9  // a host can lose its vote, and a cluster has more than 64 hosts
	LevelIdentity Level = 10 // VMs have a generation, and clones the serial numbers of their sources
	LevelRouting  Level = 11 // networks share subnets and have peers; rules name any protocol, and sources
	LevelScopes   Level = 12 // tokens have scopes, and users names with @; VMs can be paused, and have config drives
	LevelClones   Level = 13 // release 0.4: a clone keeps only the snapshot from which it was made
	LevelPromises Level = 14 // the log knows what each copy lacks; former sites keep copies; folders have settings
	LevelHistory  Level = 15 // volumes have restore points and go to a trash; drills copy networks
	LevelTies     Level = 16 // release 0.5: volumes without a VM can be tied; a timing goes along to another group

	LevelFirstBytes Level = 17 // the first bytes of a file can become a branch, and the base of a file can go to the trash
	LevelStreams    Level = 17 // flushes in mode sync need no entry, and a successor adopts what a member of the in-sync set has
	LevelHosts      Level = 17 // a placement can ask for several copies at a site, and a promote records where the volume was
	LevelAuthority  Level = 17 // the certificate authority can be replaced

	LevelMonitors Level = 18 // release 0.7: users can have the role monitor, and hosts create private disks

	MaxLevel = LevelMonitors // what this release knows
)

// Bug is a mistake that a test plants to check that the checkers find it.
type Bug uint8

// The bugs that tests plant; releases have none.
const (
	BugNone           Bug = iota
	BugReusedEpoch        // an epoch number is used twice
	BugRevokedCommits     // a commit under a revoked fence is accepted
	BugBothWin            // Cancel wins after HandOff
	BugDroppedPin         // a pin is confirmed but not kept
	BugOtherRefusal       // a refusal names another port at each host, as in release 0.1
	BugRecoversSet        // a recovery keeps the in-sync set of a state that may be old
)
