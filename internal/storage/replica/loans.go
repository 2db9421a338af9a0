package replica

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/storage/replica/core"
	"scstore/internal/storage/replica/message"
	"scstore/propagate/quicnet"
)

// The log accepts a pin only for a position that it still keeps. The position of a reader at another host is often gone
// from there within a second, because the owner has committed the next epoch. So the host that has lent the position keeps
// it for as long as the reader's host renews the loan. The loans are only in its memory: after its restart, reads of blocks
// that no host has at that position fail.

// renewPeriod lets a loan outlast two lost renewals.
const renewPeriod = lendTime / 4

// borrowing is a position that is read here, and that another host keeps for this one.
type borrowing struct {
	lender  meta.DiskID
	renewed time.Duration // by Set.now
}

// openBorrowed returns an opener for a position that another host has lent.
func (rs *readers) openBorrowed(lender meta.DiskID) opener {
	return func(at scstore.Position, through bool) (Device, error) {
		if _, known := rs.borrowed[at]; !known && !rs.r.has(at) {
			rs.borrowed[at] = borrowing{lender, rs.r.set.now()}
		}
		return rs.openView(at, through)
	}
}

// renewLoans renews the loans of positions that are still read here, and forgets the others. Replica.mu is held.
func (rs *readers) renewLoans() {
	r, s := rs.r, rs.r.set
	read := rs.incomplete()
	for at, loan := range rs.borrowed {
		switch {
		case !slices.Contains(read, at):
			delete(rs.borrowed, at)
		case s.now()-loan.renewed >= renewPeriod && s.o.Net.Version(loan.lender) >= quicnet.WireMoves:
			rs.borrowed[at] = borrowing{loan.lender, s.now()}
			s.spawn(func(ctx context.Context) { rs.renew(ctx, loan.lender, message.Keep{Volume: r.id, At: at}) })
		}
	}
}

func (rs *readers) renew(ctx context.Context, lender meta.DiskID, request message.Keep) {
	s := rs.r.set
	ctx, cancel := context.WithTimeout(ctx, renewPeriod)
	defer cancel()
	if _, err := s.o.Net.Request(ctx, lender, quicnet.ClassManifest, quicnet.KindKeep, request.AppendTo(nil)); err != nil {
		s.log.Debug("a position that is read here may not be kept", "volume", request.Volume, "position", request.At.String(), "err", err)
	}
}

// answerKeep handles KEEP, from a host that reads a position.
func (sv *server) answerKeep(_ context.Context, from meta.DiskID, request []byte) ([]byte, error) {
	q, err := message.ParseKeep(request)
	if err != nil {
		return nil, err
	}
	r, err := sv.s.known(q.Volume)
	if err != nil {
		return nil, err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.table.Shows(q.At) {
		return nil, fmt.Errorf("position %s of volume %s: %w", q.At, q.Volume, scstore.ErrNotFound)
	}
	r.writer.keepFor(from, q.At)
	return nil, nil
}

// keepFor begins or renews a loan.
func (w *writer) keepFor(reader meta.DiskID, at scstore.Position) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.lent[core.Loan{At: at, To: reader}] = w.r.set.now() + lendTime
}

// lentNow returns the positions that are kept for readers at other hosts.
func (w *writer) lentNow() []core.Loan {
	w.mu.Lock()
	defer w.mu.Unlock()
	maps.DeleteFunc(w.lent, func(_ core.Loan, until time.Duration) bool { return w.r.set.now() > until })
	return slices.Collect(maps.Keys(w.lent))
}
