package api

import (
	"time"

	"scstore"
)

// Kind is the kind of object that a name refers to.
type Kind string

// The kinds.
const (
	KindVolume Kind = "volume" // a writable disk
	KindImage  Kind = "image"  // an immutable volume, which can be the base of others
	// KindSnapshot is a volume's past content, VOLUME@SNAPSHOT. It occurs only in
	// responses; calls for a snapshot use KindVolume.
	KindSnapshot Kind = "snapshot"
	// KindFolder is a folder of names; only answers to Rename and Remove have it.
	KindFolder Kind = "folder"
	// KindTrash is for listings only: branches of removed volumes.
	KindTrash Kind = "trash"
)

// plural returns the kind's path segment.
func (k Kind) plural() string {
	if k == KindTrash {
		return string(k)
	}
	return string(k) + "s"
}

// Rename is a new name.
type Rename struct {
	To string `json:"to"`
}

// MaxDiffRanges bounds the ranges of one Diff.
const MaxDiffRanges = 4096

// Diff lists ranges that may differ between two snapshots of a volume, ascending.
type Diff struct {
	Ranges    []Range `json:"ranges"`
	NextBytes int64   `json:"next_bytes"` // the offset at which to ask for more; 0: these are all
}

// Resize is a new size.
type Resize struct {
	SizeBytes int64 `json:"size_bytes"` // multiple of 4096
}

// Volume describes a volume or an image.
type Volume struct {
	Name        string           `json:"name"`
	Kind        Kind             `json:"kind"`
	ID          scstore.VolumeID `json:"id"`
	SizeBytes   int64            `json:"size_bytes"`             // as seen by a guest
	DataBytes   *int64           `json:"data_bytes,omitempty"`   // its own data, without its base; omitted if counting takes long
	StoredBytes *int64           `json:"stored_bytes,omitempty"` // in listings: those with the older data that this host keeps; omitted likewise
	Base        string           `json:"base,omitempty"`         // the image or snapshot on which it is based
	Clones      []string         `json:"clones,omitempty"`       // volumes based on it, sorted
	Snapshots   []Snapshot       `json:"snapshots,omitempty"`    // of a volume, sorted by name
	Position    scstore.Position `json:"position"`               // of the last sealed epoch
	Digest      string           `json:"digest,omitempty"`       // of an image's content: root of its digest tree
	Connections int              `json:"connections"`            // open NBD connections at the host that answers
	DamagedAt   []int64          `json:"damaged_at,omitempty"`   // byte offsets of unreadable blocks; at most MaxDamageListed
	CreatedAt   *time.Time       `json:"created_at,omitempty"`   // when the name was created, if known
	PaddedBytes int64            `json:"padded_bytes,omitempty"` // zeros that the import appended
	Former      string           `json:"former,omitempty"`       // in the trash: the volume's former name, if this host knows it
	Hosts       []string         `json:"hosts,omitempty"`        // in the trash: hosts that have it
	Where       *Where           `json:"where,omitempty"`        // the hosts that have its data
	Warnings    []string         `json:"warnings,omitempty"`     // only in the answer to a creation or a rename

	// Users are those at all hosts, also of its snapshots. Only the answers to List, Get and Remove have them.
	Users []VolumeUser `json:"users,omitempty"`
	// UsersUnknownAt names the hosts that did not answer, and may have further users.
	UsersUnknownAt []string `json:"users_unknown_at,omitempty"`
}

// Snapshot is a named moment of a volume's content.
type Snapshot struct {
	Name      string           `json:"name"` // without the volume's name
	Position  scstore.Position `json:"position"`
	SizeBytes int64            `json:"size_bytes"` // the volume's size at that moment
	CreatedAt *time.Time       `json:"created_at,omitempty"`
	Clones    []string         `json:"clones,omitempty"`    // volumes based on it, sorted
	Scheduled bool             `json:"scheduled,omitempty"` // a history policy has taken it, and it is removed with its volume
}

// MaxDamageListed bounds Volume.DamagedAt.
const MaxDamageListed = 64

// List is the response to a listing, sorted by name.
type List struct {
	Volumes []Volume `json:"volumes"`
}

// CreateVolume is a request for a new volume.
type CreateVolume struct {
	Name      string `json:"name"`
	SizeBytes int64  `json:"size_bytes,omitempty"`            // multiple of 4096; 0 with From: the size of From
	From      string `json:"from,omitempty" names:"volume"`   // the image or snapshot to use as base; nothing is copied
	At        string `json:"at,omitempty" names:"place"`      // SITE or SITE/HOST that shall own it; empty: the host that answers
	Beside    string `json:"beside,omitempty" names:"volume"` // without From: as for Content.BeginImport
}

// RemoveOptions are the options of a removal or a rollback.
type RemoveOptions struct {
	Force  bool `query:"force" doc:"close open connections, or stop the VM, first"`
	DryRun bool `query:"dry_run" doc:"only report what would happen"`
	Purge  bool `query:"purge" doc:"remove it for good, instead of keeping it in the trash"`
}

// Removal is the result of a removal, or a preview.
type Removal struct {
	Volume      Volume `json:"volume"`
	DryRun      bool   `json:"dry_run"`
	ClosedConns int    `json:"closed_connections"`

	Interrupted string `json:"interrupted,omitempty"` // names the users that lose it
	// PartOf has the snapshots of VMs, as VM@SNAPSHOT, that lose a disk with this snapshot of a volume.
	PartOf []string `json:"part_of,omitempty"`
	Frees  *Freed   `json:"frees,omitempty"` // only in a dry run
	Trash  *InTrash `json:"trash,omitempty"` // nil: it cannot be brought back
	// EmptyFile says that it is a file of a mount that was never written, so there is nothing to free or to keep in the trash.
	EmptyFile bool `json:"empty_file,omitempty"`
}

// Rollback is the result of a rollback, or a preview.
type Rollback struct {
	Snapshot    string `json:"snapshot"`   // VOLUME@SNAPSHOT
	LostBytes   int64  `json:"lost_bytes"` // in blocks written since the snapshot
	DryRun      bool   `json:"dry_run"`
	ClosedConns int    `json:"closed_connections"`
	Interrupted string `json:"interrupted,omitempty"` // names the users that lose the volume
	Undo        string `json:"undo,omitempty"`        // the name of the restore point with the content from before; empty: there is none
}

// FlattenOptions are the options of Flatten.
type FlattenOptions struct {
	DryRun bool `query:"dry_run" doc:"report how much would be copied, and change nothing"`
}

// Flatten is the result of freeing a clone from its base, or a preview.
type Flatten struct {
	Volume      string `json:"volume"`
	HadBase     bool   `json:"had_base"`     // before this call
	CopiedBytes int64  `json:"copied_bytes"` // from its bases, at the host that writes it
	DryRun      bool   `json:"dry_run"`
}

// Status is the state of a host.
type Status struct {
	Version   string      `json:"version"`
	PID       int         `json:"pid"`
	StartedAt time.Time   `json:"started_at"`
	Dir       string      `json:"dir"`
	API       string      `json:"api"`               // address, unix:/path or host:port
	NBD       string      `json:"nbd"`               // address
	APITLS    string      `json:"api_tls,omitempty"` // https://host:port#fingerprint, if it is served there, too
	NBDTLS    string      `json:"nbd_tls,omitempty"` // nbds://host:port, if it is served there, too
	Volumes   int         `json:"volumes"`
	Images    int         `json:"images"`
	Conns     int         `json:"nbd_connections"`
	Store     StoreStatus `json:"store"`
	// Lacking lists the copies for which this host has no space, by name.
	Lacking []Lacking      `json:"lacking,omitempty"`
	Cluster ClusterSummary `json:"cluster"`
	Hints   []string       `json:"hints,omitempty"` // what to do about the first few problems
	// Alerts are the first MaxAlerts problems that doctor finds without reading data.
	Alerts []Finding `json:"alerts,omitempty"`
	Drains []Drain   `json:"drains,omitempty"` // of all hosts

	Rebuilds *Rebuilds `json:"rebuilds,omitempty"` // of this host
	// ScratchDir is where clients on this machine put temporary files with the content of disks. Only an encrypted host has one.
	ScratchDir string `json:"scratch_dir,omitempty"`
}

// Rebuilds describes the first copies that a host fetches of volumes which are in use, as after the loss of another host.
type Rebuilds struct {
	Running int `json:"running"`
	Waiting int `json:"waiting"` // Those with the fewest copies come first.
	// These two are about the running ones.
	DoneBytes  int64 `json:"done_bytes"`
	TotalBytes int64 `json:"total_bytes"`
}

// Lacking is a copy for which a host has no space. The host starts it again once there is
// space. The entry disappears when the copy is no longer wanted there.
type Lacking struct {
	Volume     string `json:"volume"`
	NeedsBytes int64  `json:"needs_bytes"` // total size of the copy, as far as known
	LacksBytes int64  `json:"lacks_bytes"` // that must be freed for it
}

// ClusterSummary is the cluster in brief; see Sites.Cluster.
type ClusterSummary struct {
	Site        string `json:"site"` // of this host
	Host        string `json:"host"` // its name
	HostsActive int    `json:"hosts_active"`
	HostsKnown  int    `json:"hosts_known"` // including joining ones, without removed ones
	Problem     string `json:"problem"`     // one sentence; empty if there is none
}

// StoreStatus is the state of the local store, in bytes unless stated otherwise.
type StoreStatus struct {
	DiskTotalBytes int64 `json:"disk_total_bytes"` // of the folder's file system
	DiskFreeBytes  int64 `json:"disk_free_bytes"`
	LogBytes       int64 `json:"log_bytes"`  // segments, including overwritten data
	LiveBytes      int64 `json:"live_bytes"` // the part that volumes still need
	// ReusableBytes are kept for reuse: unneeded files of the log, and overwritten data. GC
	// returns them to the file system.
	ReusableBytes int64  `json:"reusable_bytes"`
	Segments      int    `json:"segments"`
	Tables        int    `json:"tables"`             // volumes and images with data here, including unfinished imports
	DamagedBlocks int    `json:"damaged_blocks"`     // unreadable blocks found since the start
	Recovery      string `json:"recovery,omitempty"` // result of the recovery at the start, one line
}

// Mount is where the tree of names is mounted.
type Mount struct {
	Dir     string `json:"dir"`
	Options string `json:"options,omitempty"` // of mount(8), as in "ro,noexec"
}

// NBD lists the exports of the NBD server.
type NBD struct {
	Address    string      `json:"address"`               // unix:/path or host:port
	AddressTLS string      `json:"address_tls,omitempty"` // host:port where clients use TLS; empty: none
	Libvirt    string      `json:"libvirt,omitempty"`     // the socket for the guests of libvirt; empty: none
	Exports    []NBDExport `json:"exports"`               // sorted by name
}

// NBDExport is one export.
type NBDExport struct {
	Name        string `json:"name"`
	Kind        Kind   `json:"kind"`
	ID          string `json:"id"` // of the volume or image; of a snapshot ID@SNAPSHOT
	SizeBytes   int64  `json:"size_bytes"`
	ReadOnly    bool   `json:"read_only"`
	URL         string `json:"url"`
	URLTLS      string `json:"url_tls,omitempty"` // at NBD.AddressTLS
	Connections int    `json:"connections"`
}

// Severity is the severity of a finding.
type Severity string

// The severities.
const (
	SeverityInfo    Severity = "info"    // worth knowing
	SeverityWarning Severity = "warning" // will become an error
	SeverityError   Severity = "error"   // something does not work, or data is lost
)

// Finding is one result of doctor.
type Finding struct {
	Severity Severity `json:"severity"`
	Subject  string   `json:"subject"`             // a volume's name, a path, an address
	Path     string   `json:"path,omitempty"`      // of the affected file, if any
	Volume   string   `json:"volume,omitempty"`    // name of the affected volume, if any and known
	VolumeID string   `json:"volume_id,omitempty"` // ID of that volume
	Ranges   []Range  `json:"ranges,omitempty"`    // in that volume, ascending; at most MaxDamageListed
	Message  string   `json:"message"`
	Hint     string   `json:"hint,omitempty"` // what the user can do
	// Code names the kind of a lasting problem, as the troubleshooting guide lists it. The results of an examination have none.
	Code string `json:"code,omitempty"`
	// PossibleCause is the code of another present problem that can cause this one.
	PossibleCause string `json:"possible_cause,omitempty"`
}

// Range is a run of bytes of a volume.
type Range struct {
	OffsetBytes int64 `json:"offset_bytes"`
	LengthBytes int64 `json:"length_bytes"`
}

// GC is the result of a garbage collection.
type GC struct {
	FreedBytes    int64 `json:"freed_bytes"`     // returned to the file system
	DiskFreeBytes int64 `json:"disk_free_bytes"` // afterwards
}

// Report is the result of doctor.
type Report struct {
	Online        bool      `json:"online"` // the store was in use
	VerifiedBytes int64     `json:"verified_bytes"`
	Findings      []Finding `json:"findings"`
	// Encryption has that of each host by name. Only a running host's doctor reports it.
	Encryption map[string]Encryption `json:"encryption,omitempty"`

	// Of a scrub.
	EndedAt        *time.Time `json:"ended_at,omitempty"`
	RepairedBlocks int64      `json:"repaired_blocks,omitempty"` // by the scrub, at this host
	ComparedBytes  int64      `json:"compared_bytes,omitempty"`  // that are equal at other hosts
}

// Worst returns the highest severity among the findings, or "" if there is none.
func (r Report) Worst() Severity {
	worst := Severity("")
	for _, f := range r.Findings {
		switch {
		case f.Severity == SeverityError:
			return SeverityError
		case f.Severity == SeverityWarning, worst == "":
			worst = f.Severity
		}
	}
	return worst
}

// Line is one line of a long response. The first one has the id of its job, the last one a result or
// an error.
type Line struct {
	DoneBytes  int64  `json:"done_bytes"`
	TotalBytes int64  `json:"total_bytes"`
	Waiting    string `json:"waiting,omitempty"` // what the request waits for: a leader, another host
	Job        string `json:"job,omitempty"`
	Result
	Error *Error `json:"error,omitempty"`
}

// Result is the result of a job: one of these, or none.
type Result struct {
	Acquired     *Acquire       `json:"acquired,omitempty"`
	Report       *Report        `json:"report,omitempty"` // of doctor
	GC           *GC            `json:"gc,omitempty"`
	Volume       *Volume        `json:"volume,omitempty"` // of a snapshot or an import
	Rollback     *Rollback      `json:"rollback,omitempty"`
	Flatten      *Flatten       `json:"flatten,omitempty"`
	Move         *MoveReport    `json:"move,omitempty"`
	Announcement *Announcement  `json:"announcement,omitempty"`
	Snapshots    *List          `json:"snapshots,omitempty"`
	Migration    *Migration     `json:"migration,omitempty"`
	Promote      *PromoteReport `json:"promote,omitempty"`
	Evacuation   *Evacuation    `json:"evacuation,omitempty"`
	VMSnapshot   *VMSnapshot    `json:"vm_snapshot,omitempty"`
	VMRollback   *VMRollback    `json:"vm_rollback,omitempty"`
	Applied      *Applied       `json:"applied,omitempty"`
	Departure    *DrainReport   `json:"departure,omitempty"`
	Drill        *DrillReport   `json:"drill,omitempty"`
	Site         *SiteReport    `json:"site,omitempty"` // of a failover or a failback

	Backup       *BackupReport       `json:"backup,omitempty"`
	Verification *BackupVerification `json:"verification,omitempty"`
	Pruned       *BackupRemoval      `json:"pruned,omitempty"`
}

// Milliseconds converts a duration for fields whose names end with Ms.
func Milliseconds(d time.Duration) float64 { return float64(d) / float64(time.Millisecond) }

// ExportByID begins the name of an export that names a volume by its id. Names of volumes never begin so.
const ExportByID = "/"
