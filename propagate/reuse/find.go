package reuse

import (
	"scstore"
	"scstore/propagate/wire"
)

// maxTries is how many places of one entry are read for a block.
const maxTries = 64

// Finder reads the blocks of one request from this host's volumes. It is not safe for concurrent use.
type Finder struct {
	Host    Host
	Index   *Index
	Project string // of the volume that needs them
	Salt    uint64 // of the sums

	allowed map[scstore.VolumeID]bool
	next    Place // after the previous block, if that was found
	block   [scstore.BlockSize]byte
}

// Find returns a block with the sum, which is valid until the next call, or nil. It first tries the place after
// the previous one: files have many blocks, so a full Index that knows one of them finds the rest.
func (f *Finder) Find(sum wire.Sum) []byte {
	if f.next != (Place{}) && f.has(f.next, sum) {
		return f.block[:]
	}
	f.next = Place{}
	for _, l := range f.Index.find(sum.Key) {
		tried := 0
		for _, at := range l.places {
			if tried == maxTries || !f.may(at.Volume) {
				continue
			}
			if tried++; f.has(at, sum) {
				return f.block[:]
			}
		}
		if tried == len(l.places) || tried == maxTries {
			f.Index.forget(sum.Key, l.entry)
		}
	}
	return nil
}

// has reads a place, and reports whether it has the sum.
func (f *Finder) has(at Place, sum wire.Sum) bool {
	f.next = Place{at.Volume, at.Block + 1}
	if f.Host.ReadBlock(at, f.block[:]) && wire.SumOf(f.block[:], f.Salt) == sum {
		return true
	}
	f.next = Place{}
	return false
}

func (f *Finder) may(from scstore.VolumeID) bool {
	may, known := f.allowed[from]
	if !known {
		if f.allowed == nil {
			f.allowed = map[scstore.VolumeID]bool{}
		}
		may = f.Host.MayReuse(f.Project, from)
		f.allowed[from] = may
	}
	return may
}
