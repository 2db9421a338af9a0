package message

import (
	"scstore"
	"scstore/consensus/meta"
)

const (
	magicNotice  = "SCMW"
	magicForward = "SCMF"
)

// MaxForwardBytes limits one forwarded read.
const MaxForwardBytes = 2 << 20

// Step says what a Notice asks of the destination.
type Step uint64

// The steps of an announced move, in order.
const (
	StepCheck  Step = 1 // refuse the volumes if there is no space for them; the intent is not in the log yet
	StepExpect Step = 2 // answer when the intent is applied, so that the exports are writable
	StepTake   Step = 3 // begin the hand-off, because the owner's last writer has left
)

// Notice is a request of an owner to the destination of an announced move. The answer is empty.
type Notice struct {
	Step    Step
	ID      meta.HandOffID
	Group   meta.GroupID
	Volumes []scstore.VolumeID // rising
}

// Forward is a client's request that the destination of an announced move passes to the owner. The answer has only the
// bytes that were read.
type Forward struct {
	Volume         scstore.VolumeID
	Flush          bool
	Offset, Length int64 // of a read
}

func (m *Notice) wire(c *codec) {
	number(c, &m.Step)
	c.require(m.Step >= StepCheck && m.Step <= StepTake)
	c.handOff(&m.ID)
	number(c, &m.Group)
	volumes(c, &m.Volumes, func(id *scstore.VolumeID) scstore.VolumeID {
		c.volume(id)
		return *id
	})
}

func (m *Forward) wire(c *codec) {
	c.volume(&m.Volume)
	c.flag(&m.Flush)
	c.bytes(&m.Offset)
	c.bytes(&m.Length)
	c.require(m.Offset <= scstore.MaxVolumeBytes && m.Length <= MaxForwardBytes && (!m.Flush || m.Offset == 0 && m.Length == 0))
}

// AppendTo appends the message.
func (m Notice) AppendTo(b []byte) []byte { return appendMessage(b, magicNotice, m.wire) }

// AppendTo appends the message.
func (m Forward) AppendTo(b []byte) []byte { return appendMessage(b, magicForward, m.wire) }

// ParseNotice parses a NOTICE. Errors: ErrVersion, ErrCorrupt.
func ParseNotice(b []byte) (m Notice, err error) {
	err = parseMessage(magicNotice, b, m.wire)
	return m, err
}

// ParseForward parses a FORWARD. Errors: ErrVersion, ErrCorrupt.
func ParseForward(b []byte) (m Forward, err error) {
	err = parseMessage(magicForward, b, m.wire)
	return m, err
}
