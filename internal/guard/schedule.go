package guard

import (
	"cmp"
	"context"

	"scstore"
	"scstore/internal/api"
	"scstore/internal/asker"
)

// scheduling guards the calls about the scheduler.
type scheduling struct{ behind }

func (g scheduling) Schedule(ctx context.Context, explain string) (api.Schedule, error) {
	refusal := cmp.Or(asker.NeedSomewhere(ctx, reader), asker.Need(ctx, reader, explain))
	return pass(ctx, g.behind, refusal, func() (api.Schedule, error) { return g.s.Schedule(ctx, explain) })
}

func (g scheduling) ApplySchedule(ctx context.Context, req api.ApplySchedule) (api.Applied, error) {
	return pass(ctx, g.behind, asker.NeedCluster(ctx, operator), func() (api.Applied, error) { return g.s.ApplySchedule(ctx, req) })
}

func (g scheduling) Decisions(ctx context.Context) ([]api.Decision, error) {
	return pass(ctx, g.behind, asker.NeedSomewhere(ctx, reader), func() ([]api.Decision, error) { return g.s.Decisions(ctx) })
}

func (g scheduling) Policies(ctx context.Context) ([]api.Policy, error) {
	return pass(ctx, g.behind, asker.NeedSomewhere(ctx, reader), func() ([]api.Policy, error) { return g.s.Policies(ctx) })
}

// SetPolicy needs the role for the machines in the rules, too: a rule may move either of its machines.
func (g scheduling) SetPolicy(ctx context.Context, req api.SetPolicy) (api.Policy, error) {
	refusal := asker.Need(ctx, operator, req.Name)
	if req.Name == "/" {
		refusal = asker.NeedCluster(ctx, operator)
	}
	for _, others := range []*[]string{req.Near, req.Apart} {
		if others != nil {
			refusal = cmp.Or(refusal, asker.Need(ctx, operator, *others...))
		}
	}
	return pass(ctx, g.behind, refusal, func() (api.Policy, error) { return g.s.SetPolicy(ctx, req) })
}

func (g scheduling) Demand(ctx context.Context) ([]api.Demand, error) {
	return pass(ctx, g.behind, asker.NeedSomewhere(ctx, reader), func() ([]api.Demand, error) { return g.s.Demand(ctx) })
}

func (g scheduling) HostList(ctx context.Context) ([]api.Peer, error) {
	return pass(ctx, g.behind, asker.NeedSomewhere(ctx, reader), func() ([]api.Peer, error) { return g.s.HostList(ctx) })
}

func (g scheduling) Leave(ctx context.Context, host string, req api.Leave) (api.Departure, error) {
	return pass(ctx, g.behind, asker.NeedCluster(ctx, operator), func() (api.Departure, error) { return g.s.Leave(ctx, host, req) })
}

func (g scheduling) Dependents(ctx context.Context, host string) ([]api.Dependent, error) {
	return pass(ctx, g.behind, asker.NeedCluster(ctx, reader), func() ([]api.Dependent, error) { return g.s.Dependents(ctx, host) })
}

func (g scheduling) Acquire(ctx context.Context, id scstore.VolumeID, progress func(done, total int64)) error {
	return do(ctx, g.behind, asker.NeedCluster(ctx, admin), func() error { return g.s.Acquire(ctx, id, progress) })
}

func (g scheduling) Measure(ctx context.Context, brief bool) (api.Measurements, error) {
	return pass(ctx, g.behind, asker.NeedCluster(ctx, reader), func() (api.Measurements, error) { return g.s.Measure(ctx, brief) })
}

func (g scheduling) AddDemand(ctx context.Context, list []api.Demand) error {
	return do(ctx, g.behind, asker.NeedCluster(ctx, admin), func() error { return g.s.AddDemand(ctx, list) })
}

// scheduled removes the hidden parts of the scheduler's answers.
func (s sight) scheduled(v any) (known bool) {
	switch v := v.(type) {
	case *api.Schedule:
		v.Cost = nil
		keep(s, &v.VMs, func(p api.Planned) bool { return s.Sees(p.VM) })
		keep(s, &v.Options, func(api.ScheduleOption) bool { return true })
	case *api.Planned:
		v.Reason, v.Wait, v.MovePrice = s.text(v.Reason), s.text(v.Wait), 0
		keep(s, &v.With, s.Sees)
		s.scheduled(&v.Rules)
	case *api.ScheduleOption:
		v.Why, v.PricePerHour = s.text(v.Why), 0
	case *[]api.Policy:
		keep(s, v, func(p api.Policy) bool { return p.Name == "/" || s.Sees(p.Name) })
	case *api.Policy:
		keep(s, &v.CopiesOutside, s.Sees)
		keep(s, &v.Near, s.Sees)
		keep(s, &v.Apart, s.Sees)
	case *[]api.Decision:
		keep(s, v, func(api.Decision) bool { return true })
		keep(s, v, func(d api.Decision) bool { return len(d.Moves) > 0 })
	case *api.Decision:
		v.Reason, v.Error = s.text(v.Reason), s.text(v.Error)
		keep(s, &v.Moves, func(m api.DecidedMove) bool { return s.Sees(m.VM) })
	case *[]api.Demand:
		keep(s, v, func(d api.Demand) bool { return s.Sees(d.VM) && (d.Peer == "" || s.Sees(d.Peer)) })
	case *[]api.Peer:
		*v = places(&api.Cluster{Hosts: *v}).Hosts
	default:
		return false
	}
	return true
}
