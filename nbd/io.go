package nbd

import (
	"fmt"

	"scstore"
)

// minHoleBytes is the shortest hole that gets a chunk of its own. It is longer than any
// chunk header, so frameRead only moves data forward.
const minHoleBytes = scstore.BlockSize

// readHeaderBytes is the space that a READ reply needs before its data.
func (c *conn) readHeaderBytes() int {
	if c.framing == framingSimple {
		return simpleBytes
	}
	return c.framing.chunkBytes() + 8
}

// read answers a READ (steps R1 and R6), in place if the device does not have to wait.
func (c *conn) read(req request) error {
	head, n := c.readHeaderBytes(), int(req.length)
	if n > maxInPlace {
		return c.readLarge(req)
	}
	if err := c.admit(head + n); err != nil {
		return err
	}
	at := len(c.out)
	b := c.out[at : at+head+n]
	holes, ok, err := c.dev.ReadNowAt(b[head:], int64(req.offset), c.holes[:0])
	c.holes = holes[:0]
	switch {
	case err != nil:
		return c.refused(req, err)
	case !ok:
		return c.handOff(job{req: req})
	}
	c.s.metrics.readBytes.Add(float64(n))
	c.out = c.out[:at+c.frameRead(b, req, holes, true)]
	return nil
}

// readLarge answers a READ that does not fit the output buffer.
func (c *conn) readLarge(req request) error {
	if c.framing != framingSimple && req.flags&CmdFlagDF == 0 {
		return c.readPieces(req)
	}
	head, n := c.readHeaderBytes(), int(req.length)
	buf, err := c.buffer(head + n)
	if err != nil {
		return err
	}
	if err := c.admit(0); err != nil {
		buf.release()
		return err
	}
	holes, ok, err := c.dev.ReadNowAt(buf.b[head:head+n], int64(req.offset), c.holes[:0])
	c.holes = holes[:0]
	if err != nil {
		buf.release()
		return c.refused(req, err)
	}
	if !ok {
		return c.handOff(job{req: req, buf: buf})
	}
	defer buf.release()
	if err := c.flushOut(); err != nil {
		return err
	}
	c.s.metrics.readBytes.Add(float64(n))
	return c.sock.send(buf.b[:c.frameRead(buf.b[:head+n], req, holes, true)])
}

// readPieces answers a READ with chunks that fit the output buffer. Each is sent while it
// is still in the processor's cache, and no large buffer is needed. If the device would
// have to wait, a worker takes over the rest.
func (c *conn) readPieces(req request) error {
	head := c.readHeaderBytes()
	for {
		n := min(int(req.length), maxInPlace)
		if err := c.admit(head + n); err != nil {
			return err
		}
		at := len(c.out)
		b := c.out[at : at+head+n]
		holes, ok, err := c.dev.ReadNowAt(b[head:], int64(req.offset), c.holes[:0])
		c.holes = holes[:0]
		switch {
		case err != nil:
			return c.refused(req, err)
		case !ok:
			// The worker sends the final chunk, which must come after all others.
			if err := c.flushOut(); err != nil {
				return err
			}
			return c.handOff(job{req: req})
		}
		c.s.metrics.readBytes.Add(float64(n))
		isLast := n == int(req.length)
		c.out = c.out[:at+c.frameRead(b, req, holes, isLast)]
		if isLast {
			return nil
		}
		req.offset += uint64(n)
		req.length -= uint64(n)
	}
}

// frameRead turns b into the reply, or into a part of it unless isLast, and returns its
// length. The first readHeaderBytes of b are free, the rest is the data read. Where the
// client allows it, holes become chunks of their own, and the data behind them moves
// forward.
func (c *conn) frameRead(b []byte, req request, holes []scstore.Range, isLast bool) int {
	f := c.framing
	if f == framingSimple {
		appendSimple(b[:0], req.handle, 0)
		return len(b)
	}
	head := c.readHeaderBytes()
	data := b[head:]
	if len(data) == 0 {
		return len(f.appendChunk(b[:0], chunkFlagDone, chunkNone, req, 0))
	}
	length := 0   // bytes of the reply so far
	consumed := 0 // bytes of data covered by them
	emit := func(end int) {
		if end == consumed {
			return
		}
		part := data[consumed:end]
		copy(b[length+head:], part)
		h := f.appendChunk(b[length:length], doneIf(isLast && end == len(data)), chunkData, req, 8+len(part))
		be.AppendUint64(h, req.offset+uint64(consumed))
		length += head + len(part)
		consumed = end
	}
	if req.flags&CmdFlagDF == 0 {
		for _, hole := range holes {
			start := int(hole.Offset - int64(req.offset))
			end := start + int(hole.Length)
			if hole.Length < minHoleBytes || start < consumed || end > len(data) {
				continue
			}
			emit(start)
			h := f.appendChunk(b[length:length], doneIf(isLast && end == len(data)), chunkHole, req, holeBytes)
			h = be.AppendUint64(h, req.offset+uint64(start))
			be.AppendUint32(h, uint32(hole.Length))
			length += f.chunkBytes() + holeBytes
			consumed = end
		}
	}
	emit(len(data))
	return length
}

func doneIf(done bool) uint16 {
	if done {
		return chunkFlagDone
	}
	return 0
}

// write executes a WRITE (step W1).
func (c *conn) write(req request) error {
	n := int(req.length)
	if n > maxInPlace {
		return c.writeLarge(req)
	}
	if err := c.need(n); err != nil {
		return fmt.Errorf("read payload: %w", err)
	}
	if err := c.admit(0); err != nil {
		return err
	}
	err := c.dev.WriteAt(c.in[c.r:c.r+n], int64(req.offset))
	c.r += n
	if err == nil {
		c.s.metrics.writtenBytes.Add(float64(n))
	}
	return c.applied(req, err)
}

// writeLarge executes a WRITE whose payload does not fit the read buffer, in chunks that
// end at block boundaries. After an error it skips the rest.
func (c *conn) writeLarge(req request) error {
	if err := c.flushOut(); err != nil {
		return err
	}
	off, left := int64(req.offset), int(req.length)
	buf := getBuffer(min(left, MaxWriteChunk))
	defer buf.release()
	for left > 0 {
		n := min(left, MaxWriteChunk-int(off%scstore.BlockSize))
		chunk := buf.b[:n]
		k := copy(chunk, c.in[c.r:c.w])
		c.r += k
		c.leaveGate()
		if _, err := c.presence.read(c.sock, chunk[k:], n-k); err != nil {
			return fmt.Errorf("read payload: %w", err)
		}
		if err := c.admit(0); err != nil {
			return err
		}
		if err := c.dev.WriteAt(chunk, off); err != nil {
			if err := c.skip(left - n); err != nil {
				return err
			}
			return c.refused(req, err)
		}
		off += int64(n)
		left -= n
	}
	c.s.metrics.writtenBytes.Add(float64(req.length))
	return c.applied(req, nil)
}
