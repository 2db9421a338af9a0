package backup

import (
	"context"
	"slices"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/base/retry"
	"scstore/internal/storage/replica"
	"scstore/internal/storage/replica/table"
	"scstore/internal/storage/space"
)

const (
	// Positions of a backup go before restore points if they keep worthBytes, or a part of the space that is needed.
	worthBytes, worthShare = 1 << 30, 4
	// letGoTimeout limits the wait until a running backup has ended and this host has deleted its positions.
	letGoTimeout = 3 * time.Second
)

// yielding is the past of a host together with the positions that backups keep (I2).
type yielding struct {
	replica.Past
	*state
	follower *Follower
}

// Past adds to the history of a host what its backups can give up for space.
func (p *Parts) Past(history replica.Past) replica.Past {
	return yielding{history, p.Follower.state, p.Follower}
}

// Any is that of replica.Past.
func (y yielding) Any() bool { return len(y.targets.all()) > 0 || y.Past.Any() }

// Shorten is that of replica.Past. Without its positions the next backup sends everything, but nothing is lost. So those
// that keep much, because their target is down or their interval is long, go before the history.
func (y yielding) Shorten(ctx context.Context, need replica.Need) bool {
	var largest subject
	most := int64(0)
	for _, s := range y.subjectsOf(y.Families.With(withMarks)...) {
		if bytes := y.keptBytes(ctx, &s); bytes > most {
			largest, most = s, bytes
		}
	}
	worth := most >= need.Bytes || !need.OnlyIfEnough && most >= min(worthBytes, need.Bytes/worthShare)
	if most > 0 && worth && y.giveUp(ctx, &largest) {
		return true
	}
	return y.Past.Shorten(ctx, need) || most > 0 && need.Starved && !need.OnlyIfEnough && y.giveUp(ctx, &largest)
}

// keptBytes counts the data at this host that the positions of a subject show, and its volumes do not show any more.
func (y yielding) keptBytes(ctx context.Context, s *subject) (sum int64) {
	for _, id := range s.IDs {
		t, err := y.Blocks.Table(id)
		kept := y.markOf(s, id).Positions
		if err != nil || len(kept) == 0 {
			continue
		}
		holdings, _ := t.Holdings(ctx) // what cannot be counted is not counted on
		keepers := space.Keepers{Points: map[scstore.Position]bool{}, Bases: map[scstore.Position]bool{}}
		for _, at := range kept {
			keepers.Points[at] = true
		}
		y.view(s.Group, func(state *meta.State) {
			for _, snapshot := range state.Snapshots(id) {
				keepers.Bases[snapshot.Position] = true
			}
		})
		var tally space.Tally
		tally.Add(holdings, keepers, true)
		sum += tally.HistoryBytes
	}
	return sum
}

func (y yielding) giveUp(ctx context.Context, s *subject) bool {
	kept := map[scstore.VolumeID][]scstore.Position{}
	for _, id := range s.IDs {
		kept[id] = y.markOf(s, id).Positions
	}
	if err := y.dropRecord(ctx, s, true); err != nil {
		y.Logger.Warn("a backup cannot give way", "volume", s.Name, "err", err)
		return false
	}
	if s.InUse {
		y.Logger.Info("the position of the last backup was given up, so the next backup sends everything", "volume", s.Name, "volume_id", s.IDs[0],
			"target", s.target, "reason", "this host needs the space")
		y.Tell(ctx, api.Event{Kind: api.EventBackup, Subject: s.Name, Text: s.sentence("the next one sends everything, because host " + y.Log.HostName(y.Here) + " has needed space")})
	}
	// A running backup may be reading the newest position, which the log keeps anyway. The caller can seal the volume to
	// free that one, but only after the backup has closed it.
	j, release := y.follower.jobOf(s.key())
	defer release()
	retry.Until(ctx, letGoTimeout, func() bool {
		return !j.reading.Load() && !slices.ContainsFunc(s.IDs, func(id scstore.VolumeID) bool { return y.lingers(s.Group, id, kept[id]) })
	})
	return true
}

// lingers reports whether this host still has one of some positions, although the log has no reason for it.
func (y yielding) lingers(g meta.GroupID, id scstore.VolumeID, dropped []scstore.Position) bool {
	var roots []meta.Root
	y.view(g, func(s *meta.State) { roots = s.Roots(id) })
	t, err := y.Blocks.Table(id)
	return err == nil && slices.ContainsFunc(dropped, func(at scstore.Position) bool {
		return t.Marked(table.Tag(at)) && !slices.ContainsFunc(roots, func(r meta.Root) bool { return r.Position == at })
	})
}
