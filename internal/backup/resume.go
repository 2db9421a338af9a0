package backup

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"scstore"
	"scstore/internal/backup/archive"
	"scstore/internal/backup/target"
)

// draftState says whether the target may have a part of the pending backup. Then its positions outlast a failure.
type draftState string

const (
	noDraft          draftState = ""
	draftRunning     draftState = "running"
	draftInterrupted draftState = "interrupted"
)

// endAttempt records that no backup is running.
func (r *record) endAttempt(mayContinue bool) {
	if mayContinue && r.Draft != noDraft {
		r.Draft = draftInterrupted
	} else {
		r.Pending, r.Draft = nil, noDraft
	}
}

var errDraftOutdated = fmt.Errorf("the target has no draft of a moment that the cluster still keeps: %w", scstore.ErrNotFound)

// resume completes an interrupted backup, if the log still keeps its moment and the target its packs. That backup has the
// time and the description of its moment, so another one has to follow for the changes since.
func (a *attempt) resume(ctx context.Context) error {
	if a.record.Draft == noDraft {
		return nil
	}
	soon, cancel := context.WithTimeoutCause(target.Urgent(ctx), archive.ReachTimeout, archive.ErrNoAnswer)
	defer cancel()
	draft, err := a.subject.place.Draft(soon, a.record.Series, a.damaged)
	if err != nil {
		return err
	}
	err = errDraftOutdated
	if draft != nil && a.isPending(draft) {
		a.pending.Store(new(a.record.Pending))
		err = a.complete(ctx, draft)
		a.pending.Store(nil)
	}
	if ctx.Err() == nil && (errors.Is(err, scstore.ErrCorrupt) || errors.Is(err, scstore.ErrNotFound) || errors.Is(err, scstore.ErrAbsent)) {
		a.job.Logger.Info("an interrupted backup begins again, but for its bases", "volume", a.subject.Name, "target", a.subject.target, "err", err)
		a.discardDraft(ctx)
		return nil
	}
	return err
}

// discardDraft deletes the packs of a backup that cannot be continued, because the target may not have room for two.
func (a *attempt) discardDraft(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, pruneTimeout)
	defer cancel()
	r := a.job.recordOf(a.subject)
	r.endAttempt(false)
	o := r.knowledge()
	o.KeepBases = true
	o.Drop = func([]archive.Backup) []archive.Backup { return nil }
	_, _ = a.subject.place.Prune(ctx, r.Series, o) // otherwise the next pruning deletes them, or reports why it cannot
}

// isPending reports whether a draft is of the moment that the log keeps. In a copy of this cluster the same positions may have
// other content, so the log has to know its attempt too.
func (a *attempt) isPending(d *archive.Draft) bool {
	r := &a.record
	sameDisks := slices.EqualFunc(d.Manifest.Disks, a.subject.IDs, func(disk archive.Disk, id scstore.VolumeID) bool {
		return disk.ID == id && disk.Position == r.Pending[id]
	})
	isNew := len(r.Anchors) == 0 || d.Backup.ClockMs > r.newest().Backup.ClockMs
	return sameDisks && isNew && a.job.keeps(a.subject, r.Pending) && r.owns(d.Backup) && (d.Parent == archive.Backup{} || r.anchors(d.Parent))
}

func (a *attempt) complete(ctx context.Context, draft *archive.Draft) (err error) {
	j, s := a.job, a.subject
	var parent *archive.Manifest
	var from positions
	if i := slices.IndexFunc(a.record.Anchors, func(each anchor) bool { return each.Backup == draft.Parent }); i >= 0 {
		from = a.record.Anchors[i].Positions
		if parent, err = a.load(ctx, a.record.Anchors[i]); err != nil {
			return err
		} else if parent == nil {
			return errDraftOutdated
		}
	}
	for _, id := range s.IDs {
		if err := j.Disks.Obtain(ctx, id, a.record.Pending[id]); err != nil {
			return err
		}
	}
	disks := &exports{state: j.state, subject: s}
	defer disks.close()
	if err := disks.open(draft.Manifest.Disks, a.record.Pending); err != nil {
		return err
	}
	inputs, err := disks.since(ctx, from)
	if err != nil {
		return err
	}
	a.options = archive.WriteOptions{Label: draft.Manifest.Label, Definition: draft.Manifest.Definition, AtMs: draft.Backup.AtMs, ClockMs: draft.Backup.ClockMs, Draft: draft}
	m, err := a.write(ctx, disks, parent, inputs)
	if err != nil {
		return err
	}
	// Without a fingerprint another backup follows, and without a lock that one renews the locks of the adopted packs.
	a.until = time.Time{}
	return a.finish(ctx, m, "", time.Now())
}
