package limits

import (
	"context"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"scstore"
	"scstore/consensus"
	"scstore/consensus/meta"
	"scstore/fs/blockdev"
	"scstore/internal/cluster"
)

// WatchedState is the replicated state with its changes. *cluster.Cluster is one, and says more about the methods.
type WatchedState interface {
	cluster.State
	Watch(g meta.GroupID) (*consensus.Watcher, error)
}

// Enforcer has the buckets and the throttles of a host.
//
// Concurrency: safe for concurrent use. No request takes mu, which comes before the locks of the catalogue and the log.
type Enforcer struct {
	log           WatchedState
	folderOfDraft func(scstore.VolumeID) (scstore.VolumeID, bool)
	waited        prometheus.Counter
	delayed       prometheus.Counter

	mu      sync.Mutex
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

// NewEnforcer returns the Enforcer of a host. folderOfDraft returns the folder of a new file that is not in the log yet.
func NewEnforcer(log WatchedState, folderOfDraft func(scstore.VolumeID) (scstore.VolumeID, bool), metrics prometheus.Registerer) *Enforcer {
	e := &Enforcer{
		log: log, folderOfDraft: folderOfDraft, open: map[scstore.VolumeID]*volume{}, waived: map[scstore.VolumeID]int{}, credits: map[meta.VMID]*credit{},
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
	if e.buckets == nil { // a guest may be faster than Serve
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

// Serve follows the log until ctx ends.
func (e *Enforcer) Serve(ctx context.Context) {
	var followers sync.WaitGroup
	defer followers.Wait()
	// Each holds one token, so many events in a row cost one pass.
	limits, names := make(chan struct{}, 1), make(chan struct{}, 1)
	for _, g := range append(cluster.VolumeGroupIDs(), meta.GroupNamespace) {
		followers.Go(func() { e.follow(ctx, g, limits, names) })
	}
	for {
		select {
		case <-limits:
			e.reload()
		case <-names:
			e.mu.Lock()
			if len(e.buckets) > 0 {
				e.updateAll()
			}
			e.mu.Unlock()
		case <-ctx.Done():
			return
		}
	}
}

// follow reports when a group may have changed the limits or the disks of a VM, and when the folder of a file.
func (e *Enforcer) follow(ctx context.Context, g meta.GroupID, limits, names chan<- struct{}) {
	w, err := e.log.Watch(g)
	if err != nil {
		return // the host ends
	}
	defer w.Close()
	for event := (consensus.Event{Gap: true}); err == nil; event, err = w.Next(ctx) {
		var tell chan<- struct{}
		switch {
		case event.Changes(changesLimits):
			tell = limits
		case event.Changes(changesFolders):
			tell = names
		}
		select {
		case tell <- struct{}{}:
		default:
		}
	}
}

func changesLimits(op meta.Op) bool {
	switch op.(type) {
	case meta.SetSetting, meta.UnnameVM, meta.CreateVM, meta.ChangeVM, meta.RemoveVM:
		return true
	}
	return false
}

func changesFolders(op meta.Op) bool {
	switch op.(type) {
	case meta.Rename, meta.Link, meta.Unlink:
		return true
	}
	return false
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
	var all map[scstore.VolumeID]limit
	var machines map[scstore.VolumeID]meta.VMName
	if err := e.log.View(meta.GroupNamespace, func(s *meta.State) { all = limitsIn(s); machines = machinesIn(s, all) }); err != nil {
		return // the host ends
	}
	old := e.buckets
	e.buckets, e.ofVM = make(map[scstore.VolumeID]bucket, len(all)), map[scstore.VolumeID]*blockdev.Bucket{}
	for id, l := range all {
		b := old[id]
		if b.rates != l.stored {
			b = bucket{blockdev.NewBucket(l.IOPS, l.BytesPerSecond, time.Duration(l.BurstMs)*time.Millisecond), l.stored}
		}
		e.buckets[id] = b
	}
	for id, name := range machines {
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
		_ = e.log.View(meta.GroupNamespace, func(s *meta.State) { // the log only fails when the host ends
			if folder, ok := s.FolderOf(id); ok {
				v.folder = folder
			}
			for folder, ok := v.folder, true; ok && folder != scstore.RootFolder; folder, ok = s.Parent(folder) {
				add(e.buckets[folder].Bucket)
			}
		})
		add(e.buckets[scstore.RootFolder].Bucket)
	}
	v.throttle.Set(chain)
}
