package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"scstore"
	"scstore/internal/api"
	"scstore/internal/api/caller"
	jobs "scstore/internal/api/job"
	"scstore/internal/base/retry"
	"scstore/internal/control"
	"scstore/internal/control/family"
)

// requestedAtOnce limits the backups of one request that run or wait at their hosts.
const requestedAtOnce = 8

// Trigger makes backups on request.
type Trigger struct {
	*state
	follower *Follower
}

// BackUp is that of api.Backups.
func (t *Trigger) BackUp(ctx context.Context, req api.BackUp, progress func(done, total int64)) (out api.BackupReport, err error) {
	ctx = retry.Ensure(ctx)
	subjects, err := t.requested(ctx, req)
	if err != nil {
		return out, fmt.Errorf("back up %q: %w", cmp.Or(req.Name, "/"), err)
	}
	out.Backups = make([]api.BackupOutcome, len(subjects))
	var all errgroup.Group
	all.SetLimit(requestedAtOnce)
	sum := progressSum{tell: progress}
	for i, s := range subjects {
		all.Go(func() (err error) {
			if out.Backups[i], err = t.atOwner(retry.Begin(ctx, 0, func(what string) { retry.Tell(ctx, what) }), &s, sum.part()); err != nil {
				t.Logger.Warn("a requested backup has failed", "volume", s.Name, "target", s.target, "err", err)
				out.Backups[i] = api.BackupOutcome{Name: s.Name, Kind: api.BackupKind(s.kind()), Target: s.target, Failure: err.Error()}
			} else if bypass, has := t.bypassOf(&s); has {
				out.Backups[i].Failure = bypass.String()
			}
			return err
		})
	}
	err = all.Wait()
	if _, passedOn := caller.Host(ctx); passedOn {
		return out, err
	} else if err != nil && len(subjects) == 1 {
		return api.BackupReport{}, fmt.Errorf("back up %s to target %s: %w", subjects[0].title(), subjects[0].target, err)
	}
	return out, context.Cause(ctx)
}

// requested returns the subjects of a request, by name. Errors: ErrNotFound, also if there are none; ErrInvalid, ErrDenied.
func (t *Trigger) requested(ctx context.Context, req api.BackUp) (list []subject, err error) {
	if err := control.CatchUp(ctx, t.Log); err != nil {
		return nil, err
	} else if _, err := t.targets.chosen(req.Target); err != nil {
		return nil, err
	}
	families, err := t.chosenFamilies(ctx, req)
	if err != nil {
		return nil, err
	} else if len(families) == 0 {
		return nil, fmt.Errorf("the folder has no volume and no VM: %w", scstore.ErrNotFound)
	}
	slices.SortFunc(families, func(a, b family.Family) int { return strings.Compare(a.Name, b.Name) })
	for _, f := range families {
		if req.Target != "" {
			list = append(list, t.subjectOf(f, req.Target))
		} else {
			list = append(list, slices.DeleteFunc(t.subjectsOf(f), func(s subject) bool { return !s.policy.exists() })...)
		}
	}
	if len(list) == 0 {
		return nil, scstore.Hint(fmt.Errorf("no backup policy applies to it: %w", scstore.ErrNotFound), "set a policy with scstore backup set, or choose a target: scstore backup now NAME --to TARGET")
	}
	return list, nil
}

func (t *Trigger) chosenFamilies(ctx context.Context, req api.BackUp) (list []family.Family, err error) {
	name := cmp.Or(req.Name, "/")
	if name == "/" {
		list = append(list, t.settingsFamily())
	} else if req.Settings {
		return nil, fmt.Errorf("the settings are those of the whole cluster, and have no name: %w", scstore.ErrInvalid)
	}
	h, err := t.holderOf(ctx, name, req.Of)
	if err != nil || req.Settings {
		return list, err
	} else if !h.IsFolder() {
		f, err := t.families.Named(name, req.Of)
		return []family.Family{f.Family}, err
	}
	for _, f := range t.families.With(family.Every) {
		if h.Covers(&f) {
			if list, err = append(list, f), needFamily(ctx, &f); err != nil {
				return nil, err
			}
		}
	}
	return list, nil
}

// atOwner makes a backup at the host that owns its subject. It waits for a move to end.
func (t *Trigger) atOwner(ctx context.Context, of *subject, progress func(done, total int64)) (out api.BackupOutcome, err error) {
	_, passedOn := caller.Host(ctx)
	busy := func(err error) bool { return errors.Is(err, scstore.ErrBusy) && !passedOn }
	key, what := of.key(), "the end of a restore, a move or a rollback of "+of.title()
	err = retry.Work(ctx, retry.For{What: what, Err: scstore.ErrBusy}, busy, func(ctx context.Context) error {
		s, err := t.current(key)
		if err == nil && (s.Owner == t.Here || passedOn) {
			out, err = t.here(ctx, key, progress)
		} else if err == nil {
			out, err = t.there(ctx, &s, progress)
		}
		return err
	})
	return out, err
}

func (t *Trigger) current(key jobKey) (subject, error) {
	s, ok := t.subjectAt(key)
	if !ok || !s.InUse() || s.place == nil {
		return s, fmt.Errorf("it or its target was removed: %w", scstore.ErrNotFound)
	}
	_, err := t.targets.writable(s.target)
	return s, err
}

func (t *Trigger) there(ctx context.Context, s *subject, progress func(done, total int64)) (out api.BackupOutcome, err error) {
	owner, err := t.client(ctx, s.Owner)
	if err != nil {
		return out, err
	}
	req := api.BackUp{Settings: true, Target: s.target}
	if len(s.IDs) > 0 {
		req = api.BackUp{Name: s.Name, Of: api.Subject(s.kind()), Target: s.target}
	}
	// One request may ask a host for several backups, and for the same one again, so each is a job of its own there.
	report, err := owner.BackUp(jobs.Step(ctx), req, progress)
	if err != nil {
		return out, err
	}
	return report.Backups[0], nil
}

func (t *Trigger) here(ctx context.Context, key jobKey, progress func(done, total int64)) (out api.BackupOutcome, err error) {
	j, release := t.follower.jobOf(key)
	defer release()
	if err := j.awaitTurn(ctx, progress); err != nil {
		return out, err
	}
	defer j.turn.end()
	s, err := t.current(key)
	if err != nil {
		return out, err
	} else if s.Owner != t.Here {
		return out, fmt.Errorf("another host has become its owner: %w", scstore.ErrBusy)
	}
	return j.backUp(ctx, &s, progress)
}

// awaitTurn takes the turn, and meanwhile reports the progress of the backup that has it.
func (j *job) awaitTurn(ctx context.Context, progress func(done, total int64)) error {
	for {
		select {
		case j.turn <- struct{}{}:
			return nil
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-time.After(tickInterval):
		}
		if _, p, _ := j.activity(); p != nil {
			progress(p.DoneBytes, p.TotalBytes)
		}
	}
}

// progressSum adds up the progress of several transfers.
type progressSum struct {
	tell func(done, total int64) // may be nil

	mu          sync.Mutex
	done, total int64
}

func (p *progressSum) part() func(done, total int64) {
	var lastDone, lastTotal int64
	return func(done, total int64) {
		p.mu.Lock()
		defer p.mu.Unlock()
		p.done, p.total, lastDone, lastTotal = p.done+done-lastDone, p.total+total-lastTotal, done, total
		if p.tell != nil {
			p.tell(p.done, p.total)
		}
	}
}
