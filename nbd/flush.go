package nbd

import (
	"log/slog"
	"sync"
	"time"
)

// flushes is one connection's state for FLUSH and FUA. One flusher at a time waits for the
// device. It starts the next one before it sends its replies. So a client that does not read
// them never blocks a flush, which is inside the gate.
type flushes struct {
	slots chan struct{} // one token for each unanswered request

	mu       sync.Mutex
	waiting  []request // for the next flush of the device
	running  bool      // a flusher will take them
	queuedAt uint64    // lockstep.received, when the first of them came
}

// flush queues a FLUSH, or an applied request with FUA, for a flusher (step W4). All
// requests received before it were applied, so the next Device.Flush covers them (invariant
// I2).
// Precondition: admit.
func (c *conn) flush(req request) error {
	if c.flushes == nil {
		c.flushes = &flushes{slots: make(chan struct{}, MaxFlushWaiters)}
	}
	f := c.flushes
	select {
	case f.slots <- struct{}{}:
	default: // the client does not read its replies: wait for it outside the gate
		if err := c.flushOut(); err != nil {
			return err
		}
		f.slots <- struct{}{} // sends end, at the latest with their time limit
		if err := c.enterGate(); err != nil {
			return err
		}
	}
	c.s.metrics.flushWaiters.Inc()
	c.export.Gate.Add()
	f.mu.Lock()
	if f.waiting = append(f.waiting, req); len(f.waiting) == 1 {
		f.queuedAt = c.lockstep.received.Load()
	}
	starts := !f.running
	f.running = true
	f.mu.Unlock()
	switch {
	case !starts:
	case c.r == c.w && len(c.out) == 0 && !c.dirty && c.lockstep.flushesInLoop():
		c.leaveGate() // the flusher sends
		c.flusher()
	default:
		c.wg.Go(c.flusher)
	}
	return nil
}

// flusher makes one flush of the device for all waiting requests, and answers them.
func (c *conn) flusher() {
	f := c.flushes
	f.mu.Lock()
	waiting, queuedAt := f.waiting, f.queuedAt
	f.waiting = nil
	f.mu.Unlock()

	replies := c.flushFor(waiting, queuedAt)
	c.export.Gate.Leave(len(waiting))

	f.mu.Lock()
	if f.running = len(f.waiting) > 0; f.running {
		c.wg.Go(c.flusher)
	}
	f.mu.Unlock()

	_ = c.sock.send(replies) // a failed send has closed the socket; the loop reports it
	for range waiting {
		<-f.slots
	}
	c.s.metrics.flushWaiters.Sub(float64(len(waiting)))
}

// flushFor flushes the device and returns the replies to the waiting requests, if they get
// any.
func (c *conn) flushFor(waiting []request, queuedAt uint64) (b []byte) {
	start := time.Now()
	var err error
	if c.export.BeforeFlush != nil {
		err = c.export.BeforeFlush(c.ctx)
	}
	if err == nil {
		err = c.dev.Flush(c.ctx)
	}
	took := time.Since(start)
	c.s.metrics.flushed(took)
	c.lockstep.flushed(queuedAt, took)
	if err != nil {
		if c.ends(err) {
			return nil
		}
		c.s.devices.log(c.log, slog.LevelError, "nbd flush", err, "volume", c.export.Name)
	}
	b = make([]byte, 0, len(waiting)*c.framing.doneBytes())
	for _, req := range waiting {
		if e := errnoOf(err); e != 0 {
			c.s.metrics.failed(e)
			b = c.framing.appendError(b, req, e, err.Error())
		} else {
			b = c.framing.appendDone(b, req)
		}
	}
	return b
}
