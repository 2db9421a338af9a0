package budget

import (
	"sync"
	"sync/atomic"
	"time"

	"scstore/internal/storage/space/plan"
)

const (
	// measureEvery is how many bytes copies and commands store at most between two measurements.
	measureEvery = 4 << 20
	// measureAge is how long a measurement is valid otherwise.
	measureAge = time.Second
)

// gauge remembers the last measurement of the free space, because each one looks at all files of the store.
type gauge struct {
	store  Store
	last   atomic.Pointer[measurement] // nil before the first
	unseen atomic.Int64                // bytes stored since
}

type measurement struct {
	plan.Disk
	at time.Time
}

func (g *gauge) measure() plan.Disk {
	g.unseen.Store(0)
	m := &measurement{g.store.Measure(), time.Now()}
	g.last.Store(m)
	return m.Disk
}

func (g *gauge) recent() plan.Disk {
	if m := g.last.Load(); m != nil && time.Since(m.at) < measureAge {
		return m.Without(g.unseen.Load())
	}
	return g.measure()
}

// add records stored bytes, and reports whether another measurement is due.
func (g *gauge) add(bytes int64) bool { return g.unseen.Add(bytes) >= measureEvery }

// pace limits the time that the host spends on counts for which no person waits.
type pace struct {
	share time.Duration // counts take one part in so many of the time, after a burst

	mu   sync.Mutex // is a leaf
	paid time.Time  // when the counts so far will have been that part
}

// countBurst is how long counts may take without a pause.
const countBurst = time.Second

func (p *pace) spent(took time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.paid = time.Now().Add(max(time.Until(p.paid), 0) + took*p.share)
}

// allows reports whether another count may begin.
func (p *pace) allows() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return time.Until(p.paid) <= countBurst*p.share
}
