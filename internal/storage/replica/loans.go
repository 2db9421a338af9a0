package replica

import (
	"context"
	"fmt"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/storage/replica/message"
	"scstore/internal/storage/replica/readers"
	"scstore/propagate/quicnet"
)

// renewLoans renews the loans of the positions that are still read here: see package readers. Replica.mu is held.
func (vs views) renewLoans() {
	r, s := vs.r, vs.r.set
	for _, loan := range r.readers.Renewals(vs.incomplete(), s.now()) {
		if s.o.Net.Version(loan.Lender) >= quicnet.WireMoves {
			s.spawn(func(ctx context.Context) { s.renewLoan(ctx, loan.Lender, message.Keep{Volume: r.id, At: loan.At}) })
		}
	}
}

func (s *Set) renewLoan(ctx context.Context, lender meta.DiskID, request message.Keep) {
	ctx, cancel := context.WithTimeout(ctx, readers.RenewPeriod)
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
	r.readers.Lend(q.At, from, sv.s.now())
	return nil, nil
}
