package history

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/fs/block"
	"scstore/internal/api"
	"scstore/internal/base/retry"
	"scstore/internal/cluster"
	"scstore/internal/storage/history/rules"
	"scstore/internal/storage/replica"
	marks "scstore/internal/storage/replica/table"
)

// letGoTimeout limits the wait until this host has deleted what the log has given up. A reader may keep it longer.
const letGoTimeout = 2 * time.Second

var _ replica.Past = (*Sweeper)(nil)

// Any is that of replica.Past.
func (sw *Sweeper) Any() (yes bool) {
	for _, g := range cluster.VolumeGroupIDs() {
		var ids []scstore.VolumeID
		sw.view(g, func(s *meta.State) {
			ids = slices.DeleteFunc(withPast(s), func(id scstore.VolumeID) bool { return s.Past().Newest(id).AtMs == 0 && !s.Past().Expendable(id) })
		})
		yes = yes || slices.ContainsFunc(ids, sw.stores)
	}
	return yes
}

// stores reports whether this host has data of a volume.
func (st *state) stores(id scstore.VolumeID) bool {
	_, err := st.Blocks.Table(id)
	return err == nil
}

// EmptyTrash purges removed volumes that this host stores and no policy promises, those that were removed first, until
// some bytes are free.
func (sw *Sweeper) EmptyTrash(ctx context.Context, bytes int64) (freed bool) {
	for purged := true; purged && bytes > 0; { // the purge of a clone may allow that of its base
		purged = false
		for _, t := range sw.trash() {
			if !t.expendable || t.hasClones || bytes <= 0 || !sw.keepsSpaceHere(t) {
				continue
			}
			var holdings block.Holdings
			if stored, err := sw.Blocks.Table(t.id); err == nil {
				holdings, _ = stored.Holdings(ctx) // without the count, the next volume goes too
			}
			if err := sw.purge(ctx, t, "this host needs the space, or a user has run scstore gc"); errors.Is(err, scstore.ErrBusy) {
				continue
			} else if err != nil {
				sw.Logger.Warn("the trash cannot give way", "volume", t.id.String(), "err", err)
				return freed
			}
			for _, part := range holdings.Parts {
				bytes -= part.Bytes
			}
			if l := DecodeLabel(t.Details); t.UntilMs != 0 && sw.SameProject(l) { // a later tenant must not hear of it
				sw.Tell(ctx, api.Event{Kind: string(api.KindVolume), Subject: l.Name, Text: fmt.Sprintf("removed volume %s has left the trash early, to free space at host %s", l.Name, sw.Log.HostName(sw.Here))})
			}
			retry.Until(ctx, letGoTimeout, func() bool { return !sw.stores(t.id) && (!t.baseInTrash || sw.forgotten(t)) })
			purged, freed = true, true
		}
	}
	return freed
}

// keepsSpaceHere reports whether this host stores a removed volume, or a removed base that cannot go before it.
func (sw *Sweeper) keepsSpaceHere(t trashed) bool {
	var chain []scstore.VolumeID
	sw.view(t.group, func(s *meta.State) {
		for r, _ := s.Get(t.id); s.Past().Expendable(r.ID); r, _ = s.Get(r.Base) {
			chain = append(chain, r.ID)
		}
	})
	return slices.ContainsFunc(chain, sw.stores)
}

func (sw *Sweeper) forgotten(t trashed) bool {
	known := false
	sw.view(t.group, func(s *meta.State) { _, known = s.Get(t.id) })
	return !known
}

// The classes of restore points, in the order in which they give way.
const (
	withoutPolicy = iota
	withPolicy
	withLock
	theNewest
)

// victim is a restore point that may give way.
type victim struct {
	rules.Cost
	family *family
	class  int
	order  int64 // within the class
}

// victims returns the restore points that this host stores, in the order in which they give way.
func (sw *Sweeper) victims() (list []victim) {
	here := func(s *meta.State, id scstore.VolumeID, p meta.RestorePoint) bool {
		return slices.Contains(s.CompleteHolders(id, p.Position), sw.Here)
	}
	for _, f := range sw.families(withPast) {
		class, newest, newestHere := sw.classOf(&f), meta.RestorePoint{}, false
		order := int64(0)
		for _, c := range rules.GiveWay(sw.recorder.costsOf(&f, here), class == withLock) {
			if order = max(order, c.AtMs); class == withLock {
				order = -c.Weight
			}
			list = append(list, victim{c, &f, class, order})
		}
		sw.view(f.group, func(s *meta.State) {
			newest = s.Past().Newest(f.lead())
			newestHere = here(s, f.lead(), newest)
		})
		if spared, _ := sw.recorder.status(&f); newestHere && !slices.Contains(spared, newest.AtMs) && !sw.upToDate(&f) {
			if class != withoutPolicy {
				class = theNewest
			}
			list = append(list, victim{rules.Cost{AtMs: newest.AtMs, Bytes: f.sizeBytes}, &f, class, max(order, newest.AtMs)})
		}
	}
	slices.SortStableFunc(list, func(a, b victim) int { return cmp.Or(cmp.Compare(a.class, b.class), cmp.Compare(a.order, b.order)) })
	return list
}

func (sw *Sweeper) classOf(f *family) int {
	var removal meta.Removal
	sw.view(f.group, func(s *meta.State) { removal, _ = s.Past().Removal(f.lead()) })
	switch p := sw.policyOf(sw.policies(), f); {
	case p.LockMs > 0, DecodeLabel(removal.Details).LockedUntilMs > 0:
		return withLock
	case p.KeepMs > 0, removal.Kept:
		return withPolicy
	}
	return withoutPolicy
}

// Shorten drops restore points that this host stores, at all hosts, until about so many bytes may be free.
//
// A locked history gives up more than the points of a flood only when somebody waits. Even then one call takes only
// points of about one weight, because the space of a flood is often enough.
func (sw *Sweeper) Shorten(ctx context.Context, need replica.Need) bool {
	list := slices.DeleteFunc(sw.victims(), func(v victim) bool { return v.class >= withLock && !v.InFlood() && !need.Starved })
	if need.OnlyIfEnough && sw.storedBy(ctx, list) < need.Bytes {
		return false
	}
	n := 0
	for bytes := need.Bytes; n < len(list) && bytes > 0 && list[n].class == list[0].class && (n == 0 || 2*list[n].Weight >= list[0].Weight); n++ {
		bytes -= list[n].Bytes
	}
	return sw.sacrifice(ctx, list[:n])
}

// storedBy counts the space that the histories with some points take at this host.
func (sw *Sweeper) storedBy(ctx context.Context, list []victim) (sum int64) {
	for f := range timesByFamily(list) {
		for _, id := range f.ids {
			bytes, _ := sw.StoredBytes(ctx, id, f.group) // what cannot be counted is not counted on
			sum += bytes
		}
	}
	return sum
}

func timesByFamily(list []victim) map[*family][]int64 {
	times := map[*family][]int64{}
	for _, v := range list {
		times[v.family] = append(times[v.family], v.AtMs)
	}
	return times
}

// sacrifice drops points, waits until this host has removed their marks, and reports whether there were any.
func (sw *Sweeper) sacrifice(ctx context.Context, list []victim) (dropped bool) {
	gone := map[scstore.VolumeID][]scstore.Position{}
	for f, times := range timesByFamily(list) {
		before := map[scstore.VolumeID][]meta.RestorePoint{}
		sw.view(f.group, func(s *meta.State) {
			for _, id := range f.ids {
				before[id] = s.Past().Points(id)
			}
		})
		if err := sw.cut(ctx, f, times, "this host needs the space"); err != nil {
			sw.Logger.Warn("a history cannot give way", "volume", f.name, "err", err)
			break
		}
		dropped = true
		sw.view(f.group, func(s *meta.State) {
			for id, points := range before {
				roots := s.Roots(id)
				for _, p := range points {
					if slices.Contains(times, p.AtMs) && !slices.ContainsFunc(roots, func(r meta.Root) bool { return r.Position == p.Position }) {
						gone[id] = append(gone[id], p.Position)
					}
				}
			}
		})
	}
	retry.Until(ctx, letGoTimeout, func() bool {
		maps.DeleteFunc(gone, func(id scstore.VolumeID, positions []scstore.Position) bool {
			t, err := sw.Blocks.Table(id)
			return err != nil || !slices.ContainsFunc(positions, func(at scstore.Position) bool { return t.Marked(marks.Tag(at)) })
		})
		return len(gone) == 0
	})
	return dropped
}

// GiveUpUnpromised frees the trash and the restore points of this host that no policy promises.
func (sw *Sweeper) GiveUpUnpromised(ctx context.Context) {
	if !sw.Any() {
		return
	}
	if err := sw.catchUp(retry.Begin(ctx, letGoTimeout, nil)); err != nil {
		sw.Logger.Warn("the trash stays until there is a majority", "err", err)
		return
	}
	sw.EmptyTrash(ctx, math.MaxInt64)
	sw.sacrifice(ctx, slices.DeleteFunc(sw.victims(), func(v victim) bool { return v.class != withoutPolicy }))
}
