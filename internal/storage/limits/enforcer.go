package limits

import (
	"context"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"scstore"
	"scstore/consensus/meta"
	"scstore/fs/blockdev"
	"scstore/internal/cluster"
	"scstore/internal/control"
	"scstore/internal/control/policy"
)

// Enforcer has the buckets and the throttles of a host.
//
// Concurrency: safe for concurrent use. No request takes mu, which comes before the locks of the catalogue and the log.
type Enforcer struct {
	log           cluster.State
	limits        *policy.Store[limit]
	folderOfDraft FolderOfDraft
	waited        prometheus.Counter
	delayed       prometheus.Counter

	mu      sync.Mutex
	tree    policy.Tree[limit]                    // as of the last load
	buckets map[scstore.VolumeID]bucket           // by the record of settings (I2); nil before the first load
	ofVM    map[scstore.VolumeID]*blockdev.Bucket // those of VMs, by their volumes
	open    map[scstore.VolumeID]*volume
	waived  map[scstore.VolumeID]int // the number of waivers that a volume has
	credits map[meta.VMID]*credit
}

// bucket is a bucket with the limit for which it was made.
type bucket struct {
	*blockdev.Bucket
	rates stored
}

// volume is a volume that guests have open.
type volume struct {
	throttle blockdev.Throttle
	users    int
	folder   scstore.VolumeID // in which it was seen last; a file that is removed while it is open stays there
}

// FolderOfDraft returns the folder of a new file that is not in the log yet.
type FolderOfDraft func(file scstore.VolumeID) (scstore.VolumeID, bool)

// NewEnforcer returns the Enforcer of a host.
func NewEnforcer(log policy.Log, folderOfDraft FolderOfDraft, metrics prometheus.Registerer) *Enforcer {
	e := &Enforcer{
		log: log, limits: newStore(log), folderOfDraft: folderOfDraft,
		open: map[scstore.VolumeID]*volume{}, waived: map[scstore.VolumeID]int{}, credits: map[meta.VMID]*credit{},
		waited:  prometheus.NewCounter(prometheus.CounterOpts{Name: "scstore_limit_wait_seconds_total", Help: "Time that requests of guests have waited for the limit of a volume, a VM or a folder."}),
		delayed: prometheus.NewCounter(prometheus.CounterOpts{Name: "scstore_limit_delayed_requests_total", Help: "Requests of guests that have waited for a limit."}),
	}
	metrics.MustRegister(e.waited, e.delayed)
	return e
}

// Open returns the throttle of a volume, which is kept up to date until done is called. done is idempotent.
func (e *Enforcer) Open(id scstore.VolumeID) (t *blockdev.Throttle, done func()) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.buckets == nil { // a guest may be faster than the task
		e.load()
	}
	v := e.open[id]
	if v == nil {
		v = &volume{throttle: blockdev.Throttle{Waited: e.count}}
		e.open[id] = v
		e.update(id)
	}
	v.users++
	return &v.throttle, sync.OnceFunc(func() {
		e.mu.Lock()
		defer e.mu.Unlock()
		if v.users--; v.users == 0 {
			delete(e.open, id)
		}
	})
}

func (e *Enforcer) count(waited time.Duration) {
	e.waited.Add(waited.Seconds())
	e.delayed.Inc()
}

// change is the key of the Enforcer's task: what the log may have changed.
type change int

const (
	limitsChanged  change = iota // or the disks of a VM
	foldersChanged               // in which files are
)

// Task returns the background work that follows the log. A guest is limited at once, so every change is urgent.
func (e *Enforcer) Task() control.Runnable {
	return control.NewQueue(control.Task[change]{
		Name: "limits", Keys: func() []change { return []change{limitsChanged} }, Concerns: concerns, Reconcile: e.reconcile,
	})
}

func concerns(_ meta.GroupID, op meta.Op) control.Concern[change] {
	switch op.(type) {
	case meta.SetSetting, meta.UnnameVM, meta.CreateVM, meta.ChangeVM, meta.RemoveVM:
		return control.Concern[change]{Keys: []change{limitsChanged}, Urgent: true}
	case meta.Rename, meta.Link, meta.Unlink:
		return control.Concern[change]{Keys: []change{foldersChanged}, Urgent: true}
	}
	return control.Concern[change]{}
}

func (e *Enforcer) reconcile(_ context.Context, what change) (control.Result, error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if what == limitsChanged || len(e.buckets) > 0 {
		e.load()
		e.updateAll()
	}
	return control.Result{}, nil
}

// reload makes the buckets and the throttles match the state that this host has applied.
func (e *Enforcer) reload() {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.load()
	e.updateAll()
}

// load reads the limits. One that has not changed keeps its bucket. Precondition: mu is held.
func (e *Enforcer) load() {
	old := e.buckets
	e.tree = e.limits.Tree()
	e.buckets, e.ofVM = map[scstore.VolumeID]bucket{}, map[scstore.VolumeID]*blockdev.Bucket{}
	for _, l := range e.tree.All() {
		b := old[l.record]
		if b.rates != l.stored {
			b = bucket{blockdev.NewBucket(l.IOPS, l.BytesPerSecond, time.Duration(l.BurstMs)*time.Millisecond), l.stored}
		}
		e.buckets[l.record] = b
	}
	for id, name := range limitedMachines(e.log, e.tree) {
		for _, disk := range machine(e.log, name).Volumes() {
			e.ofVM[disk] = e.buckets[id].Bucket
		}
	}
}

// updateAll updates all throttles. Precondition: mu is held.
func (e *Enforcer) updateAll() {
	for id := range e.open {
		e.update(id)
	}
}

// update gives the throttle of a volume its buckets, if the volume is open. Precondition: mu is held.
func (e *Enforcer) update(id scstore.VolumeID) {
	v := e.open[id]
	if v == nil {
		return
	}
	var chain []*blockdev.Bucket
	add := func(b *blockdev.Bucket) {
		if b != nil {
			chain = append(chain, b)
		}
	}
	if len(e.buckets) > 0 && e.waived[id] == 0 {
		add(e.buckets[id].Bucket)
		add(e.ofVM[id])
		if folder, ok := e.folderOfDraft(id); ok { // first, because a draft ends after the log has the file
			v.folder = folder
		}
		path := "" // a folder that is gone leaves the limit of the root
		control.View(e.log, meta.GroupNamespace, func(s *meta.State) {
			if folder, ok := s.FolderOf(id); ok {
				v.folder = folder
			}
			path, _ = s.Path(v.folder)
		})
		for _, l := range e.tree.In(policy.Folder(path)) {
			add(e.buckets[l.record].Bucket)
		}
	}
	v.throttle.Set(chain)
}
