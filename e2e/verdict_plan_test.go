package e2e_test

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"reflect"
	"slices"
	"testing"
	"time"

	"scstore/internal/api"
	"scstore/internal/testkit"
)

// trialPlan is everything that a seed draws. It is complete before the first host starts.
type trialPlan struct {
	Seed     uint64 // of the clients' writes
	Hosts    []string
	Witness  string
	Lopsided bool // the loss of site a leaves no majority, which is a shortfall that nothing ends
	RTT      time.Duration
	Default  api.Placement
	History  bool
	Wards    []wardPlan
	Rounds   []roundPlan
}

type wardPlan struct {
	Name, Host  string
	VM, Mounted bool           `json:",omitzero"`
	Placement   *api.Placement `json:",omitzero"` // nil: it inherits the default
}

// roundPlan is some steps and one loss.
type roundPlan struct {
	Steps []stepPlan

	Victim    string
	WholeSite bool
	How       string
	Starved   string        `json:",omitzero"` // a host that is cut off from the victims before the loss
	Before    time.Duration // for how long that lasts, or else for how long the clients write before the loss
	Reader    string        // gives the verdicts
	OneByOne  bool          // it is asked about each ward
}

type stepPlan struct {
	Kind      string
	AskAt     string         // gets the command
	Ward      string         `json:",omitzero"`
	Host      string         `json:",omitzero"`
	Time      time.Duration  `json:",omitzero"`
	Placement *api.Placement `json:",omitzero"`
	New       *wardPlan      `json:",omitzero"`
}

// roster says which hosts there are, and which are down. A host's name begins with that of its site.
type roster struct {
	hosts   []string
	witness string
	down    []string
}

func (r *roster) isUp(host string) bool { return slices.Contains(r.up(), host) }
func (r *roster) up() []string          { return r.besides(nil) }

// besides returns the hosts that are up, without some.
func (r *roster) besides(some []string) []string {
	return slices.DeleteFunc(slices.Clone(r.hosts), func(h string) bool { return slices.Contains(r.down, h) || slices.Contains(some, h) })
}

func (r *roster) dataHosts() []string { return r.besides([]string{r.witness}) }

func (r *roster) dataSites() (sites []string) {
	for _, host := range r.hosts {
		if host != r.witness && !slices.Contains(sites, siteOf(host)) {
			sites = append(sites, siteOf(host))
		}
	}
	return sites
}

// lostWith returns the hosts that a round loses.
func (r *roster) lostWith(p roundPlan) []string {
	return slices.DeleteFunc(r.up(), func(h string) bool { return h != p.Victim && (!p.WholeSite || siteOf(h) != siteOf(p.Victim)) })
}

// drawer draws a plan. It follows what the steps should do, and never looks at a cluster.
type drawer struct {
	roster
	dice  *rand.Rand
	focus focus
	// isEarlier says that a host runs a release without local copies.
	isEarlier bool
	wards     []*wardPlan // Host is the expected owner, or empty if the cluster has chosen one
}

func drawTrial(seed uint64, f focus, rounds int) trialPlan {
	d := &drawer{hosts: []string{"a1", "b1", "c1", "a2"}, dice: rand.New(rand.NewPCG(seed, 0)), focus: f}
	p := trialPlan{Seed: seed, History: f.bug == "" && seed%2 == 0}
	switch n := d.dice.IntN(10); {
	case n < 3 || f.bug != "":
		d.witness = "c1"
	case n == 3:
		d.hosts = []string{"a1", "a2", "a3"}
	case n == 4:
		d.hosts, p.Lopsided = []string{"a1", "b1", "a2"}, true
	case n < 7: // a room and a distant site
		d.hosts, d.witness = []string{"a1", "b1", "c1", "a2", "a3"}, "c1"
	}
	p.Hosts, p.Witness = d.hosts, d.witness
	p.RTT = oneOf(d, 2*time.Millisecond, 10*time.Millisecond, 40*time.Millisecond)
	p.Default = d.somePlacement("")
	home := oneOf(d, d.dataHosts()...)
	for i := range 5 {
		p.Wards = append(p.Wards, d.ward(oneOf(d, home, home, oneOf(d, d.dataHosts()...)), i == 0, d.dice.IntN(4) == 0))
	}
	for range rounds {
		p.Rounds = append(p.Rounds, d.round())
	}
	if f.bug == "" && slices.Contains(p.Hosts, "b1") { // first, while nothing has disturbed the cluster
		synced := &api.Placement{Sites: []string{"a", "b"}, Mode: "sync", Failover: "manual", DegradeAfterMs: patientMs}
		ward := &wardPlan{Name: "synced", Host: "a1", Placement: synced}
		step := stepPlan{Kind: "move under sync flushes", AskAt: "a1", Host: "b1", New: ward}
		p.Rounds[0].Steps = slices.Insert(p.Rounds[0].Steps, 0, step)
	}
	return p
}

// oneOf draws an element.
func oneOf[T any](d *drawer, list ...T) T { return list[d.dice.IntN(len(list))] }

// somePlacement draws a placement that the cluster can keep for a volume at some host; for a folder the host is empty.
func (d *drawer) somePlacement(host string) (p api.Placement) {
	if d.focus.placement != nil {
		return *d.focus.placement
	}
	sites := d.dataSites()
	others := slices.DeleteFunc(slices.Clone(sites), func(site string) bool { return host != "" && site == siteOf(host) })
	switch n := d.dice.IntN(10); {
	case n == 0 && host != "":
		return api.Placement{CopyCount: 1}
	case n < 4:
		p.CopyCount = oneOf(d, 2, max(2, len(sites)), 3)
	case n < 6 || host == "":
		p.Sites = sites
	case len(others) == 0 || n < 8 && siteOf(host) == "a": // site a has a second host
		p.Sites = []string{siteOf(host)}
	default:
		p.Sites = []string{oneOf(d, others...)}
	}
	p.Mode, p.Failover = oneOf(d, "sync", "async"), oneOf(d, "auto", "auto", "auto", "manual")
	if d.dice.IntN(3) == 0 && !d.isEarlier {
		d.addLocalCopies(&p)
	}
	if p.Mode == "sync" || p.LocalCopies > 1 {
		p.DegradeAfterMs = oneOf[int64](d, 1000, patientMs)
	}
	if p.Failover == "auto" {
		if p.LeaseMs = oneOf[int64](d, 3000, 4000, 5000); p.Mode == "async" && p.LocalCopies == 0 || d.dice.IntN(3) == 0 {
			p.MaxLossMs = oneOf[int64](d, 4000, 4000, 6000)
		}
	}
	return p
}

// addLocalCopies gives a placement local copies. At a site with one host they come to nothing.
func (d *drawer) addLocalCopies(p *api.Placement) {
	if len(d.dataSites()) == 1 {
		p.Sites, p.CopyCount, p.Mode = nil, 0, "sync"
	} else if len(p.Sites) < 2 {
		p.Sites, p.CopyCount = d.dataSites(), 0
	}
	p.LocalCopies = oneOf(d, 2, 3)
}

func (d *drawer) someTime(most time.Duration) time.Duration {
	return time.Duration(d.dice.Int64N(most.Milliseconds())) * time.Millisecond
}

func (d *drawer) ward(host string, vm, inherits bool) wardPlan {
	v := wardPlan{Name: fmt.Sprint("v", len(d.wards)), Host: host, VM: vm, Mounted: !vm && d.dice.IntN(4) == 0}
	if inherits {
		v.Name = inheriting + v.Name
	} else {
		v.Placement = new(d.somePlacement(host))
	}
	d.wards = append(d.wards, new(v))
	return v
}

// forget records that the cluster chooses new owners for the wards of some hosts.
func (d *drawer) forget(hosts ...string) {
	for _, v := range d.wards {
		if slices.Contains(hosts, v.Host) {
			v.Host = ""
		}
	}
}

func (d *drawer) round() (p roundPlan) {
	v := oneOf(d, d.wards...)
	if v.Host == "" { // the victim should own something
		v.Host = oneOf(d, d.dataHosts()...)
		p.Steps = append(p.Steps, stepPlan{Kind: "move", AskAt: v.Host, Ward: v.Name, Host: v.Host})
	}
	p.Victim = v.Host
	p.Steps = append(p.Steps, stepPlan{Kind: "work", AskAt: v.Host, Time: d.someTime(1500 * time.Millisecond)})
	for range d.dice.IntN(testkit.Cases(4, 7)) {
		p.Steps = append(p.Steps, d.step(p.Victim))
	}
	p.How = oneOf(d, killed, cutOff, frozen)
	p.WholeSite = d.dice.IntN(2) == 0 && slices.ContainsFunc(d.up(), func(h string) bool { return siteOf(h) != siteOf(p.Victim) })
	lost := d.lostWith(p)
	switch n := d.dice.IntN(3); {
	case (d.focus.starve > 0 || n == 0) && len(d.besides(lost)) > 1:
		p.Starved = oneOf(d, d.besides(append(lost, d.witness))...)
		p.Before = cmp.Or(d.focus.starve, d.someTime(testkit.Cases(2*time.Second, 8*time.Second)))
	case n == 1: // else the loss follows the last step at once
		p.Before = d.someTime(2 * time.Second)
	}
	p.Reader = oneOf(d, d.besides(append(lost, p.Starved))...)
	p.OneByOne = d.dice.IntN(3) == 0
	d.forget(lost...)
	d.down = nil
	return p
}

// step draws one step, mostly for a ward of the host that is about to be lost.
func (d *drawer) step(victim string) stepPlan {
	v := oneOf(d, d.wards...)
	for range 2 {
		if v.Host != victim {
			v = oneOf(d, d.wards...)
		}
	}
	s := stepPlan{AskAt: oneOf(d, d.dataHosts()...), Ward: v.Name}
	if d.focus.bug == "" && d.dice.IntN(4) == 0 {
		s.Kind, s.Time = oneOf(d, "look back", "undelete", "drill"), d.someTime(2*time.Second)
		return s
	}
	switch n := d.dice.IntN(testkit.Cases(14, 20)); { // the steps from 14 on take seconds
	case n < 4:
		v = oneOf(d, d.wards...)
		s.Kind, s.Ward, s.Host = "move", v.Name, victim
		if v.Host == victim {
			s.Host = oneOf(d, d.besides([]string{victim, d.witness})...)
		}
		v.Host = s.Host
	case n < 7:
		s.Kind = "snapshot"
	case n < 10:
		s.Kind = "rollback"
	case n < 12:
		s.Kind, s.Ward, s.New = "create", "", new(d.ward(victim, false, true))
	case n < 14 && v.Placement == nil && d.dice.IntN(2) == 0:
		s.Kind, s.Ward, s.Placement = "set default", "", new(d.somePlacement(""))
	case n < 14:
		v.Placement = new(d.somePlacement(v.Host))
		s.Kind, s.Host, s.Placement = "place", v.Host, v.Placement
	case n < 15 && len(d.down) == 0:
		s.Kind, s.Ward, s.Host = "drain", "", oneOf(d, d.dataHosts()...)
		d.forget(s.Host)
		if len(d.hosts) == 4 && siteOf(s.Host) == "a" && s.Host != victim { // its neighbour can vote in its place
			s.Kind, d.down = "drain and switch off", []string{s.Host}
		}
	case n < 17:
		s.Kind, s.Ward, s.Host = oneOf(d, "kill and start", "stop and start"), "", oneOf(d, d.up()...)
	case n < 18:
		s.Kind, s.Ward, s.Host, s.Time = "cut", "", oneOf(d, d.up()...), d.someTime(5*time.Second)
	default:
		s.Kind, s.Ward, s.Time = "work", "", d.someTime(1500*time.Millisecond)
	}
	return s
}

func TestVerdict_ASeedFixesThePlan(t *testing.T) {
	t.Parallel()
	for seed := range uint64(2000) {
		if a, b := drawTrial(seed, focus{}, 3), drawTrial(seed, focus{}, 3); !reflect.DeepEqual(a, b) {
			t.Fatalf("seed %d gives %+v and %+v", seed, a, b)
		}
	}
}
