package nbd

import (
	"context"
	"log/slog"

	"scstore/fs/blockdev"
)

// Standby describes an export that another server still writes, and that comes to this one with its first write. The
// export's gate is shut until then. A connection reads through a device of its own until it writes, and continues with
// the export's device and gate from then on. The client notices only a delay.
type Standby struct {
	// Open returns the device for the reads and flushes of one connection. ctx ends with the connection.
	Open func(ctx context.Context) blockdev.Device
	// Take asks for the export's gate to be opened. It does not wait.
	Take func()
	// Refusal, if not nil, is asked before Take. With an error the write fails instead, and the export stays where it is.
	Refusal func() error
	// Over ends when the export's own device serves requests.
	Over context.Context
}

// standby is what a connection has put aside while it uses the device of a Standby.
type standby struct {
	gate *blockdev.Gate
	stop func()
}

// enterStandby makes the connection use the device of its export's Standby, which has no gate.
func (c *conn) enterStandby() {
	ctx, cancel := context.WithCancel(c.ctx)
	done := make(chan struct{})
	go func() {
		defer close(done)
		defer cancel()
		select {
		case <-c.ending:
		case <-ctx.Done():
		}
	}()
	c.standby = &standby{gate: c.export.Gate, stop: func() { cancel(); <-done }}
	c.dev, c.export.Gate = c.export.Standby.Open(ctx), nil
}

// checkStandby returns why a request must not bring the export to this server.
func (c *conn) checkStandby(req request) (e Errno, message string) {
	if s := c.export.Standby; c.standby != nil && req.changes() && s.Refusal != nil {
		if err := s.Refusal(); err != nil {
			c.s.clients.log(c.log, slog.LevelWarn, "nbd write refused", err, "volume", c.export.Name)
			return EPERM, err.Error()
		}
	}
	return 0, ""
}

// leaveStandby changes to the export's own device if the connection writes, or the export is served here by now.
// Workers and flushers use the device and the gate without a lock, so they have to end first.
func (c *conn) leaveStandby() error {
	if s := c.export.Standby; s.Over.Err() == nil {
		if !c.wrote {
			return nil
		}
		if err := c.presence.check(false); err != nil { // a write that was given up must not move the volume either
			return err
		}
		s.Take()
	}
	err := c.flushOut()
	c.joinWorkers()
	c.standby.stop()
	c.dev, c.export.Gate, c.standby = c.export.Device, c.standby.gate, nil
	return err
}
