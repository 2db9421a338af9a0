package api

import (
	"context"
	"time"
)

// Charting returns the past load of VMs and hosts. It needs no majority.
type Charting interface {
	// VMChart joins what all hosts have recorded about a VM. Errors: ErrNotFound, ErrInvalid.
	VMChart(ctx context.Context, name string, span Span) (Chart, error)
	// HostChart returns what a host has recorded about itself. Errors: ErrNotFound, ErrInvalid.
	HostChart(ctx context.Context, name string, span Span) (Chart, error)
}

// Span is how far a chart goes back.
type Span string

// The spans.
const (
	SpanHour Span = "hour"
	SpanDay  Span = "day"
	SpanWeek Span = "week"
)

// Chart is the load of a VM or a host over time.
type Chart struct {
	From   time.Time    `json:"from"`
	To     time.Time    `json:"to"`
	StepMs int64        `json:"step_ms"`
	Points []ChartPoint `json:"points"`           // the oldest first; a step without measurements has none
	Silent []string     `json:"silent,omitempty"` // hosts that did not answer, as SITE/HOST: their part is missing
}

// ChartPoint has the means of one step. A figure that was not measured is missing.
type ChartPoint struct {
	At          time.Time `json:"at"`             // the beginning of the step
	CPUs        *float32  `json:"cpus,omitempty"` // busy processors
	MemoryBytes *float32  `json:"memory_bytes,omitempty"`

	ReadBytesPerSecond    *float32 `json:"read_bytes_per_second,omitempty"`
	WrittenBytesPerSecond *float32 `json:"written_bytes_per_second,omitempty"`
	LatencyMs             *float32 `json:"latency_ms,omitempty"` // of the disk requests of VMs

	SentBytesPerSecond     *float32 `json:"sent_bytes_per_second,omitempty"` // of a host: to other hosts
	ReceivedBytesPerSecond *float32 `json:"received_bytes_per_second,omitempty"`

	// LagMs is the age of the oldest write that no copy has. It is the highest sample of the step, and is missing while
	// nothing is replicated.
	LagMs          *float32 `json:"lag_ms,omitempty"`
	UsedBytes      *float32 `json:"used_bytes,omitempty"`      // only of a host: the data that its volumes and copies need
	AvailableBytes *float32 `json:"available_bytes,omitempty"` // only of a host: as in DiskSpace
}

type charting struct {
	Name string `path:"name"`
	Span Span   `query:"span" doc:"hour, day or week; without it, an hour"`
}

var getVMChart = declare(op[charting, Chart]{
	id: "VMChart", route: "GET /v1/vms/{name}/chart", rule: need(reader, InName).orHost(),
	serve: func(ctx context.Context, s Service, in charting) (Chart, error) {
		return s.VMChart(ctx, in.Name, in.Span)
	},
})

// VMChart returns the past load of a VM, at all hosts where it has run.
func (c Calls) VMChart(ctx context.Context, name string, span Span) (Chart, error) {
	return getVMChart.call(ctx, c, charting{name, span})
}

var getHostChart = declare(op[charting, Chart]{
	id: "HostChart", route: "GET /v1/hosts/{name}/chart", rule: need(reader, InCluster).orHost(),
	serve: func(ctx context.Context, s Service, in charting) (Chart, error) {
		return s.HostChart(ctx, in.Name, in.Span)
	},
})

// HostChart returns the past load of a host.
func (c Calls) HostChart(ctx context.Context, name string, span Span) (Chart, error) {
	return getHostChart.call(ctx, c, charting{name, span})
}
