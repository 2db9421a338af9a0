package api

import (
	"cmp"
	"context"
	"encoding/json"
	"strings"
	"time"

	"scstore/internal/api/caller"
)

// Histories manages restore points and scheduled snapshots.
type Histories interface {
	// HistoryPolicies lists the policies, by name. It needs no majority.
	HistoryPolicies(ctx context.Context) ([]HistorySetting, error)
	// SetHistory replaces or removes a policy, and waits a moment for the first restore points. Errors: ErrNotFound,
	// ErrInvalid, ErrDenied, ErrNoMajority; ErrBusy while a host runs an earlier release.
	SetHistory(ctx context.Context, req SetHistory) (HistoryChange, error)
	// History lists restore points, or chooses one. Errors: ErrNotFound, also for a time before the history; ErrInvalid
	// for one that is ambiguous or in the future; ErrUnreachable.
	History(ctx context.Context, q HistoryQuery) (History, error)
}

// Subject says whether a name is that of a volume or of a VM.
type Subject string

// The subjects.
const (
	SubjectVolume Subject = "volume"
	SubjectVM     Subject = "vm"
)

// MaxScheduledListed limits HistoryChange.Snapshots.
const MaxScheduledListed = 4096

// HistoryPolicy says which past states of a volume or a VM are kept.
type HistoryPolicy struct {
	KeepMs   int64 `json:"keep_ms,omitempty"`   // for how long restore points and removed volumes stay
	MaxBytes int64 `json:"max_bytes,omitempty"` // of the restore points of each volume or VM; 0: three times its size, and at least 8 GiB

	Hourly  int    `json:"hourly,omitempty"` // how many hours keep a named snapshot
	Daily   int    `json:"daily,omitempty"`
	Weekly  int    `json:"weekly,omitempty"`
	Monthly int    `json:"monthly,omitempty"`
	Zone    string `json:"zone,omitempty"` // in which these periods begin, such as Europe/Berlin; empty: UTC

	DrillEveryMs int64  `json:"drill_every_ms,omitempty"`
	DrillPort    uint16 `json:"drill_port,omitempty"` // see Drill

	LockMs int64 `json:"lock_ms,omitempty"` // a change that keeps less takes effect only after so much time
}

// HistorySetting is the policy of a folder or a volume.
type HistorySetting struct {
	Name   string         `json:"name"`              // that of a folder ends with a slash
	Policy *HistoryPolicy `json:"policy,omitempty"`  // nil: it was removed
	NextAt *time.Time     `json:"next_at,omitempty"` // when a change of a locked policy takes effect
	Next   *HistoryPolicy `json:"next,omitempty"`    // the policy from then on; nil: none
}

// SetHistory is a request to replace or remove a policy.
type SetHistory struct {
	Name   string         `json:"name"`             // a volume, a VM or FOLDER/; a slash alone is the whole cluster
	Of     Subject        `json:"of,omitempty"`     // only needed if a VM has the name of a volume that is not its disk
	Policy *HistoryPolicy `json:"policy,omitempty"` // nil removes it
	DryRun bool           `json:"dry_run,omitempty"`
}

// HistoryChange is the result of SetHistory.
type HistoryChange struct {
	HistorySetting
	Previous          *HistoryPolicy      `json:"previous,omitempty"`
	DryRun            bool                `json:"dry_run"`
	NewFolder         bool                `json:"new_folder,omitempty"` // the folder did not exist before
	Covers            int                 `json:"covers"`               // VMs, and volumes without one
	ExpiringPoints    int                 `json:"expiring_points"`
	ExpiringSnapshots int                 `json:"expiring_snapshots"`
	Snapshots         []ScheduledSnapshot `json:"snapshots,omitempty"` // at most MaxScheduledListed
	Warnings          []string            `json:"warnings,omitempty"`
}

// ScheduledSnapshot says whether a policy keeps a snapshot that a schedule has taken, and why.
type ScheduledSnapshot struct {
	Name    string    `json:"name"` // NAME@SNAPSHOT
	At      time.Time `json:"at"`
	Stays   bool      `json:"stays"`
	Reasons []string  `json:"reasons"`
}

// HistoryQuery selects restore points.
type HistoryQuery struct {
	Name string  `query:"name" doc:"a volume or a VM"`
	Of   Subject `query:"of" doc:"volume or vm; without it, a VM comes before its disk of the same name"`
	At   string  `query:"at" doc:"only the newest restore point that is not later than this time, in the form of RFC 3339"`
}

// History is the past of a volume or a VM.
type History struct {
	Name      string              `json:"name"`
	VM        bool                `json:"vm"`
	Policy    *HistoryPolicy      `json:"policy,omitempty"` // what all policies that hold for it come to
	CapBytes  int64               `json:"cap_bytes,omitempty"`
	Points    []RestorePoint      `json:"points"` // the oldest first
	Snapshots []ScheduledSnapshot `json:"snapshots,omitempty"`
	LastDrill *DrillVerdict       `json:"last_drill,omitempty"`
	Warnings  []string            `json:"warnings,omitempty"`
	// From names the volumes and folders on which the policy is set, joined by " and ".
	From string `json:"from,omitempty"`
}

// RestorePoint is a past state of a volume, or of all disks of a VM.
type RestorePoint struct {
	Name string    `json:"name"` // it stands for a snapshot's name in a clone, an export, a diff or a rollback
	At   time.Time `json:"at"`
	// ChangedBytes were written or discarded since the point before it. A block that was written twice may count twice.
	ChangedBytes    int64    `json:"changed_bytes"`
	ChangedWithinMs int64    `json:"changed_within_ms"` // about so long before it; earlier, the volume was idle
	BeforeRollback  bool     `json:"before_rollback,omitempty"`
	Hosts           []string `json:"hosts"` // that have all of it, as SITE/HOST

	// These describe a VM at that time. Only a point that was chosen by its time has them.
	CPUs        int      `json:"cpus,omitempty"`
	MemoryBytes int64    `json:"memory_bytes,omitempty"`
	Disks       []VMDisk `json:"disks,omitempty"`
}

var listHistoryPolicies = declare(op[none, []HistorySetting]{
	id: "HistoryPolicies", route: "GET /v1/history/policies", rule: need(reader, InAny),
	serve: func(ctx context.Context, s Service, _ none) ([]HistorySetting, error) { return s.HistoryPolicies(ctx) },
})

// HistoryPolicies lists the history policies of folders and volumes.
func (c Calls) HistoryPolicies(ctx context.Context) ([]HistorySetting, error) {
	return listHistoryPolicies.call(ctx, c, none{})
}

var setHistory = declare(op[with[SetHistory], HistoryChange]{
	id: "SetHistory", route: "POST /v1/history/policies", rule: need(operator, InAny),
	also: func(ctx context.Context, in with[SetHistory]) error {
		if in.Body.Name == "/" {
			return caller.NeedCluster(ctx, operator)
		}
		return caller.Need(ctx, operator, in.Body.Name)
	},
	changesVM: func(in with[SetHistory]) string { return in.Body.Name },
	serve: func(ctx context.Context, s Service, in with[SetHistory]) (HistoryChange, error) {
		return s.SetHistory(ctx, in.Body)
	},
	audit: func(in with[SetHistory], v HistoryChange) Change {
		kind, what, at := KindVolume, "has another history policy", ""
		name, isFolder := strings.CutSuffix(in.Body.Name, "/")
		if isFolder {
			kind = KindFolder
		}
		if v.NextAt != nil {
			at = v.NextAt.Format(time.RFC3339)
			what = "has a locked history policy that will be shortened or removed at " + at
		} else if v.Policy == nil {
			what = "has no history policy any more"
		}
		policy, _ := json.Marshal(in.Body.Policy) // it has only numbers and texts
		return changed(kind, cmp.Or(name, "/"), what, "policy", string(policy), "effective_at", at).unless(v.DryRun)
	},
})

// SetHistory replaces or removes the history policy of a volume, a VM or a folder. Only an admin of the cluster locks one,
// or changes one that is locked.
func (c Calls) SetHistory(ctx context.Context, req SetHistory) (HistoryChange, error) {
	return setHistory.call(ctx, c, with[SetHistory]{req})
}

var getHistory = declare(op[HistoryQuery, History]{
	id: "History", route: "GET /v1/history", rule: need(reader, InAny),
	also:  func(ctx context.Context, in HistoryQuery) error { return caller.Need(ctx, reader, in.Name) },
	serve: func(ctx context.Context, s Service, in HistoryQuery) (History, error) { return s.History(ctx, in) },
})

// History lists the restore points of a volume or a VM, or chooses one by a time.
func (c Calls) History(ctx context.Context, q HistoryQuery) (History, error) {
	return getHistory.call(ctx, c, q)
}
