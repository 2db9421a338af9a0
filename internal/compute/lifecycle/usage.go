package lifecycle

import (
	"context"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sync/errgroup"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/api/caller"
	"scstore/vmm"
)

const (
	// usageTime is the time between the two samples of VMUsage.
	usageTime = time.Second
	// maxSampled is how many processes are asked at the same time.
	maxSampled = 8
)

// Sample has the usage counters of a VM since its process began.
type Sample struct {
	vmm.Counters
	ID                       meta.VMID
	Volumes                  []scstore.VolumeID
	SentBytes, ReceivedBytes int64
	at                       time.Time
}

// Samples returns the counters of the VMs that run here, by name. Processes that do not answer soon are missing.
func (p *processes) Samples(ctx context.Context) map[string]Sample {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	list, _ := p.active() // the log only fails when the host ends
	list = slices.DeleteFunc(list, func(vm record) bool { return !p.here(&vm) || vm.Report.State != meta.VMRunning })
	all := map[string]Sample{}
	if len(list) == 0 {
		return all
	}
	traffic := p.traffic(ctx)
	var mu sync.Mutex
	var asking errgroup.Group
	asking.SetLimit(maxSampled)
	for _, vm := range list {
		asking.Go(func() error {
			counters, err := p.Hypervisor.Counters(ctx, vm.ID)
			if err != nil {
				return err
			}
			s := Sample{Counters: counters, ID: vm.ID, Volumes: vm.Volumes(), at: time.Now()}
			for _, id := range vm.Volumes() {
				s.SentBytes, s.ReceivedBytes = s.SentBytes+traffic[id].SentBytes, s.ReceivedBytes+traffic[id].ReceivedBytes
			}
			mu.Lock()
			defer mu.Unlock()
			all[vm.Name] = s
			return nil
		})
	}
	_ = asking.Wait() // as documented
	return all
}

// IDOfVM returns the id of a VM, as far as this host knows it. Errors: ErrNotFound.
func (r records) IDOfVM(name string) (meta.VMID, error) {
	vm, err := r.named(name)
	return vm.ID, err
}

// traffic returns the bytes of this host's ports, by the volume to which they belong. Those of stopped VMs are
// under the zero id.
func (p *processes) traffic(ctx context.Context) map[scstore.VolumeID]Sample {
	used, _ := p.DisksInUse()
	cards, _ := p.Networks.Cards(slices.Collect(maps.Keys(used))...) // without the log there is no traffic
	flows, _ := p.Networks.Flows(ctx)
	disks, sums := map[[2]string]scstore.VolumeID{}, map[scstore.VolumeID]Sample{}
	for _, c := range cards {
		disks[[2]string{c.Network.Name, c.Port.Name}] = c.Port.Volume
	}
	for _, f := range flows {
		id := disks[[2]string{f.Network, f.Port}]
		sums[id] = Sample{SentBytes: sums[id].SentBytes + int64(f.SentBytes), ReceivedBytes: sums[id].ReceivedBytes + int64(f.ReceivedBytes)}
	}
	return sums
}

// since returns the rates between two samples. A counter that has begun again counts as 0.
func (s Sample) since(before Sample, name string) api.VMUsage {
	rate := func(now, then int64) float64 { return float64(max(0, now-then)) / s.at.Sub(before.at).Seconds() }
	u := api.VMUsage{
		VM: name, CPUs: rate(int64(s.CPU), int64(before.CPU)) / float64(time.Second), MemoryBytes: s.MemoryBytes,
		ReadBytesPerSecond: rate(s.ReadBytes, before.ReadBytes), WrittenBytesPerSecond: rate(s.WrittenBytes, before.WrittenBytes),
		RequestsPerSecond: rate(s.Requests, before.Requests), SentBytesPerSecond: rate(s.SentBytes, before.SentBytes),
		ReceivedBytesPerSecond: rate(s.ReceivedBytes, before.ReceivedBytes),
	}
	if requests := s.Requests - before.Requests; requests > 0 {
		u.LatencyMs = api.Milliseconds(max(0, s.Waited-before.Waited)) / float64(requests)
	}
	return u
}

// usageHere measures the VMs of this host. Callers that ask at the same time share one measurement, so the work does not
// grow with the number of open browsers.
func (p *processes) usageHere(ctx context.Context) []api.VMUsage {
	list, _, _ := p.measuring.Do("", func() (any, error) { return p.measureUsage(context.WithoutCancel(ctx)), nil })
	return list.([]api.VMUsage)
}

func (p *processes) measureUsage(ctx context.Context) (list []api.VMUsage) {
	before := p.Samples(ctx)
	if len(before) == 0 {
		return nil
	}
	time.Sleep(usageTime)
	for name, now := range p.Samples(ctx) {
		if then, ran := before[name]; ran {
			list = append(list, now.since(then, name))
		}
	}
	return list
}

// VMUsage measures the VMs of all hosts at the same time.
func (m *Manager) VMUsage(ctx context.Context) ([]api.VMUsage, error) {
	list, err := m.active()
	hosts := map[meta.HostID]*[]api.VMUsage{}
	_, passedOn := caller.Host(ctx)
	for _, vm := range list {
		if vm.Report.State == meta.VMRunning && vm.Host() != "" && !m.here(&vm) && !passedOn {
			hosts[vm.Host()] = new([]api.VMUsage)
		}
	}
	soon, cancel := context.WithTimeout(ctx, usageTime+2*askTimeout)
	defer cancel()
	var asking sync.WaitGroup
	for host, theirs := range hosts {
		asking.Go(func() {
			if at, err := m.Hosts.At(soon, host); err == nil {
				*theirs, _ = at.VMUsage(soon) // as documented
			}
		})
	}
	out := append([]api.VMUsage{}, m.usageHere(ctx)...)
	asking.Wait()
	for _, theirs := range hosts {
		out = append(out, *theirs...)
	}
	slices.SortFunc(out, func(a, b api.VMUsage) int { return strings.Compare(a.VM, b.VM) })
	return out, err
}

// collector has the metrics of the VMs that run here. It asks their processes when it is read.
type collector struct{ p *processes }

// metric is one of them.
type metric struct {
	desc  *prometheus.Desc
	kind  prometheus.ValueType
	value func(Sample) float64
}

func metrics() []metric {
	of := func(name, help string, kind prometheus.ValueType, value func(Sample) float64) metric {
		return metric{prometheus.NewDesc("scstore_vm_"+name, help, []string{"vm"}, nil), kind, value}
	}
	const total = prometheus.CounterValue
	return []metric{
		of("cpu_seconds_total", "Processor time of a VM's process.", total, func(s Sample) float64 { return s.CPU.Seconds() }),
		of("memory_bytes", "Memory that a VM uses.", prometheus.GaugeValue, func(s Sample) float64 { return float64(s.MemoryBytes) }),
		of("disk_read_bytes_total", "Bytes that a VM has read.", total, func(s Sample) float64 { return float64(s.ReadBytes) }),
		of("disk_written_bytes_total", "Bytes that a VM has written.", total, func(s Sample) float64 { return float64(s.WrittenBytes) }),
		of("disk_requests_total", "Reads, writes and flushes of a VM.", total, func(s Sample) float64 { return float64(s.Requests) }),
		of("disk_wait_seconds_total", "Time that a VM has waited for them.", total, func(s Sample) float64 { return s.Waited.Seconds() }),
		of("network_sent_bytes_total", "Bytes of a VM's frames to other ports.", total, func(s Sample) float64 { return float64(s.SentBytes) }),
		of("network_received_bytes_total", "Bytes of their frames to the VM.", total, func(s Sample) float64 { return float64(s.ReceivedBytes) }),
	}
}

// Describe is that of prometheus.Collector.
func (collector) Describe(to chan<- *prometheus.Desc) {
	for _, m := range metrics() {
		to <- m.desc
	}
}

// Collect is that of prometheus.Collector.
func (c collector) Collect(to chan<- prometheus.Metric) {
	list := metrics()
	for name, s := range c.p.Samples(context.Background()) {
		for _, m := range list {
			to <- prometheus.MustNewConstMetric(m.desc, m.kind, m.value(s), name)
		}
	}
}
