package schedules

import (
	"slices"
	"strings"

	"scstore/consensus/meta/internal/subject"
)

// State has policies, prices and decisions. Its exported methods are queries.
type State struct {
	group *subject.Group

	policies  map[string]*Policy
	rests     map[string]*Rest
	decisions []Decision // the oldest first
	prices    string
}

// Subject is a State with the methods that only package meta calls.
type Subject struct{ *State }

// Init makes s the state of a new group.
func Init(s *State, group *subject.Group) Subject {
	*s = State{group: group, policies: map[string]*Policy{}, rests: map[string]*Rest{}}
	return Subject{s}
}

// op is an operation of this package.
type op interface {
	validate() error
	wire(*subject.Codec) subject.Op
	apply(*State) subject.Result
}

// Ops are the operations of the subject.
var Ops = subject.NewOps(op.validate, op.wire, []subject.Row{
	{Op: SetPolicy{}, About: subject.NoVolume},
	{Op: SetPolicyBy{}, Level: subject.LevelOrigins, About: subject.NoVolume},
	{Op: SetPrices{}, About: subject.NoVolume},
	{Op: Decide{}, About: subject.NoVolume},
	{Op: Conclude{}, About: subject.NoVolume},
})

// Kind returns the number of the operation in the log.
func (SetPolicy) Kind() subject.OpKind { return 118 }

// Kind returns the number of the operation in the log.
func (SetPrices) Kind() subject.OpKind { return 119 }

// Kind returns the number of the operation in the log.
func (Decide) Kind() subject.OpKind { return 120 }

// Kind returns the number of the operation in the log.
func (Conclude) Kind() subject.OpKind { return 121 }

// Apply implements subject.Part.
func (s Subject) Apply(o subject.Op) subject.Result { return o.(op).apply(s.State) }

// Empty implements subject.Part.
func (s Subject) Empty() bool {
	return len(s.policies)+len(s.rests)+len(s.decisions)+len(s.prices) == 0
}

// Check implements subject.Part.
func (s Subject) Check() error {
	for _, p := range s.Policies() {
		if p.validate() != nil || p.IsZero() {
			return subject.Corruptf("policy of %q", p.Name)
		}
	}
	for _, name := range subject.SortedBy(s.rests, strings.Compare) {
		if r := s.rests[name]; r.LeftMs != 0 && s.group.CheckLease(r.LeftMs, r.Renewal) != nil {
			return subject.Corruptf("rest of %q", name)
		}
	}
	open := 0
	for _, d := range s.decisions {
		if d.Open {
			open++
		}
		if d.validate() != nil || open > 1 {
			return subject.Corruptf("decision %d", d.Number)
		}
	}
	return nil
}

// Forget removes a VM from policies and rests (I2).
func (s Subject) Forget(machine string) {
	delete(s.policies, machine)
	delete(s.rests, machine)
	without := func(list []string) []string {
		return slices.DeleteFunc(slices.Clone(list), func(name string) bool { return name == machine })
	}
	for _, p := range s.Policies() {
		if slices.Contains(p.Near, machine) || slices.Contains(p.Apart, machine) {
			p.Near, p.Apart = without(p.Near), without(p.Apart)
			p.By, _ = p.RanksAfter(p, Ranks{}) // an empty list has no rank; nothing is lifted
			s.setPolicy(p)
		}
	}
}

var _ subject.Lessor = Subject{}

// Leases implements subject.Lessor. The VMs of one decision share their lease.
func (s Subject) Leases(f func(l subject.Lease, ms int64)) {
	for _, r := range s.rests {
		if r.LeftMs > 0 {
			f(subject.Lease{Kind: subject.LeaseRest, Renewal: r.Renewal}, r.LeftMs)
		}
	}
}

// Lapse implements subject.Lessor.
func (s Subject) Lapse(l subject.Lapse) (ended bool, each []subject.Result) {
	if l.Kind != subject.LeaseRest {
		return false, nil
	}
	for _, name := range subject.SortedBy(s.rests, strings.Compare) {
		r := s.rests[name]
		if r.LeftMs == 0 || !subject.Shorten(&r.LeftMs, r.Renewal, l) {
			continue
		}
		if r.LeftMs, ended = 0, true; r.Failures == 0 {
			delete(s.rests, name)
		}
	}
	return ended, nil
}
