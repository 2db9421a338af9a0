package scheduler

import (
	"context"
	"runtime"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/vmm"
)

// listTimeout limits the wait for other hosts' figures.
const listTimeout = 1500 * time.Millisecond

// figures returns this host's resources.
func (h *here) figures() (f api.Figures, err error) {
	var list []meta.PlacedVM
	h.groups(func(s *meta.State) { list = append(list, s.ActiveVMs()...) })
	f = api.Figures{CPUs: runtime.NumCPU()}
	f.FreeBytes, f.ReclaimableBytes = h.FreeBytes()
	for i := range list {
		if vm := &list[i]; vm.Host() == h.Here && vmm.UsesDisks(vm) {
			_, bytes := vm.Uses()
			f.VMMemoryBytes += bytes
		}
	}
	f.MemoryBytes, f.Load, err = memoryAndLoad()
	return f, err
}

// HostList lists the hosts with their figures and prices.
func (m *meter) HostList(ctx context.Context) ([]api.Peer, error) {
	measured, prices := m.measureAll(ctx, true, listTimeout), m.prices()
	c, err := m.Service.Cluster(ctx)
	for i := range c.Hosts {
		h := &c.Hosts[i]
		price := prices.Of(h.Name, meta.SiteID(h.Site))
		h.PricePerHour, h.Spot = price.PerHour, h.Spot || price.Spot
		if got, answers := measured[meta.HostID(h.Disk)]; answers {
			h.Figures, h.SiteRTTMs = &got.Figures, got.RTTMs
		}
	}
	return c.Hosts, err
}

// collector has the same figures as metrics of this host.
type collector struct{ *here }

// Describe is that of prometheus.Collector. It describes nothing, so that registering reads nothing.
func (collector) Describe(chan<- *prometheus.Desc) {}

// Collect is that of prometheus.Collector.
func (c collector) Collect(to chan<- prometheus.Metric) {
	self := c.self()
	price := c.prices().Of(self.Name, self.Site)
	f, _ := c.figures() // memory and load are 0 then
	flag := map[bool]float64{true: 1}
	gauge := func(name, help string, value float64) {
		to <- prometheus.MustNewConstMetric(prometheus.NewDesc("scstore_host_"+name, help, nil, nil), prometheus.GaugeValue, value)
	}
	gauge("cpus", "Processors of this host.", float64(f.CPUs))
	gauge("load", "Processes that wait for or use one, over five minutes.", f.Load)
	gauge("memory_bytes", "Memory of this host.", float64(f.MemoryBytes))
	gauge("vm_memory_bytes", "Memory of the virtual machines that run here.", float64(f.VMMemoryBytes))
	gauge("free_bytes", "Free space on the store's disk.", float64(f.FreeBytes))
	gauge("price_per_hour", "Price of this host, from the price file.", price.PerHour)
	gauge("spot", "1 if its provider may take this host.", flag[self.Spot || price.Spot])
	gauge("at_risk", "1 while its provider warns that it may do so soon.", flag[self.Mark.Kind == meta.MarkRisk])
	gauge("leaving", "1 while this host is leaving.", flag[self.Mark.Kind == meta.MarkLeaving])
}
