package qemu

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/prometheus/procfs"

	"scstore"
	"scstore/consensus/meta"
	"scstore/vmm"
)

// stat returns what the kernel says about a VM's process.
func (h *Hypervisor) stat(m *machine) (procfs.ProcStat, error) {
	h.mu.Lock()
	c := m.console
	h.mu.Unlock()
	if c == nil {
		return procfs.ProcStat{}, fmt.Errorf("the VM has no process: %w", scstore.ErrNotFound)
	}
	pid, err := peer(c.conn)
	if err != nil {
		return procfs.ProcStat{}, err
	}
	p, err := procfs.NewProc(pid)
	if err != nil {
		return procfs.ProcStat{}, err
	}
	return p.Stat()
}

// Resident returns how much memory a VM's process has used so far, that of QEMU included.
func (h *Hypervisor) Resident(id meta.VMID) int64 {
	stat, _ := h.stat(h.machine(id)) // zero if the process has ended
	return int64(stat.ResidentMemory())
}

// Counters returns the resource usage of a process.
func (h *Hypervisor) Counters(ctx context.Context, id meta.VMID) (vmm.Counters, error) {
	m := h.machine(id)
	stat, err := h.stat(m)
	if err != nil {
		return vmm.Counters{}, err
	}
	c := vmm.Counters{CPU: time.Duration(stat.CPUTime() * float64(time.Second)), MemoryBytes: cmp.Or(m.memoryInUse(ctx), int64(stat.ResidentMemory()))}
	var disks []struct{ Stats map[string]any }
	err = m.command(ctx, "query-blockstats", nil, &disks)
	sum := func(names ...string) (total int64) {
		for _, d := range disks {
			for _, name := range names {
				n, _ := d.Stats[name].(float64)
				total += int64(n)
			}
		}
		return total
	}
	c.ReadBytes, c.WrittenBytes, c.Requests = sum("rd_bytes"), sum("wr_bytes"), sum("rd_operations", "wr_operations", "flush_operations")
	c.Waited = time.Duration(sum("rd_total_time_ns", "wr_total_time_ns", "flush_total_time_ns"))
	return c, err
}

// memoryInUse returns the bytes that the guest's balloon driver reports, without caches; 0 without that driver.
func (m *machine) memoryInUse(ctx context.Context) int64 {
	var balloon struct{ Stats map[string]uint64 }
	err := m.command(ctx, "qom-get", options{"path": peripheral + "/balloon", "property": "guest-stats"}, &balloon)
	total, available := balloon.Stats["stat-total-memory"], balloon.Stats["stat-available-memory"]
	if err != nil || available > total || total > vmm.MaxMemoryBytes {
		return 0
	}
	return int64(total - available)
}
