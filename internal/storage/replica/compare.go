package replica

import (
	"context"
	"errors"
	"fmt"

	"scstore"
	"scstore/consensus/meta"
	"scstore/fs/volume"
	"scstore/internal/storage/replica/message"
	"scstore/propagate/quicnet"
)

const (
	// compareBlocks is how much data one digest covers: 16 MiB.
	compareBlocks = 16 * volume.SpanBlocks
	// compareTries is how often a window is compared if the hosts have no position in common.
	compareTries = 8
)

// Comparison is the result of comparing this host's copy of a volume with that of another host.
type Comparison struct {
	Disk    meta.DiskID
	Bytes   int64            // of data that are equal
	Differs []scstore.Extent // windows with other content at the same position
	Err     error            // why the rest was not compared
}

// Compare compares a volume with each other complete copy, by digests of what both hosts read from their disks. Each
// repairs the damaged blocks that it finds. A volume that is written is compared window by window, at the newest
// position that both have then. pace is called with the bytes to be read next, and may wait or end it.
func (s *Set) Compare(ctx context.Context, id scstore.VolumeID, pace func(bytes int64) error) (list []Comparison, err error) {
	r, err := s.known(id)
	if err != nil {
		return nil, err
	}
	v, err := r.view()
	mine, _ := v.Mine()
	if err != nil || mine.Complete == (scstore.Position{}) {
		return nil, err
	}
	windows, err := r.windows(mine.Complete)
	for _, m := range v.Replicas {
		if err != nil || m.Disk == s.o.Disk || m.Complete == (scstore.Position{}) {
			continue
		}
		c := Comparison{Disk: m.Disk}
		for i := 0; i < len(windows) && c.Err == nil; i++ {
			if c.Err = pace(windows[i].dataBytes); c.Err == nil {
				c.Err = r.compareWindow(ctx, windows[i], &c)
			}
		}
		list = append(list, c)
	}
	return list, err
}

// window is a part of a volume that is compared at once.
type window struct {
	scstore.Extent
	dataBytes int64
}

// windows divides the volume by its data at a position, or a later one.
func (r *Replica) windows(at scstore.Position) (list []window, err error) {
	r.mu.Lock()
	t := r.table
	if n := len(r.facts.Holds); n > 0 && !r.facts.IsComplete(at) {
		at = r.facts.Holds[n-1]
	}
	if t == nil {
		r.mu.Unlock()
		return nil, scstore.ErrNotFound
	}
	v, release, err := t.Open(at)
	if r.mu.Unlock(); err != nil {
		return nil, err
	}
	defer release()
	data, _, err := v.SplitZeros([]scstore.Extent{t.Blocks()})
	next := window{}
	for _, e := range data {
		for first := e.First; first < e.End(); first += volume.SpanBlocks {
			if next.dataBytes >= compareBlocks*scstore.BlockSize {
				next.Count = uint64(first - next.First)
				list, next = append(list, next), window{First: first}
			}
			next.dataBytes += int64(min(volume.SpanBlocks, e.End()-first)) * scstore.BlockSize
		}
	}
	next.Count = uint64(t.Blocks().End() - next.First)
	return append(list, next), err
}

// compareWindow compares one window with c.Disk, and adds the result to c.
func (r *Replica) compareWindow(ctx context.Context, w window, c *Comparison) (err error) {
	for try := range compareTries {
		v, failed := r.view()
		if failed != nil {
			return failed
		}
		q := message.DigestAsk{Volume: r.id, At: v.Common(c.Disk), Window: w.Extent}
		var mine scstore.Digest
		var own error
		done := make(chan struct{})
		go func() { // at the same time: neither host keeps the position for long
			defer close(done)
			mine, own = r.digestOf(ctx, q)
		}()
		b, asked := r.set.o.Net.Request(ctx, c.Disk, quicnet.ClassRepair, quicnet.KindDigest, q.AppendTo(nil))
		<-done
		if err = errors.Join(own, asked); errors.Is(err, scstore.ErrNotFound) {
			pause(ctx, tickInterval<<min(try, 2))
			continue
		} else if err != nil {
			return err
		}
		theirs, err := message.ParseDigest(b)
		if err == nil && theirs.Digest == mine {
			c.Bytes += w.dataBytes
		} else if err == nil {
			c.Differs = append(c.Differs, w.Extent)
		}
		return err
	}
	return fmt.Errorf("the two hosts have no position in common: %w", err)
}

// digestOf reads a window at a complete position, and returns its digest. Errors: ErrNotFound, ErrCorrupt.
func (r *Replica) digestOf(ctx context.Context, q message.DigestAsk) (scstore.Digest, error) {
	r.mu.Lock()
	t, complete := r.table, r.facts.IsComplete(q.At)
	r.mu.Unlock()
	if t == nil || !complete {
		return scstore.Digest{}, fmt.Errorf("position %s of volume %s: %w", q.At, r.id, scstore.ErrNotFound)
	}
	for {
		d, err := t.Digest(ctx, q.At, []scstore.Extent{q.Window.Clamp(t.Blocks())})
		if err == nil {
			return d, nil
		}
		if err := r.repaired(ctx, q.At, err, quicnet.ClassRepair); err != nil {
			return d, err
		}
	}
}

// answerDigest handles DIGEST?.
func (sv *server) answerDigest(ctx context.Context, _ meta.DiskID, request []byte) ([]byte, error) {
	q, err := message.ParseDigestAsk(request)
	if err != nil {
		return nil, err
	}
	r, err := sv.s.known(q.Volume)
	if err != nil {
		return nil, err
	}
	if err := sv.offers.lock(ctx); err != nil {
		return nil, err
	}
	defer sv.offers.unlock()
	d, err := r.digestOf(ctx, q)
	return message.Digest{Digest: d}.AppendTo(nil), err
}
