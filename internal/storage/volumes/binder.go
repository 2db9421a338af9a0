package volumes

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/base/retry"
	"scstore/internal/storage/guests"
)

const (
	// bindInterval is the time between two looks at the guests' disks. The Binder acts on what it has seen twice, because
	// QEMU opens and closes its disks one after the other.
	bindInterval = time.Second
	// bindPause follows an attempt that has failed, and bindTimeout limits one.
	bindPause   = 10 * time.Second
	bindTimeout = 15 * time.Second
)

// Binder ties the asynchronously copied disks of each QEMU at this host (meta.Tie), so that their copies are from one
// moment. Where that is impossible, it leaves a guests.Apart. Only the goroutine of Serve uses it.
type Binder struct {
	*state
	records *records
	owners  *Owners
	groups  *Groups
	guests  *guests.Registry

	seen    map[guests.Process][]scstore.VolumeID
	resting map[guests.Process]time.Time // until when
	swept   time.Time
}

// copiedDisk is a disk of a guest whose placement asks for complete copies.
type copiedDisk struct {
	place
	placement meta.Placement
	tied      []scstore.VolumeID
}

// Serve runs until ctx ends.
func (b *Binder) Serve(ctx context.Context) {
	b.resting = map[guests.Process]time.Time{}
	ticker := time.NewTicker(bindInterval)
	defer ticker.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
			b.round(ctx)
		}
	}
}

func (b *Binder) round(ctx context.Context) {
	now := map[guests.Process][]scstore.VolumeID{}
	for _, u := range b.guests.Find(guests.Use.Writes) {
		now[u.Process] = append(now[u.Process], u.Volume)
		if u.Displaced { // it has no say any more
			b.resting[u.Process] = time.Now().Add(bindPause)
		}
	}
	maps.DeleteFunc(b.resting, func(_ guests.Process, until time.Time) bool { return time.Now().After(until) })
	for guest, ids := range now {
		slices.SortFunc(ids, func(x, y scstore.VolumeID) int { return bytes.Compare(x[:], y[:]) })
		if _, rests := b.resting[guest]; rests || guest.Device != "" || !slices.Equal(ids, b.seen[guest]) {
			continue
		}
		if err := b.bind(ctx, guest, ids); err != nil && ctx.Err() == nil {
			b.resting[guest] = time.Now().Add(bindPause)
			b.Logger.Debug("the disks of a guest are not tied", "guest", guest.String(), "err", err)
		}
	}
	if len(now) < len(b.seen) || time.Since(b.swept) > bindPause {
		b.sweep(ctx, slices.Concat(slices.Collect(maps.Values(now))...))
	}
	b.seen = now
}

// sweep removes the notes of this host's volumes that no guest writes any more: their copies all arrive at the same end.
func (b *Binder) sweep(ctx context.Context, written []scstore.VolumeID) {
	b.swept = time.Now()
	for _, id := range b.noted(meta.TagApart) {
		if p, _ := b.records.byID(id); p.Holder == b.Here && !slices.Contains(written, id) {
			_ = b.setNote(ctx, id, meta.TagApart, "") // the next sweep repeats it
		}
	}
}

// bind brings the tie and the notes of one guest's disks up to date.
func (b *Binder) bind(ctx context.Context, guest guests.Process, ids []scstore.VolumeID) (err error) {
	disks, atRest := b.copied(ids)
	if !atRest {
		return nil
	}
	var apart *guests.Apart
	needsTie := func(d copiedDisk) bool { return d.placement.Mode == meta.ModeAsync || d.placement.Local > 1 }
	switch {
	case len(disks) < 2 || !slices.ContainsFunc(disks, needsTie):
		err = b.untie(ctx, disks)
	case slices.ContainsFunc(disks, func(d copiedDisk) bool { return !b.alike(d.placement, disks[0].placement) }):
		apart, err = &guests.Apart{Guest: guest.String(), Why: "they have different placements"}, b.untie(ctx, disks)
	default:
		if err = b.tie(ctx, disks); err != nil {
			apart = apartBecause(guest, err)
		}
	}
	for _, id := range ids {
		text := ""
		if slices.ContainsFunc(disks, func(d copiedDisk) bool { return d.ID == id }) {
			text = guests.NoteText(apart)
		}
		if err := b.setNote(ctx, id, meta.TagApart, text); err != nil {
			return err
		}
	}
	if errors.Is(err, errCommandRuns) {
		return nil
	}
	return err
}

func apartBecause(guest guests.Process, err error) *guests.Apart {
	note := &guests.Apart{Guest: guest.String(), Why: fmt.Sprintf("%.600s", err)}
	if hint, ok := errors.AsType[*scstore.HintError](err); ok {
		note.Remedy = fmt.Sprintf("%.600s; or give the disks the mode sync", hint.Hint)
	} else if !errors.Is(err, errCommandRuns) {
		note.Remedy = "give the disks the mode sync, if this lasts"
	}
	return note
}

// copied returns those of a guest's disks that have copies. atRest is false while one is moving, or is not this host's.
func (b *Binder) copied(ids []scstore.VolumeID) (disks []copiedDisk, atRest bool) {
	for _, id := range ids {
		p, err := b.records.byID(id)
		if err != nil || p.Holder != b.Here || p.Phase == meta.PhaseMoving {
			return nil, false
		}
		d := copiedDisk{place: p}
		d.Name = b.records.nameOf(id)
		_ = b.Log.View(p.group, func(s *meta.State) { // the log only fails when the host ends
			d.placement, _ = s.PlacementOf(id)
			d.tied = s.Tied(id)
		})
		if d.placement.Copies() {
			disks = append(disks, d)
		}
	}
	return disks, true
}

// alike reports whether two placements keep their copies in the same way, at the same other sites.
func (b *Binder) alike(x, y meta.Placement) bool {
	elsewhere := func(p meta.Placement) []meta.SiteID {
		return slices.DeleteFunc(slices.Clone(p.Sites), func(site meta.SiteID) bool { return site == b.Site })
	}
	return x.Mode == y.Mode && x.Local == y.Local && x.Failover == y.Failover && slices.Equal(elsewhere(x), elsewhere(y))
}

func (b *Binder) untie(ctx context.Context, disks []copiedDisk) error {
	for _, d := range disks {
		if d.tied == nil {
			continue
		}
		if _, err := b.propose(ctx, d.group, meta.Tie{Holder: b.Here, Volumes: []scstore.VolumeID{d.ID}}); err != nil {
			return err
		}
	}
	return nil
}

var errCommandRuns = errors.New("they are tied when the commands at their host have ended")

// tie moves the records of some disks into one group, and ties them there.
func (b *Binder) tie(ctx context.Context, disks []copiedDisk) error {
	op := meta.Tie{Holder: b.Here}
	for _, d := range disks {
		op.Volumes = append(op.Volumes, d.ID)
	}
	if slices.Equal(disks[0].tied, op.Volumes) {
		return nil
	} else if err := (meta.Command{Op: op}).Validate(); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(retry.Ensure(ctx), bindTimeout)
	defer cancel()
	var places []place
	for _, d := range disks {
		if !b.Log.TryRaise(ctx, d.group, meta.LevelTies) {
			return scstore.Hint(fmt.Errorf("a host is down, or runs a release before 0.5: %w", scstore.ErrBusy), "start and upgrade all hosts")
		}
		places = append(places, d.place)
	}
	if slices.ContainsFunc(places, func(p place) bool { return p.group != places[0].group }) {
		if !b.owners.commands.TryLock() {
			return errCommandRuns
		}
		defer b.owners.commands.Unlock()
	}
	g, err := b.groups.gather(ctx, places)
	if err == nil {
		_, err = b.propose(ctx, g, op)
	}
	return err
}
