package archive

import (
	"context"
	"encoding/binary"
	"time"

	"scstore"
)

// holdName returns the name of an empty pack that looks like an unfinished child of a backup.
func holdName(b Backup, restored scstore.VolumeID) string {
	return PackID{Attempt: Attempt{ID{Session(binary.BigEndian.Uint64(restored[:])), b.Number + 1}, b.Session}}.name(b.Series)
}

// Hold keeps the pruners of all clusters from a backup while a volume is restored from it. It lasts for Grace, and can be
// repeated. It is only certain if the manifest can be read afterwards (I4).
func (a *Archive) Hold(ctx context.Context, b Backup, restored scstore.VolumeID) error {
	return a.store.Put(ctx, holdName(b, restored), nil, time.Time{})
}

// Release ends a Hold.
func (a *Archive) Release(ctx context.Context, b Backup, restored scstore.VolumeID) error {
	versions, err := a.store.List(ctx, holdName(b, restored))
	if err == nil && len(versions) > 0 {
		_, err = a.store.Remove(ctx, versions)
	}
	return err
}
