package job

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"

	"scstore"
	"scstore/internal/api/caller"
	"scstore/internal/base/wallclock"
)

// The limits of a host's jobs.
const (
	MaxRunning       = 128            // at the same time; more are refused with ErrBusy
	MaxBackground    = 256            // the same for background jobs, which do not count for MaxRunning
	MaxEnded         = 1000           // that are kept; then the oldest ones go
	MaxKept          = 24 * time.Hour // how long one is kept after its end
	MaxOutcomeBytes  = 1 << 20        // of a job; a larger outcome is not kept
	MaxOutcomesBytes = 8 << 20        // of all jobs that are kept; then the oldest ones go
	MaxPhases        = 32             // of a job; later ones are not listed
	maxAboutBytes    = 1280           // the longest name, with that of a snapshot
)

// class says against which limit a running job counts.
type class struct{ background bool }

func (c class) limit() int {
	if c.background {
		return MaxBackground
	}
	return MaxRunning
}

// Registry keeps the jobs of a host. Safe for concurrent use.
type Registry struct {
	log  *slog.Logger
	file file

	mu   sync.Mutex
	jobs []*Job // in the order in which they began
}

// NewRegistry returns a registry that keeps its jobs in a file, and reads those that are there. If
// path is empty, it keeps them in memory only. A file that cannot be read or written is only logged.
func NewRegistry(path string, log *slog.Logger) *Registry {
	r := &Registry{log: log, file: file{path: path}}
	ended := make(chan struct{})
	close(ended)
	list, err := r.file.read()
	if err != nil {
		log.Warn("earlier jobs are not known", "path", path, "err", err)
	}
	for _, i := range list {
		if i.EndedAt == nil {
			i.State, i.Waiting, i.EndedAt = Broken, "", new(wallclock.Now().UTC())
		}
		r.jobs = append(r.jobs, &Job{all: r, id: i.ID, info: i, ended: ended})
	}
	r.forgetLocked()
	if len(list) > 0 {
		r.logged(r.file.replaceLocked(r.all()))
	}
	return r
}

// save keeps the present state of a job over a restart.
func (r *Registry) save(j *Job) {
	r.mu.Lock()
	i := j.info
	r.mu.Unlock()
	r.logged(r.file.add(i, r.all))
}

// logged logs an error of the file: the jobs themselves go on.
func (r *Registry) logged(err error) {
	if err != nil {
		r.log.Warn("jobs are not kept over a restart", "path", r.file.path, "err", err)
	}
}

// Begin begins a job. id is what the client has chosen, or empty. The work gets the returned context,
// which ends with ctx, and when the job is cancelled. The caller must call End. Errors: ErrBusy;
// ErrExists and ErrInvalid for the id.
func (r *Registry) Begin(ctx context.Context, id, kind, about string) (context.Context, *Job, error) {
	return r.begin(ctx, class{}, id, kind, about)
}

// BeginBackground is Begin for a job whose client does not wait for it, and so can ask for many in a moment. They have
// a limit of their own, so that they never keep a host from moving its VMs away.
func (r *Registry) BeginBackground(ctx context.Context, kind, about string) (context.Context, *Job, error) {
	return r.begin(ctx, class{background: true}, "", kind, about)
}

func (r *Registry) begin(ctx context.Context, c class, id, kind, about string) (context.Context, *Job, error) {
	if id == "" {
		id = NewID()
	} else if err := checkID(id); err != nil {
		return nil, nil, err
	}
	about = strings.ToValidUTF8(about[:min(len(about), maxAboutBytes)], "")
	ctx, cancel := context.WithCancelCause(ctx)
	j := &Job{all: r, id: id, class: c, cancel: cancel, ended: make(chan struct{}), since: time.Now()}
	j.info = Info{ID: id, Kind: kind, About: about, Caller: caller.Of(ctx), State: Running, BegunAt: wallclock.Now().UTC()}
	if err := r.add(j); err != nil {
		cancel(err)
		return nil, nil, err
	}
	r.save(j)
	return context.WithValue(ctx, key{}, j), j, nil
}

// add adds a job that begins.
func (r *Registry) add(j *Job) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	running := 0
	for _, other := range r.jobs {
		if other.id == j.id {
			return fmt.Errorf("job %s: %w", j.id, scstore.ErrExists)
		}
		if other.info.EndedAt == nil && other.class == j.class {
			running++
		}
	}
	if running >= j.class.limit() {
		return scstore.Hint(fmt.Errorf("%d jobs are already running: %w", running, scstore.ErrBusy), "wait for a job to finish: scstore job ls")
	}
	r.forgetLocked()
	r.jobs = append(r.jobs, j)
	return nil
}

// Elsewhere reports whether another host carries out the job and lists it, under the same id. This
// host then only waits for it, and forgets it at its end.
func (j *Job) Elsewhere(yes bool) {
	j.all.mu.Lock()
	j.info.State = Running
	if yes {
		j.info.State = elsewhere
	}
	j.all.mu.Unlock()
	j.all.save(j)
}

// Discard ends a job whose work has not begun, and forgets it.
func (j *Job) Discard() {
	j.Elsewhere(true)
	j.End(Cancelled, nil)
}

// Stop ends the context of the job's work.
func (j *Job) Stop(why error) { j.cancel(why) }

// End ends a job and keeps its outcome, unless that has more than MaxOutcomeBytes. Only the first
// call has an effect. It reports whether it ended a job that this host lists.
func (j *Job) End(s State, outcome json.RawMessage) bool {
	first, listed := j.finish(s, outcome)
	if !first {
		return false
	}
	j.all.save(j)
	j.cancel(nil)
	close(j.ended)
	return listed
}

func (j *Job) finish(s State, outcome json.RawMessage) (first, listed bool) {
	j.all.mu.Lock()
	defer j.all.mu.Unlock()
	i := &j.info
	if i.EndedAt != nil {
		return false, false
	}
	i.Waiting, i.EndedAt = "", new(wallclock.Now().UTC())
	if i.State == Running {
		i.State = s
	}
	if len(outcome) <= MaxOutcomeBytes {
		i.Outcome = outcome
	}
	j.all.forgetLocked()
	return true, i.State != elsewhere
}

// forgetLocked removes jobs beyond the limits. Precondition: mu is held.
func (r *Registry) forgetLocked() {
	now := wallclock.Now()
	ended, bytes := 0, 0
	for n, j := range slices.Backward(r.jobs) {
		i := &j.info
		if i.EndedAt == nil {
			continue
		}
		ended++
		bytes += len(i.Outcome)
		if i.State == elsewhere || ended > MaxEnded || bytes > MaxOutcomesBytes || now.Sub(*i.EndedAt) > MaxKept {
			r.jobs = slices.Delete(r.jobs, n, n+1)
		}
	}
}

// List returns the jobs in the order in which they began, without the results of those that are done.
func (r *Registry) List() []Info {
	list := r.all()
	for n := range list {
		if list[n].State == Done {
			list[n].Outcome = nil
		}
	}
	return slices.DeleteFunc(list, func(i Info) bool { return i.State == elsewhere })
}

// Unfinished returns the ids of the jobs that have not ended, also of those that another host carries out.
func (r *Registry) Unfinished() (ids []string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, j := range r.jobs {
		if j.info.EndedAt == nil {
			ids = append(ids, j.id)
		}
	}
	return ids
}

// all returns all jobs.
func (r *Registry) all() (list []Info) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.forgetLocked()
	for _, j := range r.jobs {
		list = append(list, j.describeLocked())
	}
	return list
}

// describeLocked returns the description with the time that is left. Precondition: all.mu is held.
func (j *Job) describeLocked() Info {
	i := j.info
	if i.EndedAt == nil && i.DoneBytes > 0 {
		i.LeftMs = int64(float64(time.Since(j.since).Milliseconds()) * float64(i.TotalBytes-i.DoneBytes) / float64(i.DoneBytes))
	}
	return i
}

// find returns a job that this host lists. Errors: ErrNotFound.
func (r *Registry) find(id string) (*Job, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, j := range r.jobs {
		if j.id == id && j.info.State != elsewhere {
			return j, nil
		}
	}
	return nil, NotFound(id)
}

// NotFound returns the error for an unknown id.
func NotFound(id string) error {
	return scstore.Hint(fmt.Errorf("job %.20q: %w", id, scstore.ErrNotFound), "list the jobs with scstore job ls; finished jobs are kept for a day")
}

// Wait returns a job once it has ended, or as it is when ctx ends. Errors: ErrNotFound.
func (r *Registry) Wait(ctx context.Context, id string) (Info, error) {
	j, err := r.find(id)
	if err != nil {
		return Info{}, err
	}
	select {
	case <-j.ended:
	case <-ctx.Done():
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if j.info.State == elsewhere {
		return Info{}, NotFound(id)
	}
	return j.describeLocked(), nil
}

// cancelled is the cause of a context whose job was cancelled.
type cancelled struct{ by string }

// Error says who cancelled it, if that is known.
func (c *cancelled) Error() string {
	if c.by == "" {
		return "it was cancelled"
	}
	return "it was cancelled by " + c.by
}

// Is makes it a context.Canceled.
func (*cancelled) Is(err error) bool { return errors.Is(err, context.Canceled) }

// Cancel asks the work of a job to end, and returns the job as it is. It has no effect on one that
// has ended. Errors: ErrNotFound; ErrBusy if the job has passed the point of no return.
func (r *Registry) Cancel(ctx context.Context, id string) (Info, error) {
	j, err := r.find(id)
	if err != nil {
		return Info{}, err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	switch {
	case j.info.EndedAt != nil:
	case j.info.NoReturn:
		return Info{}, scstore.Hint(fmt.Errorf("job %s has passed the point of no return: %w", id, scstore.ErrBusy), "wait for the job to finish with scstore job wait")
	default:
		j.cancel(&cancelled{caller.Of(ctx)})
	}
	return j.describeLocked(), nil
}
