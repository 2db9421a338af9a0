package nbd

// awaitLimit waits until the export's limits allow a request. Before it waits, it sends the pending replies and leaves
// the gate. A connection that has to end waits no longer, and finishes its requests (invariant I8).
//
// FLUSH and BLOCK_STATUS are free. TRIM and WRITE_ZEROES move no data, so they count without their length.
func (c *conn) awaitLimit(req request) error {
	var bytes int64
	switch req.cmd {
	case CmdRead, CmdWrite:
		bytes = int64(req.length)
	case CmdCache:
		bytes = min(int64(req.length), MaxCacheBytes)
	case CmdTrim, CmdWriteZeroes:
	default:
		return nil
	}
	return c.export.Throttle.Wait(bytes, c.ending, func() error {
		c.presence.waited = true
		return c.flushOut()
	})
}
