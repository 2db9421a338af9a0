package replica

import (
	"slices"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/storage/replica/device"
	"scstore/internal/storage/replica/readers"
)

// views opens the positions of a replica for reading. Other hosts must keep each position that is read here and has missing blocks, so each
// view is entered in the replica's readers, from which the copy's machine learns of it.
type views struct{ r *Replica }

// opener opens a view of a mark, or of a position that is read through. Replica.mu is held.
type opener func(at scstore.Position, through bool) (Device, error)

// openAt opens a view of a mark that stands for the volume's present content. Replica.mu is held.
func (vs views) openAt(at scstore.Position) (Device, error) {
	return vs.open(&readers.Reader{At: at})
}

// openFixed is the opener for a reader that has asked for this very position.
func (vs views) openFixed(at scstore.Position, through bool) (Device, error) {
	return vs.open(&readers.Reader{At: at, Fixed: true, Through: through})
}

// openBorrowed returns the opener for a position that another host has lent.
func (vs views) openBorrowed(lender meta.DiskID) opener {
	return func(at scstore.Position, through bool) (Device, error) {
		if r := vs.r; !r.has(at) {
			r.readers.Borrow(at, lender, r.set.now())
		}
		return vs.open(&readers.Reader{At: at, Through: through})
	}
}

func (vs views) open(reader *readers.Reader) (Device, error) {
	r, at := vs.r, reader.At
	content, unpin, err := vs.viewOf(at, reader.Through)
	if err != nil {
		return nil, err
	}
	leave := func() {
		if r.readers.Remove(reader) {
			r.scheduleReview()
		}
	}
	mapped := !reader.Through && (!r.has(at) || !r.baseComplete())
	d := r.devices.OpenView(device.View{At: at, Content: content, Mapped: mapped, Through: reader.Through, Unpin: unpin, Leave: leave})
	reader.Since, reader.End = r.set.now(), d.End
	r.readers.Add(reader)
	return d, nil
}

// openMarked opens a position if its data or its map are here, and else returns nil.
func (vs views) openMarked(at scstore.Position, open opener) (Device, error) {
	r := vs.r
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.table == nil || !r.table.Marked(at) {
		return nil, nil
	}
	r.copy.KeepForNow(r.set.now())
	r.markActive()
	return open(at, false)
}

// endPresent ends the readers of the volume's present content, when this host begins to own it. The readers of snapshots go on. Replica.mu
// is held.
func (vs views) endPresent(cause error) {
	vs.r.readers.EndUnless(cause, func(r readers.Reader) bool { return r.Fixed && (r.Through || vs.r.table.Shows(r.At)) })
}

// linger reports whether readers keep the data of a removed volume here. The command has not seen them, because this host was cut off, or
// they have come a moment too late. One that lacks blocks ends, since the other hosts delete these. Replica.mu is held.
func (vs views) linger(cause error) bool {
	return vs.r.readers.Linger(cause, func(r readers.Reader) bool { return vs.r.has(r.At) && !r.Through })
}

// incomplete returns the positions that are read and have missing blocks. Replica.mu is held.
func (vs views) incomplete() []scstore.Position {
	return slices.DeleteFunc(vs.r.readers.Positions(), vs.r.has)
}

// Reading is a position that a program at this host reads, and of which other hosts have to supply blocks.
type Reading struct {
	ID      scstore.VolumeID
	Holders []meta.DiskID // that have all of it, by the log
	Sources []meta.DiskID // that a read would ask
}

// Readings returns those of a host.
func Readings(s *Set) (list []Reading) {
	for _, r := range s.all() {
		r.mu.Lock()
		for _, at := range r.views().incomplete() {
			if v, err := r.view(); err == nil {
				list = append(list, Reading{r.id, v.CompleteHolders(at), v.AnySources(at, s.rtt)})
			}
		}
		r.mu.Unlock()
	}
	return list
}
