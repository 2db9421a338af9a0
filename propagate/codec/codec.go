package codec

import (
	"bytes"
	"crypto/subtle"
	"fmt"
	"sync"

	"github.com/pierrec/lz4/v4"

	"scstore"
)

// MaxRunBlocks is the longest run that is encoded as one, in blocks.
const MaxRunBlocks = 16

// MaxRunBytes is MaxRunBlocks in bytes.
const MaxRunBytes = MaxRunBlocks * scstore.BlockSize

// Codec is the form of an encoded run. The numbers are on the wire: never renumber.
type Codec uint8

// The codecs. The delta forms need the base: the receiver's version of the run.
const (
	Raw      Codec = 1 // the run
	LZ4      Codec = 2 // the run, compressed
	DeltaLZ4 Codec = 3 // run XOR base, compressed
	Same     Codec = 4 // nothing: the run is the base
	Hole     Codec = 5 // nothing: the run is zeros

	Zstd      Codec = 6 // like LZ4, but smaller and slower
	DeltaZstd Codec = 7 // like DeltaLZ4, but smaller and slower
)

// String returns the codec's name, for messages and metrics.
func (c Codec) String() string {
	switch c {
	case Raw:
		return "raw"
	case LZ4:
		return "lz4"
	case DeltaLZ4:
		return "delta_lz4"
	case Same:
		return "same"
	case Hole:
		return "hole"
	case Zstd:
		return "zstd"
	case DeltaZstd:
		return "delta_zstd"
	}
	return fmt.Sprintf("codec %d", uint8(c))
}

// NeedsBase reports whether Decode needs the base.
func (c Codec) NeedsBase() bool { return c == DeltaLZ4 || c == DeltaZstd || c == Same }

// zeros is for comparisons; it never changes.
var zeros [MaxRunBytes]byte

// compressors holds the hash tables of LZ4, which an Encoder needs only during a call.
var compressors = sync.Pool{New: func() any { return new(lz4.Compressor) }}

// Encoder encodes runs. The zero value is ready for use. It is not safe for concurrent use.
type Encoder struct {
	// Slow is for links that are slower than the codec: Zstd replaces LZ4. It may change
	// between runs.
	Slow bool

	delta       [MaxRunBytes]byte
	plain, diff [MaxRunBytes + zstdSlack]byte
}

// Encode returns the smallest form of a run of whole blocks, at most MaxRunBytes. base is
// the receiver's version of the run, of the same length, or nil. The result is valid until
// the next call, or until run changes. Do not modify it.
func (e *Encoder) Encode(run, base []byte) (Codec, []byte) {
	if bytes.Equal(run, zeros[:len(run)]) {
		return Hole, nil
	}
	whole, delta := LZ4, DeltaLZ4
	if e.Slow {
		whole, delta = Zstd, DeltaZstd
	}
	codec, best := Raw, run
	if len(base) == len(run) {
		if bytes.Equal(run, base) {
			return Same, nil
		}
		diff := e.delta[:len(run)]
		subtle.XORBytes(diff, run, base)
		if out := e.compress(diff, e.diff[:]); out != nil {
			codec, best = delta, out
		}
		// If the delta halves the run, the base is related to it, and the run alone will
		// not compress better.
		if len(best) <= len(run)/2 {
			return codec, best
		}
	}
	if out := e.compress(run, e.plain[:]); out != nil && len(out) < len(best) {
		codec, best = whole, out
	}
	return codec, best
}

// compress returns the compressed form of p in out, or nil if it is not smaller.
func (e *Encoder) compress(p, out []byte) []byte {
	if e.Slow {
		return packZstd(p, out)
	}
	compressor := compressors.Get().(*lz4.Compressor)
	defer compressors.Put(compressor)
	n, err := compressor.CompressBlock(p, out[:len(p)-1])
	if err != nil || n == 0 {
		return nil // it does not fit, so it is not smaller
	}
	return out[:n]
}

// Decode decodes payload into run, which has the length of the original run. base is the
// receiver's version of the run. Decode reads it only if the codec needs it; it may be run
// itself.
//
// Errors: ErrCorrupt if payload does not decode to a run of that length, ErrInvalid if the
// base has another length, ErrVersion for an unknown codec. The content of run is then
// undefined.
func Decode(c Codec, payload, base, run []byte) error {
	if c.NeedsBase() && len(base) != len(run) {
		return fmt.Errorf("decode %s: base of %d bytes for a run of %d: %w", c, len(base), len(run), scstore.ErrInvalid)
	}
	switch c {
	case Raw:
		if len(payload) != len(run) {
			return sizeError(c, len(payload), len(run))
		}
		copy(run, payload)
		return nil
	case LZ4, Zstd:
		return uncompress(c, payload, run)
	case DeltaLZ4, DeltaZstd:
		var delta [MaxRunBytes]byte
		if len(run) > len(delta) {
			return sizeError(c, len(payload), len(run))
		}
		if err := uncompress(c, payload, delta[:len(run)]); err != nil {
			return err
		}
		subtle.XORBytes(run, base, delta[:len(run)])
		return nil
	case Same, Hole:
		if len(payload) != 0 {
			return sizeError(c, len(payload), len(run))
		}
		if c == Hole {
			clear(run)
		} else {
			copy(run, base)
		}
		return nil
	}
	return fmt.Errorf("decode %s: %w", c, scstore.ErrVersion)
}

func uncompress(c Codec, payload, out []byte) error {
	if c == Zstd || c == DeltaZstd {
		return unpackZstd(c, payload, out)
	}
	n, err := lz4.UncompressBlock(payload, out)
	if err != nil {
		return fmt.Errorf("decode %s: %v: %w", c, err, scstore.ErrCorrupt)
	}
	if n != len(out) {
		return sizeError(c, n, len(out))
	}
	return nil
}

func sizeError(c Codec, got, want int) error {
	return fmt.Errorf("decode %s: %d bytes for a run of %d: %w", c, got, want, scstore.ErrCorrupt)
}
