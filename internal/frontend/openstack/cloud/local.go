package cloud

import (
	"sync"
)

// Local names a value that each host has once, such as a cache or a lock. Tests run several hosts in one process.
type Local[T any] struct {
	New func() *T // nil: the zero value
}

// Of returns the value of a call's host. Safe for concurrent use.
func (l *Local[T]) Of(c *Call) *T {
	v, known := c.locals.Load(l)
	if !known {
		made := new(T)
		if l.New != nil {
			made = l.New()
		}
		v, _ = c.locals.LoadOrStore(l, made)
	}
	return v.(*T) //nolint:forcetypeassert // only this function stores it
}

// Lock locks a mutex of the call's host, and returns the function that unlocks it.
func (c *Call) Lock(l *Local[sync.Mutex]) (unlock func()) {
	mu := l.Of(c)
	mu.Lock()
	return mu.Unlock
}
