package nbd

// enterGate is called before the device is used. If it has to wait, it sends the pending
// replies first. An error ends the connection.
func (c *conn) enterGate() error {
	g := c.export.Gate
	if g == nil || c.inside && !g.Shut() {
		return nil
	}
	if err := c.flushOut(); err != nil {
		return err
	}
	waits := g.Shut()
	if !g.Enter(c.ending) {
		return errEnding
	}
	c.inside = true
	if waits { // the content may have changed meanwhile, as in a rollback
		return c.presence.check(true)
	}
	return nil
}

// leaveGate is called when the device has executed, or a worker has taken, all requests
// that the loop read.
// Precondition: all writes are published.
func (c *conn) leaveGate() {
	if c.inside {
		c.inside = false
		c.export.Gate.Leave(1)
	}
}
