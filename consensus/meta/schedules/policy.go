package schedules

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"scstore"
	"scstore/consensus/meta/internal/subject"
)

// The limits.
const (
	MaxPolicies    = 1 << 14
	MaxRules       = 32 // VMs or sites in one list of a policy
	MaxPriority    = 100
	MaxPricesBytes = 64 << 10

	UsualPriority = 50
	MinutesOfDay  = 24 * 60
)

// Mode says what the scheduler does about a VM. A lower one allows less.
type Mode uint8

// The modes; stored, never renumber.
const (
	Off    Mode = 1 // nothing
	Advise Mode = 2 // it plans
	Auto   Mode = 3 // it plans and moves
)

// String returns the mode as one word; empty for the zero value.
func (m Mode) String() string { return [...]string{"", "off", "advise", "auto"}[m] }

// Hours is a part of each day, in minutes after midnight UTC. It may span midnight.
type Hours struct{ From, To uint16 }

// Policy is what people have said about a VM, or about all VMs in a folder. A zero field says nothing.
type Policy struct {
	Name     string // of a VM; of a folder with a slash at its end; "/" for all VMs
	Mode     Mode
	Hours    Hours            // in which it may be moved
	Priority uint8            // higher ones leave a host first
	Near     []string         // VMs at whose site it runs; ascending, as the next two
	Apart    []string         // VMs at whose site it does not run
	Sites    []scstore.SiteID // where it may be

	By Ranks // only SetPolicyBy records them
}

// IsZero reports whether the policy says nothing.
func (p Policy) IsZero() bool {
	return p.Mode == 0 && p.Hours == Hours{} && p.Priority == 0 && len(p.Near)+len(p.Apart)+len(p.Sites) == 0
}

// IsFolder reports whether it is the policy of a folder.
func (p Policy) IsFolder() bool { return strings.HasSuffix(p.Name, "/") }

// SetPolicy replaces the policy of a name. With Wake, the rest of that VM ends. Errors: ErrNoSpace.
type SetPolicy struct {
	Policy
	Wake bool
}

// SetPrices replaces the text of the prices.
type SetPrices struct{ Text string }

func (p Policy) validate() error {
	switch {
	case p.Mode > Auto, p.Priority > MaxPriority, p.Hours.From >= MinutesOfDay, p.Hours.To > MinutesOfDay:
		return fmt.Errorf("mode %d, priority %d or hours %v: %w", p.Mode, p.Priority, p.Hours, scstore.ErrInvalid)
	case p.By.Highest() > scstore.RankClusterAdmin:
		return fmt.Errorf("rank %d: %w", p.By.Highest(), scstore.ErrInvalid)
	case max(len(p.Near), len(p.Apart), len(p.Sites)) > MaxRules:
		return fmt.Errorf("a rule with more than %d VMs or sites: %w", MaxRules, scstore.ErrInvalid)
	}
	errs := []error{subject.ValidateRising("machines", p.Near), subject.ValidateRising("machines", p.Apart), subject.ValidateRising("sites", p.Sites)}
	if p.Name != "/" {
		errs = append(errs, subject.ValidateName(strings.TrimSuffix(p.Name, "/")))
	}
	for _, name := range slices.Concat(p.Near, p.Apart) {
		errs = append(errs, subject.ValidateName(name))
	}
	for _, site := range p.Sites {
		errs = append(errs, subject.ValidateSite(site))
	}
	return subject.ValidateAll(errs...)
}

func (o SetPrices) validate() error {
	if len(o.Text) > MaxPricesBytes {
		return fmt.Errorf("prices of %d bytes, want at most %d: %w", len(o.Text), MaxPricesBytes, scstore.ErrInvalid)
	}
	return nil
}

func (o SetPolicy) apply(s *State) subject.Result {
	o.By = Ranks{}
	return SetPolicyBy{o}.apply(s)
}

func (o SetPolicyBy) apply(s *State) subject.Result {
	if s.policies[o.Name] == nil && len(s.policies) >= MaxPolicies && !o.IsZero() {
		return subject.Result{Code: subject.CodeLimit}
	}
	o.Near, o.Apart, o.Sites = slices.Clone(o.Near), slices.Clone(o.Apart), slices.Clone(o.Sites)
	if s.setPolicy(o.Policy); o.Wake {
		delete(s.rests, o.Name)
	}
	return subject.Result{Code: subject.CodeOK}
}

func (s *State) setPolicy(p Policy) {
	if s.policies[p.Name] = &p; p.IsZero() {
		delete(s.policies, p.Name)
	}
}

func (o SetPrices) apply(s *State) subject.Result {
	s.prices = o.Text
	return subject.Result{Code: subject.CodeOK}
}

// Prices returns the text of the prices.
func (s *State) Prices() string { return s.prices }

// Policy returns the policy of a name, without those of its folders.
func (s *State) Policy(name string) Policy {
	if p := s.policies[name]; p != nil {
		return *p
	}
	return Policy{Name: name}
}

// Policies returns all policies by name.
func (s *State) Policies() (list []Policy) {
	for _, name := range subject.SortedBy(s.policies, strings.Compare) {
		list = append(list, *s.policies[name])
	}
	return list
}

// Naming returns the policies whose affinity rules name a VM, by name.
func (s *State) Naming(machine string) (list []Policy) {
	for _, p := range s.policies {
		if slices.Contains(p.Near, machine) || slices.Contains(p.Apart, machine) {
			list = append(list, *p)
		}
	}
	slices.SortFunc(list, func(a, b Policy) int { return strings.Compare(a.Name, b.Name) })
	return list
}

// Rules is a VM's policy, joined with those of its folders.
type Rules struct {
	Policy        // its Mode and Priority are set
	Confined bool // Sites counts even if it is empty: no site is in all lists
}

// Allows reports whether the VM may be at a site.
func (r *Rules) Allows(site scstore.SiteID) bool {
	return !r.Confined || slices.Contains(r.Sites, site)
}

// RulesOf joins the policies of a VM and its folders. The nearest one sets the mode, the hours and the
// priority. All rules hold: a VM cannot go to a site that one of its folders leaves out.
func RulesOf(machine string, policy func(name string) Policy) Rules {
	r := Rules{Name: machine, Mode: Advise, Priority: UsualPriority}
	join := func(p Policy) {
		r.Mode, r.Hours, r.Priority = cmp.Or(p.Mode, r.Mode), cmp.Or(p.Hours, r.Hours), cmp.Or(p.Priority, r.Priority)
		r.Near, r.Apart = append(r.Near, p.Near...), append(r.Apart, p.Apart...)
		if len(p.Sites) > 0 {
			r.Sites, r.Confined = slices.DeleteFunc(slices.Clone(p.Sites), func(site scstore.SiteID) bool { return !r.Allows(site) }), true
		}
	}
	join(policy("/"))
	for i, c := range machine {
		if c == '/' {
			join(policy(machine[:i+1]))
		}
	}
	join(policy(machine))
	for _, list := range []*[]string{&r.Near, &r.Apart} {
		slices.Sort(*list)
		*list = slices.DeleteFunc(slices.Compact(*list), func(name string) bool { return name == machine })
	}
	return r
}

// Rules is RulesOf with the policies of the state.
func (s *State) Rules(machine string) Rules { return RulesOf(machine, s.Policy) }
