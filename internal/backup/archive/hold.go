package archive

import (
	"context"
	"encoding/binary"
	"sync"
	"time"

	"scstore"
)

// holdName returns the name of an empty pack that looks like an unfinished child of a backup.
func holdName(b Backup, restored scstore.VolumeID) string {
	return PackID{Attempt: Attempt{ID{Session(binary.BigEndian.Uint64(restored[:])), b.Number + 1}, b.Session}}.name(b.Series)
}

func holdNames(b Backup, restored []scstore.VolumeID) (names []string) {
	for _, id := range restored {
		names = append(names, holdName(b, id))
	}
	return names
}

// Hold keeps the pruners of all clusters from a backup while volumes are restored from it. It lasts for at least Grace, and
// can be repeated. Errors: a *DamageError if the backup is gone already; those of the store.
func (a *Archive) Hold(ctx context.Context, b Backup, restored ...scstore.VolumeID) error {
	holds, names := a.holdsOf(b.Series), holdNames(b, restored)
	if err := holds.add(ctx, time.Time{}, names...); err != nil {
		return err
	} else if err := a.Check(ctx); err != nil {
		return err
	}
	var unconfirmed error // it must not hide that the backup is gone
	var confirming sync.WaitGroup
	confirming.Go(func() { unconfirmed = holds.confirm(ctx, names...) })
	_, err := a.Manifest(ctx, b)
	if confirming.Wait(); err != nil {
		return err
	}
	return unconfirmed
}

// Release ends a Hold.
func (a *Archive) Release(ctx context.Context, b Backup, restored ...scstore.VolumeID) error {
	return a.holdsOf(b.Series).remove(ctx, holdNames(b, restored)...)
}
