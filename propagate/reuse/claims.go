package reuse

import "sync"

// claims lists the content that is on its way. Ten VMs that install the same packages send them at the same
// time, before any index has them. The blocks of the running requests bound the memory.
type claims struct {
	mu sync.Mutex
	by map[claim]chan struct{} // closed when the request has staged its blocks, or has failed
}

type claim struct {
	project string
	key     uint64
}

// take divides blocks into those that the caller fetches, and those that a request fetches already, which
// may be the caller's. The caller calls release, and may then wait for the others.
func (c *claims) take(project string, all []wanted) (own, later []wanted, others map[chan struct{}]bool, release func()) {
	done := make(chan struct{})
	others = map[chan struct{}]bool{}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.by == nil {
		c.by = map[claim]chan struct{}{}
	}
	var taken []claim
	for _, w := range all {
		k := claim{project, w.sum.Key}
		if other := c.by[k]; other != nil {
			later, others[other] = append(later, w), true
			continue
		}
		own, taken, c.by[k] = append(own, w), append(taken, k), done
	}
	return own, later, others, func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		for _, k := range taken {
			delete(c.by, k)
		}
		close(done)
	}
}
