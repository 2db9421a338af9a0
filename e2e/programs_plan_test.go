package e2e_test

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"scstore/internal/api"
)

// The losses of a host, besides killed, cutOff and frozen.
const (
	restarted     = "restarted"
	killedInACall = "killed in a call"
	powerless     = "without power"
)

var programSites = []string{"a", "b", "c"}

// programsPlan is everything that a seed of TestPrograms_GetWhatTheyWereTold draws.
type programsPlan struct {
	RTT     time.Duration
	Folders []api.Placement
	Rounds  []programsRound
}

// programsRound is one loss. Each of its phases has some calls for each folder, and the folders work at the same time.
type programsRound struct {
	Victim, How string
	Starved     string `json:",omitzero"` // a site that is cut off from the victim before the loss
	PromoteTo   string `json:",omitzero"` // the site that gets the victim's files

	Before, Last, During, Promoted, After [][]fileCall // Last is at the victim, right before its loss
}

// fileCall is a call of testdata/programs.py.
type fileCall struct {
	Kind, Site, Name string
	Way              string // in which it is made durable; empty: none
	Lingers          bool   // the file stays open for a moment after the answer
}

// programsDrawer draws a plan, and never looks at a cluster.
type programsDrawer struct {
	*drawer
	ways   []string
	newest []string // the name of the last new file in each folder
	made   int
}

func drawPrograms(seed uint64, ways []string, f programsFocus, rounds int) programsPlan {
	d := &programsDrawer{drawer: &drawer{dice: rand.New(rand.NewPCG(seed, 2))}, ways: ways}
	p := programsPlan{RTT: oneOf(d.drawer, 2*time.Millisecond, 10*time.Millisecond, 30*time.Millisecond)}
	pair := func() []string { return d.sitesBesides(oneOf(d.drawer, programSites...)) }
	p.Folders = []api.Placement{
		{Sites: pair(), Mode: "sync", DegradeAfterMs: api.Never},
		{Sites: pair(), Mode: "sync", DegradeAfterMs: api.Never},
		{CopyCount: 2, Mode: "sync", DegradeAfterMs: patientMs},
		{Sites: pair(), Mode: "sync", DegradeAfterMs: patientMs, Failover: "auto", LeaseMs: 4000},
		{Sites: pair(), Mode: "async"},
		{CopyCount: oneOf(d.drawer, 1, 2, 3)},
	}
	d.newest = slices.Repeat([]string{"f"}, len(p.Folders))
	for range rounds {
		p.Rounds = append(p.Rounds, d.round(f))
	}
	return p
}

func (d *programsDrawer) sitesBesides(site string) []string {
	return slices.DeleteFunc(slices.Clone(programSites), func(other string) bool { return other == site })
}

func (d *programsDrawer) round(f programsFocus) (r programsRound) {
	r.Victim = oneOf(d.drawer, programSites...)
	r.How = cmp.Or(f.how, oneOf(d.drawer, killed, restarted, killedInACall, frozen, cutOff, cutOff, powerless, powerless))
	others := d.sitesBesides(r.Victim)
	if d.dice.IntN(2) == 0 && f.how == "" || f.starves {
		r.PromoteTo = oneOf(d.drawer, others...)
	}
	if r.PromoteTo != "" && d.dice.IntN(2) == 0 || f.starves {
		r.Starved = oneOf(d.drawer, others...)
	}
	mostly := slices.Concat(others, others, []string{r.Victim})
	r.Before = d.phase(5, append(slices.Clone(programSites), r.Victim), callsOfAnyKind)
	if r.How == killedInACall {
		r.Last = d.phase(1, []string{r.Victim}, callsOnNames)
		r.During = d.phase(2, others, callsOnNames)
	} else {
		r.Last = d.phase(1, []string{r.Victim}, []string{"write", "create", "create", "replace"})
		r.During = d.phase(2, mostly, callsOfAnyKind)
	}
	if r.PromoteTo != "" {
		r.Promoted = d.phase(2, mostly, callsOfAnyKind)
	}
	r.After = d.phase(3, programSites, callsOfAnyKind)
	return r
}

var (
	callsOnNames   = []string{"link", "unlink", "mkdir", "rmdir", "move away"}
	callsOfAnyKind = append(slices.Repeat([]string{"write", "write", "rewrite", "create", "replace", "read", "read", "read"}, 3),
		append([]string{"remove"}, callsOnNames...)...)
)

func (d *programsDrawer) phase(calls int, sites, kinds []string) (folders [][]fileCall) {
	for folder := range d.newest {
		var list []fileCall
		for range calls {
			list = append(list, d.call(folder, oneOf(d.drawer, kinds...), oneOf(d.drawer, sites...)))
		}
		folders = append(folders, list)
	}
	return folders
}

func (d *programsDrawer) call(folder int, kind, site string) fileCall {
	c := fileCall{Kind: kind, Site: site, Name: oneOf(d.drawer, "f", d.newest[folder], d.newest[folder])}
	switch kind {
	case "create":
		d.made++
		c.Name = fmt.Sprint("new", d.made)
		d.newest[folder] = c.Name
	case "link", "unlink":
		c.Name = "link"
	case "mkdir", "rmdir":
		c.Name = "folder"
	case "move away":
		c.Name = oneOf(d.drawer, "link", "folder")
	}
	if c.writes() && d.dice.IntN(3) > 0 {
		c.Way = oneOf(d.drawer, d.ways...)
	} else if c.writes() {
		c.Lingers = kind == "create"
	}
	return c
}

func (c *fileCall) writes() bool {
	return slices.Contains([]string{"write", "rewrite", "create", "replace"}, c.Kind)
}
