package backup

import (
	"context"
	"errors"
	"maps"
	"slices"

	"scstore"
	"scstore/consensus/meta"
	"scstore/consensus/meta/annex"
	"scstore/internal/backup/target"
)

// A target that is removed and added again is the same one, and its policies have to expire the backups that it has. Only
// the log can prove that those are this cluster's (I3). So the log remembers the last removed targets, and their records.

const (
	// removedKey is the entry of the annex with a list of removedTarget, the latest last.
	removedKey = "backup/removed"
	// parkedKey, with the ids of a removed target and of a first volume, is the entry with the record of that subject.
	parkedKey = "backup/parked/"
)

// removedTarget is how a target is recognized, without its secrets. It is stored as JSON, so the names of its fields there must
// not change.
type removedTarget struct {
	ID       string `json:"id"`
	Name     string `json:"name,omitempty"`
	Identity string `json:"identity,omitempty"`
	KeyID    string `json:"key_id"`
	URL      string `json:"url"`
	Endpoint string `json:"endpoint,omitempty"`
	Moves    int    `json:"moves,omitempty"`
}

// rememberRemoved comes before a target is removed.
func (st *state) rememberRemoved(ctx context.Context, t *targetRecord) error {
	var forgotten []removedTarget
	if err := changeEntry(ctx, st, removedKey, func(list *[]removedTarget) {
		*list = slices.DeleteFunc(*list, func(r removedTarget) bool { return r.ID == t.ID })
		*list = append(*list, removedTarget{t.ID, t.Name, t.Identity, t.Key.ID(), t.URL, t.Endpoint, t.Moves})
		excess := max(len(*list)-MaxTargets, 0)
		forgotten, *list = (*list)[:excess], (*list)[excess:]
	}); err != nil {
		return err
	}
	for _, r := range forgotten {
		if !slices.ContainsFunc(st.targets.sorted(), func(p *place) bool { return p.ID == r.ID }) {
			st.dropEntries(ctx, parkedKey+r.ID+"/")
			st.dropEntries(ctx, strikesKey+r.ID+"/")
		}
	}
	return nil
}

// targetNames returns the names of the present targets, and of the removed ones that the log remembers.
func (st *state) targetNames() []string {
	names := slices.Collect(maps.Keys(st.targets.all()))
	removed, _ := entry[[]removedTarget](st, removedKey)
	for _, r := range removed {
		names = append(names, r.Name)
	}
	return names
}

func (st *state) dropEntries(ctx context.Context, prefix string) {
	var entries []annex.Entry
	st.view(meta.GroupNamespace, func(s *meta.State) { entries = s.Annex().Unordered(prefix) })
	for _, e := range entries {
		_ = putEntry[struct{}](ctx, st, e.Key, e.Version, nil) // nothing reads one that stays
	}
}

// recognize gives a new target the id that it had before its removal, if its location has that target's landmark.
func (st *state) recognize(ctx context.Context, t *targetRecord) error {
	removed, _ := entry[[]removedTarget](st, removedKey)
	for _, r := range slices.Backward(removed) {
		inUse := slices.ContainsFunc(st.targets.sorted(), func(p *place) bool { return p.ID == r.ID })
		samePlace := t.sameLocation(targetRecord{URL: r.URL, Endpoint: r.Endpoint})
		if inUse || r.KeyID != t.Key.ID() || r.Identity == "" && !samePlace {
			continue
		}
		former := *t
		former.ID, former.Identity, former.Moves = r.ID, r.Identity, r.Moves
		if !samePlace {
			former.Moves++
		}
		p, err := st.openPlace(former, nil)
		if err != nil {
			return err
		}
		err = p.Check(ctx)
		if p.store.Close(); err == nil {
			*t = former
			return st.parkAll(ctx, r.ID)
		} else if !errors.Is(err, target.ErrAway) {
			return err
		}
	}
	return nil
}

// parkAll parks those records of a removed target that are still stored under its former name, where the target would not
// find them under a new one. The jobs do the same, but only later, and not for what is in the trash. After a crash between
// the two steps, the record is in both places.
func (st *state) parkAll(ctx context.Context, targetID string) error {
	for _, s := range st.subjects() {
		if st.storedRecord(&s).TargetID != targetID {
			continue
		}
		if err := st.park(ctx, &s); err != nil {
			return err
		}
		if err := st.eraseRecord(ctx, &s, false); err != nil {
			return err
		}
	}
	return nil
}

func parkedKeyOf(targetID string, first scstore.VolumeID) string {
	return parkedKey + targetID + "/" + first.String()
}

// parkedRecord returns what was known about a subject when its target was removed; zero if nothing was.
func (st *state) parkedRecord(p *place, first scstore.VolumeID) (r record) {
	if p != nil {
		r, _ = entry[record](st, parkedKeyOf(p.ID, first))
	}
	return r
}

// park comes before the record of a subject is dropped or replaced. It keeps the record if that is of a removed target.
// Anything may happen to the backups there meanwhile, so the next one is made even if nothing has changed.
func (st *state) park(ctx context.Context, s *subject) error {
	r := st.storedRecord(s)
	if len(r.Anchors) == 0 || s.place != nil && s.place.ID == r.TargetID {
		return nil
	}
	removed, _ := entry[[]removedTarget](st, removedKey)
	if !slices.ContainsFunc(removed, func(t removedTarget) bool { return t.ID == r.TargetID }) {
		return nil
	}
	r.endAttempt(false)
	r.Anchors, r.Fingerprint, r.Late, r.Scheduled = r.Anchors[:1], "", "", false
	r.Anchors[0].LockedUntilMs, r.Pruning.Problem = 0, ""
	return changeEntry(ctx, st, parkedKeyOf(r.TargetID, s.key().first), func(parked *record) { *parked = r })
}

// unpark removes the parked record of a subject whose present one replaces it, or is dropped.
func (st *state) unpark(ctx context.Context, s *subject) error {
	if s.place == nil {
		return nil
	}
	key := parkedKeyOf(s.place.ID, s.key().first)
	return putEntry[record](ctx, st, key, st.entryVersion(key), nil)
}
