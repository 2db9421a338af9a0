package file

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"sync"

	"scstore"
	"scstore/fs/blockdev"
)

const (
	// Capacity is the size of a file's volume in bytes. A disk is unlikely to have the same
	// size, and only a file has a trailer.
	Capacity = scstore.MaxVolumeBytes - scstore.BlockSize
	// MaxBytes is the maximum length of a file.
	MaxBytes = Capacity - scstore.BlockSize

	trailerOffset = MaxBytes
	trailerBytes  = 28
)

// magic is the beginning of a trailer. Its last byte is the version.
const magic = "scsfile\x01"

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// Trailer is the content of the last block of a file's volume, big-endian:
//
//	0   8B  magic and version
//	8   8B  length, bytes
//	16  8B  mtime, ns since 1970
//	24  4B  CRC-32C of the bytes before it
//	28      zeros
type Trailer struct {
	Length  int64 // bytes
	MtimeNs int64
}

// AppendTo appends the trailer without the zeros after it.
func (t Trailer) AppendTo(b []byte) []byte {
	start := len(b)
	b = append(b, magic...)
	b = binary.BigEndian.AppendUint64(b, uint64(t.Length))
	b = binary.BigEndian.AppendUint64(b, uint64(t.MtimeNs))
	return binary.BigEndian.AppendUint32(b, crc32.Checksum(b[start:], castagnoli))
}

// trailerBlocks has blocks that are zeros after their trailer.
var trailerBlocks = sync.Pool{New: func() any { return new([scstore.BlockSize]byte) }}

// write writes the whole last block. For a part of it, each append would have the device read the rest.
func (t Trailer) write(dev blockdev.Device) error {
	block := trailerBlocks.Get().(*[scstore.BlockSize]byte)
	defer trailerBlocks.Put(block)
	t.AppendTo(block[:0])
	return dev.WriteAt(block[:], trailerOffset)
}

// Reader is a volume that can be read: a blockdev.Device, or a view of one.
type Reader interface {
	Size() int64
	ReadAt(p []byte, off int64, holes []scstore.Range) ([]scstore.Range, error)
}

// ReadTrailer returns the trailer of a file's volume. isFile is false for a disk.
func ReadTrailer(r Reader) (t Trailer, isFile bool, err error) {
	if r.Size() != Capacity {
		return Trailer{}, false, nil
	}
	var b [trailerBytes]byte
	if _, err := r.ReadAt(b[:], trailerOffset, nil); err != nil {
		return Trailer{}, false, fmt.Errorf("read a file's length: %w", err)
	}
	t, err = ParseTrailer(b[:])
	if errors.Is(err, scstore.ErrNotFound) {
		return Trailer{}, false, nil
	}
	return t, err == nil, err
}

// ParseTrailer parses the beginning of a trailer's block. Errors: ErrNotFound if it has no
// trailer, because the volume is a disk; ErrVersion; ErrCorrupt.
func ParseTrailer(b []byte) (Trailer, error) {
	const name = len(magic) - 1
	switch {
	case len(b) < trailerBytes || string(b[:name]) != magic[:name]:
		return Trailer{}, fmt.Errorf("the volume's last block is not a trailer: %w", scstore.ErrNotFound)
	case b[name] != magic[name]:
		return Trailer{}, fmt.Errorf("file of version %d: %w", b[name], scstore.ErrVersion)
	case binary.BigEndian.Uint32(b[24:]) != crc32.Checksum(b[:24], castagnoli):
		return Trailer{}, fmt.Errorf("the file's length has a wrong checksum: %w", scstore.ErrCorrupt)
	}
	t := Trailer{Length: int64(binary.BigEndian.Uint64(b[8:])), MtimeNs: int64(binary.BigEndian.Uint64(b[16:]))}
	if t.Length < 0 || t.Length > MaxBytes {
		return Trailer{}, fmt.Errorf("file of %d bytes: %w", t.Length, scstore.ErrCorrupt)
	}
	return t, nil
}
