package message

import "scstore"

const (
	magicDigestAsk = "SCMD"
	magicDigest    = "SCME"
)

// DigestAsk asks a host to read a part of a volume, for a comparison.
type DigestAsk struct {
	Volume scstore.VolumeID
	At     scstore.Position
	Window scstore.Extent
}

// Digest answers a DigestAsk with the root over the spans of the window.
type Digest struct{ Digest scstore.Digest }

func (m *DigestAsk) wire(c *codec) {
	c.volume(&m.Volume)
	c.position(&m.At)
	number(c, &m.Window.First)
	number(c, &m.Window.Count)
	c.require(m.Window.First <= maxVolumeBlocks && m.Window.Count <= maxVolumeBlocks)
}

// AppendTo appends the message.
func (m DigestAsk) AppendTo(b []byte) []byte { return appendMessage(b, magicDigestAsk, m.wire) }

// ParseDigestAsk parses DIGEST?. Errors: ErrVersion, ErrCorrupt.
func ParseDigestAsk(b []byte) (m DigestAsk, err error) {
	if err := parseMessage(magicDigestAsk, b, m.wire); err != nil {
		return DigestAsk{}, err
	}
	return m, nil
}

func (m *Digest) wire(c *codec) { c.fixed(m.Digest[:]) }

// AppendTo appends the message.
func (m Digest) AppendTo(b []byte) []byte { return appendMessage(b, magicDigest, m.wire) }

// ParseDigest parses DIGEST. Errors: ErrVersion, ErrCorrupt.
func ParseDigest(b []byte) (m Digest, err error) {
	if err := parseMessage(magicDigest, b, m.wire); err != nil {
		return Digest{}, err
	}
	return m, nil
}
