package budget

import (
	"maps"
	"sync"

	"scstore"
)

// Sizes has the bytes that some work will store in each volume.
type Sizes map[scstore.VolumeID]int64

// Bytes returns the sum.
func (s Sizes) Bytes() (sum int64) {
	for _, bytes := range s {
		sum += bytes
	}
	return sum
}

// reservations are kept by volume, because two that name the same one mean the same blocks: a move
// and the fetch that completes it, or the moves of two clones with one base.
type reservations struct {
	mu      sync.Mutex // is a leaf
	entries map[*Work]*entry
}

type entry struct {
	left     Sizes
	admitted bool  // all of the work is known to fit
	stored   int64 // so far
}

// enter replaces the reservation of some work if the others leave it room, and reports whether they do.
func (l *reservations) enter(w *Work, sizes Sizes, room int64, admitted bool) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if bytes := sizes.Bytes(); bytes > 0 && withOverhead(bytes)+l.sumBeside(sizes) > room {
		return false
	}
	if l.entries == nil {
		l.entries = map[*Work]*entry{}
	}
	if l.entries[w] == nil {
		l.entries[w] = &entry{}
	}
	l.entries[w].left = maps.Clone(sizes)
	l.entries[w].admitted = admitted
	return true
}

func (l *reservations) remove(w *Work) {
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.entries, w)
}

// spend records stored bytes, and reports whether they belong to work that may not fit in the end.
func (l *reservations) spend(id scstore.VolumeID, bytes int64) (tentative bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, e := range l.entries {
		if left, ok := e.left[id]; ok {
			e.left[id] = max(left-bytes, 0)
			e.stored += bytes
			tentative = tentative || !e.admitted
		}
	}
	return tentative
}

// reservedBeside returns the space that is reserved for other volumes than some.
func (l *reservations) reservedBeside(own Sizes) int64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.sumBeside(own)
}

func (l *reservations) sumBeside(own Sizes) int64 {
	others := Sizes{}
	for _, e := range l.entries {
		for id, left := range e.left {
			if _, isOwn := own[id]; !isOwn {
				others[id] = max(others[id], left)
			}
		}
	}
	return withOverhead(others.Bytes())
}

// admitted reports whether admitted work has space left for a volume.
func (l *reservations) admitted(id scstore.VolumeID) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, e := range l.entries {
		if e.admitted && e.left[id] > 0 {
			return true
		}
	}
	return false
}

// tentative returns the bytes that work has stored which may not fit in the end (I2).
func (l *reservations) tentative() (sum int64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, e := range l.entries {
		if !e.admitted {
			sum += e.stored
		}
	}
	return sum
}

// overheadShare is the part by which the store's headers and map make data larger.
const overheadShare = 100

func withOverhead(bytes int64) int64 { return bytes + bytes/overheadShare }
