package device

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"scstore"
	"scstore/fs/volume"
	"scstore/internal/storage/replica/trace"
	"scstore/internal/storage/replica/transfer"
	"scstore/internal/storage/space/budget"
	"scstore/propagate/quicnet"
)

const (
	// fetchPatience is how long a request waits for a missing block before it fails.
	fetchPatience = 30 * time.Second
	// fetchPause is the time between two attempts to get a block from another host.
	fetchPause = 200 * time.Millisecond
)

// fetchFunc fetches the missing blocks of a request.
type fetchFunc func(ctx context.Context, t transfer.Target, missing []scstore.Extent) error

// with runs a request. If blocks are missing or damaged, it fetches them and repeats the request.
//
// step R5
func (h *Handle) with(request func(v *volume.Volume) error, fetch fetchFunc) error {
	var wait fetchWait
	for {
		v, done, err := h.use()
		if err != nil {
			return err
		}
		err = request(v)
		done()
		if err == nil {
			return nil
		}
		if missing, ok := errors.AsType[*volume.MissingError](err); ok {
			err = h.awaitBlocks(&wait, missing, fetch)
		} else {
			err = h.of.blocks.Repair(h.revoked, h.Position(), err)
		}
		if err != nil {
			return err
		}
	}
}

// fetchWait is one request's wait for missing blocks.
type fetchWait struct {
	deadline time.Duration // It is 0 until a block is missing.
	failure  error         // This is the last error of a fetch.
}

// awaitBlocks makes one attempt to fetch blocks. It returns nil if the request should be repeated.
func (h *Handle) awaitBlocks(wait *fetchWait, missing *volume.MissingError, fetch fetchFunc) error {
	host := h.of.host
	if errors.Is(wait.failure, transfer.ErrDamagedBackup) {
		return wait.failure
	}
	now := host.Now()
	wait.deadline = cmp.Or(wait.deadline, now+fetchPatience)
	err := h.fetch(missing, wait.deadline-now, fetch)
	switch {
	case err == nil:
	case errors.Is(err, scstore.ErrNoSpace):
		return err
	case errors.Is(err, transfer.ErrDamagedBackup): // The damage may be in blocks that were only read ahead.
		wait.failure = err
	case host.Now() >= wait.deadline: // A late error only says that the time is over, so an earlier one is better.
		if wait.failure != nil {
			err = wait.failure
		}
		return fmt.Errorf("%v: %w", err, scstore.ErrAbsent)
	default:
		wait.failure = err
		pause(h.revoked, fetchPause)
	}
	if h.revoked.Err() != nil || host.Stopping.Err() != nil {
		return fmt.Errorf("volume %s: %w", h.of.id, scstore.ErrClosed)
	}
	return nil
}

func (h *Handle) fetch(m *volume.MissingError, patience time.Duration, fetch fetchFunc) error {
	v, host := h.of, h.of.host
	ctx, cancel := context.WithTimeout(h.revoked, patience)
	defer cancel()
	defer context.AfterFunc(host.Stopping, cancel)()
	v.boots.waited.Add(1, host.Now())
	defer func() { v.boots.waited.Add(-1, host.Now()) }()
	if h.isTraced() && !h.missed.Swap(true) {
		v.startPrefetch(h.revoked, func(ctx context.Context) trace.Trace { return host.Traces.Recent(ctx, v.id) })
	}
	if h.view != nil && h.view.Through {
		return fetch(ctx, v.blocks.Elsewhere(h.view.At), m.Extents)
	}
	return v.blocks.FetchMissing(m, h.Position(), func(t transfer.Target) error { return fetch(ctx, t, m.Extents) })
}

// ReadAt reads, and waits for blocks that another host has. If there is no space for them, they go only into p.
func (h *Handle) ReadAt(p []byte, off int64, holes []scstore.Range) ([]scstore.Range, error) {
	have := len(holes)
	h.noteUse(off, int64(len(p)), true)
	var unstored *transfer.Buffer
	err := h.with(func(v *volume.Volume) error {
		holes = holes[:have]
		read := func(p []byte, off int64) (err error) {
			holes, err = v.ReadAt(p, off, holes)
			return err
		}
		if unstored != nil {
			return unstored.EachGap(read)
		}
		return read(p, off)
	}, func(ctx context.Context, t transfer.Target, missing []scstore.Extent) error {
		if unstored == nil {
			if err := h.fetchToStore(ctx, t, missing); !errors.Is(err, scstore.ErrNoSpace) {
				return err
			}
			unstored = transfer.NewBuffer(p, off)
		}
		return h.of.host.Fetcher.Read(ctx, t, missing, unstored)
	})
	if err != nil {
		return holes, err
	}
	h.noteRead(off, int64(len(p)))
	return holes, nil
}

func (h *Handle) isMap() bool { return h.view != nil && h.view.Mapped }

// fetchToStore fetches and stores the missing blocks of a read. For a view it fetches no others, because most of a map may never be read.
// Errors: ErrNoSpace; those of the fetcher.
func (h *Handle) fetchToStore(ctx context.Context, t transfer.Target, missing []scstore.Extent) error {
	fetcher, space := h.of.host.Fetcher, h.of.host.Space
	switch {
	case h.view != nil && h.view.Through, h.isMap() && !space.MayCache(), t.Backup != nil && !space.Ample(t.Table.ID()), space.Full():
		return budget.ErrGuestsNeedSpace
	case h.isMap():
		return fetcher.Exactly(ctx, t, missing, quicnet.ClassDemand)
	case h.of.boots.prefetch.Await(ctx, missing[0].First):
		return nil
	}
	return fetcher.Demand(ctx, t, missing)
}

// noteRead records a read. If the reads of a map are sequential, it fetches the next blocks ahead.
func (h *Handle) noteRead(off, length int64) {
	v := h.of
	v.read.Add(length)
	if !h.isMap() {
		return
	}
	v.Heat.Note(off, length)
	v.mapReadAt.Store(int64(v.host.Now()))
	if spans := h.ahead.After(off, length); len(spans) > 0 && v.host.Space.MayCache() {
		for _, t := range v.blocks.Incomplete(h.view.At) {
			v.host.Fetcher.Ahead(t, spans)
		}
	}
}

// ReadNowAt reads if everything is in memory.
func (h *Handle) ReadNowAt(p []byte, off int64, holes []scstore.Range) ([]scstore.Range, bool, error) {
	v, done, err := h.use()
	if err != nil {
		return holes, false, err
	}
	defer done()
	have := len(holes)
	holes, ok, err := v.ReadNowAt(p, off, holes)
	if errors.Is(err, scstore.ErrCorrupt) { // ReadAt waits for its repair.
		return holes[:min(have, len(holes))], false, nil
	}
	if err != nil || !ok {
		return holes, ok, err
	}
	h.noteUse(off, int64(len(p)), true)
	h.noteRead(off, int64(len(p)))
	return holes, true, nil
}

// pause waits for d, or until ctx ends.
func pause(ctx context.Context, d time.Duration) {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C:
	case <-ctx.Done():
	}
}
