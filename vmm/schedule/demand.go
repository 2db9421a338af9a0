package schedule

import (
	"cmp"
	"maps"
	"math"
	"slices"
	"time"

	"scstore"
)

// MaxFlows is how many sites and other VMs a Meter counts for one VM. A new one replaces the smallest.
const MaxFlows = 64

// Flow is the traffic of a VM, both ways, with the clients at a site or with another VM.
type Flow struct {
	Site           scstore.SiteID // where the clients enter; empty for a VM
	Machine        string
	BytesPerSecond float64 // smoothed
	Bytes          uint64  // since it was first counted, as Connections
	Connections    uint64
	AccessMs       float64 // round trip of the clients to their site; 0 if it is unknown
}

// Meter smooths the traffic of VMs: what was counted half a life ago has half the weight. So two meters
// that have counted at different times add up to the one that would have counted all the time. The zero value
// is an empty meter. Not safe for concurrent use.
type Meter struct {
	flows  map[string][]Flow
	weight float64 // of a byte of the present interval, in bytes a second
}

// Advance begins to count an interval that has passed.
func (m *Meter) Advance(interval, halfLife time.Duration) {
	keep := math.Pow(0.5, float64(interval)/float64(halfLife))
	m.weight = (1 - keep) / max(interval, time.Nanosecond).Seconds()
	for _, list := range m.flows {
		for i := range list {
			list[i].BytesPerSecond *= keep
		}
	}
}

// Count adds the bytes and connections of a flow during that interval.
func (m *Meter) Count(machine string, f Flow) {
	f.BytesPerSecond = float64(f.Bytes) * m.weight
	m.Add(machine, f)
}

// Add adds a flow of another meter.
func (m *Meter) Add(machine string, f Flow) {
	if m.flows == nil {
		m.flows = map[string][]Flow{}
	}
	list := m.flows[machine]
	i := slices.IndexFunc(list, func(o Flow) bool { return o.Site == f.Site && o.Machine == f.Machine })
	switch {
	case i >= 0:
		o := &list[i]
		o.BytesPerSecond, o.Bytes, o.Connections = o.BytesPerSecond+f.BytesPerSecond, o.Bytes+f.Bytes, o.Connections+f.Connections
		o.AccessMs = max(o.AccessMs, f.AccessMs)
	case len(list) < MaxFlows:
		m.flows[machine] = append(list, f)
	default:
		least := slices.MinFunc(list, func(a, b Flow) int { return cmp.Compare(a.BytesPerSecond, b.BytesPerSecond) })
		if least.BytesPerSecond < f.BytesPerSecond {
			list[slices.Index(list, least)] = f
		}
	}
}

// Machines returns the VMs with flows, by name.
func (m *Meter) Machines() []string { return slices.Sorted(maps.Keys(m.flows)) }

// Flows returns a copy of a VM's flows: sites first, each kind by name.
func (m *Meter) Flows(machine string) []Flow {
	list := slices.Clone(m.flows[machine])
	slices.SortFunc(list, func(a, b Flow) int { return cmp.Or(cmp.Compare(a.Machine, b.Machine), cmp.Compare(a.Site, b.Site)) })
	return list
}

// Forget removes a VM's flows.
func (m *Meter) Forget(machine string) { delete(m.flows, machine) }
