package cloud

import (
	"context"
	"errors"
	"time"

	"scstore"
	"scstore/internal/api"
)

const (
	busyPatience = 15 * time.Second
	// PollPeriod is the time between two looks at something that is awaited.
	PollPeriod = 100 * time.Millisecond
)

// Sleep reports whether a time has passed before the call has ended.
func (c *Call) Sleep(d time.Duration) (goOn bool) {
	select {
	case <-c.Ctx.Done():
		return false
	case <-time.After(d):
		return true
	}
}

// Insist repeats a call for a while if another command has its VM. Clients change a server and its volumes at once.
func Insist[T any](c *Call, try func() (T, error)) (T, error) {
	for until := time.Now().Add(busyPatience); ; {
		if v, err := try(); !errors.Is(err, scstore.ErrBusy) || time.Now().After(until) || !c.Sleep(PollPeriod) {
			return v, err
		}
	}
}

// Grow gives a volume a size.
func (c *Call) Grow(volume string, sizeGiB int64) (api.Volume, error) {
	return Insist(c, func() (api.Volume, error) { return c.Service.Resize(c.Ctx, volume, sizeGiB*GiB) })
}

// With returns the call with another context.
func (c *Call) With(ctx context.Context) *Call {
	other := *c
	other.Ctx = ctx
	return &other
}

// Within returns the call with a limit of time.
func (c *Call) Within(d time.Duration) (*Call, context.CancelFunc) {
	ctx, cancel := context.WithTimeout(c.Ctx, d)
	return c.With(ctx), cancel
}
