package health

import (
	"sync"
	"time"

	"scstore"
	"scstore/fs/block"
	"scstore/internal/control/problem"
)

// damageFactor limits the share of the time that is spent on reading damaged blocks again.
const damageFactor = 50

// damagedStore is a store that remembers the damage that any of its readers has met. *block.Store is one.
type damagedStore interface {
	Damage() []block.Damage
	Unreadable(scstore.VolumeID) map[scstore.Tag][]uint64
}

// damageWatch makes a problem of damage that the store has found by itself, as the cleaner does, and that nothing has
// repaired. The problem ends when the blocks are repaired, overwritten or removed.
type damageWatch struct {
	next time.Time // only refresh uses it

	mu    sync.Mutex
	found []problem.Problem
}

// refresh reads the damaged blocks again. One goroutine calls it.
func (w *damageWatch) refresh(store damagedStore, host string, nameOf func(id string) string) {
	begun := time.Now()
	if begun.Before(w.next) {
		return
	}
	var found []problem.Problem
	seen := map[scstore.VolumeID]bool{}
	for _, d := range store.Damage() {
		if d.Healed || d.Volume.IsZero() || seen[d.Volume] {
			continue
		}
		seen[d.Volume] = true
		if len(store.Unreadable(d.Volume)) > 0 {
			found = append(found, problem.BlocksDamaged.Of(nameOf(d.Volume.String()), problem.Values{"here": host}))
		}
	}
	w.next = time.Now().Add(damageFactor * time.Since(begun))
	w.mu.Lock()
	defer w.mu.Unlock()
	w.found = found
}

func (w *damageWatch) problems() []problem.Problem {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.found
}
