package history

import (
	"context"
	"encoding/json"
	"fmt"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/api/caller"
	"scstore/internal/base/userinput"
	"scstore/internal/storage/history/rules"
)

// Label says what a removed volume or VM was called, whose it was, and how long it stays. It is stored as JSON, so the
// names of its fields there must not change.
type Label struct {
	Name          string `json:"name"`
	Project       string `json:"project,omitempty"` // the id, because the name may be given to another tenant
	AtMs          int64  `json:"at_ms"`
	UntilMs       int64  `json:"until_ms"`
	Kept          bool   `json:"kept,omitempty"`            // a policy promises it until then
	KeepMs        int64  `json:"keep_ms,omitempty"`         // of its restore points; release 0.5 leaves it out
	LockedUntilMs int64  `json:"locked_until_ms,omitempty"` // nobody purges it before
	// InMount says that a program has removed the file, and may still have it open.
	InMount bool `json:"in_mount,omitempty"`
	// Temporary says that the file was young then. Such files are purged first, and displace no others.
	Temporary bool `json:"temporary,omitempty"`
}

// DecodeLabel reads the label in a JSON object, which may have other fields too. It returns zero for an empty text, which
// is the label of a volume that was purged and stays only for its clones.
func DecodeLabel(text string) (l Label) {
	if json.Unmarshal([]byte(text), &l) != nil {
		return Label{}
	}
	return l
}

// LabelFor returns the label for something that is removed now, under a policy or none.
func (sw *Sweeper) LabelFor(name string, p rules.Policy) Label {
	_, now := sw.now()
	l := Label{Name: userinput.NameAsText(name), Project: sw.families.ProjectID(name), AtMs: now.UnixMilli()}
	l.Kept, l.KeepMs = p.KeepMs > 0 || p.Schedules(), p.KeepMs
	if l.UntilMs = l.AtMs + p.TrashMs(); p.LockMs > 0 {
		l.Kept, l.LockedUntilMs = true, l.AtMs+p.LockMs
	}
	return l
}

// SameProject reports whether the name in a label still belongs to the project that has removed it.
func (sw *Sweeper) SameProject(l Label) bool { return sw.families.ProjectID(l.Name) == l.Project }

// Visible reports whether the caller may know of a removed thing.
func (sw *Sweeper) Visible(ctx context.Context, l Label) bool {
	rights := caller.RightsOf(ctx)
	return rights.SeesAll() || rights.Sees(l.Name) && sw.SameProject(l)
}

// CheckUnlocked returns an error while a lock forbids the purge of something. The lock has to be over by the clocks of
// all hosts that answer. Errors: ErrDenied; ErrBusy while such a clock is not known.
func (sw *Sweeper) CheckUnlocked(l Label) error {
	if l.LockedUntilMs == 0 {
		return nil
	}
	behind, unknown := time.Duration(0), ""
	for _, h := range sw.Log.Status().Hosts {
		switch {
		case h.Disk == sw.Here || !h.Answers():
		case h.Heard:
			behind = min(behind, h.Skew)
		default:
			unknown = h.Name
		}
	}
	if now, _ := sw.now(); now.Add(behind).UnixMilli() < l.LockedUntilMs {
		return fmt.Errorf("a locked history policy keeps it in the trash until at least %s: %w", time.UnixMilli(l.LockedUntilMs).UTC().Format(time.RFC3339), scstore.ErrDenied)
	}
	if unknown != "" {
		return scstore.Hint(fmt.Errorf("it was locked, and the clock of host %s is not known yet: %w", unknown, scstore.ErrBusy), "try again")
	}
	return nil
}

// Describe returns the API's form of a label.
func (l Label) Describe() api.InTrash {
	return api.InTrash{RemovedAt: time.UnixMilli(l.AtMs).UTC(), Until: time.UnixMilli(l.UntilMs).UTC(), Promised: l.Kept}
}

// RemovedVolume is a volume that can be brought back.
type RemovedVolume struct {
	Label
	ID        scstore.VolumeID
	Group     meta.GroupID
	SizeBytes int64
	Owner     meta.HostID
	Settings  map[meta.SettingTag]string
}
