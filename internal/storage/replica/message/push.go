package message

import (
	"scstore"
	runs "scstore/propagate/codec"
)

const (
	magicPush   = "SCMS"
	magicPushed = "SCMT"
)

// Limits of one PUSH, which fits into one request.
const (
	MaxPushBytes = 3 << 20 // of data, before they are compressed
	MaxPushRuns  = 4096
)

// Push has the changes between two positions of a volume, for a copy that shows the first one. Since wire version 6
// the two may be equal: see Ends.
type Push struct {
	Volume    scstore.VolumeID
	Fence     scstore.Fence // of the sender
	SizeBytes int64
	From, To  scstore.Position
	Runs      []Run // ascending
}

// Ends reports whether the message only says that the changes after From will not be pushed, and have to be fetched.
func (m *Push) Ends() bool { return m.From == m.To }

// Run is a part of a Push. One of zeros may be of any length, others have at most codec.MaxRunBlocks.
type Run struct {
	scstore.Extent
	Codec runs.Codec // Raw, LZ4 or Hole
	Data  []byte     // shares the memory of the parsed message
}

// Pushed answers a Push.
type Pushed struct {
	Has scstore.Position // the newest complete position, on stable storage
}

func (m *Push) wire(c *codec) {
	c.volume(&m.Volume)
	number(c, &m.Fence)
	c.size(&m.SizeBytes)
	c.position(&m.From)
	c.position(&m.To)
	c.require(m.From.Epoch > 0 && m.To.Compare(m.From) >= 0 && m.To.Fence <= m.Fence)
	if n := c.count(len(m.Runs), 0, MaxPushRuns); c.reading && n > 0 {
		m.Runs = make([]Run, n)
	}
	c.require(!m.Ends() || len(m.Runs) == 0)
	end, blocks, data := uint64(0), uint64(m.SizeBytes)/scstore.BlockSize, uint64(0)
	for i := range m.Runs {
		r := &m.Runs[i]
		gap, form, length := uint64(r.First)-end, uint64(r.Codec), uint64(len(r.Data))
		for _, field := range []*uint64{&gap, &r.Count, &form, &length} {
			c.uvarint(field)
		}
		c.require(r.Count > 0 && gap <= blocks && r.Count <= blocks && end+gap+r.Count <= blocks)
		if form == uint64(runs.Hole) {
			c.require(length == 0)
		} else {
			data += r.Count * scstore.BlockSize
			c.require((form == uint64(runs.Raw) || form == uint64(runs.LZ4)) && r.Count <= runs.MaxRunBlocks && data <= MaxPushBytes)
		}
		if c.require(length <= uint64(len(c.b))); c.failed {
			return
		}
		if !c.reading {
			c.b = append(c.b, r.Data...)
		} else if r.First, r.Codec = scstore.BlockIndex(end+gap), runs.Codec(form); length > 0 {
			r.Data, c.b = c.b[:length], c.b[length:]
		}
		end = uint64(r.End())
	}
}

// AppendTo appends the message.
func (m Push) AppendTo(b []byte) []byte { return appendMessage(b, magicPush, m.wire) }

// ParsePush parses PUSH. Errors: ErrVersion, ErrCorrupt.
func ParsePush(b []byte) (m Push, err error) {
	if err := parseMessage(magicPush, b, m.wire); err != nil {
		return Push{}, err
	}
	return m, nil
}

func (m *Pushed) wire(c *codec) { c.position(&m.Has) }

// AppendTo appends the message.
func (m Pushed) AppendTo(b []byte) []byte { return appendMessage(b, magicPushed, m.wire) }

// ParsePushed parses PUSHED. Errors: ErrVersion, ErrCorrupt.
func ParsePushed(b []byte) (m Pushed, err error) {
	if err := parseMessage(magicPushed, b, m.wire); err != nil {
		return Pushed{}, err
	}
	return m, nil
}
