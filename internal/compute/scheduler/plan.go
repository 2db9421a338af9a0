package scheduler

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/consensus/meta/schedules"
	"scstore/internal/api"
	"scstore/internal/api/caller"
	"scstore/internal/base/shell"
	"scstore/internal/cluster"
	"scstore/vmm/schedule"
)

func noMachine(name string) error {
	return scstore.Hint(fmt.Errorf("virtual machine %q: %w", name, scstore.ErrNotFound), "list the VMs with scstore vm ls")
}

// Schedule returns the plan of the deciding host, which knows how long a gain has lasted. If that does not
// answer, it returns this host's.
func (p *planner) Schedule(ctx context.Context, explain string) (api.Schedule, error) {
	_, passedOn := caller.Host(ctx)
	if leader, known := p.Log.Leader(meta.GroupNamespace); known && leader != p.Here && !passedOn && p.inUse() {
		soon, cancel := context.WithTimeout(ctx, 2*askTimeout)
		defer cancel()
		if there, err := p.Hosts.Client(soon, leader); err == nil {
			if out, err := there.Schedule(soon, explain); err == nil {
				return out, nil
			}
		}
	}
	s := p.meter.survey(ctx, askTimeout)
	if _, known := s.VMs[explain]; explain != "" && !known {
		return api.Schedule{}, noMachine(explain)
	}
	s.Explain = explain
	out := s.describe(p.decide(s))
	out.Host = s.All.Place(p.Here)
	return out, nil
}

// describe converts a plan.
func (s *survey) describe(plan schedule.Plan) api.Schedule {
	c := plan.Cost
	out := api.Schedule{Majority: s.Majority, VMs: []api.Planned{}, Cost: &api.Cost{
		HostsPerHour: c.Hosts, MachinesPerHour: c.Machines, TrafficPerHour: c.Traffic,
		PlannedMachinesPerHour: c.MachinesThen, PlannedTrafficPerHour: c.TrafficThen, Moves: c.Moves,
	}}
	for _, host := range c.Freed {
		out.Cost.Freed = append(out.Cost.Freed, s.PlaceOf(host))
	}
	rules := map[string]schedules.Policy{}
	for i := range s.Machines {
		rules[s.Machines[i].Name] = s.Machines[i].Rules.Policy
	}
	for _, v := range plan.Verdicts {
		if s.Explain == "" || s.Explain == v.Machine {
			out.VMs = append(out.VMs, s.planned(v, rules[v.Machine]))
		}
	}
	for _, o := range plan.Options {
		out.Options = append(out.Options, api.ScheduleOption{Site: string(o.Site), Host: s.PlaceOf(o.Host), Why: o.Why, Ms: o.Ms, PricePerHour: o.PerHour})
	}
	return out
}

func (s *survey) planned(v schedule.Verdict, rules schedules.Policy) api.Planned {
	out := api.Planned{
		VM: v.Machine, Rules: describePolicy(rules), From: s.PlaceOf(v.From), To: s.PlaceOf(v.To), Cause: v.Cause.String(), Reason: v.Reason, Wait: v.Wait,
		Advice: v.Advice, With: v.With, NowMs: v.NowMs, ExpectedMs: v.ThenMs, MoveBytes: v.Bytes, MovePrice: v.Price,
	}
	if v.To != "" {
		out.Commands = append(out.Commands, fmt.Sprintf("scstore vm migrate --to %s %s", shell.Quote(out.To), shell.Operand(v.Machine)))
	}
	return out
}

// Demand returns who talks to the VMs.
func (m *meter) Demand(ctx context.Context) ([]api.Demand, error) {
	s := m.recorded()
	if len(s.VMs) == 0 {
		return []api.Demand{}, nil
	}
	s.add(m.measureAll(ctx, false, askTimeout), 0)
	list := slices.DeleteFunc(demandOf(&s.demand, s.demand.Machines()...), func(d api.Demand) bool { return d.Bytes == 0 })
	for i := range list {
		d, site := &list[i], func(vm string) meta.SiteID { return s.All[s.VMs[vm].Disk].Site }
		there := meta.SiteID(d.Site)
		if d.Peer != "" {
			there = site(d.Peer)
		}
		if ms, known := s.Trips.Between(site(d.VM), there); known {
			d.RTTMs = d.AccessMs + ms
		}
	}
	return list, nil
}

// Decisions returns the latest decisions.
func (p *planner) Decisions(ctx context.Context) ([]api.Decision, error) {
	p.catchUp(ctx)
	list := []api.Decision{}
	p.namespace(func(s *meta.State) {
		hosts := cluster.HostsOf(s)
		for _, d := range s.Schedules().Decisions() {
			list = append(list, describeDecision(d, hosts))
		}
	})
	return list, nil
}

// catchUp applies the decisions so far, if a leader answers soon.
func (h *here) catchUp(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	_ = h.Log.Read(ctx, meta.GroupNamespace, func(*meta.State) {}) // else what this host knows is shown
}

func describeDecision(d schedules.Decision, hosts cluster.Hosts) api.Decision {
	out := api.Decision{Number: d.Number, At: time.UnixMilli(d.AtMs).UTC(), Host: hosts.Place(d.Host), By: d.By, Cause: d.Cause.String(), Reason: d.Reason, State: "done", Error: d.Error}
	if d.Open {
		out.State = "moving"
	} else if d.Error != "" {
		out.State = "failed"
	}
	for _, m := range d.Moves {
		out.Moves = append(out.Moves, api.DecidedMove{VM: m.Machine, From: hosts.Place(m.From), To: hosts.Place(m.To)})
	}
	return out
}

func describePolicy(p schedules.Policy) api.Policy {
	return api.Policy{Name: p.Name, Mode: p.Mode.String(), Hours: schedule.FormatHours(p.Hours), Priority: int(p.Priority), Near: p.Near, Apart: p.Apart, Sites: siteNames(p.Sites)}
}

func siteNames(sites []meta.SiteID) (names []string) {
	for _, site := range sites {
		names = append(names, string(site))
	}
	return names
}

// Policies returns what people have set.
func (p *policies) Policies(ctx context.Context) ([]api.Policy, error) {
	p.catchUp(ctx)
	list := []api.Policy{}
	p.namespace(func(s *meta.State) {
		for _, policy := range s.Schedules().Policies() {
			list = append(list, describePolicy(policy))
		}
	})
	return list, nil
}

// sorted returns the different words of a list that people have written.
func sorted(list []string) (words []string) {
	for _, word := range list {
		if word = strings.TrimSpace(word); word != "" {
			words = append(words, word)
		}
	}
	slices.Sort(words)
	return slices.Compact(words)
}
