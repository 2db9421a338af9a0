package replica

import (
	"context"
	"fmt"

	"scstore"
	"scstore/consensus/meta"
)

// Resize enlarges a volume that this host writes, durably. Copies at other hosts grow soon
// afterwards. A volume that has the size already stays as it is, so a call can be repeated. Errors:
// ErrNotFound; ErrInvalid for a smaller size; ErrBusy while the volume is moved; ErrNoSpace.
func (s *Set) Resize(ctx context.Context, id scstore.VolumeID, sizeBytes int64) error {
	r, err := s.known(id)
	if err != nil {
		return err
	}
	if _, err := s.o.Log.Propose(ctx, r.groupID(), meta.Resize{ID: id, SizeBytes: sizeBytes}); err != nil {
		return fmt.Errorf("resize volume %s: %w", id, err)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.grow(sizeBytes)
}
