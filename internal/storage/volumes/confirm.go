package volumes

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/base/retry"
)

// A host that is cut off, or was frozen or down, does not know whether its files have been promoted elsewhere and written there. So
// before it opens a file that has copies, it makes sure that it has heard from a quorum a moment ago.

// confirmedFor is how long one answer of a quorum counts, from the question on. A promote waits longer than that for the owner, so no
// other host has written a file within this time of the owner's last contact.
const confirmedFor = time.Second

// confirmations remembers when this host has last caught up with each group. Safe for concurrent use.
type confirmations struct {
	log   VolumeLog
	asked sync.Map // time.Time by meta.GroupID
}

// confirm catches up with a group, unless this host has just done so. It fails at once if the quorum is known to be lost.
func (c *confirmations) confirm(ctx context.Context, g meta.GroupID) error {
	now := time.Now()
	if last, ok := c.asked.Load(g); ok && now.Sub(last.(time.Time)) < confirmedFor { //nolint:forcetypeassert // it has nothing else
		return nil
	}
	if err := c.log.Read(retry.Look(ctx), g, func(*meta.State) {}); err != nil {
		return err
	}
	c.asked.Store(g, now)
	return nil
}

// hasAsked reports whether this process has caught up with a group at all.
func (c *confirmations) hasAsked(g meta.GroupID) bool {
	_, has := c.asked.Load(g)
	return has
}

// Confirm is that of files.Volumes.
func (v *FileVolumes) Confirm(ctx context.Context, inode scstore.Inode) error {
	if inode.Group == 0 || !v.isDispensable(inode.Group) || v.confirmations.hasAsked(inode.Group) && !v.hasCopies(inode) {
		return nil
	}
	err := v.confirmations.confirm(ctx, inode.Group) // right after a start, the state may lack the placement too
	if err != nil && !v.hasCopies(inode) {
		return nil
	}
	if err == nil {
		err = v.Replicas.AwaitFenced(ctx, inode.ID)
	}
	if err != nil {
		return scstore.Hint(fmt.Errorf("cannot find out whether another host has taken file %s over: %w", inode.ID, err),
			"bring a quorum back, or read what this host has with scstore volume export")
	}
	return nil
}

// hasCopies reports whether the placement of a volume gives it copies, from which it could be promoted.
func (v *FileVolumes) hasCopies(inode scstore.Inode) bool {
	copied := true                                    // while this host has not applied the record
	_ = v.Log.View(inode.Group, func(s *meta.State) { // the log only fails when the host ends
		if r, known := s.Get(inode.ID); known {
			placement, _ := s.PlacementOf(inode.ID)
			copied = r.Kind == meta.KindVolume && placement.Copies()
		}
	})
	return copied
}

// isDispensable reports whether a group has a quorum without this host.
func (v *FileVolumes) isDispensable(g meta.GroupID) bool {
	voters := v.Log.Voters(g)
	return len(voters) > 2 || !slices.Contains(voters, v.Here)
}
