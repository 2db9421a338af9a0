package lifecycle

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/api/caller"
)

// MaxHistory is how many moves of VMs a host remembers.
const MaxHistory = 64

// timeline measures the steps of a move. Safe for concurrent use.
type timeline struct {
	mu    sync.Mutex
	steps []api.MigrationStep
	begun time.Time // the last step
	ended bool
}

// begin begins a step, which ends the one before.
func (t *timeline) begin(now time.Time, name string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.ended { // a cancelled move may be in a later step still
		return
	}
	t.finish(now)
	t.steps, t.begun = append(t.steps, api.MigrationStep{Name: name}), now
}

// finish sets the time of the last step. Precondition: mu is held.
func (t *timeline) finish(now time.Time) {
	if n := len(t.steps); n > 0 {
		t.steps[n-1].Ms = api.Milliseconds(now.Sub(t.begun))
	}
}

// Write counts bytes that are sent in the last step.
func (t *timeline) Write(b []byte) (int, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if n := len(t.steps); n > 0 && !t.ended {
		t.steps[n-1].Bytes += int64(len(b))
	}
	return len(b), nil
}

// end returns the steps, and ends the last one.
func (t *timeline) end(now time.Time) []api.MigrationStep {
	t.mu.Lock()
	defer t.mu.Unlock()
	if !t.ended {
		t.finish(now)
		t.ended = true
	}
	return t.steps
}

// migrations has the latest moves of VMs from this host, the oldest first. A machine's name may be another
// one's now. Safe for concurrent use.
type migrations struct {
	mu    sync.Mutex
	ids   []meta.VMID
	moves []api.Migration
}

// remember adds a move.
func (h *migrations) remember(id meta.VMID, move api.Migration, failed error) {
	if failed != nil {
		move.Error = failed.Error()
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	first := max(0, len(h.moves)+1-MaxHistory)
	h.ids, h.moves = append(h.ids[first:], id), append(h.moves[first:], move)
}

// of returns the moves of a VM.
func (h *migrations) of(id meta.VMID) []api.Migration {
	h.mu.Lock()
	defer h.mu.Unlock()
	list := []api.Migration{}
	for i, move := range h.moves {
		if h.ids[i] == id {
			list = append(list, move)
		}
	}
	return list
}

// VMHistory returns the latest moves of a VM. It asks all hosts, because each one knows
// the moves from it.
func (m *Manager) VMHistory(ctx context.Context, name string) (api.VMHistory, error) {
	vm, err := m.named(name)
	if err != nil {
		return api.VMHistory{}, err
	}
	out := api.VMHistory{Migrations: m.history.of(vm.ID), Takeover: m.Volumes.Takeover(vm.Disks[0].Volume, vm.group)}
	m.revivals.addTo(out.Takeover, vm.ID)
	if _, passedOn := caller.Host(ctx); passedOn {
		return out, nil
	}
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	var asking sync.WaitGroup
	var mu sync.Mutex
	for disk, host := range m.hosts() {
		if host.State != meta.HostActive || disk == m.Self.Disk {
			continue
		}
		asking.Go(func() {
			var there api.VMHistory
			at, err := m.Hosts.At(ctx, disk)
			if err == nil {
				there, err = at.VMHistory(ctx, name)
			}
			mu.Lock()
			defer mu.Unlock()
			switch {
			case errors.Is(err, scstore.ErrNotFound): // the VM was never there
			case err != nil:
				out.Silent = append(out.Silent, host.Name)
			default:
				out.Migrations = append(out.Migrations, there.Migrations...)
				if t := there.Takeover; t != nil && t.BootedAt != nil {
					out.Takeover = t
				}
			}
		})
	}
	asking.Wait()
	slices.Sort(out.Silent)
	slices.SortFunc(out.Migrations, func(a, b api.Migration) int { return a.BegunAt.Compare(*b.BegunAt) })
	return out, nil
}
