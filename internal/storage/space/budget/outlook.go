package budget

import (
	"context"
	"sync"
	"time"

	"scstore/internal/storage/space/plan"
)

const (
	// Other hosts ask every few seconds, so the counts for them take at most one part in outlookShare of the time.
	outlookShare = 100
	// With less free space than this, the outlook has the store find its overwritten blocks first.
	exactBelowBytes = 8 << 30
)

// outlook remembers how much the host could give up for a command.
type outlook struct {
	counts, recounts pace

	mu         sync.Mutex    // is a leaf
	counted    chan struct{} // is closed when the running count ends; nil if none runs
	expendable int64
}

// Room returns the size of the largest command that Reserve would admit. If ctx ends before the count, or counts take
// long, it uses the last one.
func (b *Budget) Room(ctx context.Context) int64 {
	o := &b.outlook
	o.mu.Lock()
	if o.counted == nil && o.counts.allows() && b.o.Spawn(b.countOutlook) {
		o.counted = make(chan struct{})
	}
	counted := o.counted
	o.mu.Unlock()
	if counted != nil {
		select {
		case <-counted:
		case <-ctx.Done():
		}
	}
	room := b.gauge.measure().ForWork() - b.ReservedBytes()
	o.mu.Lock()
	defer o.mu.Unlock()
	return max(room+o.expendable, 0) / (overheadShare + 1) * overheadShare
}

func (b *Budget) countOutlook(ctx context.Context) {
	o, began, need := &b.outlook, time.Now(), plan.Need{Purpose: plan.ForCommand}
	supply := plan.Decide(need, b.newRelief("", nil).inventory(ctx, need)).SupplyBytes
	o.counts.spent(time.Since(began))
	if b.gauge.recent().FreeBytes < exactBelowBytes && o.recounts.allows() {
		began = time.Now()
		_, _ = b.recount(ctx) // after an error the room is too small, which is safe
		o.recounts.spent(time.Since(began))
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	o.expendable = supply
	close(o.counted)
	o.counted = nil
}
