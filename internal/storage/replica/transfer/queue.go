package transfer

import (
	"container/heap"
	"context"
	"sync"
	"time"

	"scstore"
)

// Kind is a kind of work in the background. A volume has at most one job of each kind.
type Kind uint8

// The kinds.
const (
	KindJump     Kind = iota // brings a copy or a map to its next position
	KindFill                 // fetches the missing blocks of a map: all of them, or those that were read before
	KindBackfill             // fetches snapshots that are older than the copy
	KindPrefetch             // fetches the blocks that a guest will probably read next
	KindRebuild              // is the first jump of a copy whose volume has been in use for a while
	kinds
)

// How many jobs of each kind run at the same time. The limits are separate because a fill can take hours, and must
// not keep the copies of other volumes from following.
const (
	MaxJumps      = 4
	MaxFills      = 4
	MaxBackfills  = 2
	MaxPrefetches = 16
	MaxRebuilds   = 4
)

var limits = [kinds]int{MaxJumps, MaxFills, MaxBackfills, MaxPrefetches, MaxRebuilds}

// headStart is how much earlier a job counts as submitted for each step of its priority. So a higher priority goes
// first, and yet a job of the lowest one does not wait for ever. Rebuilds go strictly by priority, because they come to an end.
const headStart = 2 * time.Second

// Job is work in the background for one volume.
type Job struct {
	Volume   scstore.VolumeID
	Kind     Kind
	Priority int // higher goes first
	// Run may be called long after Submit, so it has to check that there is still something to do.
	Run func(ctx context.Context)
}

type jobKey struct {
	volume scstore.VolumeID
	kind   Kind
}

// queued is a job that waits or runs.
type queued struct {
	Job
	submitted time.Duration
	index     int // in its line; -1 while it runs
}

// line is a heap of the waiting jobs of one kind.
type line []*queued

func (l line) Len() int { return len(l) }

func (l line) Less(i, j int) bool {
	if l[i].Kind == KindRebuild && l[i].Priority != l[j].Priority {
		return l[i].Priority > l[j].Priority
	}
	return l[i].submitted-time.Duration(l[i].Priority)*headStart < l[j].submitted-time.Duration(l[j].Priority)*headStart
}

func (l line) Swap(i, j int) {
	l[i], l[j] = l[j], l[i]
	l[i].index, l[j].index = i, j
}

func (l *line) Push(x any) {
	q := x.(*queued)
	q.index, *l = len(*l), append(*l, q)
}

func (l *line) Pop() any {
	last := len(*l) - 1
	q := (*l)[last]
	q.index, (*l)[last], *l = -1, nil, (*l)[:last]
	return q
}

// queue has the jobs of a Fetcher. It has at most one entry for each volume and kind.
type queue struct {
	mu      sync.Mutex
	jobs    map[jobKey]*queued
	waiting [kinds]line
	running [kinds]int
}

// Submit runs a job when its turn comes. If the volume has a waiting job of the kind, the new one takes its place in
// the queue. If it has a running one, the new one is dropped.
func (f *Fetcher) Submit(job Job) {
	q := &f.queue
	q.mu.Lock()
	defer q.mu.Unlock()
	switch old := q.jobs[jobKey{job.Volume, job.Kind}]; {
	case old == nil:
		next := &queued{Job: job, submitted: f.o.Now()}
		q.jobs[jobKey{job.Volume, job.Kind}] = next
		heap.Push(&q.waiting[job.Kind], next)
	case old.index >= 0:
		old.Job = job
		heap.Fix(&q.waiting[job.Kind], old.index)
	}
	f.dispatch(job.Kind)
}

// dispatch starts waiting jobs of a kind, up to its limit. The queue's mutex is held.
func (f *Fetcher) dispatch(kind Kind) {
	q := &f.queue
	for q.running[kind] < limits[kind] && len(q.waiting[kind]) > 0 {
		job := heap.Pop(&q.waiting[kind]).(*queued).Job
		q.running[kind]++
		f.o.Spawn(func(ctx context.Context) { // it fails only while the host closes, when nothing has to run any more
			job.Run(ctx)
			q.mu.Lock()
			q.running[kind]--
			delete(q.jobs, jobKey{job.Volume, kind})
			f.dispatch(kind)
			q.mu.Unlock()
			f.o.Ended()
		})
	}
}

// Waits reports whether a job of a volume waits for those of other volumes.
func (f *Fetcher) Waits(id scstore.VolumeID) bool {
	f.queue.mu.Lock()
	defer f.queue.mu.Unlock()
	for kind := range kinds {
		if q := f.queue.jobs[jobKey{id, kind}]; q != nil && q.index >= 0 {
			return true
		}
	}
	return false
}

// Jobs returns the volumes that have a running job of a kind, and the number of those that wait.
func (f *Fetcher) Jobs(kind Kind) (running []scstore.VolumeID, waiting int) {
	f.queue.mu.Lock()
	defer f.queue.mu.Unlock()
	for key, q := range f.queue.jobs {
		if key.kind == kind && q.index < 0 {
			running = append(running, key.volume)
		}
	}
	return running, len(f.queue.waiting[kind])
}

func (f *Fetcher) runs(kind Kind) bool {
	f.queue.mu.Lock()
	defer f.queue.mu.Unlock()
	return f.queue.running[kind] > 0
}
