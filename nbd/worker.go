package nbd

import (
	"fmt"
	"log/slog"
	"strings"

	"scstore"
)

// job is a request that may wait for the device.
type job struct {
	req request
	buf *buffer // for the reply
}

// handOff passes a request to a worker. If all workers are busy, or have as much payload as
// they may, the loop executes the request itself, which delays further ones.
func (c *conn) handOff(j job) (err error) {
	if c.jobs == nil {
		c.jobs = make(chan job)
	}
	if j.buf == nil {
		if j.buf, err = c.buffer(c.replyBytes(j.req)); err != nil {
			return err
		}
	}
	err = c.admit(0)
	if err == nil && c.held.Load()+j.payload() <= MaxHandedOffBytes {
		c.hold(j) // before another goroutine has it
		select {
		case c.jobs <- j:
			return nil
		default:
		}
		if c.workers < MaxWorkers {
			c.workers++
			c.wg.Go(func() { c.work(j) })
			return nil
		}
		c.export.Gate.Leave(1)
		c.unhold(j.payload())
	}
	if err == nil {
		err = c.flushOut()
	}
	if err == nil {
		err = c.enterGate()
	}
	if err != nil {
		j.buf.release()
		return err
	}
	return c.run(j, c.leaveGate)
}

// replyBytes returns how much memory a worker needs for a request.
func (c *conn) replyBytes(req request) int {
	switch req.cmd {
	case CmdRead:
		return headerSlack + int(req.length)
	case CmdBlockStatus:
		extents := min(req.length/scstore.BlockSize+2, uint64(MaxDescriptors/len(c.contexts)))
		if req.flags&CmdFlagReqOne != 0 {
			extents = 1
		}
		return len(c.contexts) * (c.framing.statusHeadBytes() + int(extents)*c.framing.extentBytes())
	default: // CACHE
		return cacheStep
	}
}

// payload returns how many bytes of memory the job uses.
func (j job) payload() int64 { return classBytes(j.buf.class) }

// hold counts a job's payload until its reply is sent. It also enters the gate for the job,
// until the device has executed it.
func (c *conn) hold(j job) {
	c.export.Gate.Add()
	c.held.Add(j.payload())
	c.s.metrics.handedOff.Add(float64(j.payload()))
}

func (c *conn) unhold(payload int64) {
	c.held.Add(-payload)
	c.s.metrics.handedOff.Sub(float64(payload))
}

// work is one worker; it ends when the loop closes jobs.
func (c *conn) work(j job) {
	leave := func() { c.export.Gate.Leave(1) }
	for ok := true; ok; j, ok = <-c.jobs {
		n := j.payload()
		_ = c.run(j, leave) // a failed send has closed the socket; the loop reports it
		c.unhold(n)
	}
}

// run executes a request that may wait, leaves the gate and sends the reply. It runs on
// workers and on the loop.
func (c *conn) run(j job, leave func()) error {
	defer j.buf.release()
	var reply []byte
	var err error
	switch j.req.cmd {
	case CmdRead:
		reply, err = c.runRead(j)
	case CmdBlockStatus:
		reply, err = c.runStatus(j)
	default:
		reply = c.runCache(j)
	}
	leave()
	if err == nil {
		return c.sendReply(reply)
	}
	if c.ends(err) {
		return fmt.Errorf("%s: %w: %w", j.req.cmd, errEnding, err)
	}
	e := errnoOf(err)
	c.s.metrics.failed(e)
	if e == EIO {
		c.s.devices.log(c.log, slog.LevelError, "nbd read", err, "volume", c.export.Name, "offset", j.req.offset, "bytes", j.req.length)
	}
	return c.sock.send(c.framing.appendError(nil, j.req, e, err.Error()))
}

// runRead returns the reply to a READ.
func (c *conn) runRead(j job) (reply []byte, err error) {
	head, n := c.readHeaderBytes(), int(j.req.length)
	b := j.buf.reply(head, n)
	var few [16]scstore.Range
	holes, err := c.dev.ReadAt(b[head:], int64(j.req.offset), few[:0])
	if err != nil {
		return nil, err
	}
	c.s.metrics.readBytes.Add(float64(n))
	return b[:c.frameRead(b, j.req, holes)], nil
}

// A BLOCK_STATUS for one extent asks the device for statusStep bytes first, and for longer ranges
// with each further call. So it does not wait for all other extents, and a long one takes few
// calls.
const (
	statusStep     = 256 << 10
	statusGrowth   = 8
	maxStatusCalls = 256
)

// A program that maps a volume without extended headers asks for almost 4 GiB at a time. The
// last extent of a reply may reach beyond the request. So for such a long request it begins one
// block before the end and covers as much again: half the round trips for an empty volume.
const (
	longStatus     = 2 << 30
	maxShortExtent = 1<<32 - scstore.BlockSize
)

// runStatus returns the reply to a BLOCK_STATUS: a chunk for each context.
func (c *conn) runStatus(j job) (reply []byte, err error) {
	reply = j.buf.b[:0]
	for i := range c.contexts {
		if reply, err = c.appendStatus(reply, j.req, i); err != nil {
			return nil, err
		}
	}
	return reply, nil
}

// appendStatus appends the chunk of one context. It covers the request, or the beginning of it: as
// much as MaxDescriptors extents describe, as maxStatusCalls of the device find, or as is known
// when a pause begins.
func (c *conn) appendStatus(reply []byte, req request, context int) (_ []byte, err error) {
	f, status, flags := c.framing, c.dev.Status, allocationFlags
	if since, isBitmap := strings.CutPrefix(c.contexts[context], contextBitmap); isBitmap {
		flags = bitmapFlags
		status = func(off, length int64, dst []scstore.Range) ([]scstore.Range, error) {
			return c.export.Changed(c.ctx, since, off, length, dst)
		}
	}
	b := reply[:len(reply)+f.statusHeadBytes()]
	var ranges []scstore.Range
	var current scstore.Range // the current extent, which may still grow
	off, end := int64(req.offset), int64(req.offset)+int64(req.length)
	limit := MaxDescriptors/len(c.contexts) - 1 // one is reserved for current
	count, step := 0, end-off
	if req.flags&CmdFlagReqOne != 0 {
		limit, step = 0, statusStep
	}
scan:
	for calls := 0; off < end && calls < maxStatusCalls && (calls == 0 || !c.export.Gate.Shut()); calls++ {
		ranges, err = status(off, min(step, end-off), ranges[:0])
		if err != nil {
			return nil, err
		}
		for _, r := range ranges {
			off += r.Length
			switch {
			case current.Length == 0:
				current = r
			case r.State == current.State:
				current.Length += r.Length
			case count == limit:
				break scan
			default:
				b = f.appendExtent(b, current.Length, flags(current.State))
				count++
				current = r
			}
		}
		step = min(step*statusGrowth, scstore.MaxVolumeBytes)
	}
	if off == end && count < limit && f != framingExtended && req.length >= longStatus && end < c.size && current.Length > scstore.BlockSize {
		if ranges, err = status(end, min(maxShortExtent, c.size-end), ranges[:0]); err != nil {
			return nil, err
		}
		if next := ranges[0]; next.State == current.State {
			b = f.appendExtent(b, current.Length-scstore.BlockSize, flags(current.State))
			current.Length = min(scstore.BlockSize+next.Length, maxShortExtent)
		}
	}
	b = f.appendExtent(b, current.Length, flags(current.State))
	f.finishStatus(b[len(reply):], req, firstContext+uint32(context), context == len(c.contexts)-1)
	return b, nil
}

// cacheStep is how much a CACHE reads at a time, in bytes.
const cacheStep = 1 << 20

// runCache reads the range so that it is cached for a later read. This is only advice: a
// later READ reports errors.
func (c *conn) runCache(j job) (reply []byte) {
	left := min(int64(j.req.length), MaxCacheBytes)
	for off := int64(j.req.offset); left > 0 && c.ctx.Err() == nil; {
		n := min(left, cacheStep)
		_, err := c.dev.ReadAt(j.buf.b[:n], off, nil)
		if err != nil {
			c.log.Debug("nbd cache", "volume", c.export.Name, "err", err)
		}
		if err != nil || c.isEnding() {
			break
		}
		off += n
		left -= n
	}
	return c.framing.appendDone(nil, j.req)
}
