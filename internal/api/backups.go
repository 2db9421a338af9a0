package api

import (
	"fmt"
	"time"
)

// BackupTarget is a folder or a bucket for backups. No answer has its key or its credentials, and a caller without a role
// in the cluster gets only its name, its lock, and how it is used and verified.
type BackupTarget struct {
	Name           string         `json:"name"`
	URL            string         `json:"url,omitempty"`
	Endpoint       string         `json:"endpoint,omitempty"`
	KeyID          string         `json:"key_id,omitempty"`
	LockMs         int64          `json:"lock_ms,omitempty"`          // for how long Object Lock protects each backup
	BytesPerSecond int64          `json:"bytes_per_second,omitempty"` // the cap of each host
	Traffic        *BackupTraffic `json:"traffic,omitempty"`          // of the hosts that answer, since each was started
	Created        bool           `json:"created,omitempty"`          // it was empty when it was added; only that answer says so
	Warnings       []string       `json:"warnings,omitempty"`

	ReadOnly      bool       `json:"read_only,omitempty"`
	VerifyEveryMs int64      `json:"verify_every_ms,omitempty"` // 0: it is not verified on a schedule
	VerifiedAt    *time.Time `json:"verified_at,omitempty"`     // the last verification that covered all names; damage is in the warnings
}

// BackupTraffic counts the requests to a target, and the bytes of their content.
type BackupTraffic struct {
	SentBytes     int64 `json:"sent_bytes"`
	ReceivedBytes int64 `json:"received_bytes"`
	Reads         int64 `json:"reads"`
	Writes        int64 `json:"writes"`
	Lists         int64 `json:"lists"`
	Deletes       int64 `json:"deletes"`
	Failures      int64 `json:"failures"` // those of them that got no answer, or were told to slow down
}

// Requests returns the number of all requests.
func (t BackupTraffic) Requests() int64 { return t.Reads + t.Writes + t.Lists + t.Deletes }

// AddBackupTarget is a request for a target.
type AddBackupTarget struct {
	Name     string `json:"name"`
	URL      string `json:"url"`                // s3://BUCKET/PREFIX, or the absolute path of a folder that all hosts share
	Key      string `json:"key"`                // 64 hexadecimal digits
	Endpoint string `json:"endpoint,omitempty"` // of a bucket, such as https://s3.example.com
	Region   string `json:"region,omitempty"`
	SetBackupTarget
}

// SetBackupTarget has the settings of a target that can change. Those that are missing stay as they are.
type SetBackupTarget struct {
	AccessKey      string `json:"access_key,omitempty"`
	SecretKey      string `json:"secret_key,omitempty"`
	Authority      string `json:"authority,omitempty"`        // certificates in PEM that the endpoint's is checked against
	LockMs         *int64 `json:"lock_ms,omitempty"`          // 0: new backups are not locked
	BytesPerSecond *int64 `json:"bytes_per_second,omitempty"` // 0: no cap
	ReadOnly       *bool  `json:"read_only,omitempty"`        // the cluster only restores from it, and never changes it
	VerifyEveryMs  *int64 `json:"verify_every_ms,omitempty"`  // 0: it is not verified on a schedule

	// These are as in AddBackupTarget. The new location must have the same target, or a copy of it.
	URL      string `json:"url,omitempty"`
	Endpoint string `json:"endpoint,omitempty"`
	Region   string `json:"region,omitempty"`
}

// BackupPolicy says that a volume, a VM or everything in a folder is backed up to a target.
type BackupPolicy struct {
	Name    string `json:"name"` // that of a folder ends with a slash; a slash alone is the whole cluster with its settings
	Target  string `json:"target"`
	KeepMs  int64  `json:"keep_ms,omitempty"`
	EveryMs int64  `json:"every_ms,omitempty"` // 0 in a request: ten seconds
}

// SetBackupPolicy is a request to replace or remove a policy.
type SetBackupPolicy struct {
	BackupPolicy
	Of     Subject `json:"of,omitempty"`     // as in SetHistory
	Remove bool    `json:"remove,omitempty"` // without a target, the policies for all targets
	DryRun bool    `json:"dry_run,omitempty"`
}

// BackupPolicyChange is the result of SetBackupPolicy.
type BackupPolicyChange struct {
	Policies []BackupPolicy `json:"policies"` // all that the name has now
	Previous []BackupPolicy `json:"previous"`
	Covers   int            `json:"covers"` // VMs, and volumes without one
	DryRun   bool           `json:"dry_run"`
	Warnings []string       `json:"warnings,omitempty"`
}

// BackupKind says what a backup is of.
type BackupKind string

// The kinds of backups.
const (
	BackupOfVM       BackupKind = "vm"
	BackupOfVolume   BackupKind = "volume"
	BackupOfSettings BackupKind = "settings" // its name is SettingsName
)

// SettingsName is the name of the backups of a cluster's accounts, projects, networks and policies.
const SettingsName = "/"

// BackupState says how the newest backup of something relates to its present content.
type BackupState string

// The states.
const (
	BackupCurrent BackupState = "current" // nothing has changed since
	BackupChanged BackupState = "changed" // there is something to back up
	BackupRunning BackupState = "running"
	BackupUnknown BackupState = "unknown" // its host does not answer
)

// BackupStatus is what a cluster knows about its backups without asking a target.
type BackupStatus struct {
	Targets  []BackupTarget  `json:"targets"`
	Policies []BackupPolicy  `json:"policies"`
	Subjects []BackupSubject `json:"subjects"` // by name and target
	Restores []LiveRestore   `json:"restores"`
	Warnings []string        `json:"warnings,omitempty"`
}

// BackupSubject is a VM, a volume or the settings, with the backups at one target.
type BackupSubject struct {
	BackupPolicy               // without a policy, it has only the name and the target
	Kind         BackupKind    `json:"kind"`
	State        BackupState   `json:"state"`
	NewestAt     *time.Time    `json:"newest_at,omitempty"`
	Progress     *Transfer     `json:"progress,omitempty"`
	Problem      string        `json:"problem,omitempty"`
	LastDrill    *DrillVerdict `json:"last_drill,omitempty"`
	// From names the volumes and folders on which the policy is set, joined by " and ".
	From string `json:"from,omitempty"`
}

// Transfer is the progress of a backup or a restore, in bytes of the volumes.
type Transfer struct {
	DoneBytes      int64 `json:"done_bytes"`
	TotalBytes     int64 `json:"total_bytes"`
	BytesPerSecond int64 `json:"bytes_per_second"`
	LeftMs         int64 `json:"left_ms,omitempty"` // 0: unknown
}

// LiveRestore is a volume of which some blocks are still only in a backup.
type LiveRestore struct {
	Volume   string    `json:"volume"`
	Target   string    `json:"target"`
	Progress *Transfer `json:"progress,omitempty"` // missing while it is unknown
	Problem  string    `json:"problem,omitempty"`  // why it does not go on; its host keeps trying
	Damaged  bool      `json:"damaged,omitempty"`  // the problem is an object that is missing or damaged
	// Unreadable is what that damage costs. The restore ends when these ranges are overwritten, or the objects are back.
	Unreadable *Unreadable `json:"unreadable,omitempty"`
}

// DamagedRestoreHint says how a restore from a damaged backup can be finished.
const DamagedRestoreHint = "put the object back, or overwrite the ranges that scstore backup ls --json lists, and the restore ends; or remove the volume and restore an intact backup"

// MaxUnreadableRanges limits Unreadable.Ranges.
const MaxUnreadableRanges = 1000

// Unreadable is the parts of a volume that a damaged backup cannot supply, as of the last attempt to fetch them.
type Unreadable struct {
	Bytes  int64   `json:"bytes"`
	Count  int     `json:"count"`  // of all ranges
	Ranges []Range `json:"ranges"` // the first of them
}

// BackUp is a request for backups now.
type BackUp struct {
	Name     string  `json:"name,omitempty"` // a VM, a volume or FOLDER/; empty: the whole cluster
	Of       Subject `json:"of,omitempty"`
	Settings bool    `json:"settings,omitempty"` // only the cluster's settings
	Target   string  `json:"target,omitempty"`   // empty: those of the policies
}

// BackupReport is the result of BackUp.
type BackupReport struct {
	Backups []BackupOutcome `json:"backups"`
}

// BackupOutcome is the result for one subject and target.
type BackupOutcome struct {
	Backup
	Unchanged bool   `json:"unchanged,omitempty"` // the newest backup still shows it as it is
	ReadBytes int64  `json:"read_bytes"`
	SentBytes int64  `json:"sent_bytes"`
	Failure   string `json:"failure,omitempty"` // then there is no new backup, or it lacks what its guest has written
}

// Backup is one backup at a target.
type Backup struct {
	Name   string     `json:"name"`
	Kind   BackupKind `json:"kind,omitempty"`
	Target string     `json:"target"`
	ID     string     `json:"id,omitempty"`
	At     time.Time  `json:"at,omitzero"` // the moment of its content

	FullID  string `json:"full_id,omitempty"` // begins with ID; nobody can forge another backup that has it
	Cluster string `json:"cluster,omitempty"` // the id of the one that has made it
}

// ThisCluster stands in a request for the id of the cluster that gets it.
const ThisCluster = "this"

// ShortClusterID returns the beginning of a cluster's id, which is enough for a request.
func ShortClusterID(id string) string { return id[:min(len(id), 8)] }

// BackupQuery selects backups.
type BackupQuery struct {
	Name   string `query:"name" doc:"a VM or a volume, whose backups are listed one by one; or FOLDER/"`
	Target string `query:"from" doc:"without it, all targets"`
}

// BackupList is what targets have.
type BackupList struct {
	Series   []BackupSeries `json:"series"`
	Warnings []string       `json:"warnings,omitempty"`
}

// BackupSeries is the backups that one VM or volume has got under one name.
type BackupSeries struct {
	Backup                 // the newest
	OldestAt     time.Time `json:"oldest_at"`
	Count        int       `json:"count"`
	SizeBytes    int64     `json:"size_bytes"`   // of its disks
	StoredBytes  int64     `json:"stored_bytes"` // at the target, under all its names and without shared images
	OtherCluster bool      `json:"other_cluster,omitempty"`
	Backups      []Backup  `json:"backups,omitempty"`       // the oldest first; only if its name was asked for
	RestoredFrom string    `json:"restored_from,omitempty"` // the cluster from whose backup it was restored itself
}

// RestoreBackup is a request to restore a VM, a volume or the settings at the host that gets it.
type RestoreBackup struct {
	Name   string  `json:"name"`
	Of     Subject `json:"of,omitempty"` // volume: of a VM, only the disks
	Target string  `json:"target"`
	At     string  `json:"at,omitempty"` // as in HistoryQuery; empty: the newest backup
	ID     string  `json:"id,omitempty"` // instead of a time
	As     string  `json:"as,omitempty"`
	DryRun bool    `json:"dry_run,omitempty"`
	// Cluster selects the backups of one cluster, by the beginning of its id or by "this".
	Cluster string `json:"cluster,omitempty"`
}

// Restored is the result of RestoreBackup.
type Restored struct {
	Backup       Backup   `json:"backup"`
	Name         string   `json:"name"`
	VM           bool     `json:"vm"`
	Volumes      []string `json:"volumes"`
	Amount       Amount   `json:"amount"`             // that counts against a quota
	Settings     []string `json:"settings,omitempty"` // the accounts, projects, networks and policies that were added
	DryRun       bool     `json:"dry_run"`
	Warnings     []string `json:"warnings,omitempty"`
	OtherCluster bool     `json:"other_cluster,omitempty"` // has made the backup

	// ChangedSettings and RemovedSettings had come from an older backup of the same cluster.
	ChangedSettings []string `json:"changed_settings,omitempty"`
	RemovedSettings []string `json:"removed_settings,omitempty"`
}

// VerifyBackups is a request to check backups.
type VerifyBackups struct {
	Name   string `json:"name,omitempty"`   // a VM, a volume or FOLDER/; empty: all
	Target string `json:"target,omitempty"` // empty: all
	// SamplePercent is the chance of each pack to be read completely. 0 checks only the structure; without it, all data are read.
	SamplePercent *float64 `json:"sample_percent,omitempty"`
}

// MaxBackupDamage limits BackupVerification.Damage.
const MaxBackupDamage = 1000

// BackupVerification is the result of VerifyBackups.
type BackupVerification struct {
	Backups        int            `json:"backups"`
	DamagedBackups int            `json:"damaged_backups"`
	ReadBytes      int64          `json:"read_bytes"`
	Damage         []BackupDamage `json:"damage"`
	Warnings       []string       `json:"warnings,omitempty"`
}

// BackupDamage is an object that is missing or damaged, with the backups of one name that may need it.
type BackupDamage struct {
	Name    string    `json:"name"` // empty if no manifest of the series can be read
	Target  string    `json:"target"`
	Object  string    `json:"object"`
	Missing bool      `json:"missing"`
	Backups int       `json:"backups"`
	FirstAt time.Time `json:"first_at"`
	LastAt  time.Time `json:"last_at"`
	// Replaced says that the next backup will send the blocks again. The earlier backups stay damaged.
	Replaced bool `json:"replaced"`
}

// RemoveBackups is a request to delete backups of a name. It has one of All, Before and ID.
type RemoveBackups struct {
	Name   string `json:"name"`
	Target string `json:"target"`
	All    bool   `json:"all,omitempty"`
	Before string `json:"before,omitempty"` // a time in the form of RFC 3339
	ID     string `json:"id,omitempty"`
	DryRun bool   `json:"dry_run,omitempty"`
	// Cluster is as in RestoreBackup. Without an id, it is needed if several clusters have backups of the name.
	Cluster string `json:"cluster,omitempty"`
}

// BackupRemoval is the result of RemoveBackups.
type BackupRemoval struct {
	Removed    int   `json:"removed"`
	Locked     int   `json:"locked"` // these stay because of Object Lock
	InUse      int   `json:"in_use"` // these stay for a restore, or because a policy continues from them
	FreedBytes int64 `json:"freed_bytes"`
	DryRun     bool  `json:"dry_run"`
}

// LastBackup is the newest backup of a volume or a VM, as part of a Verdict.
type LastBackup struct {
	Target  string     `json:"target"`
	At      *time.Time `json:"at,omitempty"` // nil: there is none yet
	Problem string     `json:"problem,omitempty"`
}

func (b *LastBackup) describe() string {
	text := "it has no backup at target " + b.Target + " yet"
	if b.At != nil {
		text = fmt.Sprintf("target %s has its backup of %s", b.Target, b.At.Format(time.RFC3339))
	}
	if b.Problem != "" {
		text += " (" + b.Problem + ")"
	}
	return text
}
