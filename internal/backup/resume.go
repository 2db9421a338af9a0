package backup

import (
	"context"
	"errors"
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

// resume completes an interrupted backup, if the log still keeps its moment and the target its packs. That backup has the
// time and the description of its moment, so another one has to follow for the changes since.
func (a *attempt) resume(ctx context.Context) error {
	if a.record.Draft == noDraft || !a.job.keeps(a.subject, a.record.Pending) {
		return nil
	}
	soon, cancel := context.WithTimeoutCause(target.Urgent(ctx), archive.ReachTimeout, archive.ErrNoAnswer)
	defer cancel()
	draft, err := a.subject.place.Draft(soon, a.record.Series, a.damaged)
	if err != nil || draft == nil || !a.isPending(draft) {
		return err
	}
	a.pending.Store(new(a.record.Pending))
	err = a.complete(ctx, draft)
	a.pending.Store(nil)
	if ctx.Err() == nil && (errors.Is(err, scstore.ErrCorrupt) || errors.Is(err, scstore.ErrNotFound) || errors.Is(err, scstore.ErrAbsent)) {
		a.job.Logger.Warn("an interrupted backup cannot be continued, and begins again", "volume", a.subject.Name, "target", a.subject.target, "err", err)
		return nil
	}
	return err
}

// isPending reports whether a draft is of the moment that the log keeps. In a copy of this cluster the same positions may have
// other content, so the log has to know its attempt too.
func (a *attempt) isPending(d *archive.Draft) bool {
	r := &a.record
	sameDisks := slices.EqualFunc(d.Manifest.Disks, a.subject.IDs, func(disk archive.Disk, id scstore.VolumeID) bool {
		return disk.ID == id && disk.Position == r.Pending[id]
	})
	isNew := len(r.Anchors) == 0 || d.Backup.ClockMs > r.newest().Backup.ClockMs
	return sameDisks && isNew && r.owns(d.Backup) && (d.Parent == archive.Backup{} || r.anchors(d.Parent))
}

func (a *attempt) complete(ctx context.Context, draft *archive.Draft) (err error) {
	j, s := a.job, a.subject
	var parent *archive.Manifest
	var from positions
	if i := slices.IndexFunc(a.record.Anchors, func(each anchor) bool { return each.Backup == draft.Parent }); i >= 0 {
		from = a.record.Anchors[i].Positions
		if parent, err = a.load(ctx, a.record.Anchors[i]); parent == nil || err != nil {
			return err
		}
	}
	for _, id := range s.IDs {
		if err := j.Disks.Obtain(ctx, id, a.record.Pending[id]); err != nil {
			return err
		}
	}
	disks := &exports{state: j.state, subject: s, inUse: &j.reading}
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
