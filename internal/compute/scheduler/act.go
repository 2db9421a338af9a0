package scheduler

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/consensus/meta/schedules"
	"scstore/internal/api"
	"scstore/internal/api/caller"
	"scstore/internal/base/plural"
	"scstore/internal/base/retry"
	"scstore/internal/base/wallclock"
	"scstore/internal/cluster"
	"scstore/vmm/schedule"
)

// planner makes plans and carries them out.
type planner struct {
	*here
	meter  *meter
	acting sync.Mutex // held while this host has a decision open

	mu      sync.Mutex
	streaks map[string]schedule.Streak // nil unless this host decides
}

// decide returns the plan for a survey. A check's streaks are kept for the next one.
func (p *planner) decide(s *survey) schedule.Plan {
	p.namespace(func(st *meta.State) { s.Evictions = evictions(st.Schedules().Decisions(), s.Disks, wallclock.Now()) })
	p.mu.Lock()
	defer p.mu.Unlock()
	s.Streaks = p.streaks
	plan := schedule.Decide(&s.World)
	if s.Check {
		p.streaks = plan.Streaks
	}
	return plan
}

// evictions returns how long ago VMs had to leave each host.
func evictions(decisions []schedules.Decision, disks map[string]meta.HostID, now time.Time) map[string][]time.Duration {
	ages := map[string][]time.Duration{}
	for name, disk := range disks {
		for _, d := range decisions {
			if d.Cause == schedules.ForLeaving && d.Host == disk {
				ages[name] = append(ages[name], max(0, now.Sub(time.UnixMilli(d.AtMs))))
			}
		}
	}
	return ages
}

// leads reports whether this host decides.
func (p *planner) leads() bool {
	leader, known := p.Log.Leader(meta.GroupNamespace)
	return known && leader == p.Here
}

// check carries out the sets that are due, one after another. Without a VM in mode auto it measures nothing.
func (p *planner) check(ctx context.Context) {
	p.concludeAbandoned(ctx)
	auto := false
	p.namespace(func(s *meta.State) {
		auto = slices.ContainsFunc(s.Schedules().Policies(), func(p schedules.Policy) bool { return p.Mode == schedules.Auto })
	})
	for first := true; auto && p.leads(); first = false {
		s := p.meter.survey(ctx, askTimeout)
		s.Check = first
		due := p.decide(s).Due
		if due == nil {
			return
		}
		if _, err := p.carryOut(ctx, s, due); err != nil {
			p.Logger.Warn("the scheduler could not move VMs", "vm", due.Moves[0].Machine, "err", err)
			return
		}
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.streaks = nil
}

// ApplySchedule carries out the plan now. It plans again after each set, and moves no VM twice.
func (p *planner) ApplySchedule(ctx context.Context, req api.ApplySchedule) (api.Applied, error) {
	p.concludeAbandoned(ctx)
	out, moved := api.Applied{Decisions: []api.Decision{}}, map[string]bool{}
	wanted := func(v schedule.Verdict) bool {
		return len(req.VMs) == 0 || slices.ContainsFunc(req.VMs, func(name string) bool { return name == v.Machine || slices.Contains(v.With, name) })
	}
	for {
		s := p.meter.survey(ctx, askTimeout)
		if i := slices.IndexFunc(req.VMs, func(name string) bool { return s.VMs[name].Name == "" }); i >= 0 {
			return out, noMachine(req.VMs[i])
		}
		sets := p.decide(s).Sets
		i := slices.IndexFunc(sets, func(set schedule.Set) bool {
			return !set.Blocked && slices.ContainsFunc(set.Moves, wanted) && !slices.ContainsFunc(set.Moves, func(v schedule.Verdict) bool { return moved[v.Machine] })
		})
		if i < 0 {
			return out, context.Cause(ctx)
		}
		d, err := p.carryOut(ctx, s, &sets[i])
		if err != nil {
			return out, fmt.Errorf("apply the plan, after %s moved: %w", plural.Phrase(len(out.Decisions), "set has", "sets have"), err)
		}
		out.Decisions = append(out.Decisions, describeDecision(d, s.All))
		for _, m := range d.Moves {
			moved[m.Machine] = true
		}
	}
}

// newDecision returns a decision of this host without moves.
func (h *here) newDecision(ctx context.Context, cause schedules.Cause, reason string) schedules.Decision {
	return schedules.Decision{Host: h.Here, By: clip(caller.Of(ctx), schedules.MaxTextBytes), AtMs: wallclock.Now().UnixMilli(), Cause: cause, Reason: clip(reason, schedules.MaxTextBytes)}
}

// carryOut writes a decision to the log, moves its VMs, and writes what came of it.
func (p *planner) carryOut(ctx context.Context, s *survey, set *schedule.Set) (schedules.Decision, error) {
	d := p.newDecision(ctx, set.Cause, set.Reason)
	for _, v := range set.Moves[:min(len(set.Moves), schedules.MaxMoves)] {
		d.Moves = append(d.Moves, schedules.Move{Machine: v.Machine, From: s.Disks[v.From], To: s.Disks[v.To]})
	}
	if !p.acting.TryLock() {
		return d, meta.Result{Code: meta.CodeMoving}.Err()
	}
	defer p.acting.Unlock()
	d.Open = true
	r, err := p.propose(retry.Begin(ctx, 0, nil), meta.GroupNamespace, schedules.Decide{Decision: d, RestMs: 1})
	if err != nil {
		return d, err
	}
	d.Number, d.Open = r.Number, false
	err = p.moveAll(ctx, &d, s.All)
	return d, errors.Join(err, p.conclude(ctx, d, err))
}

// moveAll moves the VMs of a decision. If it has several, it first checks that each one can move, so that the
// set is not torn apart for a reason that was known.
func (p *planner) moveAll(ctx context.Context, d *schedules.Decision, hosts cluster.Hosts) error {
	for _, m := range d.Moves[1:] {
		if _, err := p.migrate(ctx, m.Machine, api.Migrate{To: hosts.Place(m.To), DryRun: true}); err != nil {
			return err
		}
	}
	for _, m := range d.Moves {
		var open schedules.Decision
		if err := p.Log.Read(retry.Begin(ctx, 0, nil), meta.GroupNamespace, func(s *meta.State) { open, _ = s.Schedules().Open() }); err != nil {
			return err
		}
		if open.Number != d.Number || !slices.ContainsFunc(p.machines(), func(vm meta.PlacedVM) bool { return vm.Name == m.Machine && vm.Host() == m.From }) {
			return fmt.Errorf("another host has ended the decision, or has moved %s: %w", m.Machine, scstore.ErrBusy)
		}
		to := hosts.Place(m.To)
		p.Tell(ctx, api.Event{
			Kind: api.EventVM, Subject: m.Machine, Text: fmt.Sprintf("machine %s is to move to %s: %s", m.Machine, to, d.Reason),
			Fields: map[string]string{"to": to, "cause": d.Cause.String(), "decision": fmt.Sprint(d.Number)},
		})
		retry.Tell(ctx, m.Machine+" to move to "+to)
		if _, err := p.migrate(ctx, m.Machine, api.Migrate{To: to}); err != nil {
			return err
		}
	}
	return nil
}

// outcome returns the text of a decision's error, and the rest that follows.
func (h *here) outcome(d *schedules.Decision, failed error) (text string, restMs int64) {
	failures := uint32(0)
	if failed != nil {
		text = clip(failed.Error(), schedules.MaxTextBytes)
		h.namespace(func(s *meta.State) { failures = s.Schedules().Rest(d.Moves[0].Machine).Failures + 1 })
	}
	return text, h.period.Rest(d.Cause, failures).Milliseconds()
}

// conclude ends the open decision, also if its command was cancelled. If that fails, concludeAbandoned does it.
func (p *planner) conclude(ctx context.Context, d schedules.Decision, failed error) error {
	op := schedules.Conclude{Number: d.Number}
	op.Error, op.RestMs = p.outcome(&d, failed)
	ctx, cancel := context.WithTimeout(retry.Anew(ctx), askTimeout)
	defer cancel()
	_, err := p.propose(ctx, meta.GroupNamespace, op)
	return err
}

// concludeAbandoned ends the open decision if nobody carries it out: its host is this one and has lost it, or
// does not answer the leader. It waits until none of its VMs moves.
func (p *planner) concludeAbandoned(ctx context.Context) {
	var d schedules.Decision
	open := false
	if !p.acting.TryLock() {
		return
	}
	defer p.acting.Unlock()
	if p.namespace(func(s *meta.State) { d, open = s.Schedules().Open() }); !open || d.Host != p.Here && (!p.leads() || p.answers(ctx, d.Host)) {
		return
	}
	var failed error
	for _, vm := range p.machines() {
		i := slices.IndexFunc(d.Moves, func(m schedules.Move) bool { return m.Machine == vm.Name })
		switch {
		case i < 0 || vm.Host() == d.Moves[i].To:
		case (vm.Moving || vm.Wanted == meta.VMMigrating) && p.answers(ctx, vm.Host()):
			return
		default:
			failed = errors.New("the host that decided it has ended, or lost its quorum")
		}
	}
	if err := p.conclude(ctx, d, failed); err != nil {
		p.Logger.Debug("an abandoned decision stays open", "err", err)
	}
}

// answers reports whether a host answers soon.
func (h *here) answers(ctx context.Context, disk meta.HostID) bool {
	if disk == h.Here {
		return true
	}
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	there, err := h.Hosts.Client(ctx, disk)
	if err == nil {
		_, err = there.Measure(ctx, true)
	}
	return err == nil
}

// record writes a move from this host to the log after it has ended, if the scheduler is in use.
func (h *here) record(ctx context.Context, d schedules.Decision, name string, to meta.HostID, failed error) {
	if !h.inUse() {
		return
	}
	d.Moves = []schedules.Move{{Machine: name, From: h.Here, To: to}}
	op := schedules.Decide{Decision: d}
	op.Error, op.RestMs = h.outcome(&d, failed)
	ctx, cancel := context.WithTimeout(retry.Anew(ctx), 10*time.Second)
	defer cancel()
	if _, err := h.propose(ctx, meta.GroupNamespace, op); err != nil {
		h.Logger.Warn("the scheduler does not know of a move", "vm", name, "err", err)
	}
}

// MovedByHand makes the scheduler leave a VM alone that somebody has moved away from this host.
func (p *planner) MovedByHand(ctx context.Context, name string, to meta.HostID) {
	p.record(ctx, p.newDecision(ctx, schedules.ByHand, "it was moved by hand"), name, to, nil)
}
