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

// sample has the usage counters of a VM since its process began.
type sample struct {
	vmm.Counters
	sentBytes, receivedBytes int64
	at                       time.Time
}

// samples returns those of the VMs that run here, by name. Processes that do not answer soon are missing.
func (p *processes) samples(ctx context.Context) map[string]sample {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	list, _ := p.active() // the log only fails when the host ends
	list = slices.DeleteFunc(list, func(vm record) bool { return !p.here(&vm) || vm.Report.State != meta.VMRunning })
	all := map[string]sample{}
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
			s := sample{Counters: counters, at: time.Now()}
			for _, id := range vm.Volumes() {
				s.sentBytes, s.receivedBytes = s.sentBytes+traffic[id].sentBytes, s.receivedBytes+traffic[id].receivedBytes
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

// traffic returns the bytes of this host's ports, by the volume to which they belong. Those of stopped VMs are
// under the zero id.
func (p *processes) traffic(ctx context.Context) map[scstore.VolumeID]sample {
	used, _ := p.DisksInUse()
	cards, _ := p.Networks.Cards(slices.Collect(maps.Keys(used))...) // without the log there is no traffic
	flows, _ := p.Networks.Flows(ctx)
	disks, sums := map[[2]string]scstore.VolumeID{}, map[scstore.VolumeID]sample{}
	for _, c := range cards {
		disks[[2]string{c.Network.Name, c.Port.Name}] = c.Port.Volume
	}
	for _, f := range flows {
		id := disks[[2]string{f.Network, f.Port}]
		sums[id] = sample{sentBytes: sums[id].sentBytes + int64(f.SentBytes), receivedBytes: sums[id].receivedBytes + int64(f.ReceivedBytes)}
	}
	return sums
}

// since returns the rates between two samples. A counter that has begun again counts as 0.
func (s sample) since(before sample, name string) api.VMUsage {
	rate := func(now, then int64) float64 { return float64(max(0, now-then)) / s.at.Sub(before.at).Seconds() }
	u := api.VMUsage{
		VM: name, CPUs: rate(int64(s.CPU), int64(before.CPU)) / float64(time.Second), MemoryBytes: s.MemoryBytes,
		ReadBytesPerSecond: rate(s.ReadBytes, before.ReadBytes), WrittenBytesPerSecond: rate(s.WrittenBytes, before.WrittenBytes),
		RequestsPerSecond: rate(s.Requests, before.Requests), SentBytesPerSecond: rate(s.sentBytes, before.sentBytes),
		ReceivedBytesPerSecond: rate(s.receivedBytes, before.receivedBytes),
	}
	if requests := s.Requests - before.Requests; requests > 0 {
		u.LatencyMs = api.Milliseconds(max(0, s.Waited-before.Waited)) / float64(requests)
	}
	return u
}

// usageHere measures the VMs of this host.
func (p *processes) usageHere(ctx context.Context) (list []api.VMUsage) {
	before := p.samples(ctx)
	if len(before) == 0 {
		return nil
	}
	select {
	case <-time.After(usageTime):
	case <-ctx.Done():
	}
	for name, now := range p.samples(ctx) {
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
	value func(sample) float64
}

func metrics() []metric {
	of := func(name, help string, kind prometheus.ValueType, value func(sample) float64) metric {
		return metric{prometheus.NewDesc("scstore_vm_"+name, help, []string{"vm"}, nil), kind, value}
	}
	const total = prometheus.CounterValue
	return []metric{
		of("cpu_seconds_total", "Processor time of a VM's process.", total, func(s sample) float64 { return s.CPU.Seconds() }),
		of("memory_bytes", "Memory that a VM uses.", prometheus.GaugeValue, func(s sample) float64 { return float64(s.MemoryBytes) }),
		of("disk_read_bytes_total", "Bytes that a VM has read.", total, func(s sample) float64 { return float64(s.ReadBytes) }),
		of("disk_written_bytes_total", "Bytes that a VM has written.", total, func(s sample) float64 { return float64(s.WrittenBytes) }),
		of("disk_requests_total", "Reads, writes and flushes of a VM.", total, func(s sample) float64 { return float64(s.Requests) }),
		of("disk_wait_seconds_total", "Time that a VM has waited for them.", total, func(s sample) float64 { return s.Waited.Seconds() }),
		of("network_sent_bytes_total", "Bytes of a VM's frames to other ports.", total, func(s sample) float64 { return float64(s.sentBytes) }),
		of("network_received_bytes_total", "Bytes of their frames to the VM.", total, func(s sample) float64 { return float64(s.receivedBytes) }),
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
	for name, s := range c.p.samples(context.Background()) {
		for _, m := range list {
			to <- prometheus.MustNewConstMetric(m.desc, m.kind, m.value(s), name)
		}
	}
}
