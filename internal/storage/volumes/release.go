package volumes

import (
	"cmp"
	"context"
	"slices"
	"time"

	"scstore"
	"scstore/internal/storage/replica"
)

const (
	releaseInterval = time.Second
	// heldShare: volumes may hold overwritten data up to this part of the space that guests have left.
	heldShare = 4
)

// Releaser frees the overwritten data that volumes without copies keep for their last seal. Nothing else seals such a
// volume, so one that ever had a snapshot would come to take twice its size.
type Releaser struct{ *state }

// ReleaseAll frees these data of all volumes.
func (r Releaser) ReleaseAll(ctx context.Context) {
	r.advance(ctx, toRelease(replica.Advancer{Set: r.Replicas}.Holdings(), 0)...)
}

// ReleaseWhenShort frees them whenever they matter beside the space that is left, until ctx ends. Each seal is an entry
// of the cluster's log, so a disk with much room has none.
func (r Releaser) ReleaseWhenShort(ctx context.Context) {
	ticker := time.NewTicker(releaseInterval)
	defer ticker.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
		}
		room := r.Blocks.Room()
		if st := r.Blocks.Stats(); st.LiveBytes <= room/heldShare { // which is more than all that is held
			continue
		}
		if ids := toRelease(replica.Advancer{Set: r.Replicas}.Holdings(), room); len(ids) > 0 {
			r.advance(ctx, ids...)
			r.Blocks.Reclaim()
		}
	}
}

// toRelease returns the volumes that hold the most, so many that the others hold little beside the room.
func toRelease(holdings []replica.Holding, room int64) (ids []scstore.VolumeID) {
	held := int64(0)
	for _, h := range holdings {
		held += h.Bytes
	}
	slices.SortFunc(holdings, func(a, b replica.Holding) int { return cmp.Compare(b.Bytes, a.Bytes) })
	for _, h := range holdings {
		if held <= room/heldShare {
			break
		}
		ids, held = append(ids, h.ID), held-h.Bytes
	}
	return ids
}
