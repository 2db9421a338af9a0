package volumes

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"syscall"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/fs/block"
	"scstore/fs/blockdev"
	"scstore/fs/file"
	"scstore/fs/fusefs"
	"scstore/fs/volume"
	"scstore/internal/api"
	"scstore/internal/base/retry"
	"scstore/internal/base/wallclock"
	"scstore/internal/cluster"
	"scstore/internal/cluster/peers"
	"scstore/internal/storage/files"
	"scstore/internal/storage/history/rules"
	"scstore/internal/storage/replica"
)

// FileVolumes creates and opens the volumes of files, for package files.
type FileVolumes struct {
	*state
	formerModes *FormerModes
	*removedFiles
	records    *records
	owners     *Owners
	making     *making
	locator    *locator
	uses       *uses
	placements *Placements

	confirmations confirmations

	failed sync.Map // ids of files whose volumes could not be completed
	silent sync.Map // the last silence of each host, by disk
}

// make creates a volume. If that fails, the replicas remove in the background what was made of it, so it
// must not be used then. Errors: ErrBusy until it is gone.
func (v *FileVolumes) make(ctx context.Context, g meta.GroupID, op meta.CreateVolume) error {
	defer v.making.makes(op.ID)()
	err := v.Replicas.Create(ctx, g, op)
	_, again := v.failed.Load(op.ID)
	switch {
	case err == nil:
		v.failed.Delete(op.ID)
	case !errors.Is(err, scstore.ErrExists):
		v.failed.Store(op.ID, true)
	case again:
		return fmt.Errorf("volume %s is being removed, because it could not be completed: %w", op.ID, scstore.ErrBusy)
	}
	return err
}

// Protect is that of files.Volumes.
func (v *FileVolumes) Protect(ctx context.Context, inode scstore.Inode) error {
	return v.Protection.Securer.PlaceNew(ctx, inode.ID, inode.Group, "")
}

// Create creates a file's volume, or returns the one that the last process completed. If another host has made
// one in the same group, this one is in the next group: which of them the file has is decided later.
func (v *FileVolumes) Create(ctx context.Context, id scstore.VolumeID) (g meta.GroupID, err error) {
	for _, g = range append([]meta.GroupID{v.Log.PickGroup()}, cluster.VolumeGroupIDs()...) {
		err = v.make(ctx, g, meta.CreateVolume{ID: id, SizeBytes: file.Capacity, CreatedAtMs: wallclock.Now().UnixMilli()})
		if !errors.Is(err, scstore.ErrExists) {
			return g, err
		}
		made, theirs := meta.GroupID(0), false
		for _, each := range cluster.VolumeGroupIDs() {
			if err := v.Log.View(each, func(s *meta.State) {
				switch r, ok := s.Get(id); {
				case !ok || r.Life != meta.Live:
				case r.Holder == v.Here: // without an owner it is incomplete, and its host removes it after the next start
					made = each
				case each == g:
					theirs = true
				}
			}); err != nil {
				return g, err
			}
		}
		if made != 0 {
			return made, nil
		}
		if !theirs {
			break // it was removed, and will be forgotten soon
		}
	}
	return g, err
}

// discard removes the volume that this host made for a file whose content is that of another host. Both have the
// id of the file, so this host can't use the other one before.
func (v *FileVolumes) discard(ctx context.Context, inode scstore.Inode) error {
	left := retry.For{What: "the removal of a file's volume that is not needed", Err: scstore.ErrBusy}
	return retry.Do(ctx, left, retry.Passing, func(ctx context.Context) error {
		g := v.Replicas.Join(inode.ID, inode.Group)
		if g == inode.Group {
			return nil
		}
		var seen meta.Discard
		mine, moves := false, false
		if err := v.Log.View(g, func(s *meta.State) {
			r, ok := s.Get(inode.ID)
			seen = meta.Discard{ID: r.ID, Holder: r.Holder, Fence: r.Fence, CreatedAtMs: r.CreatedAtMs}
			mine = ok && r.Life == meta.Live && r.Holder == v.Here
			_, moves = s.Forwarded(inode.ID)
			moves = moves || s.Arriving(inode.ID)
		}); err != nil || moves {
			return err
		}
		if mine {
			// The record may have come from another group. Then the inode says so by now: it did before the record
			// was in use.
			now, err := v.newest(ctx, inode.ID)
			if err != nil || now.Group == g {
				return err
			}
			var op meta.Op = seen
			if !v.Log.TryRaise(ctx, g, meta.LevelOrigins) {
				op = meta.Remove{ID: inode.ID}
			}
			if _, err := v.propose(ctx, g, op); err != nil && !errors.Is(err, scstore.ErrNotFound) {
				return err
			}
		}
		return left.Err
	})
}

// newest returns an inode with all changes so far.
func (v *FileVolumes) newest(ctx context.Context, id scstore.VolumeID) (scstore.Inode, error) {
	if err := v.Tree.CatchUp(ctx); err != nil {
		return scstore.Inode{}, err
	}
	return v.Tree.Inode(id)
}

// Clone creates a file's volume as a clone.
func (v *FileVolumes) Clone(ctx context.Context, id scstore.VolumeID, from scstore.Inode) (scstore.GroupID, error) {
	base, err := v.entry(from)
	if err != nil {
		return 0, err
	}
	op := meta.CreateVolume{ID: id, SizeBytes: file.Capacity, Base: base.ID, BasePosition: base.Head}
	if base.Kind == meta.KindVolume {
		if op.BasePosition, err = v.keep(ctx, base); err != nil {
			return 0, err
		}
	}
	op.CreatedAtMs = wallclock.Now().UnixMilli() // after its snapshot: see originsOf
	if err := v.make(ctx, base.group, op); err != nil {
		return base.group, err
	}
	if !v.needsOrigin(ctx, base.group, op.Base, op.BasePosition) {
		return base.group, nil
	}
	if _, err := v.propose(ctx, base.group, meta.SetOrigin{ID: id, Snapshot: replica.CopyPrefix + op.BasePosition.String()}); err != nil {
		v.Logger.Warn("a copy is listed as a clone of the snapshots with its content", "volume", id.String(), "err", err)
	}
	return base.group, nil
}

// arrivalPeriod is how often a clone looks whether the data of its original are here.
const arrivalPeriod = 200 * time.Millisecond

// keep keeps the current content of a volume for a clone. If this host is still fetching a part of it, keep waits as
// long as data arrive: a copy would need them, too.
func (v *FileVolumes) keep(ctx context.Context, e entry) (at scstore.Position, err error) {
	if at, err = v.Replicas.Keep(ctx, e.ID); !errors.Is(err, scstore.ErrBusy) {
		return at, err
	}
	own, failed := v.locator.own(e)
	if failed != nil || own.missing == 0 {
		return at, err
	}
	v.Logger.Info("a copy waits until this host has all data of the original", "file", v.records.pathOf(e.ID), "missing_bytes", own.missing, "from", own.source, "left", own.eta.Round(time.Second))
	arrives := retry.For{What: "the data of the original", Err: scstore.ErrBusy}
	err = retry.Follow(ctx, arrives, 0, arrivalPeriod, func() (missing int64, done bool, err error) {
		if own, err = v.locator.own(e); err != nil || own.missing > 0 {
			return own.missing, false, err
		}
		if at, err = v.Replicas.Keep(ctx, e.ID); errors.Is(err, scstore.ErrBusy) { // the log does not know yet that they are here
			return 0, false, nil
		}
		return 0, true, err
	})
	return at, err
}

// entry returns the record of a file's volume.
func (v *FileVolumes) entry(inode scstore.Inode) (e entry, err error) {
	known := false
	err = v.Log.View(inode.Group, func(s *meta.State) { e, known = entryOf(s, inode.Group, inode.ID, inode.ID.String()) })
	if err == nil && !known {
		err = fmt.Errorf("the record of file %s is not on this host yet, or was removed: %w", inode.ID, scstore.ErrBusy)
	}
	return e, err
}

// Open opens a file's volume.
func (v *FileVolumes) Open(ctx context.Context, inode scstore.Inode, write bool) (*files.Use, error) {
	e, err := v.entry(inode)
	if err == nil {
		err = v.discard(ctx, inode)
	}
	if err != nil {
		return nil, err
	}
	if write && e.Kind == meta.KindImage {
		return nil, fmt.Errorf("write an image: %w", scstore.ErrReadOnly)
	}
	elsewhere := fmt.Errorf("file %s is written at another host: %w", inode.ID, scstore.ErrBusy)
	if write && v.Elsewhere(inode) {
		return nil, elsewhere
	}
	u, err := v.uses.open(ctx, place{entry: e}, api.VolumeUser{Kind: api.UserMount})
	if err != nil {
		return nil, err
	}
	if write && u.device.ReadOnly() {
		return nil, errors.Join(elsewhere, u.release())
	}
	use := &files.Use{Device: u.device, Gate: u.gate, Revoked: u.revoked, Release: u.release, Position: u.at}
	if !u.device.ReadOnly() {
		use.Lost, use.Fence = u.lost, cmp.Or(u.fence, e.Fence)
	}
	return use, nil
}

// lost returns why an owner's use has ended, if acknowledged writes may be missing from the volume: another host has
// got it without a hand-off, or this host doubts its copy.
func (u *use) lost() error {
	if u.revoked.Err() == nil {
		return nil
	}
	why := context.Cause(u.revoked)
	if _, superseded := errors.AsType[*volume.FencedError](why); superseded || errors.Is(why, scstore.ErrCorrupt) {
		return why
	}
	return nil
}

// Throttle is that of files.Volumes.
func (v *FileVolumes) Throttle(id scstore.VolumeID) (t *blockdev.Throttle, done func()) {
	return v.Throttles.Open(id)
}

// AwaitArrival is that of files.Volumes.
func (v *FileVolumes) AwaitArrival(ctx context.Context, id scstore.VolumeID) error {
	return v.Replicas.AwaitArrival(ctx, id)
}

// Elsewhere reports whether another host owns a file's volume, as far as this host knows.
func (v *FileVolumes) Elsewhere(inode scstore.Inode) (yes bool) {
	_ = v.Log.View(inode.Group, func(s *meta.State) { // a group that stands still ends the host
		t, known := s.Holder(inode.ID)
		yes = known && t.Holder != "" && t.Holder != v.Here
	})
	return yes
}

// ModeOf is that of files.Volumes.
func (v *FileVolumes) ModeOf(inode scstore.Inode) uint16 { return v.formerModes.ModeOf(inode) }

// Displaced is that of files.Volumes.
func (v *FileVolumes) Displaced(inode scstore.Inode, since scstore.Fence) bool {
	return v.announcements().Displaced(inode.ID, since)
}

// Claim makes this host the owner of a file's volume.
func (v *FileVolumes) Claim(ctx context.Context, inode scstore.Inode) (bool, error) {
	e, err := v.entry(inode)
	if err != nil || !v.ownedElsewhere(place{entry: e}) || e.Holder == "" {
		return false, err
	}
	if err := v.discard(ctx, inode); err != nil {
		return false, err
	}
	return true, v.owners.ask(ctx, e, func(owner peers.Host) error { return owner.Claim(ctx, e.ID) })
}

// Stored counts the blocks of a volume.
func (v *FileVolumes) Stored(id scstore.VolumeID, n int64) int64 {
	t, err := v.Replicas.Layout(id)
	if err != nil {
		return 0
	}
	all := scstore.Extent{Count: uint64(wholeBlocks(min(n, t.SizeBytes()))) / scstore.BlockSize}
	if all.Count == 0 {
		return 0
	}
	data, end := uint64(0), scstore.BlockIndex(0)
	if t.SizeBytes() == file.Capacity {
		data = 1 // the trailer
	}
	var pieces []scstore.Piece
	for count := 0; end < all.End() && count < block.MaxStatusPieces; count += len(pieces) {
		if pieces, err = t.Status(scstore.Extent{First: end, Count: uint64(all.End() - end)}, pieces[:0]); err != nil {
			return 0
		}
		for _, p := range pieces {
			if p.State == scstore.PieceData {
				data += p.Count
			}
		}
		end = pieces[len(pieces)-1].End()
	}
	seen := float64(end) / float64(all.Count)
	return int64(float64(data)/seen) * scstore.BlockSize
}

// Space returns the free space of the store. What the file system below and the store reserve is free,
// but not available.
func (v *FileVolumes) Space() fusefs.Space {
	st := v.Blocks.Stats()
	reserved := int64(0)
	var below syscall.Statfs_t
	if err := syscall.Statfs(v.Dir, &below); err == nil { // else nothing is reserved
		reserved = int64(below.Bfree-below.Bavail) * below.Frsize
	}
	available := int64(st.FreeBytes) + st.ReusableBytes
	used := uint64(0)
	_ = v.Tree.View(func(s *meta.State) { used = uint64(s.Inodes()) }) // if it fails, all are free
	return fusefs.Space{
		Total: int64(st.TotalBytes), Free: available + reserved, Available: max(available-int64(st.ReserveBytes), 0),
		Inodes: meta.MaxInodes, FreeInodes: meta.MaxInodes - used,
	}
}

// Property returns a property of a file's volume, as this host knows it.
func (v *FileVolumes) Property(ctx context.Context, inode scstore.Inode, name string) (string, error) {
	e, err := v.entry(inode)
	if err != nil {
		return "", err
	}
	f, err := v.locator.facts(e, false)
	if err != nil {
		return "", err
	}
	switch name {
	case "owner": // SITE/HOST
		hosts, err := v.hostsByDisk()
		return hosts.Place(f.tenure.Holder), err
	case "head":
		return f.head.String(), nil
	case "placement":
		p, err := v.placements.placement(ctx, e)
		return strings.TrimSpace(strings.Join(p.Sites, ",") + " " + p.Mode), err
	case "residency": // the role of this host, and how much is missing here
		missing := replica.MissingBytes(v.Replicas, e.ID)
		return fmt.Sprintf("%s, %d bytes missing", f.here(v.Here), missing), nil
	}
	return "", syscall.ENODATA
}

// Place sets the sites of a file's placement, and perhaps its mode. What the attribute does not name stays as far as it can.
func (v *FileVolumes) Place(ctx context.Context, inode scstore.Inode, sites string) error {
	list, mode, _ := strings.Cut(strings.TrimSpace(sites), " ")
	was, p := v.Protection.Planner.Describe(inode.ID, inode.Group), api.Placement{Sites: strings.Split(list, ","), Mode: mode}
	if onlyLocal := was.LocalCopies > 1 && len(was.Sites) == 0; mode == "" && was.Mode == "sync" && !onlyLocal {
		p.Mode = was.Mode
	}
	p.LocalCopies = was.LocalCopies
	waits := p.Mode == "sync" || p.LocalCopies > 1
	if waits {
		p.DegradeAfterMs = was.DegradeAfterMs
	}
	if waits || mode != "lazy" && was.MaxLossMs > 0 {
		p.Failover, p.LeaseMs, p.MaxLossMs = was.Failover, was.LeaseMs, was.MaxLossMs
	}
	_, err := v.placements.SetPlacement(ctx, v.records.pathOf(inode.ID), p)
	return err
}

// Snapshots returns the snapshots and the restore points of a file's volume.
func (v *FileVolumes) Snapshots(inode scstore.Inode) (list []files.Snapshot, err error) {
	if inode.Group == 0 {
		return nil, nil
	}
	e, err := v.entry(inode)
	for _, s := range e.snaps {
		list = append(list, files.Snapshot{Name: s.Name, At: time.UnixMilli(s.CreatedAtMs)})
	}
	if err != nil {
		return list, err
	}
	err = v.Log.View(e.group, func(s *meta.State) {
		for _, p := range s.Past().Points(e.ID) {
			list = append(list, files.Snapshot{Name: rules.PointName(p.AtMs), At: time.UnixMilli(p.AtMs), Point: true})
		}
	})
	return list, err
}

// OpenSnapshot opens a snapshot of a file's volume.
func (v *FileVolumes) OpenSnapshot(ctx context.Context, inode scstore.Inode, name string) (*files.Use, error) {
	e, err := v.entry(inode)
	if err != nil {
		return nil, err
	}
	p, ok := v.records.past(e, name)
	if !ok {
		return nil, fmt.Errorf("snapshot %q: %w", name, scstore.ErrNotFound)
	}
	u, err := v.uses.open(ctx, p, api.VolumeUser{Kind: api.UserMount})
	if err != nil {
		return nil, err
	}
	return &files.Use{Device: u.device, Gate: u.gate, Revoked: u.revoked, Release: u.release, Removed: u.taken.Load}, nil
}
