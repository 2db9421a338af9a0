// Package message has the messages of hand-offs and promotes between hosts, version 1. Each is a
// request or its answer. Integers are big-endian, bytes marked 0 are zero and are checked, a
// position is 8 of fence and 8 of epoch. Every message begins with
//
//	0  4  magic
//	4  1  version, 1
//	5  3  0
//
//	PREPARE "SCMP"  16 hand-off, 8 group, 2 volumes, each: 16 id, 8 size, 8 fence of the
//	                source, position whose map the target is to have
//	READY   "SCMY"  16 hand-off, 2 volumes, each: 16 id, position whose map it has
//	RELEASE "SCML"  16 hand-off, 8 group, 2 volumes, each: 16 id, 8 size, 8 fence of the
//	                source, position of the parent, of the end, 32 digest of its manifest,
//	                position that READY named, 4 extents, each: uvarint blocks since the end
//	                of the one before, uvarint length
//	HOLDS?  "SCMH"  16 volume, 8 group, 8 fence to be refused, 0 for none
//	HOLDS   "SCMI"  2 positions, rising, complete there; then the position of a map after
//	                the last of them, with 8 blocks and 8 extents of changes; zeros without one
//	ALIVE?  "SCMA"  16 volume
//	ALIVE   "SCMB"  1 flags (1: owns), 8 fence, position of the head, 8 missing bytes, 8 open
//	                bytes
//	NEWEST? "SCMN"  16 volume
//	NEWEST  "SCMO"  position
//	KEEP    "SCMK"  16 volume, position
//	PUSH    "SCMS"  16 volume, 8 fence of the sender, 8 size, position from which, position to which,
//	                2 runs, each: uvarint blocks since the end of the one before, uvarint blocks,
//	                uvarint codec, uvarint length, the encoded run
//	PUSHED  "SCMT"  position
//	DIGEST? "SCMD"  16 volume, position, 8 first block, 8 blocks
//	DIGEST  "SCME"  32 digest
//	NOTICE  "SCMW"  8 step, 16 hand-off, 8 group, 2 volumes, each: 16 id
//	FORWARD "SCMF"  16 volume, 1 flags (1: flush), 8 offset, 8 length
//
// Volumes rise by id; extents ascend, do not touch and lie within the volume; uvarints
// are in their shortest form. So each value has exactly one encoding.
package message

import (
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/storage/replica/core"
)

const (
	version = 1

	magicPrepare  = "SCMP"
	magicReady    = "SCMY"
	magicRelease  = "SCML"
	magicHoldsAsk = "SCMH"
	magicHolds    = "SCMI"
	magicAliveAsk = "SCMA"
	magicAlive    = "SCMB"

	magicKeep      = "SCMK"
	magicNewestAsk = "SCMN"
	magicNewest    = "SCMO"
)

const (
	// MaxReleaseExtents limits the extents of one RELEASE, for all volumes together, so that
	// it fits into one request. An extent has at most 10 bytes. If there are more, Coarsen
	// merges neighbours.
	MaxReleaseExtents = 256 << 10
	// MaxHeldPositions limits the positions of one HOLDS. The history has no more, so none is
	// left out.
	MaxHeldPositions = meta.MaxPoints
)

// maxVolumeBlocks is how many blocks the largest volume has.
const maxVolumeBlocks = scstore.MaxVolumeBytes / scstore.BlockSize

// Prepare is PREPARE.
type Prepare struct {
	ID      meta.HandOffID
	Group   meta.GroupID
	Volumes []PreparedVolume // rising
}

// PreparedVolume is a volume of a PREPARE.
type PreparedVolume struct {
	ID        scstore.VolumeID
	SizeBytes int64
	Fence     scstore.Fence
	At        scstore.Position
}

// Ready is READY.
type Ready struct {
	ID      meta.HandOffID
	Volumes []ReadyVolume // rising
}

// ReadyVolume is a volume of a READY.
type ReadyVolume struct {
	ID scstore.VolumeID
	At scstore.Position
}

// Release is RELEASE.
type Release struct {
	ID      meta.HandOffID
	Group   meta.GroupID
	Volumes []ReleaseVolume // rising
}

// ReleaseVolume is a volume of a RELEASE.
type ReleaseVolume struct {
	ID        scstore.VolumeID
	SizeBytes int64
	Fence     scstore.Fence // of the source
	Final     core.Point
	From      scstore.Position // that READY named
	Changed   []scstore.Extent // between From and Final
}

// HoldsAsk asks a host for its positions of a volume. The host replies once it refuses data under
// the fence.
type HoldsAsk struct {
	Volume scstore.VolumeID
	Group  meta.GroupID
	Fence  scstore.Fence // 0: it need not refuse anything
}

// Holds is the answer.
type Holds struct {
	Complete []scstore.Position // rising
	Tail     scstore.Position   // the base of a tail that a successor can adopt; zero is left out, for hosts below meta.LevelStreams
	Mapped   scstore.Position   // whose map is there beyond the last of them; zero for none
	Blocks   uint64             // that change between the two
	Extents  uint64             // that they make
}

// AliveAsk asks whether a host owns a volume.
type AliveAsk struct{ Volume scstore.VolumeID }

// Alive is the answer.
type Alive struct {
	Owns         bool
	Fence        scstore.Fence
	Head         scstore.Position // the last one sealed there
	MissingBytes int64            // that it has yet to fetch
	OpenBytes    int64            // written after Head
	// ServedFor is the time since it began to serve under this fence. 0 is left out, for hosts below quicnet.WireMoves.
	ServedFor time.Duration
}

// NewestAsk asks a volume's owner for a committed position with all writes that it has acknowledged.
type NewestAsk struct{ Volume scstore.VolumeID }

// Newest is the answer.
type Newest struct{ At scstore.Position }

// Keep asks a host to keep a position for a while longer, because the sender still reads it. The answer is empty.
type Keep struct {
	Volume scstore.VolumeID
	At     scstore.Position
}

// wire walks the message's fields.
func (m *Prepare) wire(c *codec) {
	c.handOff(&m.ID)
	number(c, &m.Group)
	volumes(c, &m.Volumes, func(v *PreparedVolume) scstore.VolumeID {
		c.volume(&v.ID)
		c.size(&v.SizeBytes)
		number(c, &v.Fence)
		c.position(&v.At)
		return v.ID
	})
}

func (m *Ready) wire(c *codec) {
	c.handOff(&m.ID)
	volumes(c, &m.Volumes, func(v *ReadyVolume) scstore.VolumeID {
		c.volume(&v.ID)
		c.position(&v.At)
		return v.ID
	})
}

func (m *Release) wire(c *codec) {
	c.handOff(&m.ID)
	number(c, &m.Group)
	total := 0
	volumes(c, &m.Volumes, func(v *ReleaseVolume) scstore.VolumeID {
		c.volume(&v.ID)
		c.size(&v.SizeBytes)
		number(c, &v.Fence)
		c.position(&v.Final.Parent)
		c.position(&v.Final.Position)
		c.fixed(v.Final.Digest[:])
		c.position(&v.From)
		c.extents(&v.Changed, uint64(v.SizeBytes)/scstore.BlockSize)
		total += len(v.Changed)
		c.require(total <= MaxReleaseExtents)
		return v.ID
	})
}

func (m *HoldsAsk) wire(c *codec) {
	c.volume(&m.Volume)
	number(c, &m.Group)
	number(c, &m.Fence)
}

func (m *Holds) wire(c *codec) {
	c.positions(&m.Complete, MaxHeldPositions)
	c.position(&m.Mapped)
	number(c, &m.Blocks)
	number(c, &m.Extents)
	c.require(m.Blocks <= maxVolumeBlocks && m.Extents <= m.Blocks && (m.Mapped != scstore.Position{} || m.Blocks == 0))
	if m.Tail != (scstore.Position{}) || c.reading && len(c.b) > 0 {
		c.position(&m.Tail)
		c.require(m.Tail != scstore.Position{})
	}
}

func (m *AliveAsk) wire(c *codec) { c.volume(&m.Volume) }

func (m *Alive) wire(c *codec) {
	c.flag(&m.Owns)
	number(c, &m.Fence)
	c.position(&m.Head)
	c.bytes(&m.MissingBytes)
	c.bytes(&m.OpenBytes)
	if m.ServedFor > 0 || c.reading && len(c.b) > 0 {
		number(c, &m.ServedFor)
		c.require(m.ServedFor > 0)
	}
}

func (m *NewestAsk) wire(c *codec) { c.volume(&m.Volume) }

func (m *Newest) wire(c *codec) { c.position(&m.At) }

func (m *Keep) wire(c *codec) {
	c.volume(&m.Volume)
	c.position(&m.At)
}

// AppendTo appends the message.
func (m Prepare) AppendTo(b []byte) []byte { return appendMessage(b, magicPrepare, m.wire) }

// AppendTo appends the message.
func (m Ready) AppendTo(b []byte) []byte { return appendMessage(b, magicReady, m.wire) }

// AppendTo appends the message. Precondition: at most MaxReleaseExtents in all.
func (m Release) AppendTo(b []byte) []byte { return appendMessage(b, magicRelease, m.wire) }

// AppendTo appends the message.
func (m HoldsAsk) AppendTo(b []byte) []byte { return appendMessage(b, magicHoldsAsk, m.wire) }

// AppendTo appends the message. Precondition: at most MaxHeldPositions.
func (m Holds) AppendTo(b []byte) []byte { return appendMessage(b, magicHolds, m.wire) }

// AppendTo appends the message.
func (m AliveAsk) AppendTo(b []byte) []byte { return appendMessage(b, magicAliveAsk, m.wire) }

// AppendTo appends the message.
func (m Alive) AppendTo(b []byte) []byte { return appendMessage(b, magicAlive, m.wire) }

// AppendTo appends the message.
func (m NewestAsk) AppendTo(b []byte) []byte { return appendMessage(b, magicNewestAsk, m.wire) }

// AppendTo appends the message.
func (m Keep) AppendTo(b []byte) []byte { return appendMessage(b, magicKeep, m.wire) }

// AppendTo appends the message.
func (m Newest) AppendTo(b []byte) []byte { return appendMessage(b, magicNewest, m.wire) }

// ParsePrepare reads a PREPARE. Errors: ErrVersion, ErrCorrupt.
func ParsePrepare(b []byte) (m Prepare, err error) {
	err = parseMessage(magicPrepare, b, m.wire)
	return m, err
}

// ParseReady reads a READY. Errors: ErrVersion, ErrCorrupt.
func ParseReady(b []byte) (m Ready, err error) {
	err = parseMessage(magicReady, b, m.wire)
	return m, err
}

// ParseRelease reads a RELEASE. Errors: ErrVersion, ErrCorrupt.
func ParseRelease(b []byte) (m Release, err error) {
	err = parseMessage(magicRelease, b, m.wire)
	return m, err
}

// ParseHoldsAsk reads a HOLDS?. Errors: ErrVersion, ErrCorrupt.
func ParseHoldsAsk(b []byte) (m HoldsAsk, err error) {
	err = parseMessage(magicHoldsAsk, b, m.wire)
	return m, err
}

// ParseHolds reads a HOLDS. Errors: ErrVersion, ErrCorrupt.
func ParseHolds(b []byte) (m Holds, err error) {
	err = parseMessage(magicHolds, b, m.wire)
	return m, err
}

// ParseAliveAsk reads an ALIVE?. Errors: ErrVersion, ErrCorrupt.
func ParseAliveAsk(b []byte) (m AliveAsk, err error) {
	err = parseMessage(magicAliveAsk, b, m.wire)
	return m, err
}

// ParseAlive reads an ALIVE. Errors: ErrVersion, ErrCorrupt.
func ParseAlive(b []byte) (m Alive, err error) {
	err = parseMessage(magicAlive, b, m.wire)
	return m, err
}

// ParseKeep reads a KEEP. Errors: ErrVersion, ErrCorrupt.
func ParseKeep(b []byte) (m Keep, err error) {
	err = parseMessage(magicKeep, b, m.wire)
	return m, err
}

// ParseNewestAsk reads a NEWEST?. Errors: ErrVersion, ErrCorrupt.
func ParseNewestAsk(b []byte) (m NewestAsk, err error) {
	err = parseMessage(magicNewestAsk, b, m.wire)
	return m, err
}

// ParseNewest reads a NEWEST. Errors: ErrVersion, ErrCorrupt.
func ParseNewest(b []byte) (m Newest, err error) {
	err = parseMessage(magicNewest, b, m.wire)
	return m, err
}

// Coarsen reduces extents to at most limit. It merges neighbours, together with the blocks between
// them. blocks is the size of the volume.
func Coarsen(extents []scstore.Extent, blocks uint64, limit int) []scstore.Extent {
	for grain := uint64(2); len(extents) > limit; grain *= 2 {
		var out []scstore.Extent
		for _, e := range extents {
			first := uint64(e.First) / grain * grain
			end := min((uint64(e.End())+grain-1)/grain*grain, blocks)
			if n := len(out); n > 0 && uint64(out[n-1].End()) >= first {
				out[n-1].Count = max(uint64(out[n-1].End()), end) - uint64(out[n-1].First)
				continue
			}
			out = append(out, scstore.Extent{First: scstore.BlockIndex(first), Count: end - first})
		}
		extents = out
	}
	return extents
}
