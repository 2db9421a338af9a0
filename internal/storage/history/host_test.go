package history_test

import (
	"context"
	"encoding/json"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/control"
	"scstore/internal/control/controltest"
	"scstore/internal/storage/history"
	"scstore/internal/storage/replica"
)

// host is the host a1 with the tasks of this package. Its volumes have positions, but no data.
type host struct {
	*history.Parts
	*controltest.Host
	t       *testing.T
	cluster *controltest.Cluster

	mu         sync.Mutex
	unsealed   map[scstore.VolumeID]bool
	written    map[scstore.VolumeID]meta.GroupID
	failure    error // of seals, snapshots and drills
	drills     int
	pointBytes int64 // what each restore point costs
	reports    uint64
}

func newHost(t *testing.T) *host {
	h := &host{Host: controltest.NewHost(), t: t, cluster: controltest.NewCluster(t, "a1", "b1")}
	h.unsealed, h.written = map[scstore.VolumeID]bool{}, map[scstore.VolumeID]meta.GroupID{}
	h.Parts = history.New(history.Options{
		Here: controltest.HostID("a1"), Log: h.cluster, Watch: h.cluster.Watch, Replicas: h,
		MakeFolder: h.cluster.MakeFolder, Tell: h.Tell, Logger: h.Logger,
	})
	h.Attach(h)
	h.Run(t, h.cluster, h.Tasks(h)...)
	return h
}

// locked runs a function that uses the fields below mu.
func (h *host) locked(f func()) {
	h.mu.Lock()
	defer h.mu.Unlock()
	f()
}

func (h *host) fail(err error) { h.locked(func() { h.failure = err }) }

func (h *host) write(name string) {
	id := h.cluster.ID(name)
	h.locked(func() { h.unsealed[id], h.written[id] = true, controltest.Group })
}

// create creates volumes of this host, and writes them.
func (h *host) create(names ...string) {
	for _, name := range names {
		h.cluster.CreateVolume(name, "a1")
		h.write(name)
	}
}

func (h *host) set(name string, p api.HistoryPolicy) {
	h.t.Helper()
	if _, err := h.SetHistory(h.t.Context(), api.SetHistory{Name: name, Policy: &p}); err != nil {
		h.t.Fatal(err)
	}
}

func (h *host) history(name string) api.History {
	h.t.Helper()
	out, err := h.History(h.t.Context(), api.HistoryQuery{Name: name})
	if err != nil {
		h.t.Fatal(err)
	}
	return out
}

func (h *host) view(read func(*meta.State)) { control.View(h.cluster, controltest.Group, read) }

// points returns the times of a volume's restore points in the log.
func (h *host) points(id scstore.VolumeID) (times []int64) {
	h.view(func(s *meta.State) {
		for _, p := range s.Past().Points(id) {
			times = append(times, p.AtMs)
		}
	})
	return times
}

func (h *host) wantAlerts(want ...string) {
	h.t.Helper()
	if got := h.Alerts(); !slices.Equal(got, want) {
		h.t.Errorf("got the alerts %q, want %q", got, want)
	}
}

// seal commits what was written to a volume, and returns its head. Precondition: mu is held.
func (h *host) seal(ctx context.Context, id scstore.VolumeID) (meta.Sealed, error) {
	var r meta.Record
	h.view(func(s *meta.State) { r, _ = s.Get(id) })
	sealed := meta.Sealed{ID: id, Fence: r.Fence, Position: r.Head}
	if h.failure != nil || !h.unsealed[id] {
		return sealed, h.failure
	}
	sealed.Position = scstore.Position{Fence: r.Fence, Epoch: r.Head.Epoch + 1}
	commit := meta.CommitEpoch{ID: id, Fence: r.Fence, Parent: r.Head, Epoch: sealed.Position.Epoch}
	if _, err := h.cluster.Propose(ctx, controltest.Group, commit); err != nil {
		return sealed, err
	}
	h.reports++
	delete(h.unsealed, id)
	_, err := h.cluster.Propose(ctx, controltest.Group, meta.Complete{Disk: r.Holder, Seq: h.reports, ID: id, Position: sealed.Position})
	return sealed, err
}

func (h *host) Record(ctx context.Context, previous map[scstore.VolumeID]scstore.Position) (replica.Recording, error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	out := replica.Recording{At: time.Now(), Release: func() {}}
	for id := range previous {
		sealed, err := h.seal(ctx, id)
		if err != nil {
			return out, err
		}
		out.Volumes = append(out.Volumes, meta.PointPart{Sealed: sealed, ChangedBytes: h.pointBytes})
	}
	return out, nil
}

func (h *host) TakeWritten() (written map[scstore.VolumeID]meta.GroupID) {
	h.locked(func() {
		written = maps.Clone(h.written)
		clear(h.written)
	})
	return written
}

func (h *host) Unsealed(id scstore.VolumeID, _ scstore.Position) (is bool) {
	h.locked(func() { is = h.unsealed[id] })
	return is
}

func (h *host) HistoryBytes(_ context.Context, id scstore.VolumeID, _ meta.GroupID) (int64, error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	return int64(len(h.points(id))) * h.pointBytes, nil
}

func (h *host) CreateSnapshot(ctx context.Context, name string, _ func(done, total int64)) (api.Volume, error) {
	volume, snapshot, _ := strings.Cut(name, "@")
	h.mu.Lock()
	defer h.mu.Unlock()
	sealed, err := h.seal(ctx, h.cluster.ID(volume))
	if err != nil {
		return api.Volume{}, err
	}
	op := meta.Snapshot{ID: sealed.ID, Name: snapshot, Position: sealed.Position, CreatedAtMs: time.Now().UnixMilli()}
	_, err = h.cluster.Propose(ctx, controltest.Group, op)
	return api.Volume{}, err
}

func (h *host) SnapshotVM(context.Context, string, api.SnapshotVM) (api.VMSnapshot, error) {
	return api.VMSnapshot{}, scstore.ErrInvalid // no test has a VM with a schedule
}

func (h *host) Drill(ctx context.Context, name string, _ api.Drill) (api.DrillReport, error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.failure != nil {
		return api.DrillReport{}, h.failure
	}
	h.drills++
	verdict, err := json.Marshal(api.DrillVerdict{VM: name, At: time.Now(), Passed: true})
	if err != nil {
		return api.DrillReport{}, err
	}
	_, err = h.cluster.Propose(ctx, controltest.Group, meta.SetMemo{ID: h.cluster.ID(name), Memo: meta.MemoDrill, Text: string(verdict)})
	return api.DrillReport{}, err
}
