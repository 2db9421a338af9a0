package protection

import (
	"context"
	"slices"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/base/retry"
	"scstore/internal/cluster/verdict"
)

const (
	// secureInterval is how often a waiting command looks at the log.
	secureInterval = 10 * time.Millisecond
	// copyPatience is how long a copy may show no progress in the log. It renews its lease more often than that.
	copyPatience = time.Minute
)

// Securer makes commands wait as flushes do.
type Securer struct {
	*state
	planner *Planner
}

// Secure waits until the in-sync set has all writes and snapshots of a volume of this host, and of the other volumes
// of its VM. Without mode sync it returns at once. The volumes in fresh have just got their placement, so their flushes wait
// for their first copy from now on. Secure waits for it only if a host for it answers.
// Errors: ErrUnreachable; those of a flush.
func (s *Securer) Secure(ctx context.Context, id scstore.VolumeID, g meta.GroupID, fresh ...scstore.VolumeID) error {
	ids := s.synchronous(id, g)
	if len(ids) == 0 {
		return nil
	}
	ctx = retry.Ensure(ctx)
	for _, each := range ids {
		secure := func() error { return s.Flush(ctx, each) }
		if slices.Contains(fresh, each) { // no copy joins without its earlier writes
			secure = func() error { return s.awaitInFlushes(each, g) }
		}
		if err := secure(); err != nil {
			return err
		}
	}
	return s.await(ctx, id, g, ids, fresh)
}

// synchronous returns those of the volumes of a VM, or the volume alone, that have mode sync.
func (s *Securer) synchronous(id scstore.VolumeID, g meta.GroupID) (ids []scstore.VolumeID) {
	s.view(g, func(st *meta.State) {
		ids = slices.DeleteFunc(st.Together(id), func(each scstore.VolumeID) bool { return !placedIn(st, each).Waits() })
	})
	return ids
}

// await is the part of Secure that only follows the log, and so works at any host.
func (s *Securer) await(ctx context.Context, id scstore.VolumeID, g meta.GroupID, ids, fresh []scstore.VolumeID) error {
	what := retry.For{What: "the copy of its sync placement", Err: scstore.ErrUnreachable}
	return retry.Follow(ctx, what, copyPatience, secureInterval, func() (progress uint64, done bool, _ error) {
		var subject verdict.Subject
		s.view(g, func(st *meta.State) {
			subject, _ = verdict.Read(st, id)
			for _, each := range ids {
				progress += renewals(st, each)
			}
		})
		w := s.Outlook().world(g)
		return progress, !slices.ContainsFunc(subject.Volumes, func(v verdict.Volume) bool { return verdict.Unsecured(v, w, slices.Contains(fresh, v.ID)) }), nil
	})
}

// renewals returns a number that changes while a host fetches a volume or one of its bases.
func renewals(st *meta.State, id scstore.VolumeID) (n uint64) {
	for r, known := st.Get(id); known; r, known = st.Get(r.Base) {
		for _, pin := range st.Pins(r.ID) {
			n += pin.Renewal
		}
		for _, other := range st.Replicas(r.ID) {
			n += uint64(len(other.Holds))
		}
	}
	return n
}
