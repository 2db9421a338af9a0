// Package trace records in which order a guest uses its disk, so that a host without the data can fetch
// them ahead of it. A trace is a hint: a wrong or lost one costs time, and nothing else.
//
// Stored and sent, a trace is:
//
//	0  1  version, 1
//	1     for each chunk: its number minus that of the one before, as a varint of encoding/binary
//	   4  CRC-32C of all that, big-endian
package trace

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"slices"

	"scstore"
)

const (
	// ChunkBlocks is the unit of a trace, 64 KiB. Two boots read ahead differently within it.
	ChunkBlocks = 16
	// MaxChunks bounds a trace: 512 MiB.
	MaxChunks = 8 << 10

	chunkBytes = ChunkBlocks * scstore.BlockSize
	version    = 1
	maxBytes   = 1 + MaxChunks*binary.MaxVarintLen32 + crc32.Size
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// Chunk is the number of an aligned part of a volume.
type Chunk uint32

// ChunkOf returns the chunk with a block.
func ChunkOf(b scstore.BlockIndex) Chunk { return Chunk(b / ChunkBlocks) }

// chunksOf returns the first and the last chunk of some bytes.
func chunksOf(off, length int64) (first, last Chunk) {
	return Chunk(off / chunkBytes), Chunk((off + max(length, 1) - 1) / chunkBytes)
}

// Trace lists chunks, the most urgent first.
type Trace []Chunk

// Extents returns the blocks of the chunks, ascending.
func (t Trace) Extents() (list []scstore.Extent) {
	for _, c := range slices.Compact(slices.Sorted(slices.Values(t))) {
		first := scstore.BlockIndex(c) * ChunkBlocks
		if n := len(list) - 1; n >= 0 && list[n].End() == first {
			list[n].Count += ChunkBlocks
		} else {
			list = append(list, scstore.Extent{First: first, Count: ChunkBlocks})
		}
	}
	return list
}

// Encode returns the trace's bytes.
func (t Trace) Encode() []byte {
	b, last := []byte{version}, int64(0)
	for _, c := range t {
		b, last = binary.AppendVarint(b, int64(c)-last), int64(c)
	}
	return binary.BigEndian.AppendUint32(b, crc32.Checksum(b, castagnoli))
}

// Parse reverses Encode. Errors: ErrCorrupt, ErrVersion.
func Parse(b []byte) (t Trace, err error) {
	end := len(b) - crc32.Size
	if end < 1 || len(b) > maxBytes || binary.BigEndian.Uint32(b[end:]) != crc32.Checksum(b[:end], castagnoli) {
		return nil, fmt.Errorf("parse a trace of %d bytes: %w", len(b), scstore.ErrCorrupt)
	}
	if b[0] != version {
		return nil, fmt.Errorf("parse a trace of version %d: %w", b[0], scstore.ErrVersion)
	}
	for rest, at := b[1:end], int64(0); len(rest) > 0; {
		step, n := binary.Varint(rest)
		if at += step; n <= 0 || n > 1 && rest[n-1] == 0 || at < 0 || at >= scstore.MaxVolumeBytes/chunkBytes || len(t) == MaxChunks {
			return nil, fmt.Errorf("parse a trace: chunk %d: %w", len(t), scstore.ErrCorrupt)
		}
		t, rest = append(t, Chunk(at)), rest[n:]
	}
	return t, nil
}
