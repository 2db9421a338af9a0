package replica

import (
	"maps"
	"slices"
	"sync"
	"time"

	"scstore"
)

// restShare is how many replicas at rest are reviewed in each tick, so that the cost of many does
// not depend on their number. Up to 400 of them have their turn every wholeTick.
const restShare = 20

// watch has the replicas that the timer reviews.
type watch struct {
	mu      sync.Mutex // the last one to be taken
	stirred map[*Replica]bool
	turn    []*Replica    // of all replicas those that were not reviewed in this round
	roundAt time.Duration // when the next round may begin
}

// stir makes the timer review the replica until it rests.
func (r *Replica) stir() {
	if r.rests.Swap(false) {
		r.set.watch.add(r)
	}
}

func (w *watch) add(r *Replica) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.stirred[r] = true
}

// next returns the replicas for this tick: those that are not at rest, and a few others.
func (w *watch) next(all map[scstore.VolumeID]*Replica, now, round time.Duration) (list []*Replica) {
	w.mu.Lock()
	defer w.mu.Unlock()
	stirred := map[*Replica]bool{} // another map: one that once had many is slow to walk through
	for r := range w.stirred {
		if !r.rests.Load() && all[r.id] == r {
			stirred[r] = true
		}
	}
	w.stirred = stirred
	if len(w.turn) == 0 && now >= w.roundAt {
		w.turn, w.roundAt = slices.Collect(maps.Values(all)), now+round
	}
	n := min(len(w.turn), restShare)
	list = append(slices.Collect(maps.Keys(w.stirred)), w.turn[:n]...)
	w.turn = w.turn[n:]
	return list
}
