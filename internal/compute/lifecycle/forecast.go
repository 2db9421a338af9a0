package lifecycle

import (
	"context"
	"encoding/json"
	"io"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"scstore"
	"scstore/internal/api"
)

// The rate of the path to another host is measured with as many streams as the memory will use,
// and with rounds of zeros. The other host answers each one with a line. Each round has twice
// the size of the one before, until one takes long enough to show the rate.
const (
	firstProbe = 256 << 10
	lastProbe  = 4 << 20
	longProbe  = 250 * time.Millisecond
)

// Durations of a move apart from the memory transfer, measured with the VMs of the demo.
const (
	startTime   = time.Second            // for the new host to start a process
	startTrips  = 6                      // round trips before the guest is paused
	pausedTime  = 100 * time.Millisecond // in which the rest of the memory is sent
	pausedTrips = 3                      // round trips while the guest is paused
)

// expected returns how long it takes to move a running VM that sends so many bytes, and for
// how long its guest is paused.
func expected(bytes, bytesPerSecond int64, rtt time.Duration) (total, pause time.Duration) {
	sending := time.Duration(float64(bytes) / float64(bytesPerSecond) * float64(time.Second))
	pause = pausedTime + pausedTrips*rtt
	return startTime + startTrips*rtt + sending + pause, pause
}

// measure returns the bytes a second that the memory of a VM could be sent with now.
func (p *processes) measure(ctx context.Context, to scstore.StoreID, rtt time.Duration) (int64, error) {
	p.Net.Fill(ctx, to)
	var sum atomic.Int64
	streams, ctx := errgroup.WithContext(ctx)
	for range stripes {
		streams.Go(func() error {
			rate, err := p.measureOne(ctx, to, rtt)
			sum.Add(rate)
			return err
		})
	}
	err := streams.Wait()
	return sum.Load(), err
}

// measureOne returns the rate of one stream.
func (p *processes) measureOne(ctx context.Context, to scstore.StoreID, rtt time.Duration) (int64, error) {
	o, err := p.connect(ctx, to, header{Probe: true})
	if err != nil {
		return 0, err
	}
	defer o.cancel()
	defer context.AfterFunc(ctx, o.end)()
	for size := firstProbe; ; size *= 2 {
		begun := time.Now()
		if _, err := o.Write(make([]byte, size)); err != nil {
			return 0, err
		}
		if err := o.confirm(io.Discard); err != nil {
			return 0, err
		}
		took := max(time.Since(begun)-rtt, time.Millisecond)
		if took >= longProbe || size >= lastProbe {
			return int64(float64(size) / took.Seconds()), nil
		}
	}
}

// answerProbe is the other host's part. It ends with the stream.
func answerProbe(in io.Reader, out io.Writer) error {
	for size := int64(firstProbe); size <= lastProbe; size *= 2 {
		if _, err := io.CopyN(io.Discard, in, size); err != nil {
			return nil // the rate is known
		}
		if err := json.NewEncoder(out).Encode(reply{}); err != nil {
			return nil // as above
		}
	}
	return nil
}

// forecast enters the expected duration, pause and traffic of a running VM's move.
func (m *migration) forecast(ctx context.Context) error {
	rtt := m.Net.RTT(m.peer)
	rate, err := m.measure(ctx, m.peer, rtt)
	if err != nil {
		return err
	}
	if m.req.BytesPerSecond > 0 {
		rate = min(rate, m.req.BytesPerSecond)
	}
	m.report.BytesPerSecond = rate
	m.report.MemoryBytes = m.usedBytes(m.vm)
	total, pause := expected(m.report.MemoryBytes, rate, rtt)
	m.report.TotalMs, m.report.PauseMs = api.Milliseconds(total), api.Milliseconds(pause)
	return nil
}
