package cloud

import (
	"errors"
	"sync"
	"time"

	"scstore"
	"scstore/internal/api"
)

// removeTime is that after which a removal is left to the next sweep: its owner may be lost.
const removeTime = 5 * time.Second

var reapingLock Local[sync.Mutex]

// ReapWith repeats some kinds of removals while one of them makes progress: each may free the base of a clone.
func (c *Call) ReapWith(kinds ...func(*Call, *Reaper)) error {
	defer c.Lock(&reapingLock)()
	for {
		r := &Reaper{Call: c}
		for _, kind := range kinds {
			kind(c, r)
		}
		if r.err != nil || !r.progress {
			return r.err
		}
	}
}

// Reaper is one round of reap.
type Reaper struct {
	*Call
	progress bool
	err      error
}

// Try removes something if it is dropped, and its record if it is gone. Its name is empty then.
func (r *Reaper) Try(kind api.Kind, name string, dropped bool, forget func() error) {
	var err error
	if name != "" {
		if !dropped {
			return
		}
		limited, cancel := r.Within(removeTime)
		defer cancel()
		if _, err = r.Service.Remove(limited.Elevated(scstore.RoleOperator), kind, name, api.RemoveOptions{}); limited.Ctx.Err() != nil {
			return
		}
	}
	if Gone(err) == nil {
		err, r.progress = forget(), true
	}
	if !errors.Is(err, scstore.ErrBusy) && !errors.Is(err, scstore.ErrUnreachable) {
		r.err = errors.Join(r.err, err)
	}
}
