package problem

import (
	"slices"
	"time"

	"scstore/internal/api"
)

const (
	// confirmed is longer than the interval at which a host checks itself, so a problem has been seen twice before it is an event.
	confirmed = 7 * time.Second
	// lasting is longer than a join or the move of a small volume.
	lasting = time.Minute
	// retried gives a failed attempt the time for a move or an election to end.
	retried = 30 * time.Second
)

var catalogue []*Kind

// Catalogue returns all kinds, the gravest first. docs/recipes.md has a row for each.
func Catalogue() []*Kind { return slices.Clone(catalogue) }

func declare(k Kind) *Kind {
	k.rank = len(catalogue)
	catalogue = append(catalogue, &k)
	return &k
}

// The problems of the cluster and its hosts.
var (
	HistoryDiverged = declare(Kind{
		Code: "history-diverged", Severity: api.SeverityError, Delay: confirmed,
		Text: "host {host} of site {site} has a different history than this host: " +
			"a host was restored from an older copy of its data directory",
		Event:  "host {host} of site {site} has a different history than host {here}",
		Remedy: "the host that disagrees with most others stops with exit code 11; follow the instructions in its log",
	})
	MustLeave = declare(Kind{
		Code: "must-leave", Severity: api.SeverityError, Delay: confirmed,
		Text:   "this host must leave the cluster: {error}",
		Event:  "host {host} must leave the cluster: {error}",
		Remedy: "follow the instructions in this host's log",
	})
	GroupHalted = declare(Kind{
		Code: "group-halted", Severity: api.SeverityError, Delay: confirmed,
		Text:   "group {group} is halted on this host: {error}",
		Event:  "group {group} is halted on host {host}: {error}",
		Remedy: "read this host's log, mend the cause, and restart the host",
	})
	NoMajority = declare(Kind{
		Code: "no-majority", Severity: api.SeverityError, Delay: confirmed,
		Text:  "no quorum since {since}{groups}",
		Event: "host {host} is without a quorum: it cannot change anything",
		Remedy: "start the hosts that scstore host ls shows as not reachable: nothing can be changed without a quorum; " +
			"to go on without them, see scstore cluster recover --help",
	})
	DiskFailed = declare(Kind{
		Code: "disk-failed", Severity: api.SeverityError, Delay: confirmed,
		Text:   "the disk failed, and all writes are refused: {error}",
		Event:  "the disk of host {host} has failed, and all writes are refused: {error}",
		Remedy: "check the disk and restart scstore, which replays all data on the disk",
	})
	VolumeInDoubt = declare(Kind{
		Code: "volume-in-doubt", Severity: api.SeverityError, Delay: confirmed,
		Text:   "volume {name} is not served by this host: {error}",
		Event:  "volume {name} is not served by host {here}: {error}",
		Remedy: "{remedy}",
	})
	ForeignCluster = declare(Kind{
		Code: "foreign-cluster", Severity: api.SeverityWarning, Delay: confirmed,
		Text: "{notice}: either one of the two hosts listens on the wrong address, " +
			"or this host was a member of that cluster and has to join again",
		Event: "at host {host}: {notice}",
		Remedy: "if this host was a member of that cluster, stop it, empty its data directory and join again with {join}; " +
			"otherwise listen on another port",
	})
	HostUnreachable = declare(Kind{
		Code: "host-unreachable", Severity: api.SeverityWarning, Delay: confirmed,
		Text:  "host {host} of site {site} is not reachable: {error}",
		Event: "host {here} cannot reach host {host} of site {site}",
		Remedy: "start it, or fail over what it still owns: scstore site failover {place}; " +
			"if the host is permanently lost, remove it: scstore host remove {host}",
	})
	HostReplaced = declare(Kind{
		Code: "host-replaced", Severity: api.SeverityWarning, Delay: confirmed,
		Text:  "host {host} of site {site} is not reachable: {error}",
		Event: "host {here} cannot reach host {host} of site {site}",
		Remedy: "if its data directory was lost, remove the host (scstore host remove {host}), " +
			"empty its new data directory and join again with {join}",
	})
	HostJoining = declare(Kind{
		Code: "host-joining", Severity: api.SeverityWarning, Delay: lasting,
		Text:   "host {host} of site {site} is still joining",
		Remedy: "wait until it has caught up; if it stays like this, read its log",
	})
	HostNotRejoined = declare(Kind{
		Code: "host-not-rejoined", Severity: api.SeverityWarning, Delay: lasting,
		Text:   "host {host} of site {site} has not joined since the cluster was recovered",
		Remedy: "join it again with a new token; if the host is permanently lost, remove it: scstore host remove {host}",
	})
	ClockWrong = declare(Kind{
		Code: "clock-wrong", Severity: api.SeverityWarning, Delay: confirmed,
		Text:   "the clock of {whose} is {difference} {others}",
		Event:  "host {here} finds that the clock of host {host} is wrong",
		Remedy: "synchronize the clocks of all hosts with NTP",
	})
	MountHidesFiles = declare(Kind{
		Code: "mount-hides-files", Severity: api.SeverityWarning, Delay: confirmed,
		Text:   "the mount at {dir} hides files that are not in the store, such as {name}",
		Event:  "the mount at {dir} of host {host} hides files that are not in the store",
		Remedy: "run scstore umount {operand}, move the files away, and mount again",
	})
	AuthorityMissing = declare(Kind{
		Code: "authority-missing", Severity: api.SeverityWarning, Grace: retried, ExplainedBy: unreachable,
		Text:  "this host cannot get the cluster's certificate authority: {error}",
		Event: "host {host} cannot get the cluster's certificate authority",
		Remedy: "start the voters that are down; if one is permanently lost, remove it with scstore host remove, " +
			"and run scstore cluster replace-authority",
	})
)

// unreachable are the kinds that keep hosts from working together.
var unreachable = []*Kind{NoMajority, HostUnreachable, HostReplaced}

// The problems of volumes and their copies.
var (
	NoOwner = declare(Kind{
		Code: "no-owner", Severity: api.SeverityWarning, Delay: lasting,
		Text:   "volume {name} has no owner: a promote was started and did not end",
		Remedy: "repeat scstore volume promote",
	})
	BlocksDamaged = declare(Kind{
		Code: "blocks-damaged", Severity: api.SeverityWarning, Delay: confirmed,
		Text:   "volume {name} has damaged blocks on this host",
		Event:  "volume {name} has damaged blocks on host {here}",
		Remedy: "repair them from other copies with scstore scrub, which also lists those that have none",
	})
	CopyLacksSpace = declare(Kind{
		Code: "copy-lacks-space", Severity: api.SeverityWarning, Delay: lasting,
		Text:   "there is no space for the copy of {name} on this host: it needs {needed} MiB, and {missing} MiB are missing",
		Event:  "there is no space for the copy of {name} on host {here}",
		Remedy: "check the usage with scstore df, and free space; the copy then continues",
	})
	OutOfSync = declare(Kind{
		Code: "out-of-sync", Severity: api.SeverityWarning, Delay: lasting,
		ExplainedBy: []*Kind{NoMajority, HostUnreachable, HostReplaced, CopyLacksSpace},
		Text:        "volume {name} is not in sync at site {site}: that site may lack flushed writes",
		Remedy:      "see scstore volume info, and scstore status at a host of site {site}: it may lack space, or be too slow",
	})
	MoveIncomplete = declare(Kind{
		Code: "move-incomplete", Severity: api.SeverityWarning, Delay: lasting, ExplainedBy: unreachable,
		Text:   "volume {name} depends on {source}: {missing}",
		Remedy: "see scstore volume info",
	})
	CopyLags = declare(Kind{
		Code: "copy-lags", Severity: api.SeverityWarning, Delay: lasting, ExplainedBy: unreachable,
		Text:   "volume {name}: only this {holder} has the writes of the last {lag}",
		Event:  "the copies of volume {name} lag behind",
		Remedy: "see scstore volume info",
	})
	VolumeUnreadable = declare(Kind{
		Code: "volume-unreadable", Severity: api.SeverityWarning, Delay: lasting,
		Text:   "volume {name}: {error}",
		Remedy: "see scstore volume info",
	})
)

// LittleSpace says that the disk of this host is nearly full. Until guests' writes are refused, it is Mild.
var LittleSpace = declare(Kind{
	Code: "little-space", Severity: api.SeverityWarning, Delay: confirmed,
	Text:   "little space: {free} MiB of {total} MiB are free",
	Event:  "host {host} has little space on its disk",
	Remedy: "{remedy}",
})

// FewInodes says that the file system of this host can have hardly any more files. Until commands are refused, it is Mild.
var FewInodes = declare(Kind{
	Code: "few-inodes", Severity: api.SeverityWarning, Delay: confirmed,
	Text:   "the file system has {free} inodes left; without them, writes fail although space is free",
	Event:  "the file system of host {host} has few inodes left",
	Remedy: "remove the small files of other programs from that file system, or enlarge it; df -i shows the numbers",
})

// hindrances are the kinds that keep policies from being carried out.
var hindrances = append([]*Kind{DiskFailed, LittleSpace, FewInodes, CopyLacksSpace}, unreachable...)

// The policies that are not kept.
var (
	PlacementUnmet = declare(Kind{
		Code: "placement-unmet", Severity: api.SeverityWarning, Delay: 5 * time.Second, ExplainedBy: hindrances,
		Text:   "{kind} {name} is not as safe as its placement says: {reason}",
		Remedy: "see scstore {command} info {operand}",
	})
	CopyNotReplaced = declare(Kind{
		Code: "copy-not-replaced", Severity: api.SeverityWarning, Delay: confirmed, ExplainedBy: hindrances,
		Text:   "volume {name} keeps its copy at {leaving}, because no host at {awaited} can take the new one",
		Remedy: "start a host there or free its space, or choose other sites with scstore placement set",
	})
	GuestUnprotected = declare(Kind{
		Code: "guest-unprotected", Severity: api.SeverityWarning, Delay: 5 * time.Second,
		Text:   "volume {name} is not safe: {reason}",
		Remedy: "{remedy}",
	})
	HistoryShort = declare(Kind{
		Code: "history-short", Severity: api.SeverityWarning, ExplainedBy: []*Kind{LittleSpace},
		Text: "the history of {name} {shortfall}",
		Remedy: "check the usage with scstore df; then free space, or change the policy: " +
			"scstore history set NAME --keep TIME --max-size SIZE; this warning ends when the history has its full length again",
	})
	RollbackIncomplete = declare(Kind{
		Code: "rollback-incomplete", Severity: api.SeverityWarning,
		Text:   "a rollback of {name} is not complete, so it cannot start",
		Remedy: "repeat scstore vm rollback",
	})
	RestorePointsFail = declare(Kind{
		Code: "restore-points-fail", Severity: api.SeverityWarning, Grace: retried, ExplainedBy: hindrances,
		Text:   "{name} gets no restore points: {error}",
		Remedy: "mend the cause; the restore points then continue",
	})
	SnapshotsFail = declare(Kind{
		Code: "snapshots-fail", Severity: api.SeverityWarning, Grace: retried + 5*time.Second, ExplainedBy: hindrances,
		Text:   "the scheduled snapshots of {name} fail: {error}",
		Remedy: "mend the cause; the snapshot is repeated automatically",
	})
	DrillFailed = declare(Kind{
		Code: "drill-failed", Severity: api.SeverityWarning,
		Text:   "the last drill of {name} has failed: {error}",
		Remedy: "fix the cause, then repeat the drill: scstore vm drill {operand}",
	})
	DrillOverdue = declare(Kind{
		Code: "drill-overdue", Severity: api.SeverityWarning, ExplainedBy: hindrances,
		Text:   "the drill of {name} is overdue by {time}",
		Remedy: "see why with scstore vm drill {operand}",
	})
	RestoreStalled = declare(Kind{
		Code: "restore-stalled", Severity: api.SeverityWarning, ExplainedBy: hindrances,
		Text:   "the restore of {name} does not go on: {error}",
		Remedy: "see scstore backup ls; the restore resumes automatically",
	})
	RestoreDamaged = declare(Kind{
		Code: "restore-damaged", Severity: api.SeverityWarning,
		Text:   "the restore of {name} does not go on: {error}",
		Remedy: api.DamagedRestoreHint,
	})
	TargetMissing = declare(Kind{
		Code: "backup-target-missing", Severity: api.SeverityWarning,
		Text:   "{backup}there is no such target",
		Remedy: "add the target, or remove the policy with scstore backup unset",
	})
	BackupLate = declare(Kind{
		Code: "backup-late", Severity: api.SeverityWarning, ExplainedBy: hindrances,
		Text:   "{backup}{reason}",
		Remedy: "see scstore backup ls",
	})
	NewestBackupDamaged = declare(Kind{
		Code: "newest-backup-damaged", Severity: api.SeverityWarning, Delay: lasting,
		Text:   "{backup}the newest backup is damaged, or builds on one that is",
		Remedy: "make a new backup with scstore backup now",
	})
	PruningFailed = declare(Kind{
		Code: "backup-pruning-failed", Severity: api.SeverityWarning,
		Text:   "{backup}{reason}",
		Remedy: "see scstore backup ls NAME, and scstore backup verify",
	})
	BackupDrillFailed = declare(Kind{
		Code: "backup-drill-failed", Severity: api.SeverityWarning,
		Text:   "{backup}the last drill has failed: {error}",
		Remedy: "fix the cause, then run scstore vm drill VM --from TARGET again",
	})
	VerificationFailed = declare(Kind{
		Code: "backup-verification-failed", Severity: api.SeverityWarning,
		Text:   "the scheduled verification of target {target} has failed {reason}",
		Remedy: "test the target with scstore backup target set NAME; the verification is repeated automatically",
	})
	BackupsDamaged = declare(Kind{
		Code: "backups-damaged", Severity: api.SeverityWarning,
		Text: "{count} of the backups of {volume} at target {target} are damaged; the last of them is {id} of {time}",
		Remedy: "find all damage with scstore backup verify NAME; " +
			"then put the objects back and verify again, or delete those backups with scstore backup rm",
	})
	TaskFailing = declare(Kind{
		Code: "task-failing", Severity: api.SeverityWarning, Delay: confirmed, ExplainedBy: hindrances,
		Text:   "the background task for {name} keeps failing on this host, so a policy may not be in force: {error}",
		Event:  "the background task for {name} keeps failing on host {host}",
		Remedy: "mend the cause that the message names; the task is repeated until it succeeds",
	})
	RestoreRunning = declare(Kind{
		Code: "restore-running", Severity: api.SeverityWarning,
		Text:   "volume {name} depends on target {target} until its restore is complete",
		Remedy: "see scstore backup ls; the restore resumes automatically",
	})
)

// The problems of this host that have not harmed a volume yet.
var (
	DiskFull = declare(Kind{
		Code: "disk-full", Severity: api.SeverityWarning, Delay: confirmed,
		Text:   "the disk of host {host} is full: the host cannot create volumes or take over from other hosts",
		Remedy: "free space on this file system, or remove volumes",
	})
	NoticesUnreadable = declare(Kind{
		Code: "notices-unreadable", Severity: api.SeverityWarning, Delay: confirmed,
		Text:   "host {host} cannot read its provider's termination notices, and may be shut down without warning",
		Remedy: "check the host's notices setting and the metadata service: {error}",
	})
	SettingsInvalid = declare(Kind{
		Code: "settings-invalid", Severity: api.SeverityError, Delay: confirmed,
		Text:   "{reason}",
		Remedy: "{remedy}",
	})
	SettingsPending = declare(Kind{
		Code: "settings-pending", Severity: api.SeverityWarning, Delay: confirmed,
		Text:   "{reason}",
		Remedy: "{remedy}",
	})
	PricesInvalid = declare(Kind{
		Code: "prices-invalid", Severity: api.SeverityWarning, Delay: confirmed,
		Text:   "{file} was not applied: {error}",
		Event:  "host {host} has not applied {file}: {error}",
		Remedy: "{remedy}",
	})
)
