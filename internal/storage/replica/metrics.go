package replica

import (
	"github.com/prometheus/client_golang/prometheus"

	"scstore/propagate"
)

// metrics are those of a Set. They are registered on the injected Registerer.
type metrics struct {
	jumps, failed, seals prometheus.Counter
	received, served     prometheus.Counter
	evicted              prometheus.Counter
	fetch                prometheus.Histogram
}

func newMetrics(reg prometheus.Registerer, s *Set) *metrics {
	counter := func(name, help string) prometheus.Counter {
		return prometheus.NewCounter(prometheus.CounterOpts{Namespace: "scstore", Subsystem: "replica", Name: name, Help: help})
	}
	m := &metrics{
		jumps:    counter("jumps_total", "Times that a copy got to its next position."),
		failed:   counter("jumps_failed_total", "Times that it did not."),
		seals:    counter("seals_total", "Epochs that were sealed."),
		received: counter("received_bytes_total", "Bytes that came from other hosts for copies and for what was missing."),
		served:   counter("served_bytes_total", "Bytes that went to other hosts for theirs."),
		evicted:  counter("evicted_bytes_total", "Bytes of cached blocks that were evicted for lack of space."),
		fetch: prometheus.NewHistogram(prometheus.HistogramOpts{
			Namespace: "scstore", Subsystem: "replica", Name: "fetch_seconds", Help: "How long a MiB took that was missing.",
			Buckets: prometheus.ExponentialBuckets(1e-3, 2, 15),
		}),
	}
	gauge := func(name, help string, f func() float64) prometheus.Collector {
		return prometheus.NewGaugeFunc(prometheus.GaugeOpts{Namespace: "scstore", Subsystem: "replica", Name: name, Help: help}, f)
	}
	saved := func(by string, of func(propagate.Savings) uint64) prometheus.Collector {
		return prometheus.NewCounterFunc(prometheus.CounterOpts{
			Namespace: "scstore", Subsystem: "replica", Name: "saved_bytes_total", Help: "Bytes of fetched blocks that did not have to come.", ConstLabels: prometheus.Labels{"by": by},
		}, func() float64 { return float64(of(s.tally.Sum())) })
	}
	if reg != nil {
		reg.MustRegister(
			saved("holes", func(s propagate.Savings) uint64 { return s.Holes }), saved("lineage", func(s propagate.Savings) uint64 { return s.Lineage }),
			saved("digest", func(s propagate.Savings) uint64 { return s.Digest }), saved("compression", func(s propagate.Savings) uint64 { return s.Compression }),
			gauge("index_bytes", "Memory of the index that finds blocks by their digest.", func() float64 { return float64(s.stock.Index.Bytes()) }))
		reg.MustRegister(m.jumps, m.failed, m.seals, m.received, m.served, m.evicted, m.fetch,
			gauge("lag_seconds", "Age of the oldest write of a volume written here that is not known to be at another host, "+
				"or at another site if it has local copies too.", s.lag),
			gauge("rebuilds", "First copies of volumes that this host is fetching, or has yet to fetch.", func() float64 {
				now := Rebuilds(s)
				return float64(now.Running + now.Waiting)
			}),
			gauge("missing_blocks", "Blocks of volumes here that are at other hosts, at most.", s.missingBlocks))
	}
	return m
}
