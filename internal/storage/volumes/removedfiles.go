package volumes

import (
	"context"
	"errors"
	"fmt"
	"time"

	"golang.org/x/time/rate"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/base/retry"
	"scstore/internal/base/wallclock"
	"scstore/internal/storage/history"
	"scstore/internal/storage/history/rules"
	"scstore/internal/storage/replica"
)

const (
	// TemporaryAge is the age below which a file that a program removes counts as a temporary one.
	TemporaryAge = 10 * time.Minute
	// temporariesPerSecond keeps programs from filling the trash faster than it is swept. Beyond it their files are simply deleted.
	temporariesPerSecond = 10
)

// removedFiles puts the files that lose their last name in a mount into the trash, if a history policy applies to them.
type removedFiles struct {
	*state
	records     *records
	trash       *Trash
	temporaries *rate.Limiter
}

func newRemovedFiles(st *state, records *records, trash *Trash) *removedFiles {
	return &removedFiles{st, records, trash, rate.NewLimiter(temporariesPerSecond, history.MaxTrash)}
}

// Unname is that of files.Volumes. The volume is marked first, so a crash leaves a marked file with a name, whose mark the sweep removes.
func (rf *removedFiles) Unname(ctx context.Context, inode scstore.Inode, remove func() error) error {
	if inode.Type != scstore.FileRegular || inode.Group == 0 || inode.Links != 1 {
		return remove()
	}
	policy := rf.History.PolicyOf(inode.ID, inode.Group)
	if policy.IsZero() {
		return remove()
	}
	p, err := rf.records.byID(inode.ID)
	if err == nil {
		err = rf.Tree.View(func(s *meta.State) { p.Name, _ = s.Path(inode.ID) })
	}
	if err != nil || p.Name == "" || p.readOnly() {
		return remove()
	}
	label := rf.labelFor(p, policy)
	if label.Temporary && !rf.temporaries.Allow() {
		return remove()
	}
	if marked, err := rf.mark(ctx, p, label); err != nil {
		return fmt.Errorf("put %q into the trash: %w", p.Name, err)
	} else if !marked {
		return remove()
	}
	if err = remove(); err != nil && !errors.Is(err, scstore.ErrIndeterminate) {
		_, _ = rf.propose(retry.Anew(ctx), p.group, meta.TakeFromTrash{ID: p.ID, AtMs: label.AtMs}) // otherwise the sweep does it
	}
	return err
}

// labelFor promises nothing for a young file, unless it has a snapshot, or a restore point that is locked.
func (rf *removedFiles) labelFor(p place, policy rules.Policy) history.Label {
	hasPoints := false
	_ = rf.Log.View(p.group, func(s *meta.State) { hasPoints = len(s.Past().Points(p.ID)) > 0 }) // the log only fails when the host ends
	young := wallclock.Now().Sub(time.UnixMilli(p.CreatedAtMs)).Abs() < TemporaryAge
	temporary := young && len(unscheduled(p.entry)) == 0 && (policy.LockMs == 0 || !hasPoints)
	if temporary {
		policy = rules.Policy{}
	}
	label := rf.History.Sweeper.LabelFor(p.Name, policy)
	label.InMount, label.Temporary = true, temporary
	return label
}

// mark reports false if the hosts of an earlier release keep the volume out of the trash.
func (rf *removedFiles) mark(ctx context.Context, p place, label history.Label) (marked bool, _ error) {
	needed := meta.LevelHistory
	_ = rf.Log.View(p.group, func(s *meta.State) { // the log only fails when the host ends
		if len(s.Refs(p.ID)) > 0 { // as after cp
			needed = meta.LevelFirstBytes
		}
	})
	if !rf.Log.TryRaise(ctx, p.group, needed) {
		return false, nil
	}
	if label.Kept && p.Holder == rf.Here { // a drain copies it, and must not leave its last writes behind
		if err := (replica.Advancer{Set: rf.Replicas}).Commit(ctx, p.ID); err != nil && !errors.Is(err, scstore.ErrNoSpace) {
			return false, err
		}
	}
	_, err := rf.trash.mark(ctx, p, &label)
	return err == nil, err
}
