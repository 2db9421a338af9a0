package replica

import (
	"context"
	"slices"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/storage/replica/protocol"
)

// readers are the open views of a replica's positions. Other hosts must keep each position that is read here and has
// missing blocks. The log tells them: it lists the map of a lazy copy, and a pin for each other such position. A map
// moves to the next position only when these pins are in the log. Guarded by Replica.mu.
type readers struct {
	r    *Replica
	open map[*device]func() // the function closes the device's front ends

	borrowed map[scstore.Position]borrowing

	lingering bool // the volume was removed, and its data stay for these readers
}

// positions returns the positions that are read.
func (rs *readers) positions() (list []scstore.Position) {
	for d := range rs.open {
		if !slices.Contains(list, d.at) {
			list = append(list, d.at)
		}
	}
	return list
}

// incomplete returns those of the positions that have missing blocks.
func (rs *readers) incomplete() []scstore.Position {
	return slices.DeleteFunc(rs.positions(), rs.r.has)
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
		for _, at := range r.readers.incomplete() {
			if v, err := r.view(); err == nil {
				list = append(list, Reading{r.id, v.CompleteHolders(at), v.AnySources(at, s.rtt)})
			}
		}
		r.mu.Unlock()
	}
	return list
}

// openAt opens a view of a mark. Replica.mu is held.
func (rs *readers) openAt(at scstore.Position) (Device, error) { return rs.openView(at, false) }

// openView is an opener.
func (rs *readers) openView(at scstore.Position, through bool) (Device, error) {
	r := rs.r
	v, release, err := rs.viewOf(at, through)
	if err != nil {
		return nil, err
	}
	d := &device{r: r, size: v.Size(), at: at, begun: r.set.now(), unpin: release, through: through}
	d.mapped = !through && (!r.has(at) || !r.baseComplete())
	var end context.CancelFunc
	d.revoked, end = context.WithCancel(context.Background())
	d.bind(v)
	rs.open[d] = end
	return d, nil
}

// openFixed is the opener for a reader that has asked for this very position.
func (rs *readers) openFixed(at scstore.Position, through bool) (Device, error) {
	opened, err := rs.openView(at, through)
	if d, ok := opened.(*device); ok {
		d.fixed = true
	}
	return opened, err
}

// opener opens a view of a mark, or of a position that is read through. Replica.mu is held.
type opener func(at scstore.Position, through bool) (Device, error)

// openMarked opens a position if its data or its map are here, and else returns nil.
func (rs *readers) openMarked(at scstore.Position, open opener) (Device, error) {
	r := rs.r
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.table == nil || !r.table.Marked(at) {
		return nil, nil
	}
	r.copy.KeepForNow(r.set.now())
	r.markActive()
	return open(at, false)
}

// endAll closes the front ends that read a position. Replica.mu is held.
func (rs *readers) endAll(cause error) { rs.endUnless(cause, func(*device) bool { return false }) }

// endUnless is endAll for the readers that do not stay, and reports whether any does.
func (rs *readers) endUnless(cause error, stays func(*device) bool) (left bool) {
	for d, end := range rs.open {
		if d.ended.Load() == nil && stays(d) {
			left = true
			continue
		}
		end() // the front ends first, as in dropDevice
		d.ended.Store(&cause)
	}
	return left
}

// endPresent closes the front ends that read the volume's present content, when this host begins to own it. The readers
// of snapshots go on. Replica.mu is held.
func (rs *readers) endPresent(cause error) {
	rs.endUnless(cause, func(d *device) bool { return d.fixed && (d.through || rs.r.table.Shows(d.at)) })
}

// linger reports whether readers keep the data of a removed volume here. The command has not seen them, because this
// host was cut off, or they have come a moment too late. One that lacks blocks ends, since the other hosts delete these.
// Replica.mu is held.
func (rs *readers) linger(cause error) bool {
	rs.lingering = rs.endUnless(cause, func(d *device) bool { return rs.r.has(d.at) && !d.through })
	return rs.lingering
}

// endAt closes the front ends that read a position. Replica.mu is held.
func (rs *readers) endAt(at scstore.Position, cause error) {
	for d, end := range rs.open {
		if d.at == at {
			end() // the front ends first, as in dropDevice
			d.ended.Store(&cause)
		}
	}
}

// reads describes the open views for the copy's machine. Replica.mu is held.
func (rs *readers) reads() (list []protocol.Read) {
	for d := range rs.open {
		list = append(list, protocol.Read{At: d.at, Since: d.begun})
	}
	return list
}
