package message

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"slices"

	"scstore"
	"scstore/internal/storage/replica/protocol"
	runs "scstore/propagate/codec"
)

// A lane is a stream of the network on which an owner sends APPEND, for any of its volumes. The copy answers each with APPENDED, in the
// same order. Each message follows its length, which has four bytes.

const (
	magicAppend   = "SCMU"
	magicAppended = "SCMV"
)

// Limits of one APPEND.
const (
	MaxChangeBytes   = runs.MaxRunBytes
	MaxAppendBytes   = 256 << 10 // This limits the data before they are compressed.
	MaxAppendChanges = 1024
	maxFrameBytes    = MaxAppendBytes + 64*MaxAppendChanges + 256
)

// The kinds of changes on the wire.
const (
	changeMark = iota
	changeZeros
	changeDiscard
	changeData
)

// Append carries a protocol.Append without its Disk.
type Append struct {
	Volume scstore.VolumeID
	protocol.Append
}

// Cut returns a beginning of the message that is within the limits, and the rest. more is false if there is no rest.
func (m Append) Cut() (first, rest Append, more bool) {
	n, data, bytes := 0, 0, protocol.Offset(0)
	for ; n < min(len(m.Changes), MaxAppendChanges) && data+len(m.Changes[n].Data) <= MaxAppendBytes; n++ {
		data, bytes = data+len(m.Changes[n].Data), bytes+m.Changes[n].Bytes()
	}
	if n == len(m.Changes) {
		return m, rest, false
	}
	first, rest = m, m
	first.Changes, first.Sync = m.Changes[:n], false
	rest.Changes, rest.From, rest.Base = m.Changes[n:], m.From+bytes, scstore.Position{}
	return first, rest, true
}

// wire walks the message. An encoder compresses the data, and without one they travel as they are.
func (m *Append) wire(c *codec, encoder *runs.Encoder) {
	c.volume(&m.Volume)
	number(c, &m.Fence)
	number(c, &m.Session.Boot)
	number(c, &m.Session.Number)
	c.position(&m.Base)
	number(c, &m.From)
	c.flag(&m.Sync)
	c.size(&m.SizeBytes)
	c.require(m.Session.Number > 0 && m.Base.Fence <= m.Fence && m.From < 1<<63)
	if n := c.count(len(m.Changes), 0, MaxAppendChanges); c.reading && n > 0 {
		m.Changes = make([]protocol.Change, n)
	}
	room := uint64(MaxAppendBytes)
	for i := 0; i < len(m.Changes) && !c.failed; i++ {
		m.wireChange(c, &m.Changes[i], encoder, &room)
	}
}

func kindOf(change *protocol.Change) uint64 {
	switch {
	case change.IsMark():
		return changeMark
	case change.Data != nil:
		return changeData
	case change.Discard:
		return changeDiscard
	}
	return changeZeros
}

// wireChange walks a change. room is how much data the message may still have.
func (m *Append) wireChange(c *codec, change *protocol.Change, encoder *runs.Encoder, room *uint64) {
	kind, first, count, mark := kindOf(change), uint64(change.Extent.First), change.Extent.Count, change.Mark
	if c.uvarint(&kind); kind == changeMark {
		c.position(&mark)
		if c.require(mark.Fence == m.Fence && mark.Epoch > 0); c.reading {
			change.Mark = mark
		}
		return
	}
	c.uvarint(&first)
	c.uvarint(&count)
	blocks := uint64(m.SizeBytes) / scstore.BlockSize
	c.require(kind <= changeData && count > 0 && first <= blocks && count <= blocks-first)
	if c.reading {
		change.Extent, change.Discard = scstore.Extent{First: scstore.BlockIndex(first), Count: count}, kind == changeDiscard
	}
	switch {
	case kind != changeData:
	case c.reading:
		if c.require(count <= runs.MaxRunBlocks && count*scstore.BlockSize <= *room); !c.failed {
			*room -= count * scstore.BlockSize
			change.Data = c.readData(int(count) * scstore.BlockSize)
		}
	default:
		c.appendData(change.Data, encoder)
	}
}

// appendData appends a length and some blocks. A length below that of the blocks says that they are compressed.
func (c *codec) appendData(data []byte, encoder *runs.Encoder) {
	if encoder != nil {
		if form, packed := encoder.Encode(data, nil); form == runs.LZ4 {
			data = packed
		}
	}
	c.b = append(binary.AppendUvarint(c.b, uint64(len(data))), data...)
}

// readData returns blocks of a size. Unless they were compressed, they share the memory of the message.
func (c *codec) readData(size int) []byte {
	var length uint64
	c.uvarint(&length)
	if c.require(length <= uint64(min(size, len(c.b)))); c.failed {
		return nil
	}
	payload := c.b[:length]
	if c.b = c.b[length:]; len(payload) == size {
		return payload
	}
	data := make([]byte, size)
	c.require(runs.Decode(runs.LZ4, payload, nil, data) == nil)
	return data
}

// AppendTo appends the message with its length. encoder may be nil. Precondition: the message is within the limits.
func (m Append) AppendTo(b []byte, encoder *runs.Encoder) []byte {
	return appendFrame(b, magicAppend, func(c *codec) { m.wire(c, encoder) })
}

// ParseAppend parses APPEND without its length. Errors: ErrVersion, ErrCorrupt.
func ParseAppend(b []byte) (m Append, err error) {
	if err := parseMessage(magicAppend, b, func(c *codec) { m.wire(c, nil) }); err != nil {
		return Append{}, err
	}
	return m, nil
}

// Appended carries a protocol.AnswerAppend. Its error is one of appendErrors.
type Appended protocol.AnswerAppend

// appendErrors has the errors of APPENDED by their numbers on the wire. The last one stands for all others.
var appendErrors = []error{nil, protocol.ErrLost, protocol.ErrDiverged, scstore.ErrFenced, scstore.ErrNoSpace, scstore.ErrBusy}

func (m *Appended) wire(c *codec) {
	code := uint64(len(appendErrors) - 1)
	if i := slices.IndexFunc(appendErrors, func(err error) bool { return errors.Is(m.Err, err) }); i >= 0 {
		code = uint64(i)
	}
	c.uvarint(&code)
	if c.require(code < uint64(len(appendErrors))); c.reading && !c.failed {
		m.Err = appendErrors[code]
	}
	number(c, &m.Boot)
	number(c, &m.Taken)
	c.position(&m.Has)
	c.flag(&m.Sync)
}

// AppendTo appends the message with its length.
func (m Appended) AppendTo(b []byte) []byte { return appendFrame(b, magicAppended, m.wire) }

// ParseAppended parses APPENDED without its length. Errors: ErrVersion, ErrCorrupt.
func ParseAppended(b []byte) (m Appended, err error) {
	if err := parseMessage(magicAppended, b, m.wire); err != nil {
		return Appended{}, err
	}
	return m, nil
}

const lengthBytes = 4

func appendFrame(b []byte, magic string, wire func(*codec)) []byte {
	start := len(b)
	b = appendMessage(append(b, 0, 0, 0, 0), magic, wire)
	binary.BigEndian.PutUint32(b[start:], uint32(len(b)-start-lengthBytes))
	return b
}

// Frames reads the messages of a lane. It is not safe for concurrent use.
type Frames struct {
	r     *bufio.Reader
	frame []byte
}

// NewFrames returns a reader of the messages in a stream.
func NewFrames(r io.Reader) *Frames { return &Frames{r: bufio.NewReaderSize(r, 32<<10)} }

// Next returns the next message, which is valid until the next call. Errors: io.EOF between two messages; ErrCorrupt; those of the stream.
func (f *Frames) Next() ([]byte, error) {
	head, err := f.r.Peek(lengthBytes)
	if err != nil {
		return nil, err
	}
	length := binary.BigEndian.Uint32(head)
	if length > maxFrameBytes {
		return nil, fmt.Errorf("a message of %d bytes, more than %d: %w", length, maxFrameBytes, scstore.ErrCorrupt)
	}
	f.frame = slices.Grow(f.frame[:0], lengthBytes+int(length))[:lengthBytes+length]
	if _, err := io.ReadFull(f.r, f.frame); err != nil {
		return nil, err
	}
	return f.frame[lengthBytes:], nil
}

// Ready reports whether the next message has arrived completely.
func (f *Frames) Ready() bool {
	if f.r.Buffered() < lengthBytes {
		return false
	}
	head, _ := f.r.Peek(lengthBytes) // These bytes are in the buffer.
	return int64(f.r.Buffered()) >= lengthBytes+int64(binary.BigEndian.Uint32(head))
}
