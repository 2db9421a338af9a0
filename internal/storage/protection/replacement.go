package protection

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/base/order"
)

// A placement that names other sites must not cost the copies that exist before the new ones do. So the log first gets a placement
// with both, in which everything treats the former sites like the named ones: they follow the writes, flushes wait for them, and they can
// take over. A setting of the volume says which of the sites are leaving, and the owner takes these out when the others are complete.
//
// The setting is written before that placement, and removed after the next one. It counts only while the placement has all its
// sites, so a crash in between leaves the former placement, or one with more copies than were asked for.

// replacement is the setting meta.TagReplacement. It is stored as JSON, so the names of its fields there must not change.
type replacement struct {
	Leaving []meta.SiteID `json:"leaving"` // ascending
	Awaited []meta.SiteID `json:"awaited"` // ascending: the sites that have no complete copy yet
	// Since is the head of the volume when the replacement began. An older copy does not count.
	Since scstore.Position `json:"since"`
}

func (r replacement) isZero() bool { return len(r.Leaving) == 0 }

func (r replacement) equal(o replacement) bool {
	return slices.Equal(r.Leaving, o.Leaving) && slices.Equal(r.Awaited, o.Awaited)
}

func (r replacement) encode() string {
	if r.isZero() {
		return ""
	}
	text, _ := json.Marshal(r) // it has only numbers and strings
	return string(text)
}

// within returns the part of a stored replacement that holds for a placement.
func (r replacement) within(p placed) replacement {
	isAbsent := func(site meta.SiteID) bool { return !slices.Contains(p.Sites, site) }
	r.Leaving = without(slices.DeleteFunc(r.Leaving, isAbsent), p.terms.StandIn)
	if r.isZero() || slices.ContainsFunc(r.Awaited, isAbsent) {
		return replacement{}
	}
	return r
}

func (st *state) storedReplacement(id scstore.VolumeID) (text string) {
	st.view(meta.GroupNamespace, func(s *meta.State) { text = s.Settings().Value(id, meta.TagReplacement) })
	return text
}

// withReplacement adds to the placement of a volume the replacement that is under way.
func (st *state) withReplacement(id scstore.VolumeID, p placed) placed {
	var stored replacement
	if text := st.storedReplacement(id); text != "" && json.Unmarshal([]byte(text), &stored) == nil {
		p.replacement = stored.within(p)
	}
	return p
}

// copiesOf has what the log knows about the copies of one volume.
type copiesOf struct {
	head     scstore.Position
	inSync   []meta.SiteID
	replicas []meta.Replica
}

func copiesIn(s *meta.State, id scstore.VolumeID) (c copiesOf) {
	r, _ := s.Get(id)
	_, c.inSync = s.PlacementOf(id)
	c.head, c.replicas = r.Head, s.Replicas(id)
	return c
}

// newestAt returns the newest position that a host of a site has completely; zero if there is none.
func (c copiesOf) newestAt(site meta.SiteID) (at scstore.Position) {
	for _, r := range c.replicas {
		if r.Site == site && r.Complete.Compare(at) > 0 {
			at = r.Complete
		}
	}
	return at
}

// hasCopyAt reports whether a site has anything that would be missed.
func (f *placedFamily) hasCopyAt(site meta.SiteID) bool {
	return slices.ContainsFunc(f.copies, func(c copiesOf) bool {
		return slices.Contains(c.inSync, site) || c.newestAt(site) != scstore.Position{}
	})
}

// isCompleteAt reports whether a site protects all volumes as a mode asks.
func (f *placedFamily) isCompleteAt(site meta.SiteID, mode meta.Mode) bool {
	for i, c := range f.copies {
		if mode == meta.ModeSync && !slices.Contains(c.inSync, site) || c.newestAt(site).Compare(f.since(i)) < 0 {
			return false
		}
	}
	return true
}

// since returns replacement.Since for one of the volumes.
func (f *placedFamily) since(i int) scstore.Position {
	if r := f.now[i].replacement; !r.isZero() && r.Since.Compare(f.copies[i].head) < 0 {
		return r.Since
	}
	return f.copies[i].head
}

// awaitedFor returns the sites of a next placement that are new to one of the volumes, and not complete. home is the site of the owner.
func (f *placedFamily) awaitedFor(next placed, home meta.SiteID) []meta.SiteID {
	return slices.DeleteFunc(without(next.Sites, home), func(site meta.SiteID) bool {
		isNew := func(now placed) bool {
			return now.Copies() && (!slices.Contains(now.Sites, site) || slices.Contains(now.replacement.Awaited, site))
		}
		return !slices.ContainsFunc(f.now, isNew) || f.isCompleteAt(site, next.Mode)
	})
}

// keepUntilReplaced adds to the next placement of one of the volumes a former site for each awaited one. A disk that has just joined
// its VM has other former sites than the first disk.
func (f *placedFamily) keepUntilReplaced(next placed, home meta.SiteID, i int) placed {
	now := f.now[i]
	if !now.Copies() || !next.Copies() {
		return next
	}
	awaited := f.awaitedFor(next, home)
	leaving := slices.DeleteFunc(without(now.Sites, home), func(site meta.SiteID) bool {
		return slices.Contains(next.Sites, site) || !f.hasCopyAt(site)
	})
	if n := min(len(awaited), meta.MaxCopies-len(next.Sites)); len(leaving) > n {
		leaving = f.best(leaving, n)
	}
	if len(leaving) > 0 {
		next.replacement = replacement{Leaving: leaving, Awaited: awaited}
		next.Sites = slices.Sorted(slices.Values(slices.Concat(next.Sites, leaving)))
	}
	return next
}

// best returns those n of some sites whose copies are worth the most, ascending.
func (f *placedFamily) best(sites []meta.SiteID, n int) []meta.SiteID {
	lead := f.copies[0]
	slices.SortStableFunc(sites, func(a, b meta.SiteID) int {
		inSyncFirst := order.TrueFirst(slices.Contains(lead.inSync, a), slices.Contains(lead.inSync, b))
		return cmp.Or(inSyncFirst, lead.newestAt(b).Compare(lead.newestAt(a)))
	})
	return slices.Sorted(slices.Values(sites[:n]))
}

// step gives one volume a placement.
type step struct {
	meta.PlaceVolume
	replacement replacement
}

func (s step) placed() placed {
	p := placedBy(s.PlaceVolume)
	p.replacement = s.replacement
	return p
}

// stepTo returns the step that gives one of the volumes a placement.
func (f *placedFamily) stepTo(next placed, i int) step {
	next.replacement.Since = f.since(i)
	return step{next.op(f.IDs[i]), next.replacement}
}

// take proposes the operation of a step, together with its replacement.
func (st *state) take(ctx context.Context, g meta.GroupID, s step, op meta.Op) error {
	if s.Placement.CountsHosts() {
		if _, err := st.Log.Raise(ctx, g, meta.LevelHosts); err != nil {
			return err
		}
	}
	if !s.replacement.isZero() {
		if err := st.storeReplacement(ctx, s.ID, s.replacement); err != nil {
			return err
		}
	}
	if _, err := st.Log.Propose(ctx, g, op); err != nil {
		return err
	}
	return st.storeReplacement(ctx, s.ID, s.replacement)
}

func (st *state) storeReplacement(ctx context.Context, id scstore.VolumeID, r replacement) error {
	field := meta.Setting{Tag: meta.TagReplacement, Value: r.encode()}
	if field.Value == st.storedReplacement(id) {
		return nil
	}
	_, err := st.Log.Propose(ctx, meta.GroupNamespace, meta.SetSetting{Of: id, Field: field})
	return err
}

func listSites(sites []meta.SiteID) string { return strings.Join(siteNames(sites), ", ") }

func siteNames(sites []meta.SiteID) (names []string) {
	for _, site := range sites {
		names = append(names, string(site))
	}
	return names
}

// describeReplacement tells a user what a change of sites does to the copies that exist; empty if it ends none of them early or late.
func describeReplacement(now, next placed, home meta.SiteID) string {
	isLocal := func(p placed) bool { return slices.Equal(p.Sites, []meta.SiteID{home}) }
	switch r := next.replacement; {
	case !r.isZero():
		return "the copy at " + listSites(r.Leaving) + " stays until the one at " + listSites(r.Awaited) + " is complete"
	case !now.Copies() || !next.Copies() || isLocal(now) == isLocal(next):
	case next.Local > 1 && isLocal(next):
		return "the copies at other sites are not kept up to date any more"
	case next.CopiesAt(home, home) == 0 || isLocal(next):
		return "the former copy does not wait for the new one, because a second copy at site " + string(home) +
			" excludes other sites; --local-copies keeps both"
	}
	return ""
}

// describeChange returns the warnings about the copies of a volume that gets another placement.
func describeChange(now, next placed, home meta.SiteID) (notes []string) {
	if note := describeReplacement(now, next, home); note != "" {
		notes = append(notes, note)
	}
	if next.Copies() && now.Local > max(next.Local, 1) {
		notes = append(notes, fmt.Sprintf("there are fewer local copies now; to keep them, add --local-copies %d", now.Local))
	}
	return notes
}
