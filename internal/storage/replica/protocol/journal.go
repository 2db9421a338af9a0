package protocol

import (
	"cmp"
	"slices"
	"time"

	"scstore"
)

// Offset is a place in an owner's stream. It counts the bytes of all changes before that place.
type Offset uint64

// Change is one step in the order of an owner's writes: some blocks, some zeros, or the end of an epoch.
type Change struct {
	Extent  scstore.Extent
	Data    []byte           // It is nil for zeros. Nobody modifies it.
	Discard bool             // The zeros come from a discard.
	Mark    scstore.Position // If this is not zero, the change only ends that epoch.
}

// changeOverhead is about the memory that a change takes besides its data.
const changeOverhead = 128

// Bytes returns by how much the change advances an offset.
func (c *Change) Bytes() Offset { return Offset(len(c.Data) + changeOverhead) }

// IsMark reports whether the change ends an epoch.
func (c *Change) IsMark() bool { return c.Mark != scstore.Position{} }

// journal has the latest changes of an owner, until the copies have taken them. A copy can follow it only from a position on, so it begins
// with one, and after a gap it begins again with the next.
type journal struct {
	changes []Change
	stamps  []stamp // There is one for each change.
	first   Offset  // The oldest change begins here.
	end     Offset
	starts  []start // They are in ascending order, and none is before first.
	whole   bool    // No change is missing since the last start, or since first.
	heldAt  Offset  // The mark of a running seal begins here, or this is 0.
}

// stamp says where a change ends, and when it was made.
type stamp struct {
	end  Offset
	made time.Duration
}

// start is a position, and the offset of the changes after it.
type start struct {
	at     scstore.Position
	offset Offset
}

// restart forgets all changes. The next one follows a position, unless that is zero.
func (j *journal) restart(at scstore.Position) {
	if !j.whole && at == (scstore.Position{}) {
		return
	}
	next := j.end + 1 // No offset is 0, and none has two meanings.
	*j = journal{first: next, end: next}
	if at != (scstore.Position{}) {
		j.starts, j.whole = []start{{at, next}}, true
	}
}

// add appends a change. A mark and all that follows it are held back until [journal.release], because no copy may have a position before it
// is durable here (P1).
func (j *journal) add(c Change, now time.Duration) {
	if !j.whole {
		j.restart(c.Mark) // No copy can have that position yet, so nothing has to be held back.
		return
	}
	if c.IsMark() {
		j.heldAt = j.end
		j.starts = append(j.starts, start{c.Mark, j.end + c.Bytes()})
	}
	j.end += c.Bytes()
	j.changes, j.stamps = append(j.changes, c), append(j.stamps, stamp{j.end, now})
}

func (j *journal) release() { j.heldAt = 0 }

// sendable returns the end of the changes that are not held back.
func (j *journal) sendable() Offset { return cmp.Or(j.heldAt, j.end) }

func (j *journal) bytes() Offset { return j.end - j.first }

// after returns the offset of the changes that follow a position, if the journal has all of them.
func (j *journal) after(at scstore.Position) (offset Offset, ok bool) {
	i := slices.IndexFunc(j.starts, func(s start) bool { return s.at == at })
	if i < 0 {
		return 0, false
	}
	return j.starts[i].offset, true
}

// index returns how many of the changes end at or before an offset.
func (j *journal) index(offset Offset) int {
	i, _ := slices.BinarySearchFunc(j.stamps, offset+1, func(s stamp, o Offset) int { return cmp.Compare(s.end, o) })
	return i
}

// between returns the changes from one offset to another. The caller may keep the list.
func (j *journal) between(from, to Offset) []Change {
	return slices.Clip(j.changes[j.index(from):j.index(to)])
}

// madeAt returns when the change that begins at an offset was made. Precondition: the journal has it.
func (j *journal) madeAt(offset Offset) time.Duration { return j.stamps[j.index(offset)].made }

// trim forgets the changes that end at or before an offset.
func (j *journal) trim(offset Offset) {
	n := j.index(min(offset, j.sendable()))
	if n == 0 {
		return
	}
	j.first = j.stamps[n-1].end
	if j.changes, j.stamps = j.changes[n:], j.stamps[n:]; len(j.changes) == 0 {
		j.changes, j.stamps = nil, nil // The arrays would keep the data of an idle volume.
	}
	j.starts = slices.DeleteFunc(j.starts, func(s start) bool { return s.offset < j.first })
}
