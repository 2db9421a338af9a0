package volumes

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/base/retry"
	"scstore/internal/storage/replica"
	"scstore/internal/storage/replica/core"
	"scstore/internal/storage/replica/table"
	"scstore/internal/storage/space"
)

const (
	// countTimeout limits how long a host counts for one question. What is left then is unknown.
	countTimeout = time.Minute
	// maxCounts is how many questions a host counts for at once, so that guests keep their processors.
	maxCounts = 2
	// advanceTimeout limits the seals that let old data go, and the wait for their effect.
	advanceTimeout = 3 * time.Second
)

// counter counts what this host stores.
type counter struct {
	*state
	turns chan struct{}
}

// keepers reads from the records why this host keeps positions of a volume.
func (c *counter) keepers(p place) (k space.Keepers, err error) {
	k = space.Keepers{Snapshots: map[scstore.Position][]string{}, Bases: map[scstore.Position]bool{}, Points: map[scstore.Position]bool{}, Needed: map[scstore.Position]bool{}}
	id := p.key().id
	for _, keep := range c.Replicas.Kept(id) { // the log does not know of short reads and running transfers
		if slices.Contains([]core.Reason{core.ReasonReader, core.ReasonTransfer, core.ReasonAbsentHost}, keep.Reason) && !keep.Anchors {
			k.Needed[keep.At] = true
		}
	}
	err = c.Log.View(p.group, func(s *meta.State) {
		for _, root := range s.Roots(id) {
			switch clone, _ := s.Get(root.Clone); {
			case clone.Life == meta.Tombstone: // the removal of its snapshot waits until it is forgotten
			case root.Kind.IsPoint() && root.Kind != meta.RootBackup:
				k.Points[root.Position] = true
			case clone.InTrash:
				k.Needed[root.Position] = true
			case root.Kind == meta.RootSnapshot && !isKept(meta.Snap{Name: root.Name}):
				k.Snapshots[root.Position] = append(k.Snapshots[root.Position], root.Name)
			case root.Kind == meta.RootSnapshot, root.Kind == meta.RootClone:
				k.Bases[root.Position] = true
			case root.Kind == meta.RootHead && p.Holder == c.Here:
				k.Yields = root.Position
			default:
				k.Needed[root.Position] = true
			}
		}
		for _, other := range s.Replicas(id) { // its next transfer begins there
			if other.Disk != c.Here || p.Holder != c.Here {
				k.Needed[core.NewestOf(other)] = true
			}
		}
	})
	return k, err
}

// tally counts the table of a volume and its backfill. Errors: ErrNotFound if this host has no table; those of Holdings.
func (c *counter) tally(ctx context.Context, id scstore.VolumeID, k space.Keepers, live bool) (sum space.Tally, err error) {
	if backfill, err := c.Blocks.Table(table.BackfillID(id)); err == nil {
		k.Anchor, k.Anchored = table.Anchoring(backfill)
	}
	for _, each := range []scstore.VolumeID{id, table.BackfillID(id)} {
		t, err := c.Blocks.Table(each)
		if err != nil && each != id {
			break // most volumes have no backfill
		} else if err != nil {
			return sum, err
		} else if err := ctx.Err(); err != nil {
			return sum, err
		}
		h, err := t.Holdings(ctx)
		if err != nil {
			return sum, err
		}
		sum.Add(h, k, live && each == id)
	}
	return sum, nil
}

// count counts places at this host. With whole it adds the tables without a name, and the host's figures.
func (c *counter) count(ctx context.Context, places []place, whole bool) (out api.Space, err error) {
	ctx, cancel := context.WithTimeout(ctx, countTimeout)
	defer cancel()
	select {
	case c.turns <- struct{}{}:
		defer func() { <-c.turns }()
	case <-ctx.Done():
		return out, scstore.Hint(fmt.Errorf("count the stored data: other counts are running: %w", scstore.ErrBusy), "try again")
	}
	host, counted := c.hostName(c.Here), map[scstore.VolumeID]bool{}
	add := func(name string, id scstore.VolumeID, k space.Keepers, live, inTrash bool) {
		counted[id] = true
		row := api.VolumeSpace{Name: name, ID: id, Host: host, Kept: c.keptFor(id), InTrash: inTrash}
		sum, err := c.tally(ctx, id, k, live)
		if errors.Is(err, scstore.ErrNotFound) {
			return
		} else if err != nil {
			row.Unknown = fmt.Sprintf("host %s could not count it: %v", host, err)
		} else if row.Use = new(useOf(sum)); inTrash {
			row.Use, sum.Frees = &api.SpaceUse{TrashBytes: row.Use.Bytes()}, nil
		}
		out.Volumes = append(out.Volumes, row)
		for snapshot, f := range sum.Frees {
			s := api.SnapshotSpace{Name: name + "@" + snapshot}
			s.Frees.AddAt(api.FreedAt{Host: host, Bytes: f.Bytes, LaterBytes: f.LaterBytes})
			out.Snapshots = append(out.Snapshots, s)
		}
	}
	for _, p := range places {
		k, err := c.keepers(p)
		if err != nil {
			return out, err
		}
		add(p.name(), p.key().id, k, p.branch != nil || p.Life == meta.Live, p.InTrash && p.branch == nil)
	}
	if whole {
		for _, t := range c.Blocks.Tables() {
			if !counted[t.ID] && !table.IsBackfill(t) {
				add(t.ID.String(), t.ID, space.Keepers{}, false, false)
			}
		}
		c.nameBases(out.Volumes)
		out.Hosts = []api.HostSpace{c.host(ctx, out.Volumes)}
	}
	return out, nil
}

// nameBases says of the volumes without a name for which clone they stay.
func (c *counter) nameBases(rows []api.VolumeSpace) {
	byID := map[scstore.VolumeID]*api.VolumeSpace{}
	for i := range rows {
		byID[rows[i].ID] = &rows[i]
	}
	for _, t := range c.Blocks.Tables() {
		base, clone := cmp.Or(byID[t.Base], byID[table.BackfillID(t.Base)]), byID[t.ID]
		if base != nil && clone != nil && base.Name == base.ID.String() {
			base.BaseOf = clone.Name
		}
	}
}

func useOf(t space.Tally) api.SpaceUse {
	return api.SpaceUse{LiveBytes: t.LiveBytes, SnapshotBytes: t.SnapshotBytes, HistoryBytes: t.HistoryBytes, HeldBytes: t.HeldBytes}
}

// host returns the figures of this host, which stores these volumes.
func (c *counter) host(ctx context.Context, volumes []api.VolumeSpace) api.HostSpace {
	if err := c.Blocks.Recount(ctx); err != nil { // the estimate is never too large
		c.Logger.Warn("the reclaimable space is only estimated", "err", err)
	}
	st := c.Blocks.Stats()
	out := api.HostSpace{
		Host: c.hostName(c.Here), Site: string(c.Site), Use: &api.SpaceUse{},
		Disk: &api.DiskSpace{
			TotalBytes: int64(st.TotalBytes), FreeBytes: int64(st.FreeBytes), ReclaimableBytes: st.ReusableBytes, AvailableBytes: max(c.Blocks.Room(), 0),
			ReservedBytes: c.Replicas.Budget().ReservedBytes(), RoomBytes: new(c.Replicas.Budget().Room(ctx)),
		},
	}
	for _, v := range volumes {
		if v.Use == nil {
			out.Use, out.Unknown = nil, fmt.Sprintf("host %s could not count all of its volumes", out.Host)
			break
		}
		out.Use.Add(*v.Use)
	}
	return out
}

// addStored sets StoredBytes in a listing, as far as walkBudget allows.
func (c *counter) addStored(ctx context.Context, list []api.Volume) {
	ctx, cancel := context.WithTimeout(ctx, walkBudget)
	defer cancel()
	for i := range list {
		v := &list[i]
		t, err := c.Blocks.Table(v.ID)
		if err != nil || v.Kind == api.KindImage || len(t.Marks()) == 0 { // it has no older data, but for a reader's
			v.StoredBytes = v.DataBytes
		} else if sum, err := c.tally(ctx, v.ID, space.Keepers{}, true); err == nil {
			v.StoredBytes = new(useOf(sum).Bytes())
		}
	}
}

// advance seals volumes without copies, which frees the data that were overwritten since their last seal. It waits a
// moment for the seals. If it fails, these data stay until the next attempt.
func (st *state) advance(ctx context.Context, ids ...scstore.VolumeID) {
	ctx, cancel := context.WithTimeout(ctx, advanceTimeout)
	defer cancel()
	left := map[scstore.VolumeID]scstore.Position{}
	for _, id := range ids {
		at, err := replica.Advancer{Set: st.Replicas}.Advance(ctx, id)
		if err != nil {
			st.Logger.Warn("overwritten data are still held", "volume", id.String(), "err", err)
			break
		} else if at != (scstore.Position{}) {
			left[id] = at
		}
	}
	for id, at := range left {
		retry.Until(ctx, advanceTimeout, func() bool {
			t, err := st.Blocks.Table(id)
			return err != nil || !t.Marked(table.Tag(at))
		})
	}
}
