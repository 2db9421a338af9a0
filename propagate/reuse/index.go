package reuse

import (
	"sync"

	"scstore"
)

// The limits of an Index.
const (
	// MaxEntries is for 16 GiB of different blocks, in 48 MiB.
	MaxEntries = 4 << 20
	// MaxVolumes is how many volumes it knows. A further one takes the number of a removed one, or of the oldest.
	MaxVolumes = 16 << 10

	shards = 256 // each grows alone, so that growing needs little more memory
	ways   = 8
)

// Place is where a block was seen.
type Place struct {
	Volume scstore.VolumeID
	Block  scstore.BlockIndex
}

// entry is a part of a key, and a place. The zero value is free.
type entry struct {
	key    uint32
	block  uint32 // the low bits
	volume uint16 // from 1 on
	high   uint16
}

type bucket [ways]entry

type shard struct {
	mu      sync.Mutex
	buckets []bucket // a power of two
	evicted uint32
}

// volume is one that has a number. A key has one entry for each project.
type volume struct {
	id      scstore.VolumeID // zero once it is removed
	project string
}

// Index finds blocks by wire.Sum.Key. The zero value is ready for use. Safe for concurrent use.
//
// Lock order: shard.mu, then mu.
type Index struct {
	// Entries lowers MaxEntries, if it is set before the first use.
	Entries int

	shards [shards]shard
	claims claims

	mu      sync.RWMutex
	volumes []volume // by number - 1
	numbers map[scstore.VolumeID]uint16
	free    []uint16 // the numbers of removed volumes, the oldest first
	next    int
	twins   twins
}

// number returns the number of a volume, and gives it one if necessary. Entries with the number of a removed
// volume still lead to twins, so such a number is used again as late as possible.
func (x *Index) number(v volume) uint16 {
	x.mu.Lock()
	defer x.mu.Unlock()
	n, ok := x.numbers[v.id]
	switch {
	case ok:
	case len(x.volumes) < MaxVolumes:
		x.volumes = append(x.volumes, v)
		n = uint16(len(x.volumes))
	case len(x.free) > 0:
		n, x.free = x.free[0], x.free[1:]
	default:
		n, x.next = uint16(x.next+1), (x.next+1)%MaxVolumes
		delete(x.numbers, x.volumes[n-1].id) // its entries now fail to verify
	}
	if x.numbers == nil {
		x.numbers = map[scstore.VolumeID]uint16{}
	}
	x.volumes[n-1], x.numbers[v.id] = v, n
	return n
}

// Remove says that a volume is gone, so that its entries are the first to be replaced. The last one takes all entries along.
func (x *Index) Remove(id scstore.VolumeID) {
	if !x.releaseNumber(id) {
		return
	}
	for i := range x.shards { // a volume that arrives meanwhile loses a few entries, which are only hints
		s := &x.shards[i]
		s.mu.Lock()
		s.buckets = nil
		s.mu.Unlock()
	}
}

// releaseNumber frees the number of a volume, and reports whether it was the last one in use.
func (x *Index) releaseNumber(id scstore.VolumeID) (last bool) {
	x.mu.Lock()
	defer x.mu.Unlock()
	n, ok := x.numbers[id]
	if !ok {
		return false
	}
	delete(x.numbers, id)
	x.volumes[n-1].id, x.free, x.twins.stale = scstore.VolumeID{}, append(x.free, n), true
	if last = len(x.numbers) == 0; last {
		x.twins = twins{}
	}
	return last
}

func (x *Index) project(e entry) string {
	x.mu.RLock()
	defer x.mu.RUnlock()
	return x.volumes[e.volume-1].project
}

// gone reports whether the volume with a number was removed. mu is held.
func (x *Index) gone(number uint16) bool { return x.volumes[number-1].id.IsZero() }

func (e entry) spot() spot {
	return spot{e.volume, scstore.BlockIndex(e.high)<<32 | scstore.BlockIndex(e.block)}
}

// lock returns the locked shard of a key, and the part of the key that entries keep.
func (x *Index) lock(key uint64) (*shard, uint32) {
	s := &x.shards[key>>32%shards]
	s.mu.Lock()
	if s.buckets == nil {
		s.buckets = make([]bucket, 1)
	}
	return s, uint32(key)
}

func (s *shard) bucket(key uint32) *bucket { return &s.buckets[key&uint32(len(s.buckets)-1)] }

// put stores an entry if its bucket has room.
func (s *shard) put(e entry) bool {
	b := s.bucket(e.key)
	for i := range b {
		if b[i].volume == 0 {
			b[i] = e
			return true
		}
	}
	return false
}

func (s *shard) grow() {
	old := s.buckets
	s.buckets = make([]bucket, 2*len(old))
	for i := range old {
		for _, e := range old[i] {
			if e.volume != 0 {
				s.put(e) // its bucket was split, so there is room
			}
		}
	}
}

// Adder returns a function that records blocks of a volume. If the project has an entry for the same content,
// the block becomes its twin.
func (x *Index) Adder(id scstore.VolumeID, project string) func(key uint64, block scstore.BlockIndex) {
	number, limit := x.number(volume{id, project}), MaxEntries
	if x.Entries > 0 {
		limit = min(limit, x.Entries)
	}
	return func(key uint64, block scstore.BlockIndex) {
		s, part := x.lock(key)
		defer s.mu.Unlock()
		for _, e := range s.bucket(part) {
			if e.key == part && e.volume != 0 && x.project(e) == project {
				x.mu.Lock()
				defer x.mu.Unlock()
				x.twins.link(e.spot(), spot{number, block}, x.gone)
				return
			}
		}
		e := entry{key: part, block: uint32(block), volume: number, high: uint16(block >> 32)}
		for !s.put(e) {
			victim, useless := x.victim(s.bucket(part), s.evicted+1)
			if useless || 2*len(s.buckets)*ways*shards > limit {
				s.evicted++
				*victim = e
				return
			}
			s.grow()
		}
	}
}

// victim returns the entry of a full bucket that is worth least: a useless one, which leads nowhere, or else one of the
// volume that has most. So a guest that keeps writing replaces its own entries, and not those of an image.
// turn decides between equals.
func (x *Index) victim(b *bucket, turn uint32) (worst *entry, useless bool) {
	x.mu.RLock()
	defer x.mu.RUnlock()
	most := 0
	for i := range uint32(ways) {
		e, n := &b[(turn+i)%ways], 0
		if x.gone(e.volume) && !x.twins.near(e.spot()) {
			return e, true
		}
		for _, other := range b {
			if other.volume == e.volume {
				n++
			}
		}
		if n > most {
			worst, most = e, n
		}
	}
	return worst, false
}

// lead is an entry and its twins, without the places in removed volumes.
type lead struct {
	entry  entry
	places []Place
}

// find returns where a block with the key may be.
func (x *Index) find(key uint64) (leads []lead) {
	s, part := x.lock(key)
	defer s.mu.Unlock()
	x.mu.RLock()
	defer x.mu.RUnlock()
	for _, e := range s.bucket(part) {
		if e.key != part || e.volume == 0 {
			continue
		}
		l := lead{entry: e}
		for at := range x.twins.with(e.spot()) {
			if !x.gone(at.volume) {
				l.places = append(l.places, Place{x.volumes[at.volume-1].id, at.block})
			}
		}
		leads = append(leads, l)
	}
	return leads
}

// forget removes an entry whose places all have other content now.
func (x *Index) forget(key uint64, e entry) {
	s, part := x.lock(key)
	defer s.mu.Unlock()
	b := s.bucket(part)
	for i := range b {
		if b[i] == e {
			b[i] = entry{}
		}
	}
}

// Bytes returns the memory of the entries, and about that of their twins.
func (x *Index) Bytes() (n int) {
	for i := range x.shards {
		s := &x.shards[i]
		s.mu.Lock()
		n += len(s.buckets) * ways * 12
		s.mu.Unlock()
	}
	x.mu.RLock()
	defer x.mu.RUnlock()
	return n + x.twins.bytes()
}
