package replica

import (
	"bytes"
	"context"
	"errors"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/storage/replica/readers"
)

// A successor that has adopted a tail has most of what the old owner wrote after the fork, and often all. The old owner cannot know how
// much, so it compares its own writes with the adopted position.

const (
	// maxComparedBytes limits what the old owner reads from other hosts for that. Larger changes become a branch as they are.
	maxComparedBytes = 1 << 30
	comparePatience  = time.Minute
)

// bytesNotAdopted returns how many bytes of some changed blocks the successor lacks. If it cannot find that out, it counts all of them.
func (l *leftover) bytesNotAdopted(ctx context.Context, fork meta.Fork, changed []scstore.Extent) int64 {
	r, all := l.r, bytesOf(changed)
	adopted := l.v.StartOf(fork.Fence + 1)
	if adopted.Fence != fork.Fence+1 || !l.v.InHistory(adopted) || all > maxComparedBytes {
		return all
	}
	r.mu.Lock()
	known, differing := r.forks.comparedAt == l.Head, r.forks.differing
	r.mu.Unlock()
	if known {
		return differing
	}
	ctx, cancel := context.WithTimeout(ctx, comparePatience)
	defer cancel()
	differing, err := l.compare(ctx, adopted, changed)
	if err != nil {
		r.set.log.Info("all writes after the fork become a branch, although the new owner may have them", "volume", r.id, "err", err)
		differing = all
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.forks.comparedAt, r.forks.differing = l.Head, differing
	return differing
}

// compare returns the size of those blocks in some extents that differ between the leftover and a position at other hosts.
func (l *leftover) compare(ctx context.Context, at scstore.Position, extents []scstore.Extent) (differing int64, err error) {
	r := l.r
	r.mu.Lock()
	t := r.table
	theirs, err := r.views().open(&readers.Reader{At: at, Fixed: true, Through: true})
	r.mu.Unlock()
	if err != nil {
		return 0, err
	}
	defer theirs.Release()
	ours, release, err := t.Open(l.Head)
	if err != nil {
		return 0, err
	}
	defer release()
	here, there := make([]byte, compareBytes), make([]byte, compareBytes)
	for _, e := range extents {
		for off, end := e.First.Offset(), e.End().Offset(); off < end; off += compareBytes {
			n := min(end-off, compareBytes)
			_, hereErr := ours.ReadAt(here[:n], off, nil)
			_, thereErr := theirs.ReadAt(there[:n], off, nil)
			if err := errors.Join(hereErr, thereErr, ctx.Err()); err != nil {
				return 0, err
			}
			differing += differingBytes(here[:n], there[:n])
		}
	}
	return differing, nil
}

// differingBytes returns the size of the blocks that differ between two buffers.
func differingBytes(a, b []byte) (n int64) {
	for i := 0; i < len(a); i += scstore.BlockSize {
		if !bytes.Equal(a[i:i+scstore.BlockSize], b[i:i+scstore.BlockSize]) {
			n += scstore.BlockSize
		}
	}
	return n
}
