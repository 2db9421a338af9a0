package core

const (
	// Caches shrink when less than the headroom is free: this part of the disk, and at most maxHeadroom.
	headroomShare = 8
	maxHeadroom   = 2 << 30
	// Copies leave this part of the disk to guests, and at most maxCopyReserve.
	copyReserveShare = 64
	maxCopyReserve   = 256 << 20
)

// Space is the free space of a host. As it runs out, the host takes these steps in order:
//
//	less than the headroom is free   it evicts cached blocks
//	less than half of it             reads store nothing; once no cache is left, it gives up the trash, spare
//	                                 positions and restore points, in this order
//	less than the copies' reserve    copies stop growing
//	nothing                          writes of guests fail
//
// The zero value is a disk that is never short.
type Space struct {
	FreeBytes  int64 // that guests can still write
	TotalBytes int64
	// Starved says that a write of a guest, or a copy that a placement promises, waits for space.
	Starved bool
	// Overdue says that such a write has waited for the copies at other hosts to move on, and they have not.
	Overdue bool
	// Drained says that the host has found no more cached blocks to evict.
	Drained bool
}

func (s Space) headroom() int64 { return min(s.TotalBytes/headroomShare, maxHeadroom) }

func (s Space) copyReserve() int64 { return min(s.TotalBytes/copyReserveShare, maxCopyReserve) }

// Scarce reports whether the host keeps nothing that it can do without.
func (s Space) Scarce() bool { return s.Starved || s.FreeBytes < s.headroom()/2 }

// EvictBytes returns how much of its caches the host should evict now. It is more than is missing, so that
// the count of the freed space pays.
func (s Space) EvictBytes() int64 {
	if !s.Starved && s.FreeBytes >= s.headroom() {
		return 0
	}
	return max(s.headroom()-s.FreeBytes, 0) + s.headroom()/2
}

// ShortBytes returns how much of the trash or of restore points should go now. It is a little more than ends the scarcity.
func (s Space) ShortBytes() int64 { return max(s.headroom()/2-s.FreeBytes, 0) + s.headroom()/8 }

// ForCopies returns how many bytes copies may still use. It is negative if guests need the space.
func (s Space) ForCopies() int64 { return s.FreeBytes - s.copyReserve() }

// FitsInPlace reports whether a copy may free some bytes of its present position to store those of its next one. In
// between it is incomplete, and it would stay so if guests took the space first. So it needs a margin.
func (s Space) FitsInPlace(needs, frees int64) bool {
	return needs+s.copyReserve() <= s.ForCopies()+frees
}

// givesUpSpare reports whether positions of PrioritySpare go.
func (s Space) givesUpSpare() bool { return s.Scarce() && s.Drained }
