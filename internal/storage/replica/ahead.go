package replica

import (
	"context"
	"fmt"

	"scstore"
	"scstore/fs/volume"
	"scstore/internal/storage/replica/transfer"
	"scstore/propagate/quicnet"
)

// refetchSpans is the number of MiBs that are fetched again at a time.
const refetchSpans = 2

// noteRead records a read of a map. If reads are sequential, it fetches the next blocks ahead.
func (d *device) noteRead(off, length int64) {
	if d.r.traffic.read.Add(length); !d.mapped {
		return
	}
	d.r.heat.Note(off, length)
	spans := d.ahead.After(off, length)
	if len(spans) == 0 || !d.r.set.roomy() {
		return
	}
	for n := range maxChain {
		owner, at, err := d.r.level(n, d.at)
		if err != nil || !owner.flyAhead(at, spans) {
			return
		}
	}
}

// flyAhead fetches MiBs in the background, unless many fetches are running. It reports whether the
// volume has a base, from which more blocks may have to be fetched.
func (r *Replica) flyAhead(at scstore.Position, spans []uint64) (more bool) {
	r.mu.Lock()
	t := r.table
	r.mu.Unlock()
	if t == nil {
		return false
	}
	for _, n := range spans {
		if t.RemoteBlocks() > 0 && int64(n)*transfer.SpanBytes < t.SizeBytes() && r.set.flights.Len() < fillAtOnce+fetchAtOnce {
			r.fly(at, n, nil, quicnet.ClassHot)
		}
	}
	return t.Base() != nil
}

// fetchRead fetches the missing blocks of a read. For a lazy copy it fetches no others. Errors:
// those of fetchMissing; ErrNoSpace if guests need the space.
func (d *device) fetchRead(ctx context.Context, m *volume.MissingError) error {
	switch {
	case !d.mapped && d.r.prefetch.await(ctx, m.Extents[0].First):
		return nil
	case !d.mapped:
		return d.r.fetchDemanded(ctx, m)
	case !d.r.set.roomy():
		return fmt.Errorf("read volume %s: there is no space to keep what is fetched, for guests of this host need it: %w", d.r.id, scstore.ErrNoSpace)
	}
	owner, at, err := d.r.level(m.Level, d.at)
	if err != nil {
		return err
	}
	return owner.fetchExactly(ctx, at, m.Extents, quicnet.ClassDemand)
}
