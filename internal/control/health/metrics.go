package health

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/cluster"
)

// notableLag is the lag from which a volume comes before busier ones.
const notableLag = 10 * time.Second

// Ready reports whether this host is admitted, and has a leader and a majority in every group.
func (h *Health) Ready() bool {
	st := h.o.Cluster.Status()
	return len(h.groupProblems(st)) == 0 && slices.ContainsFunc(st.Hosts, func(p cluster.HostStatus) bool { return p.Here && p.State == meta.HostActive })
}

// Traffic is that of api.Health.
func (h *Health) Traffic(context.Context) ([]api.VolumeTraffic, error) {
	list := foremost(h.o.Traffic())
	for i := range list {
		list[i].Volume = h.o.NameOf(list[i].Volume)
	}
	return list, nil
}

// foremost returns at most api.MaxTraffic volumes: those with a problem, then the busiest.
func foremost(list []api.VolumeTraffic) []api.VolumeTraffic {
	ill := func(t api.VolumeTraffic) float64 {
		return oneIf(t.Degraded || t.Stalled || t.LagSeconds >= notableLag.Seconds())
	}
	slices.SortFunc(list, func(a, b api.VolumeTraffic) int {
		return cmp.Or(cmp.Compare(ill(b), ill(a)), cmp.Compare(b.ReadBytes+b.WrittenBytes, a.ReadBytes+a.WrittenBytes), cmp.Compare(a.Volume, b.Volume))
	})
	return append([]api.VolumeTraffic{}, list[:min(len(list), api.MaxTraffic)]...)
}

func oneIf(is bool) float64 {
	if is {
		return 1
	}
	return 0
}

// Collector returns the metrics of the cluster, of the store's disk and of the volumes in Traffic.
func (h *Health) Collector() prometheus.Collector { return collector{h} }

type collector struct{ h *Health }

// Describe is that of prometheus.Collector. It describes nothing, so that registering reads nothing.
func (collector) Describe(chan<- *prometheus.Desc) {}

// Collect is that of prometheus.Collector.
func (c collector) Collect(to chan<- prometheus.Metric) {
	const gauge, counter = prometheus.GaugeValue, prometheus.CounterValue
	send := func(name, help string, kind prometheus.ValueType, value float64, labels prometheus.Labels) {
		if m, err := prometheus.NewConstMetric(prometheus.NewDesc("scstore_"+name, help, nil, labels), kind, value); err == nil { // else a name is no UTF-8
			to <- m
		}
	}
	st, store := c.h.o.Cluster.Status(), c.h.o.Store.Status()
	for _, p := range st.Hosts {
		if p.State != meta.HostRemoved {
			send("cluster_host_reachable", "1 if this host reaches that one.", gauge, oneIf(p.Reachable), prometheus.Labels{"peer": p.Name, "site": string(p.Site)})
		}
	}
	send("cluster_survives_site_loss", "1 if a quorum would be left without any one site.", gauge, oneIf(len(survival(st).Not) == 0), nil)
	send("host_disk_bytes", "Size of the store's disk.", gauge, float64(store.DiskTotalBytes), nil)
	send("host_reclaimable_bytes", "Space that guests can use in addition to the free space: removed and overwritten data.", gauge, float64(store.ReusableBytes), nil)
	send("host_damaged_blocks", "Blocks that are known to be damaged, and are not repaired.", gauge, float64(store.DamagedBlocks), nil)
	volumes, _ := c.h.Traffic(context.Background()) // it never fails
	for _, v := range volumes {
		labels := prometheus.Labels{"volume": v.Volume}
		send("volume_read_bytes_total", "Bytes read at this host.", counter, float64(v.ReadBytes), labels)
		send("volume_written_bytes_total", "Bytes written at this host.", counter, float64(v.WrittenBytes), labels)
		send("volume_lag_seconds", "Age of the oldest write that no placed copy has.", gauge, v.LagSeconds, labels)
		send("volume_degraded", "1 if a site of its sync placement is not in sync.", gauge, oneIf(v.Degraded), labels)
		send("volume_stalled", "1 if its lease is over, and requests wait.", gauge, oneIf(v.Stalled), labels)
	}
}
