package backup

import (
	"sync/atomic"

	"github.com/prometheus/client_golang/prometheus"

	"scstore/internal/control/problem"
)

var (
	bytesMetric    = prometheus.NewDesc("scstore_backup_bytes_total", "Bytes that this host has sent to a backup target, or received from it.", []string{"target", "direction"}, nil)
	requestsMetric = prometheus.NewDesc("scstore_backup_requests_total", "Requests of this host to a backup target.", []string{"target", "kind"}, nil)
	failuresMetric = prometheus.NewDesc("scstore_backup_failed_requests_total", "Requests to a backup target that got no answer, or were told to slow down.", []string{"target"}, nil)
	problemsMetric = prometheus.NewDesc("scstore_backup_problems", "Backups of the cluster that are late or damaged, and restores at this host that do not go on.", nil, nil)
)

// Collector returns the metrics of backups.
func (rp *Reporter) Collector() prometheus.Collector {
	return collector{rp}
}

type collector struct{ reporter *Reporter }

// Describe is that of prometheus.Collector.
func (collector) Describe(to chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{bytesMetric, requestsMetric, failuresMetric, problemsMetric} {
		to <- d
	}
}

// Collect is that of prometheus.Collector.
func (c collector) Collect(to chan<- prometheus.Metric) {
	faults := c.reporter.Problems.Count(
		problem.TargetMissing, problem.BackupLate, problem.NewestBackupDamaged, problem.PruningFailed, problem.BackupDrillFailed,
		problem.VerificationFailed, problem.BackupsDamaged, problem.RestoreStalled, problem.RestoreDamaged,
	)
	to <- prometheus.MustNewConstMetric(problemsMetric, prometheus.GaugeValue, float64(faults))
	for name, p := range c.reporter.targets.all() {
		count := func(d *prometheus.Desc, n *atomic.Int64, label ...string) {
			to <- prometheus.MustNewConstMetric(d, prometheus.CounterValue, float64(n.Load()), append([]string{name}, label...)...)
		}
		count(bytesMetric, &p.meter.SentBytes, "sent")
		count(bytesMetric, &p.meter.ReceivedBytes, "received")
		count(requestsMetric, &p.meter.Reads, "read")
		count(requestsMetric, &p.meter.Writes, "write")
		count(requestsMetric, &p.meter.Lists, "list")
		count(requestsMetric, &p.meter.Deletes, "delete")
		count(failuresMetric, &p.meter.Failures)
	}
}
