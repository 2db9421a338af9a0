package block

import (
	"context"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"slices"

	"golang.org/x/time/rate"
)

func unlimited() *rate.Limiter { return rate.NewLimiter(rate.Inf, 1<<30) }

// checkpointMode is a checkpoint, after which the whole map is merged and counted if mergeAll is set.
func (s *Store) checkpointMode(mergeAll, last bool) error {
	if !mergeAll {
		return s.checkpointWith(chores{last: last})
	}
	s.census.note(0)
	return errors.Join(s.mergeAll(context.Background(), allAddresses), s.Recount(context.Background()))
}

// cleanSegment is a round of the cleaner with one victim, unless the cleaner was faster.
func (s *Store) cleanSegment(ctx context.Context, _ *rate.Limiter, g *segment) (freed bool, err error) {
	s.cleaner.mu.Lock()
	defer s.cleaner.mu.Unlock()
	if !slices.Contains(s.victims(s.usableSlots()*15/16), g) {
		return false, nil
	}
	r := emptying(ctx, []*segment{g})
	err = s.checkpointWith(chores{move: r})
	return r.freed == 1, err
}

func checksumOf(b []byte) []byte {
	return binary.BigEndian.AppendUint32(nil, crc32.Checksum(b, castagnoli))
}
