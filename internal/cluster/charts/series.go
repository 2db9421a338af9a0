// Package charts records the load of a host and of its VMs for a week, in a fixed amount of space.
//
// Each host samples itself and the VMs that run on it (sample.go). A sample goes into three rings of slots, for the last
// hour, day and week (series.go). Nothing is replicated or moved: the chart of a VM is joined from all hosts when somebody
// asks for it (service.go). The rings are saved periodically (store.go), so a crash loses the last minutes of the charts.
//
// Invariants:
//
//	I1 Memory and the file never hold more than MaxSeries series of a fixed size.
//	I2 A time without a measurement is a gap, and never a zero.
package charts

import (
	"time"

	"scstore/internal/api"
)

// figure is one of the measured quantities. The numbers are stored, so new ones go to the end and change fileMagic.
type figure int

const (
	cpus figure = iota
	memory
	read
	written
	latency
	sent
	received
	lag
	used
	available
	figures
)

// fieldsOf returns the fields of a point, by figure.
func fieldsOf(p *api.ChartPoint) [figures]**float32 {
	return [...]**float32{
		cpus: &p.CPUs, memory: &p.MemoryBytes, read: &p.ReadBytesPerSecond, written: &p.WrittenBytesPerSecond, latency: &p.LatencyMs,
		sent: &p.SentBytesPerSecond, received: &p.ReceivedBytesPerSecond, lag: &p.LagMs, used: &p.UsedBytes, available: &p.AvailableBytes,
	}
}

// sample has the figures that were measured at one moment.
type sample map[figure]float64

// slot sums up the samples of one step.
type slot struct {
	Step   uint32 // counted from 1970, so a slot from an earlier turn of the ring is recognized (I2)
	Counts [figures]uint8
	Values [figures]float32
}

// add keeps the mean of each figure. Of the lag it keeps the peak, because that is what a failure could have cost.
func (s *slot) add(f figure, value float32) {
	s.Counts[f] = min(s.Counts[f], 254) + 1
	if f == lag {
		s.Values[f] = max(s.Values[f], value)
	} else {
		s.Values[f] += (value - s.Values[f]) / float32(s.Counts[f])
	}
}

func (s *slot) point(at time.Time) api.ChartPoint {
	p := api.ChartPoint{At: at}
	for f, field := range fieldsOf(&p) {
		if s.Counts[f] > 0 {
			*field = new(s.Values[f])
		}
	}
	return p
}

// Interval is the time between two samples.
const Interval = 20 * time.Second

const hourSlots, daySlots, weekSlots = 180, 288, 336

// ring is the part of a series for one span.
type ring struct {
	step         time.Duration
	first, slots uint32
}

var rings = map[api.Span]ring{
	api.SpanHour: {Interval, 0, hourSlots},
	api.SpanDay:  {5 * time.Minute, hourSlots, daySlots},
	api.SpanWeek: {30 * time.Minute, hourSlots + daySlots, weekSlots},
}

func (r ring) stepAt(t time.Time) uint32 { return uint32(t.UnixMilli() / r.step.Milliseconds()) }

func (r ring) timeOf(step uint32) time.Time {
	return time.UnixMilli(int64(step) * r.step.Milliseconds()).UTC()
}

// ID is the id of a VM. The zero ID stands for the host.
type ID = [16]byte

// series is the past of one VM or host.
type series struct {
	ID     ID
	LastMs int64 // the time of its newest sample
	Slots  [hourSlots + daySlots + weekSlots]slot
}

// slotAt returns the slot for a time, after it has dropped what that had from another time.
func (s *series) slotAt(r ring, at time.Time) *slot {
	step := r.stepAt(at)
	to := &s.Slots[r.first+step%r.slots]
	if to.Step != step {
		*to = slot{Step: step}
	}
	return to
}

func (s *series) add(at time.Time, values sample) {
	s.LastMs = at.UnixMilli()
	for _, r := range rings {
		for f, value := range values {
			s.slotAt(r, at).add(f, float32(value))
		}
	}
}

// join adds the points of a chart that lie within a ring now.
func (s *series) join(r ring, now time.Time, points []api.ChartPoint) {
	for _, p := range points {
		for f, field := range fieldsOf(&p) {
			if *field != nil && r.stepAt(now)-r.stepAt(p.At) < r.slots {
				s.slotAt(r, p.At).add(figure(f), **field)
			}
		}
	}
}

func (s *series) chart(r ring, now time.Time) api.Chart {
	first := r.stepAt(now) - r.slots + 1
	c := api.Chart{From: r.timeOf(first), To: r.timeOf(r.stepAt(now)), StepMs: r.step.Milliseconds(), Points: []api.ChartPoint{}}
	for i := range r.slots {
		if from := &s.Slots[r.first+(first+i)%r.slots]; from.Step == first+i {
			c.Points = append(c.Points, from.point(r.timeOf(from.Step)))
		}
	}
	return c
}
