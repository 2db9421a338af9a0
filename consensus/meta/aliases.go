package meta

import (
	"scstore"
	"scstore/consensus/meta/internal/subject"
	"scstore/consensus/meta/machines"
	"scstore/consensus/meta/members"
	"scstore/consensus/meta/names"
	"scstore/consensus/meta/networks"
	"scstore/consensus/meta/settings"
	"scstore/consensus/meta/volumes"
)

// Programs name the records, operations and limits of the subjects through this package. The
// packages that declare them have their documentation.

// ClusterID and the following ids are those of the root package.
type ClusterID = scstore.ClusterID

// DiskID identifies a host's store.
type DiskID = scstore.DiskID

// HostID is a DiskID where it stands for the host.
type HostID = scstore.HostID

// GroupID identifies a group.
type GroupID = scstore.GroupID

// HandOffID identifies a planned hand-off.
type HandOffID = scstore.HandOffID

// SiteID is a site's name: one segment of a name (ValidateName).
type SiteID = scstore.SiteID

// The types of package subject.
//
//nolint:revive // documented there
type (
	Code      = subject.Code
	Result    = subject.Result
	Outcome   = subject.Outcome
	Op        = subject.Op
	Level     = subject.Level
	Bug       = subject.Bug
	Tally     = subject.Tally
	TokenHash = subject.TokenHash
	PinID     = subject.PinID
	LeaseKind = subject.LeaseKind
	Lease     = subject.Lease
	Lapse     = subject.Lapse
)

// The constants of package subject.
const (
	CodeOK              = subject.CodeOK
	CodeInvalid         = subject.CodeInvalid
	CodeNoName          = subject.CodeNoName
	CodeNoVolume        = subject.CodeNoVolume
	CodeNameTaken       = subject.CodeNameTaken
	CodeIsFolder        = subject.CodeIsFolder
	CodeNotFolder       = subject.CodeNotFolder
	CodeIDTaken         = subject.CodeIDTaken
	CodeBadBase         = subject.CodeBadBase
	CodeInUse           = subject.CodeInUse
	CodeImage           = subject.CodeImage
	CodeFenced          = subject.CodeFenced
	CodeNotGranted      = subject.CodeNotGranted
	CodeBadParent       = subject.CodeBadParent
	CodeShrink          = subject.CodeShrink
	CodeSessionExpired  = subject.CodeSessionExpired
	CodeLimit           = subject.CodeLimit
	CodeNotRemoved      = subject.CodeNotRemoved
	CodeWrongGroup      = subject.CodeWrongGroup
	CodeNoFolder        = subject.CodeNoFolder
	CodeHeld            = subject.CodeHeld
	CodeMoving          = subject.CodeMoving
	CodeHandedOff       = subject.CodeHandedOff
	CodeCancelled       = subject.CodeCancelled
	CodeDropped         = subject.CodeDropped
	CodeNoIntent        = subject.CodeNoIntent
	CodeBadMove         = subject.CodeBadMove
	CodeRevoked         = subject.CodeRevoked
	CodeNotRevoked      = subject.CodeNotRevoked
	CodeNoFork          = subject.CodeNoFork
	CodeNoDisk          = subject.CodeNoDisk
	CodeDiskRemoved     = subject.CodeDiskRemoved
	CodeStale           = subject.CodeStale
	CodeUnknownPosition = subject.CodeUnknownPosition
	CodeLeftOut         = subject.CodeLeftOut
	CodeNotKept         = subject.CodeNotKept
	CodeLastCopy        = subject.CodeLastCopy
	CodeHolder          = subject.CodeHolder
	CodeIncomplete      = subject.CodeIncomplete
	CodeNotPlaced       = subject.CodeNotPlaced
	CodeNoSnapshot      = subject.CodeNoSnapshot
	CodeSnapshotTaken   = subject.CodeSnapshotTaken
	CodeNoToken         = subject.CodeNoToken
	CodeTokenUsed       = subject.CodeTokenUsed
	CodeStaleBoot       = subject.CodeStaleBoot
	CodeNoSite          = subject.CodeNoSite
	CodeSiteInUse       = subject.CodeSiteInUse
	CodeNoHost          = subject.CodeNoHost
	CodeHostTaken       = subject.CodeHostTaken
	CodeOtherCluster    = subject.CodeOtherCluster
	CodeRenewed         = subject.CodeRenewed
	CodeNotAuto         = subject.CodeNotAuto
	CodeFrozen          = subject.CodeFrozen
	CodeForwarded       = subject.CodeForwarded
	CodeStays           = subject.CodeStays
	CodeManySnapshots   = subject.CodeManySnapshots
	CodeNotEmpty        = subject.CodeNotEmpty
	CodeLoop            = subject.CodeLoop
	CodeFolderLink      = subject.CodeFolderLink
	CodeNoInode         = subject.CodeNoInode
	CodeNoXattr         = subject.CodeNoXattr
	CodeXattrTaken      = subject.CodeXattrTaken
	CodeNoNetwork       = subject.CodeNoNetwork
	CodeHasPorts        = subject.CodeHasPorts
	CodeSubnetTaken     = subject.CodeSubnetTaken
	CodeSubnetFull      = subject.CodeSubnetFull
	CodeNoPort          = subject.CodeNoPort
	CodePortElsewhere   = subject.CodePortElsewhere
	CodePortAddr        = subject.CodePortAddr
	CodeAddrTaken       = subject.CodeAddrTaken
	CodeNotInSubnet     = subject.CodeNotInSubnet
	CodeExposed         = subject.CodeExposed
	CodeListenTaken     = subject.CodeListenTaken
	CodeNotExposed      = subject.CodeNotExposed
	CodeNoVM            = subject.CodeNoVM
	CodeVMRuns          = subject.CodeVMRuns
	CodeVMDisk          = subject.CodeVMDisk
	CodeVMApart         = subject.CodeVMApart
	CodeVMTogether      = subject.CodeVMTogether
	CodeNoRule          = subject.CodeNoRule
	CodeNoGroup         = subject.CodeNoGroup
	CodeUnfiltered      = subject.CodeUnfiltered
	CodeNoGateway       = subject.CodeNoGateway
	CodeNoPublic        = subject.CodeNoPublic
	CodePublicTaken     = subject.CodePublicTaken
	CodeVoter           = subject.CodeVoter
	CodeRestricted      = subject.CodeRestricted
	CodePublicUsed      = subject.CodePublicUsed
	OutcomeHandedOff    = subject.OutcomeHandedOff
	OutcomeCancelled    = subject.OutcomeCancelled
	OutcomeDropped      = subject.OutcomeDropped
	MaxNameBytes        = subject.MaxNameBytes
	MaxSegmentBytes     = subject.MaxSegmentBytes
	GroupNamespace      = subject.GroupNamespace
	FirstVolumes        = subject.FirstVolumes
	LevelFirst          = subject.LevelFirst
	LevelXattrs         = subject.LevelXattrs
	LevelAccounts       = subject.LevelAccounts
	LevelDevices        = subject.LevelDevices
	LevelGateways       = subject.LevelGateways
	LevelSchedule       = subject.LevelSchedule
	LevelFailover       = subject.LevelFailover
	LevelIdentity       = subject.LevelIdentity
	LevelRouting        = subject.LevelRouting
	LevelScopes         = subject.LevelScopes
	LevelClones         = subject.LevelClones
	LevelHistory        = subject.LevelHistory
	LevelPromises       = subject.LevelPromises
	LevelVoters         = subject.LevelVoters
	LevelOrigins        = subject.LevelOrigins
	LevelAnnex          = subject.LevelAnnex
	LevelMonitors       = subject.LevelMonitors
	MaxLevel            = subject.MaxLevel
	BugNone             = subject.BugNone
	BugReusedEpoch      = subject.BugReusedEpoch
	BugRevokedCommits   = subject.BugRevokedCommits
	BugBothWin          = subject.BugBothWin
	BugDroppedPin       = subject.BugDroppedPin
	BugRecoversSet      = subject.BugRecoversSet
	BugOtherRefusal     = subject.BugOtherRefusal
	MaxCommandBytes     = subject.MaxCommandBytes
	MaxBatchOps         = subject.MaxBatchOps
	MaxDiskIDBytes      = subject.MaxDiskIDBytes
	MaxHosts            = subject.MaxHosts
	MaxSnapshots        = subject.MaxSnapshots
	MaxMoveVolumes      = subject.MaxMoveVolumes
	MaxAcks             = subject.MaxAcks
	MaxLeaseMs          = subject.MaxLeaseMs
	LeaseToken          = subject.LeaseToken
	LeaseMove           = subject.LeaseMove
	LeasePin            = subject.LeasePin
	LeaseRest           = subject.LeaseRest
	LeaseMaintenance    = subject.LeaseMaintenance
	LeaseOrphan         = subject.LeaseOrphan
)

// The types of package names.
//
//nolint:revive // documented there
type (
	Make        = names.Make
	Link        = names.Link
	Unlink      = names.Unlink
	RenameFlags = names.RenameFlags
	Rename      = names.Rename
	Relink      = names.Relink
	Attrs       = names.Attrs
	SetAttr     = names.SetAttr
	XattrFlags  = names.XattrFlags
	SetXattr    = names.SetXattr
	RemoveXattr = names.RemoveXattr
	Written     = names.Written
	Wrote       = names.Wrote
	KeepOpen    = names.KeepOpen
	Entry       = names.Entry
)

// The constants of package names.
const (
	MaxInodes       = names.MaxInodes
	MaxNames        = names.MaxNames
	MaxTargetBytes  = names.MaxTargetBytes
	MaxXattrName    = names.MaxXattrName
	MaxXattrBytes   = names.MaxXattrBytes
	MaxXattrsBytes  = names.MaxXattrsBytes
	MaxInodeTexts   = names.MaxInodeTexts
	OrphanLeaseMs   = names.OrphanLeaseMs
	RenameNoReplace = names.RenameNoReplace
	RenameExchange  = names.RenameExchange
	MaxWritten      = names.MaxWritten
	AttrMode        = names.AttrMode
	AttrUID         = names.AttrUID
	AttrGID         = names.AttrGID
	AttrSize        = names.AttrSize
	AttrAtime       = names.AttrAtime
	AttrMtime       = names.AttrMtime
	XattrCreate     = names.XattrCreate
	XattrReplace    = names.XattrReplace
)

// The types of package volumes.
//
//nolint:revive // documented there
type (
	Move           = volumes.Move
	MovedVolume    = volumes.MovedVolume
	Decision       = volumes.Decision
	Intent         = volumes.Intent
	DropIntent     = volumes.DropIntent
	Handed         = volumes.Handed
	HandOff        = volumes.HandOff
	Cancel         = volumes.Cancel
	PutPin         = volumes.PutPin
	DropPin        = volumes.DropPin
	Mode           = volumes.Mode
	Failover       = volumes.Failover
	Placement      = volumes.Placement
	SetPlacement   = volumes.SetPlacement
	LeaveInSync    = volumes.LeaveInSync
	JoinInSync     = volumes.JoinInSync
	Revoke         = volumes.Revoke
	Promote        = volumes.Promote
	RegisterBranch = volumes.RegisterBranch
	ReportNoBranch = volumes.ReportNoBranch
	Renew          = volumes.Renew
	TakeOver       = volumes.TakeOver
	RootKind       = volumes.RootKind
	Root           = volumes.Root
	Tenure         = volumes.Tenure
	Replica        = volumes.Replica
	Missing        = volumes.Missing
	Candidate      = volumes.Candidate
	Exposure       = volumes.Exposure
	Orphan         = volumes.Orphan
	CreateVolume   = volumes.CreateVolume
	CreateImage    = volumes.CreateImage
	Remove         = volumes.Remove
	Discard        = volumes.Discard
	Forget         = volumes.Forget
	OpenFence      = volumes.OpenFence
	CommitEpoch    = volumes.CommitEpoch
	Resize         = volumes.Resize
	Forwarding     = volumes.Forwarding
	Passage        = volumes.Passage
	Freeze         = volumes.Freeze
	Unfreeze       = volumes.Unfreeze
	Import         = volumes.Import
	DropImport     = volumes.DropImport
	Forward        = volumes.Forward
	Activate       = volumes.Activate
	DropForward    = volumes.DropForward
	AdmitDisk      = volumes.AdmitDisk
	Protect        = volumes.Protect
	PinHead        = volumes.PinHead
	ClaimFork      = volumes.ClaimFork
	AcceptLease    = volumes.AcceptLease
	DateInSync     = volumes.DateInSync
	Succeed        = volumes.Succeed
	Timing         = volumes.Timing
	Protection     = volumes.Protection
	Takeover       = volumes.Takeover
	MarkDisk       = volumes.MarkDisk
	PlacementTerms = volumes.Terms
	PlaceVolume    = volumes.Place
	SyncDisk       = volumes.SyncDisk
	BoundLag       = volumes.BoundLag
	TakeOverIf     = volumes.TakeOverIf
	Sealed         = volumes.Sealed
	SealMoment     = volumes.SealMoment
	Common         = volumes.Common
	MarkAway       = volumes.MarkAway
	Maintenance    = volumes.Maintenance
	Maintain       = volumes.Maintain
	Flatten        = volumes.Flatten
	AckItem        = volumes.AckItem
	Ack            = volumes.Ack
	Complete       = volumes.Complete
	Release        = volumes.Release
	Snapshot       = volumes.Snapshot
	DeleteSnapshot = volumes.DeleteSnapshot
	SetOrigin      = volumes.SetOrigin
	AddRef         = volumes.AddRef
	DropRef        = volumes.DropRef
	Rollback       = volumes.Rollback
	Point          = volumes.Point
	Grant          = volumes.Grant
	Snap           = volumes.Snap
	Ref            = volumes.Ref
	PinKind        = volumes.PinKind
	Pin            = volumes.Pin
	Loss           = volumes.Loss
	Fork           = volumes.Fork
	Kind           = volumes.Kind
	Life           = volumes.Life
	Phase          = volumes.Phase
	Record         = volumes.Record
)

// SetSetting is the operation of package settings.
type SetSetting = settings.Set

// Setting is one field in a record of package settings.
type Setting = settings.Field

// CopyPrefix begins the names of the snapshots on which copies of files are based. People neither see nor make them.
const CopyPrefix = ".copy-"

// TagPlacement is the tag of a folder's default placement.
const TagPlacement = settings.TagPlacement

// SettingTag identifies a Setting.
type SettingTag = settings.Tag

// TagLimit is the first tag of the limits for guests' requests.
const TagLimit = settings.TagLimit

// SettingsOfVM is settings.OfVM.
var SettingsOfVM = settings.OfVM

// The constants of package volumes.
const (
	MaxMoves          = volumes.MaxMoves
	MaxDecided        = volumes.MaxDecided
	MaxPlacementSites = volumes.MaxPlacementSites
	ModeLazy          = volumes.ModeLazy
	ModeAsync         = volumes.ModeAsync
	MinLeaseMs        = volumes.MinLeaseMs
	MinLossMs         = volumes.MinLossMs
	MaxTimingMs       = volumes.MaxTimingMs
	ModeSync          = volumes.ModeSync
	FailoverManual    = volumes.FailoverManual
	FailoverAuto      = volumes.FailoverAuto
	RootHead          = volumes.RootHead
	RootMoment        = volumes.RootMoment
	MaxCopies         = volumes.MaxCopies
	RootSnapshot      = volumes.RootSnapshot
	RootClone         = volumes.RootClone
	RootRead          = volumes.RootRead
	RootJump          = volumes.RootJump
	RootTether        = volumes.RootTether
	RootFork          = volumes.RootFork
	RootMap           = volumes.RootMap
	MaxForwards       = volumes.MaxForwards
	MaxImportBytes    = volumes.MaxImportBytes
	MaxDisks          = volumes.MaxDisks
	MaxRecent         = volumes.MaxRecent
	MaxGrants         = volumes.MaxGrants
	MaxReplicas       = volumes.MaxReplicas
	MaxRefs           = volumes.MaxRefs
	MaxBranches       = volumes.MaxBranches
	MaxPins           = volumes.MaxPins
	MaxTethers        = volumes.MaxTethers
	MaxForks          = volumes.MaxForks
	MaxPoints         = volumes.MaxPoints
	PinRead           = volumes.PinRead
	PinJump           = volumes.PinJump
	MaxRecords        = volumes.MaxRecords
	MaxRecordsBytes   = volumes.MaxRecordsBytes
	KindVolume        = volumes.KindVolume
	KindImage         = volumes.KindImage
	KindBranch        = volumes.KindBranch
	Live              = volumes.Live
	Tombstone         = volumes.Tombstone
	Trash             = volumes.Trash
	PhaseNormal       = volumes.PhaseNormal
	PhaseMoving       = volumes.PhaseMoving
	PhaseTethered     = volumes.PhaseTethered
	PhaseRevoked      = volumes.PhaseRevoked
	PhaseFrozen       = volumes.PhaseFrozen
)

// The types of package members.
//
//nolint:revive // documented there
type (
	Cluster      = members.Cluster
	Site         = members.Site
	HostState    = members.HostState
	Fingerprint  = members.Fingerprint
	Host         = members.Host
	Token        = members.Token
	Member       = members.Member
	SetCluster   = members.SetCluster
	SetSite      = members.SetSite
	RemoveSite   = members.RemoveSite
	AddHost      = members.AddHost
	UpdateHost   = members.UpdateHost
	Boot         = members.Boot
	AddToken     = members.AddToken
	UseToken     = members.UseToken
	AllocReplica = members.AllocReplica
	Mark         = members.Mark
	MarkKind     = members.MarkKind
	MarkHost     = members.MarkHost
	SetSpot      = members.SetSpot
	FreeReplica  = members.FreeReplica
	RenewReplica = members.RenewReplica
)

// The constants of package members.
const (
	MaxSites        = members.MaxSites
	MaxSiteVoters   = members.MaxSiteVoters
	MaxAddresses    = members.MaxAddresses
	MaxAddressBytes = members.MaxAddressBytes
	MaxTokens       = members.MaxTokens
	MaxGroups       = members.MaxGroups
	MaxEarlyMembers = members.MaxEarlyMembers
	MaxMembers      = members.MaxMembers
	MarkRisk        = members.MarkRisk
	MarkLeaving     = members.MarkLeaving
	MaxMarkBytes    = members.MaxMarkBytes
	HostJoining     = members.HostJoining
	HostActive      = members.HostActive
	HostRemoved     = members.HostRemoved
)

// The types of package networks.
//
//nolint:revive // documented there
type (
	Network        = networks.Network
	PortKind       = networks.PortKind
	Place          = networks.Place
	Port           = networks.Port
	CreateNetwork  = networks.CreateNetwork
	RemoveNetwork  = networks.RemoveNetwork
	AttachPort     = networks.AttachPort
	DetachPort     = networks.DetachPort
	Exposed        = networks.Exposed
	Expose         = networks.Expose
	Unexpose       = networks.Unexpose
	ExposeWith     = networks.ExposeWith
	Terms          = networks.Terms
	SetGateway     = networks.SetGateway
	SetRuleBy      = networks.SetRuleBy
	SetNameservers = networks.SetNameservers
	Rule           = networks.Rule
	SetRule        = networks.SetRule
	Public         = networks.Public
	AddPublic      = networks.AddPublic
	AttachPublic   = networks.AttachPublic
	RemovePublic   = networks.RemovePublic
	CopyNetwork    = networks.CopyNetwork
	SetOriginal    = networks.SetOriginal
	Original       = networks.Original
	CreateIsolated = networks.CreateIsolated
	Routing        = networks.Routing
	Route          = networks.Route
	SetRouting     = networks.SetRouting
	SetRuleWide    = networks.SetRuleWide
)

// The constants of package networks.
const (
	MaxNetworks    = networks.MaxNetworks
	MaxPeers       = networks.MaxPeers
	MaxRoutes      = networks.MaxRoutes
	MaxGuestRoutes = networks.MaxGuestRoutes
	MaxPorts       = networks.MaxPorts
	MaxLabelBytes  = networks.MaxLabelBytes
	MaxNetnsBytes  = networks.MaxNetnsBytes
	MinSubnetBits  = networks.MinSubnetBits
	MaxSubnetBits  = networks.MaxSubnetBits
	MinNetworkMTU  = networks.MinNetworkMTU
	MaxNetworkMTU  = networks.MaxNetworkMTU
	PortDevice     = networks.PortDevice
	PortSocket     = networks.PortSocket
	PortGateway    = networks.PortGateway
	MaxExposed     = networks.MaxExposed
	ICMP           = networks.ICMP
	TCP            = networks.TCP
	UDP            = networks.UDP
)

// The types of package machines.
//
//nolint:revive // documented there
type (
	VMID           = machines.VMID
	RunState       = machines.RunState
	VMRestart      = machines.VMRestart
	VMDisk         = machines.VMDisk
	VMReport       = machines.VMReport
	VM             = machines.VM
	CreateVM       = machines.CreateVM
	ChangeVM       = machines.ChangeVM
	SnapshotVM     = machines.SnapshotVM
	VMSnapshot     = machines.Snapshot
	VMSnapshotDisk = machines.SnapshotDisk
	VMHardware     = machines.Hardware
	VMLayout       = machines.Layout
	SetVMIdentity  = machines.SetVMIdentity
	PauseVM        = machines.PauseVM
	VMIdentity     = machines.Identity
	VMSerial       = machines.Serial
	SetVMLayout    = machines.SetVMLayout
	VMSettings     = machines.Settings
	RemoveVM       = machines.RemoveVM
	SetVM          = machines.SetVM
	ReportVM       = machines.ReportVM
	PlacedVM       = machines.PlacedVM
	VMName         = machines.VMName
	NameVM         = machines.NameVM
	UnnameVM       = machines.UnnameVM
)

// The constants of package machines.
const (
	MaxVMs           = machines.MaxVMs
	MaxVMNames       = machines.MaxVMNames
	MaxVMDisks       = machines.MaxVMDisks
	MaxVMCPUs        = machines.MaxVMCPUs
	MaxVMMemory      = machines.MaxVMMemory
	MaxVMArguments   = machines.MaxVMArguments
	MaxVMDetail      = machines.MaxVMDetail
	MaxAutostart     = machines.MaxAutostart
	VMUEFI           = machines.UEFI
	VMSCSI           = machines.SCSI
	VMSATA           = machines.SATA
	VME1000E         = machines.E1000E
	VMCDROM          = machines.CDROM
	VMStopped        = machines.VMStopped
	VMRunning        = machines.VMRunning
	VMMoving         = machines.VMMoving
	VMFailed         = machines.VMFailed
	VMMigrating      = machines.VMMigrating
	RestartNo        = machines.RestartNo
	RestartAnywhere  = machines.RestartAnywhere
	RestartOnFailure = machines.RestartOnFailure
)

// ValidateName checks a name of the namespace, such as "prod/web1". Errors: ErrInvalid.
func ValidateName(name string) error { return subject.ValidateName(name) }

// ParseResult reads one result from the start of b and returns the rest. Errors: ErrVersion,
// ErrCorrupt.
func ParseResult(b []byte) (Result, []byte, error) { return subject.ParseResult(b) }

// BranchSuffix returns the part of a branch's name after the volume's name.
func BranchSuffix(f scstore.Fence) string { return volumes.BranchSuffix(f) }
