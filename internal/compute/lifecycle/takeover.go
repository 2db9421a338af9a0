package lifecycle

import (
	"context"
	"slices"
	"sync"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/base/retry"
	"scstore/internal/base/wallclock"
)

// answerPatience is how long a host looks for the first packet of a guest that has booted after a takeover.
const answerPatience = 5 * time.Minute

// stalled reports whether this host's lease on a disk of a VM is over.
func (p *processes) stalled(vm *record) bool {
	return p.here(vm) && slices.ContainsFunc(vm.Volumes(), p.Replicas.Stalled)
}

// level returns the level that the group needs for the record.
func (d *draft) level() meta.Level {
	if d.vm.Restart == meta.RestartAnywhere {
		return meta.LevelFailover
	}
	return meta.LevelDevices
}

// revivals has the times of the VMs that have booted here after a takeover, until this host restarts. Safe
// for concurrent use.
type revivals struct {
	mu    sync.Mutex
	times map[meta.VMID]revival
}

type revival struct {
	after           time.Time // the takeover
	booted, answers *time.Time
}

func (r *revivals) set(id meta.VMID, to revival) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.times[id] = to
}

// addTo adds the times to the report of a takeover.
func (r *revivals) addTo(t *api.Takeover, id meta.VMID) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if known := r.times[id]; t != nil && known.after.Equal(t.TakenAt) {
		t.BootedAt, t.AnswersAt = known.booted, known.answers
	}
}

// watchRevival records when a VM that has just started sends its first packet, if it follows a takeover.
func (r *runner) watchRevival(ctx context.Context, vm *record) {
	t := r.Volumes.Takeover(vm.Disks[0].Volume, vm.group)
	if t == nil || vm.Report.State != meta.VMFailed || vm.Report.Disk == r.Self.Disk {
		return
	}
	times := revival{after: t.TakenAt, booted: new(wallclock.Now().UTC())}
	r.revivals.set(vm.ID, times)
	sent := func() (bytes int64) {
		traffic := r.traffic(ctx)
		for _, id := range vm.Volumes() {
			bytes += traffic[id].SentBytes
		}
		return bytes
	}
	before := sent()
	r.tasks.Go(func() {
		if retry.Follow(ctx, retry.For{What: "a packet", Err: scstore.ErrBusy}, answerPatience, checkInterval/4, func() (struct{}, bool, error) {
			return struct{}{}, sent() > before, nil
		}) == nil {
			times.answers = new(wallclock.Now().UTC())
			r.revivals.set(vm.ID, times)
		}
	})
}
