package schedule

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/base/order"
)

// Purpose says why a VM or a volume needs a host. It decides which rules may give way:
//
//	           sites   draining   apart    near     memory   space    host answers
//	Create     holds   holds      holds    holds    holds    holds    holds
//	Migrate    holds   holds      holds    yields   holds    holds    yields
//	Evacuate   holds   holds      yields   yields   holds    holds    holds
//	Recover    holds   yields     yields   yields   yields   yields   yields
//	Rebalance  holds   holds      holds    (sets)   holds    holds    holds
//
// Hardware and KVM are as memory. A rule that yields still orders the hosts, and Candidate.Breaks names it. Near yields
// in Migrate because the VMs of a pair move one after the other. A host that has not answered stays a last choice there,
// so that the move itself reports why it cannot be reached.
type Purpose uint8

// The purposes.
const (
	Create    Purpose = iota // it is new
	Migrate                  // a person moves it
	Evacuate                 // its host is drained
	Recover                  // its host is lost
	Rebalance                // the scheduler moves it by choice, so the host must also be free of warnings and keep a reserve
)

// Rule is a reason to reject a host.
type Rule uint8

// The rules, in the order in which they are checked.
const (
	RuleSites Rule = iota + 1
	RuleDraining
	RuleApart
	RuleNear
	RuleAnswers
	RuleMemory
	RuleSpace
	RuleHardware // checked after RuleKVM
	RuleKVM      // checked after RuleSites: no VM is emulated if the request includes a host with KVM for it
)

// String returns the rule as one word.
func (r Rule) String() string {
	return [...]string{"", "sites", "draining", "apart", "near", "unreachable", "memory", "space", "hardware", "kvm"}[r]
}

// Request asks for the hosts of one VM of a World. A volume is a stopped VM.
type Request struct {
	Machine string
	Purpose Purpose
	To      string // only hosts at this SITE or SITE/HOST; empty: all
	From    string // no hosts at this SITE or SITE/HOST. The machine's own host is left out in any case, but for Create
	Prefer  string // a host that is better than others which keep the same rules

	IgnoreAffinity bool // near and apart yield
	KeepNear       bool // near holds
	// SoftNear and SoftApart name VMs for affinity that only orders the hosts.
	SoftNear, SoftApart []string
}

// Ranking is the answer to a Request. It has each host that the request includes, once.
type Ranking struct {
	Hosts    []Candidate // the best first
	Rejected []Rejection // by site and name
}

// Candidate is a host that may take the VM.
type Candidate struct {
	Host   string
	Breaks []Rejection // the rules that yield for it
}

// Rejection says which rule a host breaks.
type Rejection struct {
	Host string
	Rule Rule
	Why  string
}

// Place is the only function that chooses hosts: it filters them by the rules, and orders the rest by their scores.
// Decide and Leave use its two halves for each VM in turn.
func Place(w *World, r Request) Ranking {
	x := newIndex(w)
	x.makeSets()
	if m := x.named[r.Machine]; m != nil {
		return x.place(m, &r, x.allHosts())
	}
	return Ranking{}
}

// PlaceAll is Place for all VMs at r.From, by name. Each counts at its best host from then on.
func PlaceAll(w *World, r Request) (names []string, rankings []Ranking) {
	x := newIndex(w)
	x.makeSets()
	for _, m := range x.machines {
		if m.at != nil && m.at.IsAt(r.From) {
			names, rankings = append(names, m.Name), append(rankings, x.placeAndBook(m, &r))
		}
	}
	return names, rankings
}

// IsAt reports whether a host is at a place: SITE, SITE/HOST, or any if that is empty.
func (h *Host) IsAt(place string) bool {
	return place == "" || place == string(h.Site) || place == string(h.Site)+"/"+h.Name
}

func (x *index) allHosts() (list []*host) {
	for _, s := range x.sites {
		list = append(list, s.hosts...)
	}
	return list
}

// placeAndBook ranks all hosts, and counts the VM at the best one.
func (x *index) placeAndBook(m *machine, r *Request) Ranking {
	ranking := x.place(m, r, x.allHosts())
	if len(ranking.Hosts) > 0 {
		m.planAt(x.hosts[ranking.Hosts[0].Host])
	}
	return ranking
}

// place ranks some hosts for a VM.
func (x *index) place(m *machine, r *Request, hosts []*host) (out Ranking) {
	var fit []scored
	for _, h := range hosts {
		if !h.IsAt(r.To) || r.leaves(m, h) {
			continue
		}
		broken := x.filter(m, r, h)
		if i := slices.IndexFunc(broken, func(b Rejection) bool { return !r.yields(b.Rule) }); i >= 0 {
			out.Rejected = append(out.Rejected, broken[i])
		} else {
			fit = append(fit, scored{h, broken, x.score(m, r, h, broken)})
		}
	}
	slices.SortStableFunc(fit, func(a, b scored) int { return cmp.Or(slices.Compare(a.score, b.score), m.compare(a.host, b.host)) })
	for _, h := range fit {
		out.Hosts = append(out.Hosts, Candidate{h.Name, h.broken})
	}
	return out
}

// leaves reports whether the request takes a VM away from a host.
func (r *Request) leaves(m *machine, h *host) bool {
	return r.From != "" && h.IsAt(r.From) || h == m.at && r.Purpose != Create && r.Purpose != Rebalance
}

// yields is the table at Purpose.
func (r *Request) yields(rule Rule) bool {
	forced := r.Purpose == Evacuate || r.Purpose == Recover || r.IgnoreAffinity
	switch rule {
	case RuleApart:
		return forced
	case RuleNear:
		return !r.KeepNear && (forced || r.Purpose == Migrate)
	case RuleAnswers:
		return r.Purpose == Migrate || r.Purpose == Recover
	case RuleDraining, RuleMemory, RuleSpace, RuleHardware, RuleKVM:
		return r.Purpose == Recover
	case RuleSites:
	}
	return false
}

// filter returns the rules that a VM would break at a host.
func (x *index) filter(m *machine, r *Request, h *host) (broken []Rejection) {
	add := func(rule Rule, why string) { broken = append(broken, Rejection{h.Name, rule, why}) }
	reserve := int64(0)
	if !m.Rules.Allows(h.Site) {
		add(RuleSites, m.forbids(h.Site))
	}
	if (h.Accel == AccelEmulated || h.Accel == AccelNone) && h != m.at && x.hasKVMFor(m, r) {
		add(RuleKVM, "host "+h.Name+" has no KVM for "+m.Name)
	}
	if lacks := h.Lacks(m.Needs); len(lacks) > 0 && h != m.at {
		add(RuleHardware, "host "+h.Name+" lacks "+strings.Join(lacks, ", ")+" for "+m.Name)
	} else if h.Accel == AccelNone && r.Purpose == Create && !m.Data { // a new VM has no needs yet
		add(RuleHardware, "host "+h.Name+" has no hypervisor")
	}
	if r.Purpose == Rebalance {
		if reserve = reserveBytes; h.Mark != 0 {
			add(RuleDraining, "host "+h.Name+" takes no VMs")
		}
	} else if h.Mark == meta.MarkLeaving {
		add(RuleDraining, "host "+h.Name+" is leaving, and takes no VMs or volumes")
	}
	if o := x.tooNear(m.apart, h); o != nil {
		add(RuleApart, m.Name+" must be apart from "+o.Name)
	}
	if o := x.tooFar(m, r, h); o != nil {
		add(RuleNear, m.Name+" must be near "+o.Name)
	}
	switch {
	case h == m.at:
	case h.Stale:
		add(RuleAnswers, "host "+h.Name+" has no fresh measurements")
	case h.Unmeasured:
	case m.Runs && h.memoryBytes+m.MemoryBytes > h.MemoryBytes:
		add(RuleMemory, "host "+h.Name+" lacks memory for "+m.Name)
	case !m.hasSpace(h, reserve):
		add(RuleSpace, "host "+h.Name+" lacks space for "+m.Name)
	}
	return broken
}

// hasKVMFor reports whether a request includes a host with KVM that suits a VM. That host may be full or silent at the
// moment: an error serves its user better then than a guest that is many times slower from now on.
func (x *index) hasKVMFor(m *machine, r *Request) bool {
	return !m.Data && slices.ContainsFunc(x.kvm, func(h *host) bool {
		return h.IsAt(r.To) && !r.leaves(m, h) && h.Mark != meta.MarkLeaving && m.Rules.Allows(h.Site) && len(h.Lacks(m.Needs)) == 0
	})
}

func (m *Machine) forbids(site scstore.SiteID) string {
	return fmt.Sprintf("the rules of %s do not allow site %s", m.Name, site)
}

// CheckSites is the filter of RuleSites for a placement, which names sites instead of hosts. Errors: ErrInvalid.
func (m *Machine) CheckSites(sites []scstore.SiteID) error {
	for _, site := range sites {
		if !m.Rules.Allows(site) {
			return Ranking{Rejected: []Rejection{{Rule: RuleSites, Why: m.forbids(site)}}}.Err()
		}
	}
	return nil
}

// hasSpace reports whether a host has the VM's data, or space for them and a reserve.
func (m *machine) hasSpace(h *host, reserve int64) bool {
	return m.hasCopy(h) || h.diskBytes+m.DiskBytes+reserve <= h.FreeBytes
}

// tooNear returns one of some VMs that a host is not apart from, or nil.
func (x *index) tooNear(others []*machine, h *host) *machine {
	if i := slices.IndexFunc(others, func(o *machine) bool { return x.together(h, o.planned) }); i >= 0 {
		return others[i]
	}
	return nil
}

// tooFar returns a VM that must be near m, and stays at another site than h or could not follow it there; or
// nil. The scheduler moves such VMs as one set instead.
func (x *index) tooFar(m *machine, r *Request, h *host) *machine {
	for _, o := range m.near {
		switch follows := o.planned != nil && r.Purpose != Migrate && r.leaves(m, o.planned); {
		case o.planned == nil, r.Purpose == Rebalance:
		case follows && (!o.Rules.Allows(h.Site) || x.spread && x.tooNear(o.apart, h) != nil), !follows && o.planned.site != h.site:
			return o
		}
	}
	return nil
}

// scored is a host that has passed the filters.
type scored struct {
	*host
	broken []Rejection
	score  []float64 // lower is better; the first difference decides, and then machine.compare
}

// score returns what speaks against a host, the weightiest first. The scheduler has weighed the site already.
func (x *index) score(m *machine, r *Request, h *host, broken []Rejection) []float64 {
	if r.Purpose == Rebalance {
		return nil
	}
	breaks := func(rule Rule) float64 {
		return cost(slices.ContainsFunc(broken, func(b Rejection) bool { return b.Rule == rule }))
	}
	at := func(o *machine) bool { return o.planned == h }
	elsewhere := func(o *machine) bool { return o.planned != nil && o.planned.site != h.site }
	talks := func(o *machine) bool {
		return o != m && o.planned != nil && o.planned != m.at && o.planned.site == h.site
	}
	softApart, behind, distance := x.machinesNamed(r.SoftApart), float64(neverCopied), 0.0
	if newer, has := m.Behind[h.Name]; has {
		behind = float64(newer)
	}
	if _, from, _ := strings.Cut(r.From, "/"); cmp.Or(m.at, x.hosts[from]) != nil {
		distance = cmp.Or(m.at, x.hosts[from]).site.ms[h.site.number]
	}
	return []float64{
		breaks(RuleAnswers), breaks(RuleHardware), breaks(RuleDraining), breaks(RuleMemory), breaks(RuleSpace),
		breaks(RuleKVM), cost(h.Accel != AccelKVM && x.hasKVMFor(m, r)), cost(h.Mark != 0),
		breaks(RuleApart), cost(slices.ContainsFunc(m.apart, at)), breaks(RuleNear),
		cost(x.tooNear(softApart, h) != nil), cost(slices.ContainsFunc(softApart, at)), cost(slices.ContainsFunc(x.machinesNamed(r.SoftNear), elsewhere)),
		cost(h.Name != r.Prefer), cost(!slices.ContainsFunc(m.set.members, talks)),
		cost(!m.hasCopy(h)), cost(!h.Unmeasured && !m.hasSpace(h, reserveBytes)), cost(h.Spot), behind,
		m.set.trafficAt(h.site).ms, cost(distance > 0), max(distance, sameDistanceMs),
	}
}

const (
	neverCopied = 1 << 30
	// sameDistanceMs is the round trip below which two sites are equally near: less is noise.
	sameDistanceMs = 5
)

func cost(bad bool) float64 {
	if bad {
		return 1
	}
	return 0
}

func (x *index) machinesNamed(names []string) (list []*machine) {
	for _, name := range names {
		if m := x.named[name]; m != nil {
			list = append(list, m)
		}
	}
	return list
}

// compare orders two hosts that score the same: one with idle processors, the cheaper one, one that stays, one with a
// copy, the one with more memory left.
func (m *machine) compare(a, b *host) int {
	left := func(h *host) float64 { return float64(h.MemoryBytes-h.memoryBytes) / float64(max(h.MemoryBytes, 1)) }
	return cmp.Or(order.TrueFirst(!m.crowds(a), !m.crowds(b)), cmp.Compare(m.share(a), m.share(b)), order.TrueFirst(!a.Spot, !b.Spot), order.TrueFirst(a == m.at, b == m.at),
		order.TrueFirst(m.hasCopy(a), m.hasCopy(b)), cmp.Compare(left(b), left(a)))
}

// crowds reports whether a VM would find too few processors at another host.
func (m *machine) crowds(h *host) bool {
	return h != m.at && !h.Unmeasured && m.Runs && (h.Load >= float64(h.CPUs) || m.CPUs > h.CPUs)
}

// maxReasons limits the reasons in one message.
const maxReasons = 4

// Why returns the reasons of the rejections, each once.
func (r Ranking) Why() string {
	var list []string
	for _, b := range r.Rejected {
		if !slices.Contains(list, b.Why) {
			list = append(list, b.Why)
		}
	}
	if more := len(list) - maxReasons; more > 0 {
		list = append(list[:maxReasons], fmt.Sprintf("and %d more", more))
	}
	return cmp.Or(strings.Join(list, "; "), "there is no other host")
}

// Rule returns the rule that has rejected the host which came furthest; 0 if none was rejected. RuleKVM counts
// last, because what stands in the way is the rule that has rejected the hosts with KVM.
func (r Ranking) Rule() (last Rule) {
	for _, b := range r.Rejected {
		if b.Rule != RuleKVM {
			last = max(last, b.Rule)
		}
	}
	if last == 0 && len(r.Rejected) > 0 {
		return RuleKVM
	}
	return last
}

// Err returns nil if there is a host. Errors: ErrInvalid for a rule of the VM, ErrNoSpace, ErrUnreachable;
// ErrNotFound if the request includes no host.
func (r Ranking) Err() error {
	if len(r.Hosts) > 0 {
		return nil
	}
	kind, hint := scstore.ErrNotFound, "list the sites and hosts with scstore host ls, or add a host with scstore host token"
	switch r.Rule() {
	case RuleSites:
		kind, hint = scstore.ErrInvalid, "see scstore schedule rules, and change them with scstore vm set --sites"
	case RuleApart, RuleNear:
		kind, hint = scstore.ErrInvalid, "see scstore schedule rules, and change them with scstore vm set --near or --apart"
	case RuleDraining:
		kind, hint = scstore.ErrNoSpace, "use another host, or cancel the drain: scstore host drain --cancel HOST"
	case RuleAnswers:
		kind, hint = scstore.ErrUnreachable, "see scstore host ls"
	case RuleHardware:
		kind, hint = scstore.ErrVersion, "use another host, or give the VM other hardware with scstore vm set, such as --cpu auto, then stop and start it"
	case RuleKVM:
		kind, hint = scstore.ErrNoSpace, "use a host with KVM, or name this host to have the VM emulated"
	case RuleMemory, RuleSpace:
		kind, hint = scstore.ErrNoSpace, "stop VMs or free space on that host, or use another host"
	}
	return scstore.Hint(fmt.Errorf("%s: %w", r.Why(), kind), "%s", hint)
}

// Warnings returns the affinity rules that a candidate breaks, and the hardware or the KVM that it lacks.
func (c Candidate) Warnings() (list []string) {
	for _, b := range c.Breaks {
		if b.Rule == RuleApart || b.Rule == RuleNear || b.Rule == RuleHardware || b.Rule == RuleKVM {
			list = append(list, b.Why)
		}
	}
	return list
}
