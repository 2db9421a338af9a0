package replica

import (
	"context"
	"fmt"
	"slices"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/base/failpoint"
	"scstore/internal/storage/replica/core"
)

// A site joins the in-sync set only when it has a copy, and a new volume has none yet. If flushes did not wait meanwhile, a new file
// that replaces a protected one would be unprotected. So the owner of a new volume treats the sites of its placement like members
// that are behind: flushes wait until they have joined, or for as long as the placement lets a member lag. The log is not told, because
// to it a site in the set is one that has the flushed writes.

// AwaitFirstCopies makes the flushes of a volume of this host wait for some sites of its sync placement, until each has joined the
// in-sync set. That is durable when it returns. It has no effect on another host's volume.
func (s *Set) AwaitFirstCopies(id scstore.VolumeID, sites []meta.SiteID) error {
	r, ok := s.lookup(id)
	if !ok || failpoint.Planted("new-volume-waits-for-no-copy") {
		return nil
	}
	defer r.scheduleReview()
	r.mu.Lock()
	defer r.mu.Unlock()
	v, err := r.view()
	if err != nil || r.facts.Fence == 0 || v.Placement.Mode != meta.ModeSync {
		return err
	}
	r.facts.Waits, r.facts.Awaited = true, v.Unjoined(sites)
	r.writer.mirrors.awaitedSince = s.now()
	r.writer.obey()
	if err := r.save(); err != nil {
		return fmt.Errorf("make the flushes of volume %s wait for its first copy: %w", id, err)
	}
	return nil
}

// followAwaited ends the wait for the sites that have joined, and for all if the placement's time is over. Replica.mu is held.
func (m *mirrors) followAwaited(v *core.View) {
	r := m.r
	if len(r.facts.Awaited) == 0 || !v.Current() {
		return
	}
	left := v.Unjoined(r.facts.Awaited)
	limit := time.Duration(v.Protection.DegradeMs) * time.Millisecond
	if len(left) > 0 && limit > 0 && r.set.now()-m.awaitedSince >= limit {
		r.set.log.Warn("a new volume has no copy yet, so flushes do not wait for one", "volume", r.id, "sites", left, "waited", limit)
		left = nil
	}
	if !slices.Equal(left, r.facts.Awaited) {
		r.facts.Awaited = left
		_ = r.save() // the next save repeats it
		r.notifyWaiters()
	}
}

// awaitFirstCopies returns when flushes wait for no first copy. It comes before a hand-off, whose target would not know of that wait.
func (r *Replica) awaitFirstCopies(ctx context.Context) error {
	r.mu.Lock()
	awaits := len(r.facts.Awaited) > 0
	r.mu.Unlock()
	if !awaits {
		return nil
	}
	return r.set.FlushToSites(ctx, r.id)
}
