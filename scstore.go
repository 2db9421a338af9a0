package scstore

import (
	"encoding/binary"
	"encoding/hex"
	"fmt"
)

// BlockSize is the unit of address and freshness, in bytes.
const BlockSize = 4096

// MaxVolumeBytes is the largest volume, in bytes (64 TiB). Its block numbers fit into the
// 40 bits that the extent map has for them.
const MaxVolumeBytes = 64 << 40

// BlockIndex is the number of a block within its volume, counted from 0.
type BlockIndex uint64

// Offset returns the byte offset of the block within its volume.
func (b BlockIndex) Offset() int64 { return int64(b) * BlockSize }

// Extent is the run of blocks [First, First+Count).
type Extent struct {
	First BlockIndex
	Count uint64 // blocks
}

// End returns the first block after the extent.
func (e Extent) End() BlockIndex { return e.First + BlockIndex(e.Count) }

// Clamp returns the part of e within limit; its Count is 0 if they do not overlap.
func (e Extent) Clamp(limit Extent) Extent {
	first, end := max(e.First, limit.First), min(e.End(), limit.End())
	if end <= first {
		return Extent{First: first}
	}
	return Extent{First: first, Count: uint64(end - first)}
}

// CountBlocks returns how many blocks the extents have.
func CountBlocks(list []Extent) (n uint64) {
	for _, e := range list {
		n += e.Count
	}
	return n
}

// VolumeID identifies a volume, an image, a branch, or any file that can be addressed as a
// volume. It is the 128-bit inode id in the namespace, random and never reused. Data is
// stored under ids, never under names.
type VolumeID [16]byte

// String returns the id as 32 hexadecimal digits.
func (v VolumeID) String() string { return hex.EncodeToString(v[:]) }

// IsZero reports whether the id is the zero value, which identifies nothing.
func (v VolumeID) IsZero() bool { return v == VolumeID{} }

// MarshalText encodes the id as String does, for JSON.
func (v VolumeID) MarshalText() ([]byte, error) { return []byte(v.String()), nil }

// UnmarshalText decodes the text of MarshalText. Errors: ErrInvalid.
func (v *VolumeID) UnmarshalText(text []byte) error {
	if len(text) != hex.EncodedLen(len(v)) {
		return fmt.Errorf("volume id %q: want %d hexadecimal digits: %w", text, hex.EncodedLen(len(v)), ErrInvalid)
	}
	if _, err := hex.Decode(v[:], text); err != nil {
		return fmt.Errorf("volume id %q: %w", text, ErrInvalid)
	}
	return nil
}

// Fence is a number that grows with each grant of the right to write a volume. A writer
// with a lower fence than the current one is refused for ever.
type Fence uint64

// Epoch numbers the atomic batches of a volume's writes within one fence.
type Epoch uint64

// Position identifies a volume's content. An epoch alone does not: an owner that was fenced
// out and its successor may both write an epoch 21.
type Position struct {
	Fence Fence `json:"fence"`
	Epoch Epoch `json:"epoch"`
}

// String returns "fence.epoch".
func (p Position) String() string { return fmt.Sprintf("%d.%d", p.Fence, p.Epoch) }

// Compare orders positions of one history: by fence, then by epoch.
func (p Position) Compare(q Position) int {
	switch {
	case p.Fence < q.Fence, p.Fence == q.Fence && p.Epoch < q.Epoch:
		return -1
	case p == q:
		return 0
	}
	return 1
}

// Digest is a SHA-256 digest of content. Each kind of content is hashed in a domain of its
// own (fs/volume, digest tree).
type Digest [32]byte

// String returns the digest as 64 hexadecimal digits.
func (d Digest) String() string { return hex.EncodeToString(d[:]) }

// MarshalText encodes the digest as String does, for JSON.
func (d Digest) MarshalText() ([]byte, error) { return []byte(d.String()), nil }

// UnmarshalText decodes the text of MarshalText. Errors: ErrInvalid.
func (d *Digest) UnmarshalText(text []byte) error {
	if len(text) != hex.EncodedLen(len(d)) {
		return fmt.Errorf("digest %q: want %d hexadecimal digits: %w", text, hex.EncodedLen(len(d)), ErrInvalid)
	}
	if _, err := hex.Decode(d[:], text); err != nil {
		return fmt.Errorf("digest %q: %w", text, ErrInvalid)
	}
	return nil
}

// Range is a run of bytes of a volume whose blocks share one allocation state.
type Range struct {
	Offset int64 // bytes from the start of the volume
	Length int64 // bytes
	State  RangeState
}

// RangeState says whether a range has stored bytes.
type RangeState uint8

// The states of a range.
const (
	RangeData RangeState = iota // stored bytes, possibly zeros
	RangeHole                   // no stored bytes; reads as zeros
)

// PieceState is the state of a run of blocks in a table of the local store.
type PieceState uint8

// The states of a piece.
const (
	PieceData   PieceState = iota // stored locally
	PieceHole                     // zeros
	PieceAbsent                   // never written here: reads show the base, or zeros
	PieceRemote                   // written, but the content is at another host
)

// Piece is a run of blocks in one state.
type Piece struct {
	Extent
	State PieceState
}

// Tag identifies a mark: a moment of a volume's write order that the local store keeps
// readable until the tag is removed, across restarts. The store does not interpret tags.
// The zero Tag is no mark.
type Tag struct {
	Kind TagKind
	ID   [16]byte // opaque: a position, a snapshot's id, a jump's
}

// TagKind separates the tags of different users of marks.
type TagKind uint8

// The kinds of tags. Numbers are stored and never reused; 0 is no tag.
const (
	TagSealed   TagKind = 1 // a sealed epoch; its ID is a position
	TagSnapshot TagKind = 2 // a snapshot's position
	TagServed   TagKind = 3 // the position at which a replica serves
	TagJump     TagKind = 4 // the position on which a jump is based
	TagPeer     TagKind = 5 // the position of another host's replica
	// TagUnfinished marks a table from before its first block until it gets its name. It
	// distinguishes an interrupted import from data that lost its name.
	TagUnfinished TagKind = 6
	TagTail       TagKind = 7 // the writes that a replica has after its newest position
)

// PositionTag returns the tag of a position.
func PositionTag(kind TagKind, p Position) Tag {
	t := Tag{Kind: kind}
	binary.BigEndian.PutUint64(t.ID[:], uint64(p.Fence))
	binary.BigEndian.PutUint64(t.ID[8:], uint64(p.Epoch))
	return t
}

// Position returns the position of a tag made by PositionTag.
func (t Tag) Position() Position {
	return Position{Fence: Fence(binary.BigEndian.Uint64(t.ID[:])), Epoch: Epoch(binary.BigEndian.Uint64(t.ID[8:]))}
}

// IsZero reports whether the tag is the zero value, which is no mark.
func (t Tag) IsZero() bool { return t == Tag{} }

// String returns the kind and the id in hexadecimal digits.
func (t Tag) String() string { return fmt.Sprintf("%d:%x", t.Kind, t.ID[:]) }
