package subject

import (
	"encoding/binary"
	"slices"

	"scstore"
	"scstore/internal/base/invariant"
)

// CodecMode selects what a codec does with fields.
type CodecMode uint8

// The modes.
const (
	Writing  CodecMode = iota // append them to Bytes
	Reading                   // read them from the front of Bytes
	Counting                  // add up their lengths
)

// Codec encodes, decodes or measures a value, field by field. There is one function for
// each format, so encoding and decoding always match. Only mode Reading changes the value.
type Codec struct {
	Mode  CodecMode
	Bytes []byte
	Count int // counting: bytes so far

	// Failed is set after the first missing or invalid field. From then on every field
	// reads as zero. Newer is set too if a newer release wrote the value.
	Failed, Newer bool
}

// Grow makes room for n more bytes if the codec writes.
func (c *Codec) Grow(n int) {
	if c.Mode == Writing {
		c.Bytes = slices.Grow(c.Bytes, n)
	}
}

// Fixed walks a field of a fixed length.
func (c *Codec) Fixed(field []byte) {
	switch c.Mode {
	case Writing:
		c.Bytes = append(c.Bytes, field...)
	case Counting:
		c.Count += len(field)
	case Reading:
		if c.Failed || len(field) > len(c.Bytes) {
			c.Failed = true
			clear(field)
			return
		}
		copy(field, c.Bytes)
		c.Bytes = c.Bytes[len(field):]
	}
}

// Number walks 8 bytes.
func Number[T ~uint64 | ~int64](c *Codec, p *T) {
	var field [8]byte
	binary.BigEndian.PutUint64(field[:], uint64(*p))
	c.Fixed(field[:])
	if c.Mode == Reading {
		*p = T(binary.BigEndian.Uint64(field[:]))
	}
}

// Word walks 4 bytes.
func Word(c *Codec, p *uint32) {
	var field [4]byte
	binary.BigEndian.PutUint32(field[:], *p)
	c.Fixed(field[:])
	if c.Mode == Reading {
		*p = binary.BigEndian.Uint32(field[:])
	}
}

// Short walks 2 bytes.
func Short(c *Codec, p *uint16) {
	var field [2]byte
	binary.BigEndian.PutUint16(field[:], *p)
	c.Fixed(field[:])
	if c.Mode == Reading {
		*p = binary.BigEndian.Uint16(field[:])
	}
}

// Octet walks 1 byte.
func Octet[T ~uint8](c *Codec, p *T) {
	field := [1]byte{byte(*p)}
	c.Fixed(field[:])
	if c.Mode == Reading {
		*p = T(field[0])
	}
}

// Flag walks 1 byte that is 0 or 1.
func (c *Codec) Flag(p *bool) {
	var v uint8
	if *p {
		v = 1
	}
	Octet(c, &v)
	if c.Mode == Reading {
		*p = v == 1
		c.Failed = c.Failed || v > 1
	}
}

// Zeros walks n bytes that are zero.
func (c *Codec) Zeros(n int) {
	for range n {
		var v uint8
		Octet(c, &v)
		c.Failed = c.Failed || v != 0
	}
}

// Absent walks the length and version of a field of a later release, 3 bytes that
// are zero now.
func (c *Codec) Absent() {
	for range 3 {
		var v uint8
		Octet(c, &v)
		if v != 0 {
			c.Failed, c.Newer = true, true
		}
	}
}

// Position walks a fence and an epoch.
func (c *Codec) Position(p *scstore.Position) {
	Number(c, &p.Fence)
	Number(c, &p.Epoch)
}

// Length walks the length of what follows: 2 bytes, or 4 where more fit.
func (c *Codec) Length(n, limit int) int {
	invariant.Check(c.Mode == Reading || n <= limit, "%d items, limit %d", n, limit)
	var field [4]byte
	binary.BigEndian.PutUint32(field[:], uint32(n))
	used := field[2:]
	if limit >= 1<<16 {
		used = field[:]
	}
	c.Fixed(used)
	if c.Mode != Reading {
		return n
	}
	if n = int(binary.BigEndian.Uint32(field[:])); n > limit {
		c.Failed = true
	}
	if c.Failed {
		return 0
	}
	return n
}

// Text walks a string of at most limit bytes.
func Text[T ~string](c *Codec, p *T, limit int) {
	n := c.Length(len(*p), limit)
	switch c.Mode {
	case Writing:
		c.Bytes = append(c.Bytes, *p...)
	case Counting:
		c.Count += n
	case Reading:
		if n > len(c.Bytes) {
			c.Failed, n = true, 0
		}
		*p = T(c.Bytes[:n])
		c.Bytes = c.Bytes[n:]
	}
}

// List walks at most limit items, each of at least one byte. An empty list reads as
// nil.
func List[T any](c *Codec, p *[]T, limit int, each func(*Codec, *T)) {
	n := c.Length(len(*p), limit)
	if c.Mode != Reading {
		for i := range *p {
			each(c, &(*p)[i])
		}
		return
	}
	*p = nil
	for range n {
		var item T
		if each(c, &item); c.Failed {
			return
		}
		*p = append(*p, item)
	}
}

// Table walks a map's values by rising key; limit bounds their number. Reading, the
// keys must rise and the map is filled.
func Table[K comparable, V any](c *Codec, m map[K]*V, limit int, compare func(a, b K) int, key func(*V) K, each func(*Codec, *V)) {
	n := c.Length(len(m), limit)
	if c.Mode != Reading {
		for _, k := range SortedBy(m, compare) {
			each(c, m[k])
		}
		return
	}
	var last K
	for i := range n {
		v := new(V)
		if each(c, v); c.Failed {
			return
		}
		if k := key(v); i > 0 && compare(k, last) <= 0 {
			c.Failed = true
			return
		}
		last = key(v)
		m[last] = v
	}
}

// WireVolumeID walks the id of a volume or an inode.
func WireVolumeID(c *Codec, id *scstore.VolumeID) { c.Fixed(id[:]) }

// WireDisk walks the id of a disk.
func WireDisk(c *Codec, d *scstore.DiskID) { Text(c, d, MaxDiskIDBytes) }

// WireSite walks the name of a site.
func WireSite(c *Codec, s *scstore.SiteID) { Text(c, s, MaxSegmentBytes) }
