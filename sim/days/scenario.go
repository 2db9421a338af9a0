// Package days runs the scheduler's core through days of demand in seconds, beside other ways to place VMs.
// It answers what following the clients would gain, for sites that need not exist. VMs and links are
// figures here: package sim has the real moves and the faults. It has no I/O and no clock, and equal scenarios
// give equal results.
package days

import (
	_ "embed" // for Example
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/docker/go-units"

	"scstore"
	"scstore/vmm/schedule"
)

// Limits of a scenario.
const (
	MaxDays     = 60
	MaxSites    = 32
	MaxMachines = 100
	MaxLines    = 4096
)

// Syntax describes the text of a scenario.
const Syntax = `  site    NAME UTC [MEMORY]        a site with one host: hours ahead of UTC; 64G unless given
  rtt     SITE SITE MS             the round trip; each pair needs one
  machine NAME SITE [MEMORY]       where it starts; 2G unless given
  day     NAME SHARE...            a shape of 24 local hours; 0.1x8 is eight times 0.1.
                                   flat and office (8 to 18) exist
  clients MACHINE SITE DAY [RATE]  its demand from there; 100K a second at a share of 1
  crowd   MACHINE SITE AT FOR N    N times that demand for a while, as in 5d 3h 20
  asks    MACHINE MACHINE N        the first asks the second N times for each request
  notice  SITE AT LEFT AWAY        the host is taken after LEFT, and is back after AWAY
  price   LINE                     a line of a price file; a host has its site's name
  link    RATE                     bytes a second that a host can send; 100M unless given
  noise   SIGMA                    error of each measurement, log-normal; 0.5 unless given
  days    N                        7 unless given`

// Scenario is a cluster and its demand.
type Scenario struct {
	days     int
	noise    float64
	link     int64
	sites    []site
	machines []machine
	trips    schedule.Trips
	prices   schedule.Prices
	shapes   map[string][]float64
	clients  []clients
	crowds   []crowd
	asks     []ask
	notices  []notice
}

type site struct {
	name        string
	utc         float64
	memoryBytes int64
}

// Sites and VMs are named by their numbers.
type (
	machine struct {
		name        string
		site        int
		memoryBytes int64
	}
	clients struct {
		machine, site int
		shape         []float64
		rate          int64
	}
	crowd struct {
		machine, site int
		at, lasts     time.Duration
		factor        float64
	}
	ask struct {
		from, to int
		times    float64
	}
	notice struct {
		site           int
		at, left, away time.Duration
	}
)

// Parse reads a scenario: lines as in Syntax, and comments after #. A name is defined before it is used.
// Errors: ErrInvalid, with the number of the first wrong line.
func Parse(text string) (*Scenario, error) {
	s := &Scenario{days: 7, noise: 0.5, link: 100 << 20, trips: schedule.Trips{}, shapes: map[string][]float64{}}
	s.add(&line{words: strings.Fields("day flat 1x24")})
	s.add(&line{words: strings.Fields("day office 0.03x8 1x10 0.03x6")})
	for i, text := range strings.Split(text, "\n") {
		l := line{words: schedule.Words(text)}
		if len(l.words) > 0 {
			s.add(&l)
		}
		if len(l.words) > 0 || i >= MaxLines || len(s.sites) > MaxSites || len(s.machines) > MaxMachines {
			l.fail("too many words, or more than %d lines, %d sites or %d machines", MaxLines, MaxSites, MaxMachines)
		}
		if l.err != nil {
			return nil, fmt.Errorf("line %d, %.60q: %w", i+1, strings.TrimSpace(text), l.err)
		}
	}
	for i, a := range s.sites {
		for _, b := range s.sites[:i] {
			if _, known := s.trips.Between(scstore.SiteID(a.name), scstore.SiteID(b.name)); !known {
				return nil, scstore.Hint(fmt.Errorf("no round trip between %s and %s: %w", b.name, a.name, scstore.ErrInvalid), "add a line with rtt, the two names, and the milliseconds")
			}
		}
	}
	if err := s.checkPlaces(); err != nil {
		return nil, err
	}
	if len(s.clients) == 0 {
		return nil, fmt.Errorf("no line with clients: %w", scstore.ErrInvalid)
	}
	return s, nil
}

// checkPlaces refuses prices of sites that do not exist, and VMs that do not fit where they start.
func (s *Scenario) checkPlaces() error {
	hosts, used := make([]schedule.Host, len(s.sites)), make([]int64, len(s.sites))
	for i, site := range s.sites {
		hosts[i] = schedule.Host{Name: site.name, Site: scstore.SiteID(site.name)}
	}
	if unknown := s.prices.Unknown(hosts); len(unknown) > 0 {
		return scstore.Hint(fmt.Errorf("a price for the unknown %.60s: %w", unknown[0], scstore.ErrInvalid), "correct the name, or add a line with site")
	}
	for _, m := range s.machines {
		site := s.sites[m.site]
		if used[m.site] += m.memoryBytes; used[m.site] > site.memoryBytes {
			return scstore.Hint(fmt.Errorf("machine %.40q does not fit at %.40q, which would need %s of memory and has %s: %w",
				m.name, site.name, units.BytesSize(float64(used[m.site])), units.BytesSize(float64(site.memoryBytes)), scstore.ErrInvalid), "give the site more memory, or start the machine elsewhere")
		}
	}
	return nil
}

func (s *Scenario) add(l *line) {
	siteNames, machineNames := make([]string, len(s.sites)), make([]string, len(s.machines))
	for i := range s.sites {
		siteNames[i] = s.sites[i].name
	}
	for i := range s.machines {
		machineNames[i] = s.machines[i].name
	}
	aSite, aMachine := func() int { return l.known("site", siteNames) }, func() int { return l.known("machine", machineNames) }
	switch kind := strings.ToLower(l.word()); kind {
	case "site":
		s.sites = append(s.sites, site{l.fresh(siteNames), l.number(-14, 14), l.bytes(64 << 30)})
	case "rtt":
		if a, b, ms := aSite(), aSite(), l.number(0, 999); l.err == nil {
			s.trips[[2]scstore.SiteID{scstore.SiteID(siteNames[a]), scstore.SiteID(siteNames[b])}] = ms
		}
	case "machine":
		s.machines = append(s.machines, machine{l.fresh(machineNames), aSite(), l.bytes(2 << 30)})
	case "day":
		name := l.word()
		s.shapes[name] = l.shape()
	case "clients":
		c := clients{aMachine(), aSite(), s.shapes[l.word()], l.bytes(100 << 10)}
		if s.clients = append(s.clients, c); c.shape == nil {
			l.fail("no such day")
		}
	case "crowd":
		s.crowds = append(s.crowds, crowd{aMachine(), aSite(), l.duration(), l.duration(), l.number(0, 1e3)})
	case "asks":
		s.asks = append(s.asks, ask{aMachine(), aMachine(), l.number(0, 1e3)})
	case "notice":
		s.notices = append(s.notices, notice{aSite(), l.duration(), l.duration(), l.duration()})
	case "price":
		l.words, l.err = nil, s.prices.Add(l.words)
	case "link":
		s.link = l.bytes(0)
	case "noise":
		s.noise = l.number(0, 3)
	case "days":
		s.days = int(l.number(1, MaxDays))
	default:
		l.fail("no line begins with %.20q", kind)
	}
}

// line has the words that were not read yet, and the first error.
type line struct {
	words []string
	err   error
}

func (l *line) fail(format string, args ...any) {
	if l.err == nil {
		l.err = scstore.Hint(fmt.Errorf("%s: %w", fmt.Sprintf(format, args...), scstore.ErrInvalid), "scstore sim --help has the form of each line")
	}
}

func (l *line) word() (word string) {
	if len(l.words) == 0 {
		l.fail("a word is missing")
		return ""
	}
	word, l.words = l.words[0], l.words[1:]
	return word
}

func (l *line) fresh(names []string) string {
	name := l.word()
	if slices.Contains(names, name) {
		l.fail("%.40q exists already", name)
	}
	return name
}

func (l *line) known(kind string, names []string) int {
	name := l.word()
	i := slices.Index(names, name)
	if i < 0 {
		l.fail("no %s %.40q in the lines before", kind, name)
	}
	return i
}

func (l *line) number(least, most float64) float64 { return l.numberIn(l.word(), least, most) }

func (l *line) numberIn(word string, least, most float64) float64 {
	n, err := strconv.ParseFloat(strings.Replace(strings.TrimSuffix(word, "ms"), ",", ".", 1), 64)
	if err != nil || math.IsNaN(n) || n < least || n > most {
		l.fail("%.20q is not a number from %v to %v", word, least, most)
		return least
	}
	return n
}

// bytes reads a size. It may be missing at the end of the line, unless usual is 0.
func (l *line) bytes(usual int64) int64 {
	if len(l.words) == 0 && usual > 0 {
		return usual
	}
	word := l.word()
	n, err := units.RAMInBytes(word)
	if err != nil || n <= 0 || n > 1<<50 {
		l.fail("%.20q is not a size like 4G", word)
	}
	return n
}

// duration reads one like 90s or 2d4h.
func (l *line) duration() time.Duration {
	word := l.word()
	days, rest, hasDays := strings.Cut(word, "d")
	if !hasDays {
		days, rest = "0", word
	}
	whole, noDays := strconv.ParseUint(days, 10, 8)
	d, err := time.ParseDuration("0s" + rest)
	if word == "0" {
		return 0
	} else if errors.Join(noDays, err) != nil || d > MaxDays*24*time.Hour {
		l.fail("%.20q is not a time like 90s or 2d4h", word)
	}
	return time.Duration(whole)*24*time.Hour + d
}

func (l *line) shape() (shares []float64) {
	for len(l.words) > 0 && len(shares) <= 24 {
		share, times, repeated := strings.Cut(l.word(), "x")
		if !repeated {
			times = "1"
		}
		shares = append(shares, slices.Repeat([]float64{l.numberIn(share, 0, 1e3)}, int(l.numberIn(times, 1, 24)))...)
	}
	if len(shares) != 24 {
		l.fail("a day has 24 shares")
	}
	return shares
}

// Example is a scenario to begin with.
//
//go:embed example.txt
var Example string
