package replica

import (
	"errors"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"

	"scstore"
	"scstore/fs/volume"
	"scstore/internal/storage/replica/protocol"
	"scstore/internal/storage/replica/transfer"
)

// follower runs the transfers that the copy's machine asks for: jumps, maps, and fetches of the blocks that a map lacks. A new owner uses
// it too, until its map is complete.
type follower struct {
	r       *Replica
	mapping token // is held while a map is fetched; taken before Replica.mu, a clone's before its base's
	cache   cache

	rebuilding atomic.Pointer[jump] // This is the running jump, if it is a rebuild.

	// These change together with the table, so Replica.mu guards them.
	next     jumpPlan // for the job in the fetcher's queue; zero if no jump is due
	filling  bool     // the missing blocks are being fetched, so none may be evicted
	verified struct { // the digests of the spans of the last position that a jump reached
		at    scstore.Position
		spans *volume.Verified // nil for none
	}

	// mu guards what callers ask of the follower, and what it tells them. It is a leaf.
	mu        sync.Mutex
	acquirers int                // running calls of Acquire for this volume
	bases     []scstore.Position // one for each running call of Acquire for a volume that is based on this one
	hurry     int                // callers that wait for the missing blocks
	arrived   uint64             // blocks of all jumps and backfills that have succeeded
	fill      fillProgress
	lack      *lack // the space that the copy lacks, or nil
}

// jumpPlan is a fetch that the machine has asked for, with its holders as sources.
type jumpPlan struct {
	protocol.Fetch
	sources  []transfer.Source
	rebuilds bool
}

// succeeded records that the copy has reached a position, for which it has fetched some blocks. Replica.mu is held.
func (f *follower) succeeded(blocks uint64) {
	f.r.tell(protocol.FetchSucceeded{})
	f.countArrived(blocks)
}

// countArrived adds blocks to those that have arrived, and returns the sum.
func (f *follower) countArrived(blocks uint64) uint64 {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.arrived += blocks
	return f.arrived
}

// demands reports whether Acquire waits for a complete copy here, and which positions it needs as bases.
func (f *follower) demands() (whole bool, bases []scstore.Position) {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.acquirers > 0, slices.Clone(f.bases)
}

// logFailure logs a failure of work in the background that has been counted, and is repeated. The first one may only mean that a
// removal or a move has overtaken the work, so it is no warning.
func (r *Replica) logFailure(failures int, err error, message string, args ...any) {
	level := slog.LevelWarn
	if failures <= 1 && !errors.Is(err, scstore.ErrNoSpace) && !errors.Is(err, scstore.ErrCorrupt) {
		level = slog.LevelDebug
	}
	args = slices.Concat([]any{"volume", r.id}, args, []any{"err", err})
	r.set.log.Log(r.set.ctx, level, message, args...) //nolint:sloglint // each caller passes a literal
}
