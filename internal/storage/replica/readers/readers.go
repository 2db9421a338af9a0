// Package readers knows who reads the positions of one volume: the programs at this host, and the other hosts to which it has lent
// positions. The copy's machine (protocol.Copy) gets its reads from here, and decides about their pins.
//
// The log accepts a pin only for a position that it still keeps. The position of a reader at another host is often gone from there within a
// second, because the owner has committed the next epoch. So the host that has lent the position keeps it for as long as the reader's host
// renews the loan. Loans are only in the lender's memory. After its restart, a read fails if no host has its block at that position.
package readers

import (
	"maps"
	"slices"
	"sync"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/storage/replica/core"
	"scstore/internal/storage/replica/protocol"
)

const (
	// LendTime is how long a host keeps a position for a reader that does not renew the loan.
	LendTime = time.Minute
	// RenewPeriod is the time between two renewals of a loan, which so outlasts two lost ones.
	RenewPeriod = LendTime / 4
)

// Reader is a position that a program at this host has open.
type Reader struct {
	protocol.Read
	Fixed   bool // The program has asked for this very position, and not for the volume's present content.
	Through bool // No block of the position is stored here.
	// End closes the program's front end, and makes its requests fail. It must not call the Registry.
	End func(cause error)

	ended bool
}

// Renewal is a loan that this host has to renew.
type Renewal struct {
	Lender meta.DiskID
	At     scstore.Position
}

// borrowing is a position that another host keeps for a reader here.
type borrowing struct {
	lender  meta.DiskID
	renewed time.Duration
}

// Registry has the readers of one volume. Times are those of the host's monotonic clock. The zero value has no readers. It is safe for
// concurrent use, so a program closes its reader without waiting for the volume's disk.
type Registry struct {
	mu        sync.Mutex
	open      []*Reader
	lingering bool // The volume was removed, and its data stay for these readers.
	borrowed  map[scstore.Position]borrowing
	lent      map[core.Loan]time.Duration // Each loan ends at that time.
}

// Add enters a reader.
func (rs *Registry) Add(r *Reader) {
	rs.mu.Lock()
	defer rs.mu.Unlock()
	rs.open = append(rs.open, r)
}

// Remove removes a reader that its program has closed. It reports whether a removed volume has been waiting for readers.
func (rs *Registry) Remove(r *Reader) (awaited bool) {
	rs.mu.Lock()
	defer rs.mu.Unlock()
	rs.open = slices.DeleteFunc(rs.open, func(other *Reader) bool { return other == r })
	return rs.lingering
}

// Count returns the number of readers. One that has ended counts until its program closes it.
func (rs *Registry) Count() int {
	rs.mu.Lock()
	defer rs.mu.Unlock()
	return len(rs.open)
}

// Reads returns the position of each reader, and since when it is open.
func (rs *Registry) Reads() (list []protocol.Read) {
	rs.mu.Lock()
	defer rs.mu.Unlock()
	for _, r := range rs.open {
		list = append(list, r.Read)
	}
	return list
}

// Positions returns the positions that are read, each once.
func (rs *Registry) Positions() (list []scstore.Position) {
	for _, read := range rs.Reads() {
		if !slices.Contains(list, read.At) {
			list = append(list, read.At)
		}
	}
	return list
}

// EndAll ends all readers.
func (rs *Registry) EndAll(cause error) { rs.EndUnless(cause, func(Reader) bool { return false }) }

// EndUnless ends the readers that may not stay. stays must not call the Registry.
func (rs *Registry) EndUnless(cause error, stays func(Reader) bool) {
	rs.mu.Lock()
	defer rs.mu.Unlock()
	rs.endUnless(cause, stays)
}

// Linger is EndUnless for a volume that was removed. It reports whether a reader stays, and so keeps the volume's data here.
func (rs *Registry) Linger(cause error, stays func(Reader) bool) bool {
	rs.mu.Lock()
	defer rs.mu.Unlock()
	rs.lingering = rs.endUnless(cause, stays)
	return rs.lingering
}

func (rs *Registry) endUnless(cause error, stays func(Reader) bool) (anyStays bool) {
	for _, r := range rs.open {
		switch {
		case !stays(*r):
			r.ended = true
			r.End(cause)
		case !r.ended:
			anyStays = true
		}
	}
	return anyStays
}

// Borrow records that another host has lent a position to a reader here.
func (rs *Registry) Borrow(at scstore.Position, lender meta.DiskID, now time.Duration) {
	rs.mu.Lock()
	defer rs.mu.Unlock()
	if rs.borrowed == nil {
		rs.borrowed = map[scstore.Position]borrowing{}
	}
	if _, known := rs.borrowed[at]; !known {
		rs.borrowed[at] = borrowing{lender, now}
	}
}

// Borrows reports whether there are loans to renew.
func (rs *Registry) Borrows() bool {
	rs.mu.Lock()
	defer rs.mu.Unlock()
	return len(rs.borrowed) > 0
}

// Renewals returns the loans that the caller has to renew now. It forgets all but those of the needed positions.
func (rs *Registry) Renewals(needed []scstore.Position, now time.Duration) (due []Renewal) {
	rs.mu.Lock()
	defer rs.mu.Unlock()
	for at, loan := range rs.borrowed {
		switch {
		case !slices.Contains(needed, at):
			delete(rs.borrowed, at)
		case now-loan.renewed >= RenewPeriod:
			rs.borrowed[at] = borrowing{loan.lender, now}
			due = append(due, Renewal{loan.lender, at})
		}
	}
	return due
}

// Lend begins or renews a loan to a reader at another host.
func (rs *Registry) Lend(at scstore.Position, to meta.DiskID, now time.Duration) {
	rs.mu.Lock()
	defer rs.mu.Unlock()
	if rs.lent == nil {
		rs.lent = map[core.Loan]time.Duration{}
	}
	rs.lent[core.Loan{At: at, To: to}] = now + LendTime
}

// Lent returns the positions that this host has to keep for readers at other hosts.
func (rs *Registry) Lent(now time.Duration) []core.Loan {
	rs.mu.Lock()
	defer rs.mu.Unlock()
	maps.DeleteFunc(rs.lent, func(_ core.Loan, until time.Duration) bool { return now > until })
	return slices.Collect(maps.Keys(rs.lent))
}
