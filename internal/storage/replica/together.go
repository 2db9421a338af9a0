package replica

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/base/retry"
	"scstore/internal/base/wallclock"
)

// maxMeetings limits how often seals are repeated that have not met at one point.
const maxMeetings = 8

// SnapshotTogether creates snapshots of several volumes of this host, which show one point in the order of all their
// writes. names has the snapshot's name for each volume. It first waits for blocks that are missing after a move.
//
// It returns the volumes that have got their snapshot. After an error, or a crash, that may be only some: those are
// still from one moment. Errors: those of Set.Snapshot.
func SnapshotTogether(ctx context.Context, s *Set, names map[scstore.VolumeID]string, progress func(done, total int64)) (named []scstore.VolumeID, err error) {
	ctx = retry.Ensure(ctx)
	var members []*Replica
	for id := range names {
		r, err := s.known(id)
		if err == nil {
			err = r.follower.waitComplete(ctx, progress)
		}
		if err != nil {
			return nil, err
		}
		members = append(members, r)
	}
	slices.SortFunc(members, func(a, b *Replica) int { return slices.Compare(a.id[:], b.id[:]) })
	for _, r := range members { // no further epoch before the names
		if err := r.writer.sealing.lock(ctx); err != nil {
			return nil, err
		}
		defer r.writer.sealing.unlock()
	}
	if err := sealTogether(ctx, s, members); err != nil {
		return nil, err
	}
	now := wallclock.Now().UnixMilli()
	for _, r := range members {
		r.mu.Lock()
		op := meta.Snapshot{ID: r.id, Name: names[r.id], Position: r.facts.Head, CreatedAtMs: now}
		r.mu.Unlock()
		if err := r.writer.commitNamed(ctx, r.groupID(), op); err != nil {
			return named, err
		}
		named = append(named, r.id)
	}
	return named, nil
}

// sealTogether seals volumes at one moment. The caller has their tokens of sealing.
func sealTogether(ctx context.Context, s *Set, members []*Replica) error {
	for _, r := range members {
		r.mu.Lock()
		err := r.writer.mayLeave()
		if r.mu.Unlock(); err != nil {
			return err
		}
	}
	for attempt := range maxMeetings {
		// Volumes that nobody writes keep their positions, by which saved memory knows that they have not changed.
		m := &momentSeal{set: s, members: members, always: attempt > 0}
		if _, err := m.seal(ctx); !errors.Is(err, errNoMoment) {
			return err
		}
	}
	return fmt.Errorf("%v: %w", errNoMoment, scstore.ErrBusy)
}
