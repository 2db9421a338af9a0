package target

import (
	"cmp"
	"context"
	"io"
	"sync/atomic"

	"golang.org/x/time/rate"
)

// paceBytes is how much is transferred between two looks at the bandwidth cap.
const paceBytes = 32 << 10

// Meter counts the traffic between this host and one target, and keeps it under a cap.
type Meter struct {
	SentBytes, ReceivedBytes atomic.Int64
	// Requests are counted by kind, because providers charge them differently.
	Reads, Writes, Lists, Deletes atomic.Int64
	Failures                      atomic.Int64 // requests that got no answer, or were told to slow down

	limiter *rate.Limiter
}

// NewMeter returns a meter without a cap.
func NewMeter() *Meter { return &Meter{limiter: rate.NewLimiter(rate.Inf, 8*paceBytes)} }

// Cap sets the bytes a second of both directions together, also for running transfers. 0 removes the cap.
func (m *Meter) Cap(bytesPerSecond int64) {
	m.limiter.SetLimit(cmp.Or(rate.Limit(bytesPerSecond), rate.Inf))
}

type urgentKey struct{}

// Urgent returns a context for requests that a guest waits for. The cap does not delay them.
func Urgent(ctx context.Context) context.Context { return context.WithValue(ctx, urgentKey{}, true) }

// paced is a stream whose bytes are counted and delayed.
type paced struct {
	io.ReadCloser
	passed func(bytes int) error
}

func (p paced) Read(b []byte) (int, error) {
	n, err := p.ReadCloser.Read(b[:min(len(b), paceBytes)])
	if ended := p.passed(n); ended != nil {
		return n, ended
	}
	return n, err
}

func (m *Meter) pace(ctx context.Context, r io.ReadCloser, count *atomic.Int64) io.ReadCloser {
	urgent := ctx.Value(urgentKey{}) != nil
	return paced{r, func(bytes int) error {
		if count.Add(int64(bytes)); urgent {
			return nil
		}
		return m.limiter.WaitN(ctx, bytes)
	}}
}
