package scheduler

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/consensus/meta/schedules"
	"scstore/internal/api"
	"scstore/internal/api/caller"
	"scstore/internal/base/retry"
	"scstore/internal/base/shell"
	"scstore/internal/base/userinput"
	"scstore/internal/cluster"
	"scstore/internal/control/problem"
	"scstore/vmm/schedule"
)

// pricesPeriod is the time between two readings of the price file.
const pricesPeriod = time.Second

// policies changes what people have told the scheduler.
type policies struct {
	*here
	changing sync.Mutex // held from reading a policy until it is replaced

	mu       sync.Mutex
	proposed *string // the text of the price file that the log has accepted last
	problem  error   // why a newer one is not in force
}

// SetPolicy changes the policy of a VM or a folder.
func (p *policies) SetPolicy(ctx context.Context, req api.SetPolicy) (api.Policy, error) {
	p.changing.Lock()
	defer p.changing.Unlock()
	next, err := p.changed(retry.Ensure(ctx), &req)
	if err == nil {
		plain := schedules.SetPolicy{Policy: next, Wake: req.Mode != nil}
		var op meta.Op = plain
		if next.By.Highest() > scstore.RankOperator && p.Log.TryRaise(ctx, meta.GroupNamespace, meta.LevelOrigins) {
			op = schedules.SetPolicyBy{SetPolicy: plain}
		}
		_, err = p.propose(ctx, meta.GroupNamespace, op)
	}
	if err != nil {
		return api.Policy{}, fmt.Errorf("rules of %q: %w", req.Name, err)
	}
	out := describePolicy(next)
	out.CopiesOutside = p.copiesOutside(next)
	return out, nil
}

// changed returns a policy with the changes of a request, if it can be set.
func (p *policies) changed(ctx context.Context, req *api.SetPolicy) (next schedules.Policy, err error) {
	for _, g := range append(cluster.VolumeGroupIDs(), meta.GroupNamespace) {
		if err := p.Log.Read(ctx, g, func(*meta.State) {}); err != nil {
			return next, err
		}
	}
	s := p.recorded()
	if _, known := s.VMs[req.Name]; !known && !strings.HasSuffix(req.Name, "/") {
		return next, scstore.Hint(scstore.ErrNotFound, "list the VMs with scstore vm ls; the name of a folder ends with a slash: %s", shell.Quote(req.Name+"/"))
	}
	var sites []meta.Site
	p.namespace(func(st *meta.State) { next, sites = st.Schedules().Policy(req.Name), st.Sites() })
	was := next
	if err := errors.Join(setTimes(&next, req), s.setMachines(&next.Near, req.Near, req.Name), s.setMachines(&next.Apart, req.Apart, req.Name), setSites(&next, req.Sites, sites)); err != nil {
		return next, err
	}
	if err := (meta.Command{Op: schedules.SetPolicy{Policy: next}}).Validate(); err != nil {
		return next, err
	}
	if next.By, err = was.RanksAfter(next, namedBy(caller.RightsOf(ctx), req)); err != nil {
		return next, err
	}
	return next, p.checkRules(s, next)
}

// namedBy returns the caller's rank for each part that a request names.
func namedBy(r caller.Rights, req *api.SetPolicy) schedules.Ranks {
	rank := map[bool]scstore.Rank{true: r.Rank(r.In(caller.ProjectOf(req.Name)))}
	return schedules.Ranks{Mode: rank[req.Mode != nil], Hours: rank[req.Hours != nil], Near: rank[req.Near != nil], Apart: rank[req.Apart != nil], Sites: rank[req.Sites != nil]}
}

// setTimes sets mode, hours and priority.
func setTimes(p *schedules.Policy, req *api.SetPolicy) (err error) {
	if req.Mode != nil {
		i := slices.Index([]string{"", "off", "advise", "auto"}, strings.ToLower(strings.TrimSpace(*req.Mode)))
		if i < 0 {
			return fmt.Errorf("schedule %.40q, want off, advise or auto: %w", *req.Mode, scstore.ErrInvalid)
		}
		p.Mode = schedules.Mode(i)
	}
	if req.Priority != nil {
		if *req.Priority < 0 || *req.Priority > schedules.MaxPriority {
			return fmt.Errorf("priority %d, want 1 to %d: %w", *req.Priority, schedules.MaxPriority, scstore.ErrInvalid)
		}
		p.Priority = uint8(*req.Priority)
	}
	if req.Hours != nil {
		if p.Hours = (schedules.Hours{}); *req.Hours != "" {
			p.Hours, err = schedule.ParseHours(*req.Hours)
		}
	}
	return err
}

// setMachines replaces the VMs of a rule, unless names is nil.
func (s *survey) setMachines(rule, names *[]string, self string) error {
	if names == nil {
		return nil
	}
	*rule = sorted(*names)
	for _, name := range *rule {
		if _, known := s.VMs[name]; !known {
			return noMachine(name)
		} else if name == self {
			return fmt.Errorf("a rule about the VM itself: %w", scstore.ErrInvalid)
		}
	}
	return nil
}

// setSites replaces the sites, unless names is nil.
func setSites(p *schedules.Policy, names *[]string, known []meta.Site) error {
	if names == nil {
		return nil
	}
	p.Sites = nil
	for _, name := range sorted(*names) {
		if !slices.ContainsFunc(known, func(s meta.Site) bool { return string(s.Name) == name }) {
			return scstore.Hint(fmt.Errorf("site %q: %w", name, scstore.ErrNotFound), "list the sites with scstore site ls")
		}
		p.Sites = append(p.Sites, meta.SiteID(name))
	}
	return nil
}

// checkRules returns an error if a policy would add a contradiction. Errors: ErrInvalid.
func (p *policies) checkRules(s *survey, next schedules.Policy) error {
	before := schedule.Contradictions(&s.World)
	p.namespace(func(st *meta.State) {
		for i := range s.Machines {
			s.Machines[i].Rules = schedules.RulesOf(s.Machines[i].Name, func(name string) schedules.Policy {
				if name == next.Name {
					return next
				}
				return st.Schedules().Policy(name)
			})
		}
	})
	for _, text := range schedule.Contradictions(&s.World) {
		if !slices.Contains(before, text) {
			return scstore.Hint(fmt.Errorf("%s: %w", text, scstore.ErrInvalid), "nothing was changed; see scstore schedule rules")
		}
	}
	return nil
}

// copiesOutside returns the volumes and images whose placements name a site that a policy forbids. They keep those
// copies: dropping one unasked could leave the data without any.
func (p *policies) copiesOutside(next schedules.Policy) (outside []string) {
	if len(next.Sites) == 0 {
		return nil
	}
	covers := func(name string) bool {
		return name == next.Name || next.IsFolder() && name != "" && strings.HasPrefix(name, strings.TrimPrefix(next.Name, "/"))
	}
	names, _ := p.Names() // the log only fails when the host ends
	p.groups(func(s *meta.State) {
		for _, r := range s.Records() {
			placement, _ := s.PlacementOf(r.ID)
			if !slices.ContainsFunc(placement.Sites, func(site meta.SiteID) bool { return !slices.Contains(next.Sites, site) }) {
				continue
			}
			if vm, _ := s.VMOf(r.ID); covers(vm.Name) || covers(names[r.ID]) {
				outside = append(outside, names[r.ID])
			}
		}
	})
	slices.Sort(outside)
	return outside
}

// readPrices gives the price file to the log at the start, and when it has changed. If it is wrong, the
// prices stay.
func (p *policies) readPrices(ctx context.Context) {
	text, err := userinput.TextFile(p.settings.Prices, schedules.MaxPricesBytes)
	if err == nil {
		_, err = schedule.ParsePrices(text)
	}
	if err == nil && (p.proposed == nil || *p.proposed != text) {
		if err = p.setPrices(ctx, text); err == nil {
			p.proposed = &text
		}
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if err != nil && ctx.Err() == nil && (p.problem == nil || p.problem.Error() != err.Error()) {
		p.Logger.Warn("the price file is not in force, and the prices stay as they are", "file", p.settings.Prices, "err", err)
	}
	p.problem = err
}

func (p *policies) setPrices(ctx context.Context, text string) error {
	same := false
	if err := p.Log.Read(retry.Ensure(ctx), meta.GroupNamespace, func(s *meta.State) { same = s.Schedules().Prices() == text }); err != nil || same {
		return err
	}
	_, err := p.propose(ctx, meta.GroupNamespace, schedules.SetPrices{Text: text})
	if name := p.self().Name; err == nil {
		p.Tell(ctx, api.Event{Kind: api.EventHost, Subject: name, Text: fmt.Sprintf("host %s has read new prices", name)})
	}
	return err
}

// PriceProblems reports a price file that is not in force.
func (p *policies) PriceProblems(host string) []problem.Problem {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.settings.Prices == "" || p.problem == nil {
		return nil
	}
	e, _ := api.NewError(p.problem)
	values := problem.Values{"file": p.settings.Prices, "error": e.Message, "remedy": e.Hint}
	return []problem.Problem{problem.PricesInvalid.OfHost(host, "prices", values)}
}

// PriceFindings reports the lines of the price file about hosts and sites that do not exist. Those are no error: the host
// may be about to join.
func (p *policies) PriceFindings() []api.Finding {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.settings.Prices == "" || p.problem != nil {
		return nil
	}
	unknown := p.prices().Unknown(p.recorded().Hosts)
	if len(unknown) == 0 {
		return nil
	}
	return []api.Finding{{
		Severity: api.SeverityInfo, Subject: "prices", Message: "the cluster has no " + strings.Join(unknown, ", no "),
		Hint: "compare " + p.settings.Prices + " with scstore host ls",
	}}
}
