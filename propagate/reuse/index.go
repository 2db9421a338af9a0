package reuse

import (
	"sync"

	"scstore"
)

// The limits of an Index.
const (
	// MaxEntries is for 16 GiB of different blocks, in 48 MiB.
	MaxEntries = 4 << 20
	// MaxVolumes is how many volumes it knows. A further one takes the number of the oldest.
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
	id      scstore.VolumeID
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
	numbers map[volume]uint16
	next    int
}

// number returns the number of a volume, and gives it one if necessary.
func (x *Index) number(v volume) uint16 {
	x.mu.Lock()
	defer x.mu.Unlock()
	if n, ok := x.numbers[v]; ok {
		return n
	}
	if x.numbers == nil {
		x.numbers = map[volume]uint16{}
	}
	i := x.next
	if x.next = (i + 1) % MaxVolumes; i == len(x.volumes) {
		x.volumes = append(x.volumes, volume{})
	}
	delete(x.numbers, x.volumes[i]) // its entries now fail to verify
	x.volumes[i], x.numbers[v] = v, uint16(i+1)
	return uint16(i + 1)
}

func (x *Index) volume(e entry) volume {
	x.mu.RLock()
	defer x.mu.RUnlock()
	return x.volumes[e.volume-1]
}

func (x *Index) place(e entry) Place {
	return Place{x.volume(e).id, scstore.BlockIndex(e.high)<<32 | scstore.BlockIndex(e.block)}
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

// Adder returns a function that records blocks of a volume. It keeps an earlier place of the same content in
// the project.
func (x *Index) Adder(id scstore.VolumeID, project string) func(key uint64, block scstore.BlockIndex) {
	number, limit := x.number(volume{id, project}), MaxEntries
	if x.Entries > 0 {
		limit = min(limit, x.Entries)
	}
	return func(key uint64, block scstore.BlockIndex) {
		s, part := x.lock(key)
		defer s.mu.Unlock()
		for _, e := range s.bucket(part) {
			if e.key == part && e.volume != 0 && x.volume(e).project == project {
				return
			}
		}
		e := entry{key: part, block: uint32(block), volume: number, high: uint16(block >> 32)}
		for !s.put(e) {
			if 2*len(s.buckets)*ways*shards > limit {
				s.evicted++
				s.bucket(part)[s.evicted%ways] = e
				return
			}
			s.grow()
		}
	}
}

// find appends the places where a block with the key may be.
func (x *Index) find(places []Place, key uint64) []Place {
	s, part := x.lock(key)
	defer s.mu.Unlock()
	for _, e := range s.bucket(part) {
		if e.key == part && e.volume != 0 {
			places = append(places, x.place(e))
		}
	}
	return places
}

// forget removes a place that has other content now.
func (x *Index) forget(key uint64, at Place) {
	s, part := x.lock(key)
	defer s.mu.Unlock()
	b := s.bucket(part)
	for i, e := range b {
		if e.key == part && e.volume != 0 && x.place(e) == at {
			b[i] = entry{}
		}
	}
}

// Bytes returns the memory of the entries.
func (x *Index) Bytes() (n int) {
	for i := range x.shards {
		s := &x.shards[i]
		s.mu.Lock()
		n += len(s.buckets) * ways * 12
		s.mu.Unlock()
	}
	return n
}
