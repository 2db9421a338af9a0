package wire

import (
	"crypto/sha256"
	"encoding/binary"
	"fmt"

	"scstore"
)

const (
	// MaxSums bounds the blocks of a SumsRequest: 16 MiB.
	MaxSums = 4 << 10

	sumBytes = 16
)

// Sum identifies the content of a block. It has half the length of a digest, because digests are most of
// what is sent for blocks that the requester has. Key finds a block. Check proves it: it depends on a
// salt that the requester chooses anew, so nobody can prepare another block with the same Sum.
type Sum struct {
	Key   uint64 // the first bytes of the block's SHA-256
	Check uint64 // the first bytes of SHA-256(salt, the block's SHA-256)
}

// SumOf returns the Sum of a block.
func SumOf(block []byte, salt uint64) Sum {
	d := sha256.Sum256(block)
	var b [8 + sha256.Size]byte
	binary.BigEndian.PutUint64(b[:], salt)
	copy(b[8:], d[:])
	check := sha256.Sum256(b[:])
	return Sum{binary.BigEndian.Uint64(d[:]), binary.BigEndian.Uint64(check[:])}
}

// SumsRequest requests the Sum of each of some blocks at a position.
type SumsRequest struct {
	Volume   scstore.VolumeID
	Position scstore.Position
	Salt     uint64
	Extents  []scstore.Extent // ascending, with at most MaxSums blocks
}

// AppendTo appends the frame.
func (m SumsRequest) AppendTo(b []byte) []byte {
	b, at := beginFrame(b, KindSumsRequest)
	b = binary.BigEndian.AppendUint64(appendPosition(append(b, m.Volume[:]...), m.Position), m.Salt)
	return endFrame(appendExtents(b, m.Extents), at)
}

// ParseSumsRequest parses a body. Errors: ErrCorrupt, also for no blocks or too many.
func ParseSumsRequest(b []byte) (SumsRequest, error) {
	r := body{b: b}
	m := SumsRequest{Volume: r.volume(), Position: r.position(), Salt: r.uint64(), Extents: r.extents()}
	if err := r.end(KindSumsRequest); err != nil {
		return SumsRequest{}, err
	}
	if n := scstore.CountBlocks(m.Extents); n == 0 || n > MaxSums {
		return SumsRequest{}, fmt.Errorf("parse request for sums: it names %d blocks: %w", n, scstore.ErrCorrupt)
	}
	return m, nil
}

// Sums has one Sum for each requested block, in order; the zero Sum for one that the sender lacks.
type Sums []Sum

// AppendTo appends the frame. Precondition: at most MaxSums.
func (m Sums) AppendTo(b []byte) []byte {
	b, at := beginFrame(b, KindSums)
	for _, s := range m {
		b = binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(b, s.Key), s.Check)
	}
	return endFrame(b, at)
}

// ParseSums parses a body. Errors: ErrCorrupt.
func ParseSums(b []byte) (Sums, error) {
	r := body{b: b}
	m := make(Sums, min(len(b)/sumBytes, MaxSums))
	for i := range m {
		m[i] = Sum{r.uint64(), r.uint64()}
	}
	return m, r.end(KindSums)
}
