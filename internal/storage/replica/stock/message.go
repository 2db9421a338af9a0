package stock

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"

	"scstore"
	"scstore/propagate/reuse"
	"scstore/propagate/wire"
)

// A stream of quicnet.KindContent carries one query and its answer. Integers are big-endian.
//
// Query:
//
//	 0   1  version: 1
//	 1  16  volume that needs the blocks
//	17   8  salt of the sums
//	25   8  round: changes whenever the asker begins a transfer
//	33   4  blocks of that transfer; 0: the answer must not wait for a scan
//	37   2  number of sums, from 1 to MaxSums
//	39      for each: 8 key, 8 check (wire.Sum)
//
// Answer:
//
//	0   1  version: 1. It is sent at once, so that the asker soon gives up on a host that is silent
//	1      for each block that was found, ascending: 2 its number in the query, 4096 content
//	    2  end: 0xffff, or 0xfffe if the host has not read all of its volumes yet
const (
	// MaxSums bounds the blocks of a query: 4 MiB.
	MaxSums = 1024

	version        = 1
	queryHeadBytes = 39
	sumBytes       = 16
	endSure        = 0xffff
	endUnsure      = 0xfffe
)

// round names a transfer, so that a neighbour scans once for all of its queries.
type round struct {
	number uint64
	blocks uint32
}

type query struct {
	reuse.Query
	round round
}

func (q query) encode() []byte {
	b := append(append(make([]byte, 0, queryHeadBytes+sumBytes*len(q.Sums)), version), q.Volume[:]...)
	b = binary.BigEndian.AppendUint64(b, q.Salt)
	b = binary.BigEndian.AppendUint64(b, q.round.number)
	b = binary.BigEndian.AppendUint32(b, q.round.blocks)
	b = binary.BigEndian.AppendUint16(b, uint16(len(q.Sums)))
	for _, s := range q.Sums {
		b = binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(b, s.Key), s.Check)
	}
	return b
}

// fill reads all of p. Errors: ErrCorrupt if the stream ends before; those of r.
func fill(r io.Reader, p []byte) error {
	_, err := io.ReadFull(r, p)
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		return fmt.Errorf("the message ends early: %w", scstore.ErrCorrupt)
	}
	return err
}

// readVersion reads the first byte of a message. Errors: ErrVersion; those of fill.
func readVersion(r io.Reader) error {
	var b [1]byte
	if err := fill(r, b[:]); err != nil {
		return err
	}
	if b[0] != version {
		return fmt.Errorf("message of version %d: %w", b[0], scstore.ErrVersion)
	}
	return nil
}

// readQuery reads a query. Errors: ErrVersion, ErrCorrupt, those of r.
func readQuery(r io.Reader) (query, error) {
	var head [queryHeadBytes]byte
	if err := readVersion(r); err != nil {
		return query{}, err
	}
	if err := fill(r, head[1:]); err != nil {
		return query{}, err
	}
	n := int(binary.BigEndian.Uint16(head[37:]))
	if n == 0 || n > MaxSums {
		return query{}, fmt.Errorf("query for %d blocks: %w", n, scstore.ErrCorrupt)
	}
	b := make([]byte, n*sumBytes)
	if err := fill(r, b); err != nil {
		return query{}, err
	}
	q := query{
		reuse.Query{Volume: scstore.VolumeID(head[1:17]), Salt: binary.BigEndian.Uint64(head[17:]), Sums: make(wire.Sums, n)},
		round{binary.BigEndian.Uint64(head[25:]), binary.BigEndian.Uint32(head[33:])},
	}
	for i := range q.Sums {
		q.Sums[i] = wire.Sum{Key: binary.BigEndian.Uint64(b[i*sumBytes:]), Check: binary.BigEndian.Uint64(b[i*sumBytes+8:])}
	}
	return q, nil
}

// writeBlocks writes an answer after its version. find returns the block with a sum, or nil.
func writeBlocks(w io.Writer, sums wire.Sums, find func(wire.Sum) []byte, sure bool) error {
	const writeBytes = 64 << 10
	var b []byte
	for i, sum := range sums {
		if p := find(sum); p != nil {
			b = append(binary.BigEndian.AppendUint16(b, uint16(i)), p...)
		}
		if len(b) >= writeBytes {
			if _, err := w.Write(b); err != nil {
				return err
			}
			b = b[:0]
		}
	}
	end := uint16(endUnsure)
	if sure {
		end = endSure
	}
	_, err := w.Write(binary.BigEndian.AppendUint16(b, end))
	return err
}

// readBlocks reads an answer after its version, and gives each block to found once it is verified.
// Errors: ErrCorrupt, those of r.
func readBlocks(r io.Reader, q reuse.Query, found func(i int, p []byte)) (sure bool, err error) {
	for next := 0; ; {
		var b [2]byte
		if err := fill(r, b[:]); err != nil {
			return false, err
		}
		i := int(binary.BigEndian.Uint16(b[:]))
		switch {
		case i == endSure || i == endUnsure:
			return i == endSure, nil
		case i < next || i >= len(q.Sums):
			return false, fmt.Errorf("block %d where %d to %d may come: %w", i, next, len(q.Sums)-1, scstore.ErrCorrupt)
		}
		p := make([]byte, scstore.BlockSize)
		if err := fill(r, p); err != nil {
			return false, err
		}
		if wire.SumOf(p, q.Salt) != q.Sums[i] {
			return false, fmt.Errorf("block %d has another sum: %w", i, scstore.ErrCorrupt)
		}
		found(i, p)
		next = i + 1
	}
}
