package volume

import (
	"fmt"
	"sync"

	"scstore"
)

// WriteAt writes p at byte off: steps W2 and W3. Reads see it when the call returns.
//
// Durability: it survives the death of this process after Publish, and a power loss after
// Flush.
// Errors: ErrInvalid, ErrReadOnly, ErrFenced, ErrNoSpace (a part may have been written; the
// same write may be retried), ErrPoisoned, ErrCorrupt; a *MissingError if p changes only a
// part of a block that is at another host: fetch it and retry.
func (v *Volume) WriteAt(p []byte, off int64) error { return v.If(nil).WriteAt(p, off) }

// WriteAt is Volume.WriteAt under the condition.
func (v Conditional) WriteAt(p []byte, off int64) error {
	if err := v.check(off, int64(len(p))); err != nil || len(p) == 0 {
		return err
	}
	v.seal.RLock()
	defer v.seal.RUnlock()
	if err := v.writable(); err != nil {
		return err
	}
	if aligned(off, int64(len(p))) {
		v.ragged.RLock()
		defer v.ragged.RUnlock()
		return v.writeBlocks(scstore.BlockIndex(off/scstore.BlockSize), p)
	}
	v.ragged.Lock()
	defer v.ragged.Unlock()
	return v.writeRagged(p, off)
}

// minHoleBlocks is the shortest run of zeros between data that a write makes a hole of. Shorter
// ones would cost more in the map than they save, and the cleaner finds them later.
const minHoleBlocks = 16

// writeBlocks writes whole blocks. Zeros become holes.
func (v Conditional) writeBlocks(first scstore.BlockIndex, p []byte) (err error) {
	for len(p) > 0 && err == nil {
		n, hole := leadingHole(p)
		if hole {
			err = v.storeZeros(scstore.Extent{First: first, Count: uint64(n)}, false)
		} else {
			err = v.storeBlocks(first, p[:n*scstore.BlockSize])
		}
		first, p = first+scstore.BlockIndex(n), p[n*scstore.BlockSize:]
	}
	if err != nil {
		return fmt.Errorf("write: %w", err)
	}
	return nil
}

// leadingHole returns how many blocks at the beginning of p are written as one hole, or as data.
func leadingHole(p []byte) (n int, hole bool) {
	for n*scstore.BlockSize < len(p) {
		run, zeros := scstore.LeadingBlocks(p[n*scstore.BlockSize:])
		switch {
		case zeros && n == 0 && (run >= minHoleBlocks || run*scstore.BlockSize == len(p)):
			return run, true
		case zeros && run >= minHoleBlocks:
			return n, false
		}
		n += run
	}
	return n, false
}

// raggedBuffer has room for the blocks of a small write that is not aligned.
type raggedBuffer [4 * scstore.BlockSize]byte

var raggedBuffers = sync.Pool{New: func() any { return new(raggedBuffer) }}

// writeRagged reads the partly changed blocks at the ends of [off, off+len(p)), and writes
// all blocks that p touches. ragged is held exclusively.
func (v Conditional) writeRagged(p []byte, off int64) error {
	e := cover(off, int64(len(p)))
	small := raggedBuffers.Get().(*raggedBuffer)
	defer raggedBuffers.Put(small)
	buf := small[:min(e.Count*scstore.BlockSize, uint64(len(small)))]
	if e.Count*scstore.BlockSize > uint64(len(small)) {
		buf = make([]byte, e.Count*scstore.BlockSize)
	}
	ends := [2]scstore.BlockIndex{e.First, e.End() - 1}
	var few [1]scstore.Piece
	for _, block := range ends[:min(e.Count, 2)] {
		part := buf[(block - e.First).Offset():][:scstore.BlockSize]
		pieces, _, err := v.readBlocks(block, part, few[:0], false)
		if err == nil {
			err = v.missing(pieces)
		}
		if err != nil {
			return fmt.Errorf("write: %w", err)
		}
	}
	copy(buf[off-e.First.Offset():], p)
	return v.writeBlocks(e.First, buf)
}

// Zero makes the bytes read as zeros. Whole blocks then take no space. keep asks that a
// later write there cannot run out of space. A log-structured store guarantees that for no
// range, so keep has no effect. Durability and errors are as for WriteAt.
func (v *Volume) Zero(off, length int64, keep bool) error {
	_ = keep
	return v.If(nil).zero(off, length, false)
}

// Discard frees the whole blocks within the bytes; they read as zeros. Durability and
// errors are as for WriteAt.
func (v *Volume) Discard(off, length int64) error { return v.If(nil).zero(off, length, true) }

func (v Conditional) zero(off, length int64, discard bool) error {
	if err := v.check(off, length); err != nil || length == 0 {
		return err
	}
	v.seal.RLock()
	defer v.seal.RUnlock()
	if err := v.writable(); err != nil {
		return err
	}
	whole := within(off, length)
	if !discard && !aligned(off, length) {
		v.ragged.Lock()
		defer v.ragged.Unlock()
		if err := v.zeroEnds(off, length, whole); err != nil {
			return err
		}
	} else {
		v.ragged.RLock()
		defer v.ragged.RUnlock()
	}
	if whole.Count == 0 {
		return nil
	}
	if err := v.storeZeros(whole, discard); err != nil {
		return fmt.Errorf("zero: %w", err)
	}
	return nil
}

// zeroEnds writes zeros to the parts of [off, off+length) outside of whole.
func (v Conditional) zeroEnds(off, length int64, whole scstore.Extent) error {
	end := off + length
	if whole.Count == 0 {
		return v.writeRagged(make([]byte, length), off)
	}
	if head := whole.First.Offset(); off < head {
		if err := v.writeRagged(make([]byte, head-off), off); err != nil {
			return err
		}
	}
	if tail := whole.End().Offset(); tail < end {
		return v.writeRagged(make([]byte, end-tail), tail)
	}
	return nil
}
