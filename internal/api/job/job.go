// Package job keeps the long work of a host as people see it: who asked for what, how far it is,
// and what came of it. A job belongs to the host that carries it out. It goes on when its client
// goes away, and can be cancelled until it has passed the point of no return.
//
// The work itself gets a context. Through it, it says which phase begins (EnterPhase), and that it can no
// longer be cancelled (NoReturn). Both have no effect if the work is no job.
//
// A Registry keeps the jobs that run, and those that have ended, for a day and within limits. It
// writes them to a file, so that they are there after a restart.
package job

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"time"

	"scstore"
	"scstore/internal/base/wallclock"
)

// State is the state of a job.
type State string

// The states.
const (
	Running   State = "running"
	Done      State = "done"
	Failed    State = "failed"
	Cancelled State = "cancelled"
	Broken    State = "broken" // its host ended while it ran: what came of it is not known

	elsewhere State = "elsewhere" // another host carries it out, and lists it
)

// States has the states in which a job is listed.
var States = []State{Running, Done, Failed, Cancelled, Broken}

// Info describes a job.
type Info struct {
	ID       string `json:"id"`
	Kind     string `json:"kind"`            // "move", as in the command
	About    string `json:"about,omitempty"` // the name of a volume, an image or a VM
	Caller   string `json:"asker,omitempty"` // see package caller
	State    State  `json:"state"`
	NoReturn bool   `json:"no_return,omitempty"` // it can no longer be cancelled
	DryRun   bool   `json:"dry_run,omitempty"`   // it only reports what would happen

	Phases     []Phase    `json:"phases,omitempty"`  // the last one is the present one
	Waiting    string     `json:"waiting,omitempty"` // what it waits for: a leader, another host
	DoneBytes  int64      `json:"done_bytes"`        // of the phase
	TotalBytes int64      `json:"total_bytes"`       // of the phase; 0 if it is not known
	LeftMs     int64      `json:"left_ms,omitempty"` // until the bytes are done, at the rate so far
	BegunAt    time.Time  `json:"begun_at"`
	EndedAt    *time.Time `json:"ended_at,omitempty"`

	// Outcome is what End was given.
	Outcome json.RawMessage `json:"outcome,omitempty"`
}

// Phase is a part of a job.
type Phase struct {
	Name    string    `json:"name"`
	BegunAt time.Time `json:"begun_at"`
}

// Job is a job that this host has begun. Safe for concurrent use.
type Job struct {
	all    *Registry
	id     string
	cancel context.CancelCauseFunc
	ended  chan struct{} // closed at its end
	class  class

	// Guarded by all.mu.
	info  Info
	since time.Time // the beginning of the phase, with a monotonic reading
}

type key struct{}

// Of returns the job to which a context belongs, or nil.
func Of(ctx context.Context) *Job {
	j, _ := ctx.Value(key{}).(*Job)
	return j
}

// Step returns the context for one of several calls that make up a job. It ends with the job's context, but belongs to
// no job: another host that carries out the call lists a job of its own, and does not take this one over.
func Step(ctx context.Context) context.Context { return context.WithValue(ctx, key{}, (*Job)(nil)) }

// idBytes is the length of an id.
const idBytes = 10

// NewID returns a random id.
func NewID() string { return strings.ToLower(rand.Text()[:idBytes]) }

// checkID checks an id that a client has chosen. Errors: ErrInvalid.
func checkID(id string) error {
	if len(id) != idBytes || strings.Trim(id, "abcdefghijklmnopqrstuvwxyz234567") != "" {
		return fmt.Errorf("%.20q is not the id of a job: %w", id, scstore.ErrInvalid)
	}
	return nil
}

// MarkDryRun records that the job of a context changes nothing.
func MarkDryRun(ctx context.Context) {
	if j := Of(ctx); j != nil {
		j.change(func(i *Info) { i.DryRun = true })
	}
}

// IsDryRun reports whether the job was marked as one.
func (j *Job) IsDryRun() bool {
	j.all.mu.Lock()
	defer j.all.mu.Unlock()
	return j.info.DryRun
}

// ID returns the job's id.
func (j *Job) ID() string { return j.id }

// Is reports whether the job has a kind and a subject. It is false for nil.
func (j *Job) Is(kind, about string) bool {
	if j == nil {
		return false
	}
	j.all.mu.Lock()
	defer j.all.mu.Unlock()
	return j.info.Kind == kind && j.info.About == about
}

// change changes the description, unless the job has ended.
func (j *Job) change(f func(i *Info)) {
	j.all.mu.Lock()
	defer j.all.mu.Unlock()
	if j.info.State == Running {
		f(&j.info)
	}
}

// Progress reports how many bytes of the phase are done.
func (j *Job) Progress(done, total int64) {
	j.change(func(i *Info) { i.DoneBytes, i.TotalBytes, i.Waiting = done, total, "" })
}

// Waiting reports what the job waits for.
func (j *Job) Waiting(what string) { j.change(func(i *Info) { i.Waiting = what }) }

// EnterPhase reports that the next part of the work begins.
func EnterPhase(ctx context.Context, name string) {
	j := Of(ctx)
	if j == nil {
		return
	}
	j.change(func(i *Info) {
		i.DoneBytes, i.TotalBytes, i.Waiting, j.since = 0, 0, "", time.Now()
		if len(i.Phases) < MaxPhases {
			i.Phases = append(i.Phases, Phase{Name: name, BegunAt: wallclock.Now().UTC()})
		}
	})
}

// OrCancellation returns the error of a job's work, or the cancellation if that came before the point of no return. It is for
// work that leaves nothing undecided until that point, and whose connections a cancellation breaks with errors of their own.
func OrCancellation(ctx context.Context, err error) error {
	j := Of(ctx)
	why, isCancelled := errors.AsType[*cancelled](context.Cause(ctx))
	if err == nil || j == nil || !isCancelled {
		return err
	}
	j.all.mu.Lock()
	defer j.all.mu.Unlock()
	if j.info.NoReturn {
		return err
	}
	return why
}

// NoReturn reports that the work has passed the point of no return: Cancel refuses from now on.
func NoReturn(ctx context.Context) {
	if j := Of(ctx); j != nil {
		j.change(func(i *Info) { i.NoReturn = true })
	}
}
