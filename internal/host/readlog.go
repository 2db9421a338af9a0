package host

import (
	"context"
	"fmt"

	"scstore/fs/block/disk"
	"scstore/internal/cluster"
	"scstore/internal/cluster/logtext"
	"scstore/internal/storage/folder"
	"scstore/internal/storage/volumes"
)

// ReadLog describes the entries of the cluster log in o.Dir, which must not be in use. If volume is not empty, it is the
// name or the id of the only volume to describe. Errors: ErrNotFound, ErrBusy, ErrCorrupt, ErrVersion.
func ReadLog(ctx context.Context, o Options, volume string) (groups []logtext.Group, err error) {
	if o, err = o.withDefaults(); err != nil {
		return nil, err
	}
	store, lock, err := folder.LockForReading(o.Dir)
	if err != nil {
		return nil, err
	}
	defer lock.Close()
	logs, err := cluster.ReadLog(ctx, o.Dir, store)
	if err != nil {
		return nil, fmt.Errorf("read the cluster log: %w", disk.Explain(err))
	}
	return logtext.Describe(logs, volumes.SavedNames(o.Dir, o.Logger), volume)
}
