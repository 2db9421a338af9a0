package block

import (
	"sync/atomic"

	"scstore"
)

const (
	regionBytes = 2 << 20
	regionSlots = regionBytes / scstore.BlockSize
	// minDenseSlots of a region have to be needed. So the device reads at most twice as much as the horizon has.
	minDenseSlots = regionSlots / 2
	// minPrepaidClaims in a row show that a stream is interleaved.
	minPrepaidClaims = 8
	// streamMemoryShare is the part of the machine's memory that one stream of reads may fill.
	streamMemoryShare = 4
)

// region is an aligned part of a segment. It is named by its first slot.
type region struct{ loc }

func regionOf(at loc) region { return region{makeLoc(at.segment(), at.slot()/regionSlots*regionSlots)} }

// regionState records whether a stream has loaded a dense region, and whether it will free its pages.
type regionState uint8

const (
	regionUnclaimed regionState = iota
	regionClaimed               // it stays in memory
	regionBorrowed              // it is in memory only until the stream has passed it
)

// outlook knows which regions a stream of reads should load whole.
//
// Several writers interleave their parts of a volume in the log, and the cleaner leaves dead blocks between its copies. The next few
// megabytes of such a volume are in many small pieces, but the stream will need their neighbours a little later. One request for a region
// costs less than those for its pieces. So the map is searched far ahead of the stream, and a region counts as dense if the stream needs
// half of it there. The blocks of other volumes never count.
//
// The beginning of a stream stays in memory, because it may be read again. Beyond that, the stream frees the regions that it has brought
// there itself, so that it does not evict the blocks of other volumes.
//
// It does no I/O itself. Only the worker of its stream uses it, except for its atomic fields.
type outlook struct {
	// interleaved says that the stream's regions have also held many of its much later blocks.
	interleaved atomic.Bool
	// missedEnd is the end of the stream's furthest read that was not in memory.
	missedEnd atomic.Uint64

	prepaid  int // claims in a row whose blocks were all in regions of earlier ones
	searched scstore.Extent
	dense    map[region]regionState
	kept     int64 // bytes that the stream has brought into memory and leaves there
}

// moveTo searches a horizon, unless it has searched that or a later one. It returns the borrowed regions that the stream has passed.
func (o *outlook) moveTo(horizon scstore.Extent, search func(scstore.Extent) map[region]int) (passed []region) {
	if horizon.End() <= o.searched.End() {
		return nil
	}
	dense := map[region]regionState{}
	for r, slots := range search(horizon) {
		if state := o.dense[r]; state != regionUnclaimed || slots >= minDenseSlots {
			dense[r] = state
		}
	}
	for r, state := range o.dense {
		if _, needed := dense[r]; !needed && state == regionBorrowed {
			passed = append(passed, r)
		}
	}
	o.searched, o.dense = horizon, dense
	return passed
}

// claim returns the dense regions among locs that nobody has claimed yet. It clears all locs in dense regions.
func (o *outlook) claim(locs []loc) (claimed []region) {
	prepaid := true
	for i, at := range locs {
		r := regionOf(at)
		state, dense := o.dense[r]
		if prepaid = prepaid && state != regionUnclaimed; !dense {
			continue
		}
		locs[i] = 0
		if state == regionUnclaimed {
			o.dense[r] = regionClaimed
			claimed = append(claimed, r)
		}
	}
	if o.prepaid++; !prepaid {
		o.prepaid = 0
	}
	if o.prepaid == minPrepaidClaims {
		o.interleaved.Store(true)
	}
	return claimed
}

// overtaken reports whether the stream's reads have gone to the device beyond a block. If the worker finds that block in memory, they have
// most likely brought it there themselves.
func (o *outlook) overtaken(block uint64) bool { return block < o.missedEnd.Load() }

// brought records that a region was not in memory before the stream has loaded it. The first keepBytes of these stay there.
func (o *outlook) brought(r region, keepBytes int64) {
	if o.kept < keepBytes {
		o.kept += regionBytes
	} else {
		o.dense[r] = regionBorrowed
	}
}

// neededSlots counts the slots that some blocks of a view have in each region. If the map is unreadable, it counts what it can, and the
// stream's own read reports the error.
func (t *Table) neededSlots(view uint32, blocks scstore.Extent) map[region]int {
	needed := map[region]int{}
	end := min(uint64(blocks.End()), uint64(t.SizeBytes())/scstore.BlockSize)
	_ = t.walk(view, uint64(blocks.First), end, func(_, count uint64, _ uint32, at loc) bool {
		for at.stored() && count > 0 {
			n := min(count, uint64(regionSlots-at.slot()%regionSlots))
			needed[regionOf(at)] += int(n)
			at, count = at.plus(n), count-n
		}
		return true
	})
	return needed
}
