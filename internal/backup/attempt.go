package backup

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/backup/archive"
	"scstore/internal/backup/target"
	"scstore/internal/base/failpoint"
	"scstore/internal/base/retry"
	"scstore/internal/storage/replica"
)

const (
	// patientAttempts is how often a backup waits for the content of the last one, before it sends everything instead.
	patientAttempts = 12
	watchInterval   = 500 * time.Millisecond
)

// attempt is one backup. Its steps, and what a crash after each leaves:
//
//	resume   completes an interrupted backup                 as after write, commit or finish
//	reach    reads the newest manifest                       nothing
//	seal     records the pending positions                   positions, which the next attempt replaces
//	write    records the attempt, and stores the packs       a draft, or packs that the next pruning deletes
//	commit   stores the manifest, and confirms the backup    a sound backup, from whose parent the next one continues
//	finish   records the backup as the newest
type attempt struct {
	job     *job
	subject *subject
	gauge   *gauge
	patient bool

	record        record
	damaged       []string
	damageVersion uint64
	advanced      bool      // it has left a new draft
	until         time.Time // of the Object Lock
	pending       atomic.Pointer[positions]
	options       archive.WriteOptions
	outcome       api.BackupOutcome
	// fruitless are sessions that have left nothing at the target. The record forgets them, or a day of failures would
	// displace the others.
	fruitless []archive.Session
}

var errRelocated = fmt.Errorf("its target has got another location meanwhile: %w", scstore.ErrBusy)

// watch records when the backup becomes late. It returns when the backup has to end, so that it never holds up a move,
// a removal or a guest that needs space.
func (a *attempt) watch(ctx context.Context) error {
	j, was := a.job, a.subject
	for sleep(ctx, watchInterval) {
		s, ok := j.subjectAt(j.key)
		switch pending := a.pending.Load(); {
		case !ok || !s.InUse() || s.Owner != j.Here:
			return fmt.Errorf("it was moved or removed meanwhile: %w", scstore.ErrBusy)
		case s.place == nil || s.place.ID != was.place.ID || was.policy.exists() && !s.policy.exists():
			return fmt.Errorf("its policy or its target was removed meanwhile: %w", scstore.ErrNotFound)
		case !s.place.sameLocation(was.place.targetRecord):
			return errRelocated
		case s.place.ReadOnly:
			return target.ErrReadOnly
		case pending != nil && !j.keeps(was, *pending):
			return fmt.Errorf("a host has needed the space of the moment that was being sent: %w", scstore.ErrNoSpace)
		}
		if late := j.lateness(s.policy); late != "" {
			_ = j.update(ctx, was, nil, func(r *record) { r.Late = late }) // otherwise the next round does it
		}
	}
	return nil
}

func (a *attempt) run(ctx context.Context) error {
	j, s := a.job, a.subject
	a.record = j.recordOf(s)
	lane := s.place.later
	if len(a.record.Anchors) == 0 || !j.keeps(s, a.record.newest().Positions) {
		lane = s.place.first
	}
	if len(lane) == cap(lane) {
		retry.Tell(ctx, "other backups of its host")
	}
	if err := lane.take(ctx); err != nil {
		return err
	}
	defer lane.end()
	a.readLog()
	if err := a.resume(ctx); err != nil {
		return err
	}
	a.readLog()
	changed := len(a.damaged) > 0 || j.changed(s, &a.record)
	newest := j.written
	if last := a.record.newest(); !changed || !j.hasWritten(last.Backup) || j.lockDue(s, last) {
		var err error
		if newest, err = a.reach(ctx); err != nil {
			return err
		}
	}
	if newest != nil && !changed && len(j.damagedAmong(newest.BaseIDs())) == 0 {
		a.outcome = api.BackupOutcome{Backup: describeBackup(s.target, newest.Label, newest.Backup), Unchanged: true}
		return nil
	}
	return a.sealAndSend(ctx, newest)
}

func (a *attempt) readLog() {
	a.record = a.job.recordOf(a.subject)
	a.damaged, a.damageVersion = a.job.damageOf(&a.record)
	a.until = a.job.lockedUntil(a.subject)
}

// reach returns the newest backup; nil if there is none that can be read. It comes first unless the last attempt has succeeded, so
// that nothing is sealed again and again for a target that is down.
func (a *attempt) reach(ctx context.Context) (*archive.Manifest, error) {
	if len(a.record.Anchors) > 0 {
		return a.load(ctx, a.record.newest())
	}
	ctx, cancel := context.WithTimeoutCause(ctx, archive.ReachTimeout, archive.ErrNoAnswer)
	defer cancel()
	return nil, a.subject.place.Check(ctx)
}

// load reads the manifest of an anchor, and renews the locks of what a child would inherit. It returns nil for a damaged one.
func (a *attempt) load(ctx context.Context, from anchor) (*archive.Manifest, error) {
	s := a.subject
	soon, cancel := context.WithTimeoutCause(target.Urgent(ctx), archive.ReachTimeout, archive.ErrNoAnswer)
	defer cancel()
	m, err := s.place.Manifest(soon, from.Backup)
	if err == nil && a.until.UnixMilli() > from.lockEndMs(s.place) {
		if err = s.place.Lock(ctx, m, a.until); err == nil {
			err = a.job.update(ctx, s, nil, func(r *record) {
				if r.newest().Backup == from.Backup {
					r.Anchors[0].LockedUntilMs, r.Anchors[0].Moves = a.until.UnixMilli(), s.place.Moves
				}
			})
		}
	}
	if a.isDamage(ctx, err) {
		return nil, nil
	}
	return m, err
}

// isDamage reports whether an error is damage at the target, and makes that an event.
func (a *attempt) isDamage(ctx context.Context, err error) bool {
	damage, is := errors.AsType[*archive.DamageError](err)
	if is {
		a.job.Tell(ctx, api.Event{Kind: api.EventBackup, Subject: a.subject.Name, Text: a.subject.sentence(damage.Error() + ", so the next one does not build on the last")})
	}
	return is
}

// hasWritten reports whether a backup is that of the last attempt. The caller has the turn.
func (j *job) hasWritten(b archive.Backup) bool { return j.written != nil && j.written.Backup == b }

// lockedUntil returns the end of the Object Lock for what is stored now; zero without a lock.
func (j *job) lockedUntil(s *subject) time.Time {
	return archive.LockedUntil(j.History.Now(), milliseconds(s.place.LockMs))
}

func (j *job) lockDue(s *subject, newest anchor) bool {
	return j.lockedUntil(s).UnixMilli() > newest.lockEndMs(s.place)
}

// seal makes the log keep the present moment of the subject, and returns its time.
func (a *attempt) seal(ctx context.Context) (at time.Time, err error) {
	j, s, pending := a.job, a.subject, positions{}
	keep := func(moment replica.Recording) error {
		for _, v := range moment.Volumes {
			pending[v.ID] = v.Position
		}
		at = moment.At
		return j.update(ctx, s, &moment, func(r *record) {
			r.Pending, a.record.Series = pending, r.Series
			if last := r.newest().Backup; j.hasWritten(last) { // this usually saves write a proposal
				r.noteAttempt(session{ID: last.ID}.next())
			}
		})
	}
	if len(s.IDs) == 0 {
		err = keep(replica.Recording{At: j.wallClock()})
	} else if err = j.History.Seal(ctx, &s.Family, keep); err == nil && !j.keeps(s, pending) {
		err = fmt.Errorf("its last writes are not committed yet: %w", scstore.ErrBusy)
	}
	if err == nil {
		a.pending.Store(&pending)
	}
	return at, err
}

func (a *attempt) sealAndSend(ctx context.Context, newest *archive.Manifest) error {
	j, s, sealedAt := a.job, a.subject, time.Now()
	at, err := a.seal(ctx)
	if err != nil {
		return err
	}
	d, err := j.describe(s)
	if err != nil {
		return err
	}
	atMs := at.UnixMilli() + 1 // rounded up, so that it has no write from after its time
	a.options = archive.WriteOptions{
		Label: d.Label, Definition: json.RawMessage(encode(d.Definition)), AtMs: atMs, ClockMs: nextClock(a.record.newest().Backup, atMs, sealedAt.Sub(j.seenAt), s.policy),
	}
	disks := &exports{state: j.state, subject: s}
	defer disks.close()
	if err := disks.open(d.Disks, *a.pending.Load()); err != nil {
		return err
	}
	m, err := a.send(ctx, disks, newest)
	if err != nil {
		return err
	}
	failpoint.Hit("backup:committed")
	return a.finish(ctx, m, d.fingerprint(), sealedAt)
}

// send writes the backup as a child of the newest anchor that can be continued, or else as a whole.
func (a *attempt) send(ctx context.Context, disks *exports, newest *archive.Manifest) (*archive.Manifest, error) {
	for i, from := range a.record.Anchors {
		if !a.job.keeps(a.subject, from.Positions) || i > 0 && len(a.damaged) > 0 {
			continue
		}
		inputs, err := disks.since(ctx, from.Positions)
		if err != nil && a.patient && disks.mayArrive(from.Positions) {
			return nil, fmt.Errorf("%v: %w", err, scstore.ErrBusy)
		} else if err != nil {
			continue
		}
		parent := newest
		if i > 0 {
			if parent, err = a.load(ctx, from); err != nil {
				return nil, err
			}
		}
		if parent != nil {
			if m, err := a.write(ctx, disks, parent, inputs); ctx.Err() != nil || !a.isDamage(ctx, err) {
				return m, err
			}
			break
		}
	}
	inputs, err := disks.since(ctx, nil)
	if err != nil {
		return nil, err
	}
	return a.write(ctx, disks, nil, inputs)
}

// writeOptions adds to the options of the moment those of one try to send it.
func (a *attempt) writeOptions(parent *archive.Manifest) archive.WriteOptions {
	j, s, o := a.job, a.subject, a.options
	now := j.recordOf(s)
	o.Series, o.Parent, o.Progress = a.record.Series, parent, a.gauge.set
	o.SameSession = parent != nil && o.Draft == nil && j.hasWritten(parent.Backup)
	o.Lineage = &archive.Lineage{Follows: now.follows(), Host: j.Log.HostName(j.Here), Origin: j.descentOf(s.key().first).Origin}
	j.view(meta.GroupNamespace, func(names *meta.State) { o.Lineage.LogIndex = names.Applied() })
	o.Damaged, o.DamagedBases = a.damaged, j.damagedBases()
	o.LockedUntil = func() time.Time { return j.lockedUntil(s) }
	o.Drafting = func(ctx context.Context) error {
		return j.update(ctx, s, nil, func(r *record) { r.Draft = draftRunning })
	}
	return o
}

func (a *attempt) write(ctx context.Context, disks *exports, parent *archive.Manifest, inputs []archive.Input) (*archive.Manifest, error) {
	j, o := a.job, a.writeOptions(parent)
	j.written = nil
	w := a.subject.place.NewWriter(o)
	if err := j.update(ctx, a.subject, nil, func(r *record) { r.noteAttempt(w.ID()) }); err != nil {
		return nil, err
	}
	failpoint.Hit("backup:sealed")
	var m *archive.Manifest
	err := w.Write(ctx, inputs)
	if err == nil {
		failpoint.Hit("backup:written")
		m, err = w.Commit(ctx)
	}
	if err != nil && ctx.Err() != nil { // a guest may be waiting for the space, and the target may be slow to delete
		disks.close()
	}
	if err != nil && w.Abandon(ctx) && !o.SameSession {
		a.fruitless = append(a.fruitless, w.ID().Session)
	}
	read, sent := w.Bytes()
	a.outcome.ReadBytes += read
	a.outcome.SentBytes += sent
	a.advanced = w.Advanced()
	return m, err
}

// finish records a backup as the newest. It has replaced the damage that the attempt has known.
func (a *attempt) finish(ctx context.Context, m *archive.Manifest, fingerprint string, sealedAt time.Time) error {
	j, s, bases := a.job, a.subject, m.BaseIDs()
	if now := j.targets.all()[s.target]; now != nil && !now.sameLocation(s.place.targetRecord) {
		return errRelocated
	}
	made := anchor{m.Backup, *a.pending.Load(), max(a.until.UnixMilli(), 0), s.place.Moves}
	a.outcome.Backup = describeBackup(s.target, m.Label, m.Backup)
	if err := j.update(ctx, s, nil, func(r *record) {
		if len(a.damaged) > 0 {
			r.Anchors = nil
		}
		r.Series, r.Anchors = m.Backup.Series, j.usefulAnchors(s, slices.Insert(r.Anchors, 0, made))
		r.Kind, r.Fingerprint, r.Bases = m.Kind, fingerprint, bases[:min(len(bases), archive.MaxBases)]
		r.VM = s.vmID()
		r.SparedBeforeMs = min(r.SparedBeforeMs, m.Backup.ClockMs) // the clock goes back when the newest backups are deleted
		r.noteSession(session{m.Backup.ID, true})
		r.endAttempt(false)
	}); err != nil {
		return err
	}
	j.written, j.seenAt = m, sealedAt
	return putEntry[[]string](ctx, j.state, damageKey+m.Backup.Series.String(), a.damageVersion, nil)
}
