package protection

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/base/plural"
	"scstore/internal/base/shell"
)

// The defaults of a timing, in milliseconds.
const defaultDegradeMs, defaultLeaseMs = 5000, 20_000

// Policy is a placement as a person has asked for it: with sites, or with a number of copies. Its JSON is the value of
// meta.TagPlacement, so the names stay.
type Policy struct {
	Sites     []meta.SiteID `json:"sites,omitempty"` // ascending
	Copies    uint8         `json:"copies,omitempty"`
	Mode      meta.Mode     `json:"mode,omitempty"` // 0 with one copy
	Failover  meta.Failover `json:"failover,omitempty"`
	DegradeMs int64         `json:"degrade_ms,omitempty"`
	LeaseMs   int64         `json:"lease_ms,omitempty"`
	MaxLossMs int64         `json:"max_loss_ms,omitempty"`
	Local     uint8         `json:"local_copies,omitempty"` // Without Sites and Copies there are only these, and Mode is sync.
}

var (
	modes     = []string{"", meta.ModeLazy: "lazy", meta.ModeAsync: "async", meta.ModeSync: "sync"}
	failovers = []string{"", meta.FailoverManual: "manual", meta.FailoverAuto: "auto"}
)

// ParsePolicy checks a request against the sites of a cluster. Errors: ErrInvalid; ErrNotFound for a site.
func ParsePolicy(req api.Placement, known []meta.Site) (p Policy, err error) {
	mode, failover := slices.Index(modes, cmp.Or(req.Mode, "async")), slices.Index(failovers, cmp.Or(req.Failover, "manual"))
	switch {
	case mode < 0:
		return p, scstore.Hint(fmt.Errorf("mode %q: %w", req.Mode, scstore.ErrInvalid), "choose async, sync or lazy, as in scstore placement set NAME --copies 2 --mode async")
	case failover < 0:
		return p, scstore.Hint(fmt.Errorf("failover %q: %w", req.Failover, scstore.ErrInvalid), "choose manual or auto, as in scstore placement set NAME --copies 2 --failover manual")
	}
	p.Mode, p.Failover = meta.Mode(mode), meta.Failover(failover)
	onlyLocal, err := p.setLocal(req)
	if err == nil {
		err = p.setTiming(req)
	}
	if err != nil || onlyLocal {
		return p, err
	}
	if len(req.Sites) == 0 {
		return p, p.setCopies(cmp.Or(req.CopyCount, req.LocalCopies))
	}
	for _, site := range req.Sites {
		if !slices.ContainsFunc(known, func(s meta.Site) bool { return string(s.Name) == site }) {
			return p, scstore.Hint(fmt.Errorf("site %q: %w", site, scstore.ErrNotFound), "list the sites with scstore site ls, or create one with scstore host token --site %s", shell.Quote(site))
		}
		p.Sites = append(p.Sites, meta.SiteID(site))
	}
	p.Sites = slices.Compact(slices.Sorted(slices.Values(p.Sites)))
	return p, nil
}

// setLocal takes the number of local copies from a request, and reports whether that asks for no others.
func (p *Policy) setLocal(req api.Placement) (onlyLocal bool, err error) {
	n, byNumber := req.LocalCopies, len(req.Sites) == 0 && req.CopyCount != 0
	onlyLocal = n > 1 && len(req.Sites) == 0 && (!byNumber || req.CopyCount == n)
	what, hint := "", ""
	switch {
	case n < 0 || n > meta.MaxCopies:
		what = fmt.Sprint(n, " local copies")
		hint = fmt.Sprint("choose a number from 1 to ", meta.MaxCopies, ", including the owner's copy")
	case byNumber && req.CopyCount < n:
		what = fmt.Sprintf("%s in all, but %d local ones", plural.Phrase(req.CopyCount, "copy", "copies"), n)
		hint = "--copies includes the local copies: add one for each further site, or name the sites with --replicas"
	case onlyLocal && req.Mode != "" && p.Mode != meta.ModeSync:
		what = "the mode describes the copies at other sites, and there are none"
		hint = "flushes always wait for local copies: leave out --mode, or add a site with --replicas"
	case onlyLocal:
		p.Local, p.Mode = uint8(n), meta.ModeSync
		return true, nil
	default:
		p.Local = uint8(n)
		return false, nil
	}
	return false, scstore.Hint(fmt.Errorf("%s: %w", what, scstore.ErrInvalid), "%s", hint)
}

func (p *Policy) setCopies(n int) error {
	what, hint := "", ""
	switch {
	case n == 0:
		what, hint = "no site", "list the sites (scstore placement set NAME --replicas ams,fra), or give their number (scstore placement set NAME --copies 2)"
	case n < 0 || n > meta.MaxCopies:
		what, hint = fmt.Sprint(n, " copies"), fmt.Sprint("choose a number of copies from 1 to ", meta.MaxCopies, ", including the owner's")
	case p.Mode == meta.ModeLazy:
		what, hint = "a lazy copy has no data, so it does not count", "list the sites instead: scstore placement set NAME --replicas SITE,... --mode lazy"
	case n == 1 && p.placement(nil).Protects():
		what, hint = "sync mode and automatic failover need a copy besides the owner's", "run scstore placement set with --copies 2, or without --mode and --failover"
	case n == 1:
		*p = Policy{Copies: 1}
		return nil
	default:
		p.Copies = uint8(n)
		return nil
	}
	return scstore.Hint(fmt.Errorf("%s: %w", what, scstore.ErrInvalid), "%s", hint)
}

func (p *Policy) setTiming(req api.Placement) error {
	sync, auto := p.Waits(), p.Failover == meta.FailoverAuto
	if p.MaxLossMs = req.MaxLossMs; sync && req.DegradeAfterMs != api.Never {
		p.DegradeMs = cmp.Or(req.DegradeAfterMs, defaultDegradeMs)
	}
	if auto {
		p.LeaseMs = cmp.Or(req.LeaseMs, defaultLeaseMs)
	}
	outside := func(ms, least int64) bool { return ms != 0 && (ms < least || ms > meta.MaxTimingMs) }
	what, hint := "", ""
	switch {
	case !sync && req.DegradeAfterMs != 0:
		what = "a degrade timeout requires sync mode or local copies"
		hint = "run scstore placement set with --mode sync, or without --degrade-after"
	case !auto && (req.LeaseMs != 0 || req.MaxLossMs != 0):
		what, hint = "a lease or a maximum loss requires automatic failover", "run scstore placement set with --failover auto, or without --lease and --max-loss"
	case auto && !sync && p.Mode == meta.ModeLazy:
		what, hint = "a lazy copy cannot take over", "run scstore placement set with --mode sync or --mode async"
	case auto && !sync && p.MaxLossMs == 0:
		what, hint = "automatic failover to an async copy can lose the last writes, but no loss is allowed", "run scstore placement set with --mode sync, or with an allowed loss such as --max-loss 10s"
	case outside(p.DegradeMs, 1):
		what, hint = "the degrade timeout is out of range", "scstore placement set --degrade-after accepts 1ms to 24h, or never"
	case outside(p.LeaseMs, meta.MinLeaseMs):
		what, hint = "the lease is out of range", "scstore placement set --lease accepts 3s to 24h"
	case outside(p.MaxLossMs, meta.MinLossMs):
		what, hint = "the maximum loss is out of range", "scstore placement set --max-loss accepts 4s to 24h"
	default:
		return nil
	}
	return scstore.Hint(fmt.Errorf("%s: %w", what, scstore.ErrInvalid), "%s", hint)
}

// Protects reports whether flushes wait or another host takes over.
func (p Policy) Protects() bool { return p.placement(nil).Protects() }

// Waits reports whether flushes wait for copies.
func (p Policy) Waits() bool { return p.placement(nil).Waits() }

func (p Policy) placement(sites []meta.SiteID) meta.Placement {
	return meta.Placement{Sites: sites, Mode: p.Mode, Failover: p.Failover, Local: p.Local}
}

func (p Policy) timing() meta.Timing {
	return meta.Timing{DegradeMs: p.DegradeMs, LeaseMs: p.LeaseMs, MaxLossMs: p.MaxLossMs}
}

// Describe returns the policy as the API has it.
func (p Policy) Describe() api.Placement {
	out := api.Placement{Sites: []string{}, CopyCount: int(p.Copies), Mode: modes[p.Mode], Failover: cmp.Or(failovers[p.Failover], "manual"), LeaseMs: p.LeaseMs, MaxLossMs: p.MaxLossMs}
	if out.LocalCopies = int(p.Local); p.Waits() {
		out.DegradeAfterMs = cmp.Or(p.DegradeMs, api.Never)
	}
	for _, site := range p.Sites {
		out.Sites = append(out.Sites, string(site))
	}
	return out
}

func (p Policy) encode() string {
	text, _ := json.Marshal(p) // it has only numbers and strings
	return string(text)
}

// decodePolicy reads a stored policy. ok is false for one that this release cannot carry out.
func decodePolicy(text string) (p Policy, ok bool) {
	if json.Unmarshal([]byte(text), &p) != nil || (p.Copies == 1) != (p.Mode == 0) {
		return p, false
	}
	if p.Copies > 0 && (len(p.Sites) > 0 || p.Copies <= p.Local) || p.Copies == 0 && len(p.Sites) == 0 && p.Local < 2 {
		return p, false
	}
	op := meta.PlaceVolume{ID: scstore.RootFolder, Placement: p.placement(p.Sites), Timing: p.timing(),
		Terms: meta.PlacementTerms{Copies: p.Copies}}
	return p, meta.Command{Op: op.Entry()}.Validate() == nil
}

// placed is the placement that a volume has.
type placed struct {
	meta.Placement
	timing      meta.Timing
	terms       meta.PlacementTerms
	replacement replacement // only state.withReplacement reads it from the log
}

func placedBy(op meta.PlaceVolume) placed {
	return placed{Placement: op.Placement, timing: op.Timing, terms: op.Terms}
}

func placedIn(s *meta.State, id scstore.VolumeID) (p placed) {
	p.Placement, _ = s.PlacementOf(id)
	p.timing, p.terms = s.ProtectionOf(id).Timing, s.TermsOf(id)
	// The log keeps the times of a former placement. They have no effect, and must not make equal placements differ.
	if p.timing.LeaseMs == 0 {
		p.timing.MaxLossMs = 0
	}
	if !p.Waits() {
		p.timing.DegradeMs = 0
	}
	return p
}

// staying returns the sites without those that are being replaced.
func (p placed) staying() []meta.SiteID {
	return slices.DeleteFunc(slices.Clone(p.Sites), func(site meta.SiteID) bool { return slices.Contains(p.replacement.Leaving, site) })
}

// named returns the staying sites without the stand-in.
func (p placed) named() []meta.SiteID { return without(p.staying(), p.terms.StandIn) }

func (p placed) policy() Policy {
	return Policy{
		Sites: p.named(), Copies: p.terms.Copies, Local: p.Local, Mode: p.Mode, Failover: p.Failover,
		DegradeMs: p.timing.DegradeMs, LeaseMs: p.timing.LeaseMs, MaxLossMs: p.timing.MaxLossMs,
	}
}

func (p placed) equal(o placed) bool { return p.equalInLog(o) && p.replacement.equal(o.replacement) }

func (p placed) equalInLog(o placed) bool {
	sameHosts := p.Local == o.Local && slices.Equal(p.Extra, o.Extra) && slices.Equal(p.Sites, o.Sites)
	return sameHosts && p.Mode == o.Mode && p.Failover == o.Failover && p.timing == o.timing && p.terms == o.terms
}

func (p placed) op(id scstore.VolumeID) meta.PlaceVolume {
	return meta.PlaceVolume{ID: id, Placement: p.Placement, Timing: p.timing, Terms: p.terms}
}

func without(sites []meta.SiteID, site meta.SiteID) []meta.SiteID {
	return slices.DeleteFunc(slices.Clone(sites), func(other meta.SiteID) bool { return other == site })
}

// isDecided reports whether anybody has said how many copies there should be.
func (p placed) isDecided() bool { return p.Mode != 0 || p.terms.Copies != 0 }

// isOwn reports whether the placement was set on the volume itself.
func (p placed) isOwn() bool { return !p.terms.Inherited && p.isDecided() }

func (p placed) describe() api.Placement {
	out := p.policy().Describe()
	if out.Inherited = p.terms.Inherited; p.terms.StandIn != p.Home {
		out.FormerSite = string(p.terms.StandIn)
	}
	out.LeavingSites = siteNames(p.replacement.Leaving)
	return out
}
