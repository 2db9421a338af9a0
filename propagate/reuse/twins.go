package reuse

import (
	"iter"
	"slices"

	"scstore"
)

const (
	// MaxTwins is how many runs of further places an Index knows. A run has at most 1 MiB.
	MaxTwins = 256 << 10

	groupBlocks    = 256  // whose twins are listed together
	twinsPerGroup  = 1024 // so that searching a list costs less than hashing a block
	twinsPerVolume = 2    // for one block, so that content which repeats does not fill the list

	twinBytes, groupBytes = 16, 64
)

// spot is a Place with the number of its volume.
type spot struct {
	volume uint16
	block  scstore.BlockIndex
}

// group returns the first spot of a spot's group, and its offset there.
func (s spot) group() (first spot, offset uint16) {
	return spot{s.volume, s.block - s.block%groupBlocks}, uint16(s.block % groupBlocks)
}

// twin says that blocks [from, to) of a group had the same content as those from a block of some volume on.
type twin struct {
	block    scstore.BlockIndex
	volume   uint16
	from, to uint16
}

func (t twin) covers(offset uint16) bool { return t.from <= offset && offset < t.to }

// at returns the twin of the block at an offset, which is not below from.
func (t twin) at(offset uint16) spot {
	return spot{t.volume, t.block + scstore.BlockIndex(offset-t.from)}
}

// twins has the further places of the entries' content.
//
// The obvious way is an entry for each place. Then ten VMs with the same packages would fill the Index ten times
// as fast. But equal blocks come in runs, and a run needs one record. The place of the entry only serves as
// the content's name here, so it leads to the twins also after it was overwritten or removed.
type twins struct {
	groups map[spot][]twin // the oldest first
	count  int
	stale  bool // a volume was removed since the last sweep
}

// link records that a spot has the content of an entry's spot. gone reports whether a volume was removed.
func (t *twins) link(of, at spot, gone func(volume uint16) bool) {
	if of == at {
		return
	}
	if t.count >= MaxTwins {
		t.shrink(gone)
	}
	group, offset := of.group()
	list, own, shortest := t.groups[group], 0, 0
	for i := len(list) - 1; i >= 0; i-- {
		switch w := &list[i]; {
		case w.volume != at.volume || offset < w.from || offset > w.to:
		case w.at(offset) == at:
			w.to = max(w.to, offset+1)
			return
		case w.covers(offset):
			if own++; own == 1 || w.to-w.from <= list[shortest].to-list[shortest].from {
				shortest = i
			}
		}
	}
	if own >= twinsPerVolume {
		list = slices.Delete(list, shortest, shortest+1)
	}
	if list = slices.DeleteFunc(list, func(w twin) bool { return gone(w.volume) }); len(list) >= twinsPerGroup {
		list = slices.Delete(list, 0, 1)
	}
	t.set(group, append(list, twin{at.block, at.volume, offset, offset + 1}))
}

// set replaces the list of a group.
func (t *twins) set(group spot, list []twin) {
	t.count += len(list) - len(t.groups[group])
	if len(list) == 0 {
		delete(t.groups, group)
		return
	}
	if t.groups == nil {
		t.groups = map[spot][]twin{}
	}
	if cap(list) > 4*len(list) { // the count bounds the memory only if lists shrink, too
		list = slices.Clone(list)
	}
	t.groups[group] = list
}

// shrink drops the twins in removed volumes, and then any groups, until there is room for many links.
func (t *twins) shrink(gone func(volume uint16) bool) {
	if t.stale {
		for group, list := range t.groups {
			t.set(group, slices.DeleteFunc(list, func(w twin) bool { return gone(w.volume) }))
		}
		t.stale = false
	}
	for group := range t.groups {
		if t.count <= MaxTwins-MaxTwins/16 {
			return
		}
		t.set(group, nil)
	}
}

// with returns a spot and then its twins, the newest first.
func (t *twins) with(of spot) iter.Seq[spot] {
	return func(yield func(spot) bool) {
		if !yield(of) {
			return
		}
		group, offset := of.group()
		for _, w := range slices.Backward(t.groups[group]) {
			if w.covers(offset) && !yield(w.at(offset)) {
				return
			}
		}
	}
}

// near reports whether any block of a spot's group has a twin.
func (t *twins) near(of spot) bool {
	group, _ := of.group()
	return len(t.groups[group]) > 0
}

func (t *twins) bytes() int { return t.count*twinBytes + len(t.groups)*groupBytes }
