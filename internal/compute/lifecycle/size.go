package lifecycle

import (
	"context"
	"slices"
	"sync"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
)

// usedBytes returns the memory that a move of a running VM sends. Pages that were never used are not sent.
func (p *processes) usedBytes(vm *record) int64 {
	if used := p.Hypervisor.Resident(vm.ID); used > 0 {
		return min(used, vm.MemoryBytes)
	}
	return vm.MemoryBytes
}

// Counting a disk's data takes long if it is large. So a count is kept for countedFor, and after countBudget
// in one call even longer.
const (
	countedFor  = time.Minute
	countBudget = time.Second
)

// counts has the data of this host's disks. The zero value is ready.
type counts struct {
	mu    sync.Mutex
	disks map[scstore.VolumeID]count
}

type count struct {
	bytes int64
	at    time.Time
}

// Sizes returns what a move would send of each VM of this host. A disk that was not counted is taken to be full.
func (m *Manager) Sizes() (sizes []api.VMSize) {
	list, _ := m.all() // the log only fails when the host ends
	m.counts.mu.Lock()
	defer m.counts.mu.Unlock()
	begun, disks := time.Now(), map[scstore.VolumeID]count{}
	for _, vm := range slices.DeleteFunc(list, func(vm record) bool { return !m.here(&vm) }) {
		size := api.VMSize{VM: vm.Name, UsedBytes: m.usedBytes(&vm)}
		for _, id := range vm.Volumes() {
			c, known := m.counts.disks[id]
			if time.Since(c.at) > countedFor && time.Since(begun) < countBudget {
				c.bytes, known = m.Disks.DataBytes(id)
				c.at = time.Now()
			}
			if !known {
				_ = m.Log.View(vm.group, func(s *meta.State) { v, _ := s.Get(id); c.bytes = v.SizeBytes }) // as above
			}
			disks[id], size.DiskBytes = c, size.DiskBytes+c.bytes
		}
		sizes = append(sizes, size)
	}
	m.counts.disks = disks
	return sizes
}

// RateTo measures how many bytes a second this host can send to another one. That takes up to a second.
func (p *processes) RateTo(ctx context.Context, host meta.HostID) (int64, error) {
	to, err := host.Store()
	if err != nil {
		return 0, err
	}
	return p.measure(ctx, to, p.Net.RTT(to))
}
