package fusefstest

import (
	"context"
	"slices"
	"sync"

	"scstore"
	"scstore/fs/blockdev"
)

const blockSize = scstore.BlockSize

// Device is a sparse disk in memory, of any size.
type Device struct {
	size int64

	mu     sync.RWMutex
	blocks map[int64][]byte // those with data, by number
}

var _ blockdev.Device = (*Device)(nil)

// NewDevice returns an empty disk.
func NewDevice(size int64) *Device { return &Device{size: size, blocks: map[int64][]byte{}} }

// Size returns the size.
func (d *Device) Size() int64 { return d.size }

// ReadOnly returns false.
func (d *Device) ReadOnly() bool { return false }

// each calls do for each block, with the part of p that is in it.
func each(p []byte, off int64, do func(part []byte, block int64, at int)) {
	for len(p) > 0 {
		at := int(off % blockSize)
		n := min(len(p), blockSize-at)
		do(p[:n], off/blockSize, at)
		p, off = p[n:], off+int64(n)
	}
}

// ReadAt fills p. It reports no holes.
func (d *Device) ReadAt(p []byte, off int64, holes []scstore.Range) ([]scstore.Range, error) {
	d.mu.RLock()
	defer d.mu.RUnlock()
	each(p, off, func(part []byte, block int64, at int) {
		clear(part)
		if b := d.blocks[block]; b != nil {
			copy(part, b[at:])
		}
	})
	return holes, nil
}

// ReadNowAt is ReadAt.
func (d *Device) ReadNowAt(p []byte, off int64, holes []scstore.Range) ([]scstore.Range, bool, error) {
	holes, err := d.ReadAt(p, off, holes)
	return holes, true, err
}

// WriteAt writes p.
func (d *Device) WriteAt(p []byte, off int64) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	each(p, off, func(part []byte, block int64, at int) {
		if d.blocks[block] == nil {
			d.blocks[block] = make([]byte, blockSize)
		}
		copy(d.blocks[block][at:], part)
	})
	return nil
}

// Zero writes zeros.
func (d *Device) Zero(off, length int64, _ bool) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	for block, b := range d.blocks {
		from, to := max(off-block*blockSize, 0), min(off+length-block*blockSize, blockSize)
		switch {
		case from == 0 && to == blockSize:
			delete(d.blocks, block)
		case from < to:
			clear(b[from:to])
		}
	}
	return nil
}

// Discard is Zero.
func (d *Device) Discard(off, length int64) error { return d.Zero(off, length, false) }

// Publish does nothing.
func (d *Device) Publish() error { return nil }

// Flush does nothing.
func (d *Device) Flush(context.Context) error { return nil }

// Status returns the states up to the end of the next run of data.
func (d *Device) Status(off, length int64, dst []scstore.Range) ([]scstore.Range, error) {
	d.mu.RLock()
	defer d.mu.RUnlock()
	end := off + length
	first := end
	for block := range d.blocks {
		if (block+1)*blockSize > off {
			first = min(first, max(off, block*blockSize))
		}
	}
	if first > off {
		dst = append(dst, scstore.Range{Offset: off, Length: first - off, State: scstore.RangeHole})
	}
	last := first
	for last < end && d.blocks[last/blockSize] != nil {
		last = min(end, (last/blockSize+1)*blockSize)
	}
	if last > first {
		dst = append(dst, scstore.Range{Offset: first, Length: last - first, State: scstore.RangeData})
	}
	return dst, nil
}

// Clone returns a disk with the same content.
func (d *Device) Clone() *Device {
	d.mu.RLock()
	defer d.mu.RUnlock()
	c := NewDevice(d.size)
	for block, b := range d.blocks {
		c.blocks[block] = slices.Clone(b)
	}
	return c
}
