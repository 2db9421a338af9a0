package replica

import (
	"context"
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/fs/block"
	"scstore/fs/block/disk"
	"scstore/internal/storage/replica/facts"
	"scstore/internal/testkit"
	"scstore/propagate/quicnet"
)

// testGroup is the group that the volumes of a world are in.
const testGroup meta.GroupID = 2

// world is a few hosts in one process: each with a Set on a store of its own, all on one
// log and one network in memory. It runs in real or in virtual time.
type world struct {
	begun    time.Time
	projects testProjects
	t        *testing.T
	pace     pace
	hosts    map[meta.DiskID]*testHost
	all      []*testHost // in the order of their making, so that a seed always picks the same ones

	hooks  sync.Mutex                                         // held while lose or refuse is set or runs
	lose   func(from, to meta.DiskID, kind quicnet.Kind) bool // of requests, their answers, and streams
	refuse func(from meta.DiskID, op meta.Op) error           // of proposals

	mu      sync.Mutex
	logs    map[meta.GroupID][]meta.Command
	cuts    map[[2]meta.DiskID]bool  // both directions are entered
	streams map[*testStream]bool     // the ends that handlers have
	opened  map[[2]meta.DiskID]int   // streams of quicnet.KindVolumes, by who asked whom
	bytes   map[[2]meta.DiskID]int64 // that went, by sender and receiver
	limits  map[[2]meta.DiskID]int64 // after so many bytes the link is cut
}

// pace is all that differs between real and virtual time.
type pace struct {
	delay        time.Duration // of a message; a proposal takes two
	sealInterval time.Duration
	idleInterval time.Duration
	mapBytes     int64 // of a store's memory; 0: the default
	wait         testkit.Wait
}

// newWorld makes hosts, each at the site named like it in lower case, and opens them. Time is real, so nothing is
// delayed. Replicas at rest get no reviews, so that what wakes them has to be enough.
func newWorld(t *testing.T, disks ...meta.DiskID) *world {
	t.Helper()
	return newWorldAt(t, pace{sealInterval: 20 * time.Millisecond, idleInterval: time.Hour, wait: testkit.Wait{Every: 5 * time.Millisecond}}, disks)
}

// inVirtualTime runs a test in a world of the n hosts A, B and so on. Waiting costs nothing there, so messages take
// time, and the hosts have the intervals of real ones.
func inVirtualTime(t *testing.T, n int, test func(t *testing.T, w *world)) {
	t.Helper()
	var disks []meta.DiskID
	for i := range n {
		disks = append(disks, meta.DiskID(rune('A'+i)))
	}
	synctest.Test(t, func(t *testing.T) {
		wait := testkit.Wait{Limit: 2 * time.Minute, Every: 100 * time.Millisecond}
		test(t, newWorldAt(t, pace{delay: 5 * time.Millisecond, sealInterval: DefaultSealInterval, idleInterval: idleInterval, mapBytes: 1 << 20, wait: wait}, disks))
	})
}

func newWorldAt(t *testing.T, p pace, disks []meta.DiskID) *world {
	t.Helper()
	w := &world{
		t: t, begun: time.Now(), pace: p, hosts: map[meta.DiskID]*testHost{}, logs: map[meta.GroupID][]meta.Command{}, cuts: map[[2]meta.DiskID]bool{},
		streams: map[*testStream]bool{}, opened: map[[2]meta.DiskID]int{}, bytes: map[[2]meta.DiskID]int64{}, limits: map[[2]meta.DiskID]int64{},
	}
	w.pace.wait.Explain = w.dump
	for _, d := range disks {
		h := &testHost{w: w, disk: d, site: siteOf(d), dir: t.TempDir()}
		h.log, h.net = newTestLog(h), newTestNet(h)
		w.append(meta.GroupNamespace, meta.SetSite{Name: h.site},
			meta.AddHost{Disk: d, Name: "host-" + strings.ToLower(string(d)), Site: h.site, Fingerprint: meta.Fingerprint{1}, Addresses: []string{"127.0.0.1:1"}},
			meta.UpdateHost{Disk: d, Active: true})
		w.append(testGroup, meta.AdmitDisk{Disk: d, Site: h.site})
		w.hosts[d], w.all = h, append(w.all, h)
	}
	t.Cleanup(func() {
		for _, h := range w.all {
			h.close()
		}
	})
	for _, h := range w.all {
		h.open()
	}
	return w
}

// siteOf returns a host's site: its name in lower case, without a number.
func siteOf(d meta.DiskID) meta.SiteID {
	return meta.SiteID(strings.TrimRight(strings.ToLower(string(d)), "0123456789"))
}

// testHost is one host.
type testHost struct {
	w      *world
	disk   meta.DiskID
	site   meta.SiteID
	dir    string
	boot   uint64
	log    *testLog
	net    *testNet
	blocks *block.Store
	set    *Set // nil while the host is closed

	inDrive atomic.Bool // a VM here has every image in its drive
	silent  atomic.Bool // the other hosts have noticed that it does not answer

	capacity uint64    // of its disk in bytes; 0: that of the real one
	foreign  uint64    // see smallDisk
	memory   disk.FS   // takes the place of its data folder, if not nil
	gate     *syncGate // of its disk, if not nil

	mu     sync.Mutex
	life   context.Context // nil while the host is closed; it ends before the replicas close
	end    context.CancelFunc
	inside sync.WaitGroup // who uses the host
}

// open starts the host: its state is empty, and follows the log from the beginning. As with a
// real host, nobody asks it for volumes until it has applied what was decided before.
func (h *testHost) open() { h.openAt(0) }

// openAt is open with only so many entries of the test group applied at first; 0: all.
func (h *testHost) openAt(upTo int) {
	h.w.t.Helper()
	h.log.forget()
	h.log.hold(upTo)
	h.resume()
}

// resumeAt is resume with the state that the test group had after so many entries. The others are held back.
func (h *testHost) resumeAt(entries int) {
	h.w.t.Helper()
	h.log.rewind(entries)
	h.resume()
}

// resume starts the host with the state that it had when it was closed, as from a snapshot of the log. If it was
// disconnected from the log, it still is.
func (h *testHost) resume() {
	h.w.t.Helper()
	h.boot++
	h.openStore()
	var err error
	h.set, err = Open(context.Background(), Options{
		Disk: h.disk, Site: h.site, Boot: h.boot, Dir: h.factsDir(), Groups: []meta.GroupID{meta.GroupNamespace, testGroup},
		Blocks: h.blocks, Log: h.log, Net: h.net, SealInterval: h.w.pace.sealInterval, Logger: testLogger(h),
		Wanted: func(scstore.VolumeID) bool { return h.inDrive.Load() }, Projects: &h.w.projects,
		Raise: func(ctx context.Context, g meta.GroupID, l meta.Level) (bool, error) {
			_, err := h.log.Propose(ctx, g, meta.SetLevel{Level: l})
			return err == nil, err
		},
		LeaseClock: func() time.Duration { return time.Since(h.w.begun) + time.Hour },
		Hears:      func(d meta.DiskID) bool { return !h.w.hosts[d].silent.Load() },
	})
	if err != nil {
		h.w.t.Fatal(errors.Join(err, h.blocks.Close()))
	}
	h.set.reviewer.idleInterval = h.w.pace.idleInterval
	h.mu.Lock()
	h.life, h.end = context.WithCancel(context.Background())
	h.mu.Unlock()
	if err := h.set.Start(); err != nil {
		h.w.t.Fatal(err)
	}
	h.log.catchUp()
}

// openStore opens the host's store alone.
func (h *testHost) openStore() {
	h.w.t.Helper()
	for _, name := range []string{"data", "index"} {
		if err := os.MkdirAll(filepath.Join(h.dir, name), 0o700); err != nil {
			h.w.t.Fatal(err)
		}
	}
	data, err := disk.OpenDir(filepath.Join(h.dir, "data"))
	if err != nil {
		h.w.t.Fatal(err)
	}
	o := block.Options{FS: data, IndexDir: filepath.Join(h.dir, "index"), SegmentSlots: 1024, ReserveBytes: 1 << 20, MapMemoryBytes: h.w.pace.mapBytes}
	if h.capacity > 0 {
		o.FS, o.SegmentSlots, o.ReserveBytes = &smallDisk{FS: data, dir: filepath.Join(h.dir, "data"), capacity: h.capacity, foreign: h.foreign}, 256, indexSpace+1<<20
	}
	if h.memory != nil {
		o.FS, o.IndexDir, o.SegmentSlots, o.Rebuild = h.memory, h.w.t.TempDir(), 256, true
	}
	if h.gate != nil {
		h.gate.FS, o.FS = o.FS, h.gate
	}
	h.blocks, err = block.Open(context.Background(), o)
	if err != nil {
		h.w.t.Fatal(err)
	}
}

func (h *testHost) factsDir() string { return filepath.Join(h.dir, "replicas") }

// testLogger logs what a host does if the environment asks for it.
func testLogger(h *testHost) *slog.Logger {
	if os.Getenv("REPLICA_LOG") == "" {
		return nil
	}
	return slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelDebug})).With("host", h.disk)
}

// enter counts who uses a host until leave is called: close waits for that. The context ends
// when it should come. up is false if the host is closed.
func (h *testHost) enter() (life context.Context, leave func(), up bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.life != nil {
		h.inside.Add(1)
	}
	return h.life, h.inside.Done, h.life != nil
}

// living returns a context that ends when the host closes, or nil if it is closed.
func (h *testHost) living() context.Context {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.life
}

// close ends the host, if it is open.
func (h *testHost) close() {
	h.w.t.Helper()
	if h.set == nil {
		return
	}
	h.mu.Lock()
	h.life = nil
	h.mu.Unlock()
	h.end()
	h.inside.Wait()
	if err := errors.Join(h.set.Close(), h.blocks.Close()); err != nil {
		h.w.t.Errorf("close %s: %v", h.disk, err)
	}
	h.set = nil
}

func (h *testHost) restart() {
	h.w.t.Helper()
	h.close()
	h.open()
}

// killAt restarts the host with what kill -9 leaves of it now: files as they are, without
// what its store has yet to put into them. It has then applied so many entries; 0: all.
func (h *testHost) killAt(upTo int) {
	h.w.t.Helper()
	left := filepath.Join(h.w.t.TempDir(), "left")
	h.w.eventually("the files of "+string(h.disk)+" rest while they are copied", func() bool {
		err := errors.Join(os.RemoveAll(left), os.CopyFS(left, os.DirFS(h.dir)))
		if errors.Is(err, fs.ErrNotExist) { // it was renamed
			return false
		}
		if err != nil {
			h.w.t.Fatal(err)
		}
		return exec.CommandContext(h.w.t.Context(), "diff", "-rq", h.dir, left).Run() == nil
	})
	h.close()
	h.dir = left
	h.openAt(upTo)
}

// failFacts has the host's attempts to write down what it knows of a volume fail, until
// mend is called.
func (h *testHost) failFacts(id scstore.VolumeID) (mend func()) {
	h.w.t.Helper()
	inTheWay := filepath.Join(h.factsDir(), facts.FileName(id)+disk.NewSuffix)
	if err := os.MkdirAll(filepath.Join(inTheWay, "full"), 0o700); err != nil {
		h.w.t.Fatal(err)
	}
	return func() { _ = os.RemoveAll(inTheWay) }
}

// restartAt restarts the host, which has then applied the log up to where the state was
// first like this.
func (h *testHost) restartAt(was func(st *meta.State) bool) {
	h.w.t.Helper()
	h.close()
	st := meta.NewGroup(testGroup)
	for n, c := range h.w.entries(testGroup) {
		st.Apply(c)
		if was(st) {
			h.openAt(n + 1)
			return
		}
	}
	h.w.t.Fatal("the state was never like this")
}

// view looks at the host's state.
func (h *testHost) view(f func(st *meta.State)) {
	_ = h.log.View(testGroup, f) // this log has no errors
}

// eventually waits for a condition.
func (w *world) eventually(what string, holds func() bool) {
	w.t.Helper()
	w.pace.wait.Until(w.t, what, holds)
}

// dump logs the state of the hosts.
func (w *world) dump() {
	for _, h := range w.all {
		if h.set != nil {
			h.dump()
		}
	}
}

// dump says what a host has.
func (h *testHost) dump() {
	h.w.t.Logf("%s: store %+v, copies that lack space %+v", h.disk, h.blocks.Stats(), h.set.Lacking())
	for _, r := range h.set.all() {
		r.mu.Lock()
		h.w.t.Logf("%s: volume %s: %+v, jump %+v, draining %+v, marks %v, source %v, target %v, moving %+v",
			h.disk, r.id, r.facts, r.facts.Jump, r.facts.Draining, r.table.Marks(), r.source != nil, r.target != nil, r.forks.reports)
		r.mu.Unlock()
		h.view(func(st *meta.State) {
			rec, _ := st.Get(r.id)
			h.w.t.Logf("%s: record %+v, replicas %+v, roots %+v, history %+v, forks %+v, moves %+v, reported %x",
				h.disk, rec, st.Replicas(r.id), st.Roots(r.id), st.History(r.id), st.Forks(r.id), st.Moves(), st.Reported(h.disk))
		})
	}
}
