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
	if n >= minLargeRead {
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
	c.out = c.out[:at+c.frameRead(b, req, holes)]
	return nil
}

// readLarge answers a large READ from a buffer of its own. It sends the data at once: each further piece would wake the client again.
func (c *conn) readLarge(req request) error {
	head, n := c.readHeaderBytes(), int(req.length)
	buf, err := c.buffer(c.replyBytes(req))
	if err != nil {
		return err
	}
	if err := c.admit(0); err != nil {
		buf.release()
		return err
	}
	b := buf.reply(head, n)
	holes, ok, err := c.dev.ReadNowAt(b[head:], int64(req.offset), c.holes[:0])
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
	return c.sendReply(b[:c.frameRead(b, req, holes)])
}

// sendReply sends a reply that is not in the output buffer. The header of a large one gets a system call of its own. Then the data
// are aligned to pages in the socket's buffers too, where they are copied twice, and the client wakes up while they are sent.
func (c *conn) sendReply(reply []byte) error {
	if len(reply) < minLargeRead {
		return c.sock.send(reply)
	}
	head := c.readHeaderBytes()
	return c.sock.send(reply[:head], reply[head:])
}

// frameRead turns b into the reply, and returns its length. The first readHeaderBytes of b are
// free, the rest is the data read. Where the client allows it, holes become chunks of their own,
// and the data behind them moves forward.
func (c *conn) frameRead(b []byte, req request, holes []scstore.Range) int {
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
		h := f.appendChunk(b[length:length], doneIf(end == len(data)), chunkData, req, 8+len(part))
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
			h := f.appendChunk(b[length:length], doneIf(end == len(data)), chunkHole, req, holeBytes)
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
