package stock

import (
	"context"
	"errors"
	"time"

	"scstore"
	"scstore/fs/block"
	"scstore/internal/storage/replica/table"
	"scstore/internal/storage/replica/transfer"
	"scstore/propagate/reuse"
)

const (
	// scanAfter is the shortest transfer, in blocks, for which this host's volumes are added to the index.
	scanAfter = transfer.SpanBlocks
	// A transfer waits for that as long as it would take at 400 Mbit/s, and at most scanPatience. In any case
	// it waits until the scan is scanGrace old, which is enough for most.
	scanWaitPerBlock = 80 * time.Microsecond
	scanPatience     = 15 * time.Second
	scanGrace        = 250 * time.Millisecond
	// scanPerBlock is how many blocks scans may read in the long run for each one that is transferred.
	scanPerBlock = 16
	// A volume is scanned scanBurst times in a row, and then once in scanEvery. Each scan ends a generation
	// of its table, and many of these cause checkpoints.
	scanBurst = 32
	scanEvery = time.Second

	listBatch = 1024 // extents that one call reads from the store
)

// scan is one pass over the volumes that were written.
type scan struct {
	wanted time.Time     // since when
	done   chan struct{} // closed when it ends
}

// scans is guarded by Stock.mu.
type scans struct {
	running, next *scan // next is for what was written since running began
	// credit is in blocks. Transfers raise it, scans lower it, and none is begun in debt. So a guest that
	// writes fast beside slow copies does not have all of its writes hashed.
	credit int64
	due    map[scstore.VolumeID]time.Time // when the scans of a volume so far would have ended at their regular pace
}

// Scanned returns how many blocks scans have read.
func (k *Stock) Scanned() uint64 { return k.scanned.Load() }

// waitFor returns how long a transfer of so many blocks may wait.
func waitFor(blocks uint64) time.Duration {
	return min(time.Duration(min(blocks, reuse.MaxEntries))*scanWaitPerBlock, scanPatience)
}

// Prepare is that of reuse.Host.
func (k *Stock) Prepare(ctx context.Context, blocks uint64) {
	if blocks < scanAfter {
		return
	}
	k.mu.Lock()
	k.round = round{k.round.number + 1, uint32(min(blocks, reuse.MaxEntries))}
	s, begin := k.want(blocks)
	k.mu.Unlock()
	if begin {
		k.begin()
	}
	if s != nil {
		s.await(ctx, k.atLeast(max(waitFor(blocks), scanGrace-time.Since(s.wanted))))
	}
}

// await reports whether the scan has ended within a time.
func (s *scan) await(ctx context.Context, d time.Duration) bool {
	ctx, cancel := context.WithTimeout(ctx, d)
	defer cancel()
	select {
	case <-s.done:
		return true
	case <-ctx.Done():
		return s.ended()
	}
}

func (s *scan) ended() bool {
	select {
	case <-s.done:
		return true
	default:
		return false
	}
}

// want returns the scan that a transfer of so many blocks should wait for, or nil, and whether the caller has to
// begin it. mu is held.
func (k *Stock) want(blocks uint64) (s *scan, begin bool) {
	all := &k.scans
	all.credit = min(all.credit+int64(min(blocks, reuse.MaxEntries))*scanPerBlock, reuse.MaxEntries)
	switch {
	case all.next != nil:
		return all.next, false
	case all.credit <= 0 || !k.o.Blocks.AnyWritten():
		return all.running, false
	case all.running != nil:
		all.next = &scan{all.running.wanted, make(chan struct{})} // a long scan gives no new grace
		return all.next, false
	}
	all.running = &scan{time.Now(), make(chan struct{})}
	return all.running, true
}

// begin runs scans in the background, until no further one is wanted.
func (k *Stock) begin() {
	if !k.o.Spawn(func(ctx context.Context) {
		for k.finish(k.scan(ctx)) {
		}
	}) {
		for k.finish(0) {
		}
	}
}

// finish ends the running scan, which has read so many blocks, and reports whether another one follows.
func (k *Stock) finish(read uint64) (more bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	all := &k.scans
	all.credit -= int64(read)
	close(all.running.done)
	if all.running, all.next = all.next, nil; all.running != nil && all.credit <= 0 {
		close(all.running.done)
		all.running = nil
	}
	return all.running != nil
}

// scan adds what was written to the index, images first, and returns how many blocks it has read. All images
// together get as many entries as the index has, and so do the other volumes, so that a host with terabytes
// does not read them.
func (k *Stock) scan(ctx context.Context) (total uint64) {
	var images, others []*block.Table
	for _, t := range k.o.Blocks.WrittenTables() {
		switch base := t.Base(); {
		case t.SizeBytes() < transfer.SpanBytes, base != nil && base.ID() == table.BackfillID(t.ID()):
			t.DropWritten()
		case !k.mayScan(t.ID()):
		case k.o.Cluster.IsImage(t.ID()):
			images = append(images, t)
		default:
			others = append(others, t)
		}
	}
	var buf []byte
	for _, list := range [][]*block.Table{images, others} {
		budget := uint64(reuse.MaxEntries)
		for _, t := range list {
			if ctx.Err() != nil {
				return total
			}
			if buf == nil {
				buf = make([]byte, transfer.SpanBytes)
			}
			n, err := k.read(ctx, t, budget, buf)
			if err != nil {
				k.o.Logger.Debug("transfers reuse only a part of a volume", "volume", t.ID(), "err", err)
			}
			budget, total = budget-n, total+n
		}
	}
	return total
}

// mayScan counts a scan of a volume, unless it has had too many lately.
func (k *Stock) mayScan(id scstore.VolumeID) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	_, err := k.o.Blocks.Table(id) // Remove may have been called already
	return err == nil && k.scans.admit(id)
}

// admit is mayScan for a volume that exists.
func (all *scans) admit(id scstore.VolumeID) bool {
	now := time.Now()
	ahead := max(all.due[id].Sub(now), 0)
	if ahead >= scanBurst*scanEvery {
		return false
	}
	all.due[id] = now.Add(ahead + scanEvery)
	return true
}

// read adds at most limit of the blocks that were written to a table to the index, and returns their number.
func (k *Stock) read(ctx context.Context, t *block.Table, limit uint64, buf []byte) (n uint64, err error) {
	written, err := t.TakeWritten()
	if err != nil && !errors.Is(err, scstore.ErrNoSpace) { // another attempt would fail as well
		t.DropWritten()
	}
	if err != nil || limit == 0 {
		return 0, err
	}
	add := k.Index.Adder(t.ID(), k.Project(t.ID()))
	for start := scstore.BlockIndex(0); ; {
		list, err := written.Extents(ctx, start, listBatch)
		if err != nil {
			return n, err
		}
		for _, e := range list {
			for start = e.First; start < e.End(); {
				if n == limit || ctx.Err() != nil {
					return n, ctx.Err()
				}
				count := min(uint64(e.End()-start), transfer.SpanBlocks, limit-n)
				part := buf[:count*scstore.BlockSize]
				if _, _, err := t.ReadBlocks(start, part, nil, false); err != nil { // if it has gaps by now, the entries fail to verify
					return n, err
				}
				reuse.Hash(start, part, add)
				k.scanned.Add(count)
				start, n = start+scstore.BlockIndex(count), n+count
			}
		}
		if len(list) < listBatch {
			return n, nil
		}
	}
}
