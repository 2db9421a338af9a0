package wire

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"

	"scstore"
	"scstore/propagate/codec"
)

// Limits.
const (
	// MaxBodyBytes is the longest body of a frame.
	MaxBodyBytes = 128 << 10
	// MaxExtents bounds the extents of one frame. Two uvarints of up to 6 bytes each stay
	// within MaxBodyBytes.
	MaxExtents = 8 << 10
	// MaxWindowBlocks is the largest window of a manifest request: the largest volume.
	MaxWindowBlocks = maxBlocks
	// MaxManifestSpans bounds the digests of one manifest, and so its memory: those of
	// 64 GiB of data.
	MaxManifestSpans = 64 << 10
	// MaxManifestExtents bounds the extents of one manifest. A sender with more merges
	// neighbours, which then include unchanged blocks.
	MaxManifestExtents = 1 << 20
	// MaxSpans bounds the digests of one frame.
	MaxSpans = 2 << 10
	// MaxRefusalBytes is the longest text of a refusal.
	MaxRefusalBytes = 1 << 10

	headerBytes = 4
)

// Kind is the type of a frame. The numbers are on the wire: never renumber.
type Kind uint8

// The kinds of frames.
const (
	KindManifestRequest Kind = 1
	KindManifest        Kind = 2
	KindExtents         Kind = 3
	KindSpans           Kind = 4
	KindBlocksRequest   Kind = 5
	KindRun             Kind = 6
	KindAbsent          Kind = 7
	KindEnd             Kind = 8
	KindRefusal         Kind = 9
	KindZeros           Kind = 10
	KindSumsRequest     Kind = 11
	KindSums            Kind = 12
)

// beginFrame appends a frame's header and returns its offset. endFrame fills in the length.
func beginFrame(b []byte, k Kind) (_ []byte, at int) {
	return append(b, byte(k), 0, 0, 0), len(b)
}

func endFrame(b []byte, at int) []byte {
	n := len(b) - at - headerBytes
	b[at+1], b[at+2], b[at+3] = byte(n>>16), byte(n>>8), byte(n)
	return b
}

// ReadFrame reads one frame. It uses buf for the body, reallocates it if necessary, and
// returns it as body, which is valid until the next call with it.
//
// Errors: io.EOF at the end between two frames; ErrCorrupt for an end within one, or an
// invalid length; those of r.
func ReadFrame(r io.Reader, buf []byte) (k Kind, body []byte, err error) {
	var h [headerBytes]byte
	if _, err := io.ReadFull(r, h[:]); err != nil {
		if errors.Is(err, io.ErrUnexpectedEOF) {
			err = scstore.ErrCorrupt
		}
		return 0, buf, fmt.Errorf("read frame: %w", err)
	}
	n := int(h[1])<<16 | int(h[2])<<8 | int(h[3])
	if n > MaxBodyBytes {
		return 0, buf, fmt.Errorf("read frame: body of %d bytes, at most %d: %w", n, MaxBodyBytes, scstore.ErrCorrupt)
	}
	if cap(buf) < n {
		buf = make([]byte, n)
	}
	buf = buf[:n]
	if _, err := io.ReadFull(r, buf); err != nil {
		if errors.Is(err, io.ErrUnexpectedEOF) || errors.Is(err, io.EOF) {
			err = scstore.ErrCorrupt
		}
		return 0, buf, fmt.Errorf("read frame: %w", err)
	}
	return Kind(h[0]), buf, nil
}

// body decodes fields from the front of a frame's body.
type body struct {
	b      []byte
	failed bool
}

func (r *body) take(n int) []byte {
	if r.failed || n > len(r.b) {
		r.failed = true
		return nil
	}
	field := r.b[:n:n]
	r.b = r.b[n:]
	return field
}

func (r *body) uint8() uint8 {
	if f := r.take(1); f != nil {
		return f[0]
	}
	return 0
}

func (r *body) uint32() uint32 {
	if f := r.take(4); f != nil {
		return binary.BigEndian.Uint32(f)
	}
	return 0
}

func (r *body) uint64() uint64 {
	if f := r.take(8); f != nil {
		return binary.BigEndian.Uint64(f)
	}
	return 0
}

// uvarint reads an uvarint in its shortest form.
func (r *body) uvarint() uint64 {
	v, n := binary.Uvarint(r.b)
	if n <= 0 || n > 1 && r.b[n-1] == 0 {
		r.failed = true
		return 0
	}
	r.b = r.b[n:]
	return v
}

func (r *body) volume() (id scstore.VolumeID) {
	copy(id[:], r.take(len(id)))
	return id
}

func (r *body) position() scstore.Position {
	return scstore.Position{Fence: scstore.Fence(r.uint64()), Epoch: scstore.Epoch(r.uint64())}
}

func (r *body) extent() scstore.Extent {
	return scstore.Extent{First: scstore.BlockIndex(r.uint64()), Count: r.uint64()}
}

func (r *body) digest() (d scstore.Digest) {
	copy(d[:], r.take(len(d)))
	return d
}

// end returns an error unless a body of kind k was decoded completely.
func (r *body) end(k Kind) error {
	switch {
	case r.failed:
		return fmt.Errorf("parse frame of kind %d: too short or malformed: %w", k, scstore.ErrCorrupt)
	case len(r.b) > 0:
		return fmt.Errorf("parse frame of kind %d: %d bytes too many: %w", k, len(r.b), scstore.ErrCorrupt)
	}
	return nil
}

func appendPosition(b []byte, p scstore.Position) []byte {
	return binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(b, uint64(p.Fence)), uint64(p.Epoch))
}

func appendExtent(b []byte, e scstore.Extent) []byte {
	return binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(b, uint64(e.First)), e.Count)
}

// maxBlocks is the size of the largest volume in blocks.
const maxBlocks = scstore.MaxVolumeBytes / scstore.BlockSize

// appendExtents appends extents that are in ascending order. It joins those that touch, because the format has only one
// way to say each set of blocks.
func appendExtents(b []byte, extents []scstore.Extent) []byte {
	at := scstore.BlockIndex(0)
	for i := 0; i < len(extents); {
		e := extents[i]
		for i++; i < len(extents) && extents[i].First == e.End(); i++ {
			e.Count += extents[i].Count
		}
		b = binary.AppendUvarint(b, uint64(e.First-at))
		b = binary.AppendUvarint(b, e.Count)
		at = e.End()
	}
	return b
}

// extents reads extents up to the end of the body.
func (r *body) extents() []scstore.Extent {
	var out []scstore.Extent
	at := uint64(0)
	for len(r.b) > 0 && !r.failed {
		gap, count := r.uvarint(), r.uvarint()
		switch {
		case len(out) == MaxExtents, count == 0, gap == 0 && len(out) > 0,
			gap > maxBlocks, count > maxBlocks, at+gap+count > maxBlocks:
			r.failed = true
			return nil
		}
		out = append(out, scstore.Extent{First: scstore.BlockIndex(at + gap), Count: count})
		at += gap + count
	}
	return out
}

// validWindow reports whether e is a valid window.
func validWindow(e scstore.Extent) bool {
	return e.Count >= 1 && e.Count <= MaxWindowBlocks && uint64(e.First) <= maxBlocks-e.Count
}

// validRun reports whether such a run is valid.
func validRun(first scstore.BlockIndex, blocks int) bool {
	return blocks >= 1 && blocks <= codec.MaxRunBlocks && uint64(first) <= maxBlocks-uint64(blocks)
}
