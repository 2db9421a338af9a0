package plan

const (
	// Caches shrink when less than the headroom is free: this part of the disk, and at most maxHeadroom.
	headroomShare = 8
	maxHeadroom   = 2 << 30
	// All other work leaves this part of the disk to guests, and at most maxGuestReserve.
	guestReserveShare = 64
	maxGuestReserve   = 256 << 20
	// leastForWrite is the least space that helps a guest. The store hands out space in files that are larger.
	leastForWrite = 1 << 20
)

// Disk is the free space of a host. Its methods turn it into needs:
//
//	less than the headroom is free   Headroom
//	less than half of it             Scarcity, and reads cache nothing
//	less than the guests' reserve    copies and commands get nothing
//	nothing                          RefusedWrite
type Disk struct {
	FreeBytes  int64 // that guests can still write; negative if other programs have taken of the store's reserve
	TotalBytes int64
}

// Without returns the disk as it is once some bytes are stored.
func (d Disk) Without(bytes int64) Disk { return Disk{d.FreeBytes - bytes, d.TotalBytes} }

func (d Disk) headroom() int64 { return min(d.TotalBytes/headroomShare, maxHeadroom) }

// GuestReserve returns the space that only guests may use.
func (d Disk) GuestReserve() int64 { return min(d.TotalBytes/guestReserveShare, maxGuestReserve) }

// ForWork returns how many bytes copies and commands may still use. It is negative if guests need the space.
func (d Disk) ForWork() int64 { return d.FreeBytes - d.GuestReserve() }

// Scarce reports whether the host keeps nothing that it can do without.
func (d Disk) Scarce() bool { return d.FreeBytes < d.headroom()/2 }

// Headroom returns the need that restores the headroom, or zero. It is more than is missing, so that counting pays.
func (d Disk) Headroom() Need {
	if d.FreeBytes >= d.headroom() {
		return Need{}
	}
	return Need{Purpose: ForHeadroom, Bytes: d.headroom()*3/2 - d.FreeBytes}
}

// Scarcity returns the need that ends a scarcity, or zero.
func (d Disk) Scarcity() Need {
	if !d.Scarce() {
		return Need{}
	}
	need := d.RefusedWrite()
	need.Purpose = ForScarcity
	return need
}

// RefusedWrite returns the need of a write that the store has refused. Freed space first refills the store's reserve, so
// less than that would be given up in vain.
func (d Disk) RefusedWrite() Need {
	least := max(-d.FreeBytes, 0) + leastForWrite
	wanted := max(d.headroom()/2-d.FreeBytes, 0) + d.headroom()/8
	return Need{Purpose: ForWrite, Bytes: max(wanted, least), LeastBytes: least}
}

// FitsInPlace reports whether a copy may free some bytes of its present position to store those of its next one. In
// between it is incomplete, and it would stay so if guests took the space first. So it needs a margin.
func (d Disk) FitsInPlace(needs, frees int64) bool {
	return needs+d.GuestReserve() <= d.ForWork()+frees
}
