package replica

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/storage/replica/table"
	"scstore/internal/storage/replica/trace"
	"scstore/internal/storage/replica/transfer"
	"scstore/internal/storage/space/budget"
)

// Backups opens the backups from which volumes are being restored.
type Backups interface {
	// Source returns the backup that a meta.MemoRestore names. It does not wait.
	Source(id scstore.VolumeID, memo string) transfer.Backup
}

// Restorer creates volumes from backups. Such a volume is a map whose missing blocks are in no host, but in the backup. So its
// writes, its reads and its way through a crash are those of any owner after a hand-off.
type Restorer struct{ Set *Set }

// Restoration is the content of a volume that is created from a backup.
type Restoration struct {
	Memo      string           // for Backups.Source
	Outline   []scstore.Extent // all other blocks are zeros
	Boot      []byte           // from Export.Boot; may be empty
	DataBytes int64            // of the outline that are not zeros, at most
	Space     *budget.Work     // that was reserved for the restore; nil if it does not fit
}

// Create is Set.Create for a volume with the content of a backup. It fetches no block.
func (rs Restorer) Create(ctx context.Context, g meta.GroupID, op meta.CreateVolume, from Restoration) error {
	s := rs.Set
	s.space.MakeRoomForRecords(ctx)
	if err := s.creator.create(ctx, g, op, &from); err != nil {
		return fmt.Errorf("create volume %s: %w", op.ID, err)
	}
	if from.Space != nil {
		s.replica(op.ID).expect(from.Space.Part(budget.Sizes{op.ID: from.DataBytes}), noticePatience)
	}
	if boot, err := trace.Parse(from.Boot); err == nil {
		keepTrace(s, op.ID, boot)
	}
	return nil
}

// mapInto makes a new table the map of a backup, durably. The facts say that the volume is being created, so a crash before
// meta.BeginRestore removes it, and after one that comes later the next review finds the map.
func (from *Restoration) mapInto(t *table.Table) error {
	if err := t.MarkRemote(from.Outline, table.Tag(meta.Restored)); err != nil {
		return err
	}
	return t.Sync(context.Background())
}

// backup returns the source of a volume that is being restored, or nil.
func (r *Replica) backup() transfer.Backup {
	memo, g := "", r.groupID()
	if g == 0 || r.set.o.Backups == nil { // a volume in doubt may have no group
		return nil
	}
	_ = r.set.o.Log.View(g, func(s *meta.State) { memo = s.Past().Memo(r.id, meta.MemoRestore) }) // without a state the caller tries again
	if memo == "" {
		return nil
	}
	return r.set.o.Backups.Source(r.id, memo)
}

// restoreAll fetches all missing blocks from a backup. It pauses while the volume is in the trash.
func (f *follower) restoreAll(ctx context.Context, t transfer.Target, room *copyRoom) error {
	s := f.r.set
	wanted := func() error {
		if v, err := f.r.view(); err != nil || !v.Live || v.Record.InTrash {
			return errRestorePaused
		}
		return nil
	}
	if err := wanted(); err != nil {
		return err
	}
	begun, stored, tell := s.now(), new(atomic.Uint64), t.Stored
	t.Stored = func(bytes int64) {
		tell(bytes)
		f.setFill(fillProgress{begun, stored.Add(uint64(bytes) / scstore.BlockSize)})
	}
	return s.fetcher.Restore(ctx, t, func() error { return errors.Join(context.Cause(ctx), wanted(), room.checkWhileAmple(ctx)) })
}

var (
	errRestorePaused = fmt.Errorf("the volume was removed: %w", scstore.ErrNotFound)
	errRestoring     = scstore.Hint(fmt.Errorf("it is still being restored from a backup: %w", scstore.ErrBusy), "repeat the command when the restore is complete: scstore backup ls shows the progress")
)
