package replica

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"scstore"
	"scstore/consensus/handoff"
	"scstore/fs/blockdev"
	"scstore/fs/volume"
	"scstore/internal/base/failpoint"
	"scstore/internal/storage/replica/message"
	"scstore/internal/storage/replica/trace"
	"scstore/internal/storage/replica/transfer"
	"scstore/internal/storage/space/budget"
	"scstore/propagate/quicnet"
)

const (
	fetchPatience = 30 * time.Second // how long a request waits for a missing block before it fails
	fetchPause    = 200 * time.Millisecond
)

// Device is an open volume, for a front end.
type Device interface {
	blockdev.Device
	// Gate pauses requests during a hand-off. All front ends of a volume share it. nil is always open.
	Gate() *blockdev.Gate
	// Revoked returns a context that ends when the device must not be used any more.
	Revoked() context.Context
	// Freeze returns a read-only device with the present content of one that can be written. It waits like a
	// guest's request, also for the map of a volume that has just become this host's. Errors: ErrAbsent, ErrBusy.
	Freeze(ctx context.Context) (Device, error)
	// For returns the device for one client, whose changes take effect only while it is present.
	For(client blockdev.Presence) blockdev.Device
	// Position returns what a read-only device shows. It is zero for the device that the owner writes.
	Position() scstore.Position
	// Fence returns the fence under which the owner writes. It is 0 for a read-only device, and while the volume moves.
	Fence() scstore.Fence
	// Release ends the use. It is idempotent.
	Release()
}

var _ Device = (*device)(nil)

// device is either an owner's volume, which bind sets, or a read-only view of one position.
type device struct {
	r       *Replica
	size    int64
	at      scstore.Position // of a view
	gate    *blockdev.Gate
	revoked context.Context
	v       atomic.Pointer[volume.Volume]
	ended   atomic.Pointer[error] // the reason why requests fail; nil: they do not

	begun   time.Duration     // when a view was opened; now()
	unpin   func()            // of a view; else nil
	fixed   bool              // a view of a snapshot or an image, which does not stand in for the present content; guarded by Replica.mu
	mapped  bool              // blocks may be missing here
	through bool              // no block is here; see through.go
	ahead   transfer.Sequence // predicts reads, if mapped
	missed  atomic.Bool       // a request has found blocks missing
	release sync.Once
	mu      sync.RWMutex // of a view: held shared by its requests, alone by Release

	// written counts the bytes written since the last seal. A write that is part of a seal may be
	// counted after it. first is when the first of them was counted, now().
	written atomic.Int64
	first   atomic.Int64

	changes atomic.Uint64 // counts the steps of all clients' changes; see clientDevice
}

// Position is that of Device.
func (d *device) Position() scstore.Position { return d.at }

// Fence is that of Device.
func (d *device) Fence() scstore.Fence {
	if v := d.v.Load(); v != nil && !d.ReadOnly() {
		return v.Fence()
	}
	return 0
}

func (d *device) bind(v *volume.Volume) { d.v.Store(v) }

// Size returns the volume's size in bytes. A view keeps the size that it was opened with.
func (d *device) Size() int64 {
	if v := d.v.Load(); v != nil && d.unpin == nil {
		return v.Size()
	}
	return d.size
}

// ReadOnly reports whether writes are refused.
func (d *device) ReadOnly() bool { return d.unpin != nil }

// Gate returns the gate that the volume's front ends share.
func (d *device) Gate() *blockdev.Gate { return d.gate }

// Revoked returns a context that ends when the device must not be used any more.
func (d *device) Revoked() context.Context { return d.revoked }

// Release closes a view. All front ends share an owner's device, which stays open.
func (d *device) Release() {
	if d.unpin == nil {
		return
	}
	d.release.Do(func() {
		d.r.mu.Lock()
		if end := d.r.readers.open[d]; end != nil {
			delete(d.r.readers.open, d)
			end()
		}
		if d.r.readers.lingering {
			defer d.r.scheduleReview()
		}
		d.r.mu.Unlock()
		d.mu.Lock()
		defer d.mu.Unlock()
		_ = d.v.Load().Close() // a view has nothing to write, so this can't fail
		d.unpin()
	})
}

// use returns the open volume. It stays open until the caller calls done.
func (d *device) use() (v *volume.Volume, done func(), err error) {
	done = func() {}
	if d.unpin != nil {
		d.mu.RLock()
		done = d.mu.RUnlock
	}
	why := d.ended.Load()
	if v = d.v.Load(); v != nil && why == nil {
		return v, done, nil
	}
	done()
	if why != nil {
		return nil, nil, *why
	}
	return nil, nil, fmt.Errorf("volume %s is on its way to another owner: %w", d.r.id, scstore.ErrBusy)
}

// note counts written bytes, for the next seal.
func (d *device) note(n int64) {
	if d.written.Load() == 0 { // first, so that nobody sees the count with the time of an earlier epoch
		d.first.Store(int64(d.r.set.now()))
	}
	if d.written.Add(n) == n {
		d.first.Store(int64(d.r.set.now()))
		d.r.markActive()
		d.r.set.written.add(d.r)
	}
}

// firstWrite returns when the first write since the last seal was counted; 0 if there is none.
func (d *device) firstWrite() time.Duration {
	if d == nil || d.written.Load() == 0 {
		return 0
	}
	return time.Duration(d.first.Load())
}

// fetchFunc fetches the missing blocks of an operation.
type fetchFunc func(ctx context.Context, t transfer.Target, missing []scstore.Extent) error

// with runs a request. If blocks are missing or damaged, it fetches them and repeats the request.
//
// step R5
func (d *device) with(op func(v *volume.Volume) error, fetch fetchFunc) error {
	patience := time.Duration(0) // when the request fails; 0: nothing was missing so far
	var why error                // the last error of a fetch
	for {
		v, done, err := d.use()
		if err != nil {
			return err
		}
		err = op(v)
		done()
		var m *volume.MissingError
		if !errors.As(err, &m) {
			if err == nil {
				return nil
			}
			if err := d.r.repaired(d.revoked, d.at, err, quicnet.ClassDemand); err != nil {
				return err
			}
			continue
		}
		if errors.Is(why, transfer.ErrDamagedBackup) {
			return why
		}
		now := d.r.set.now()
		if patience == 0 {
			patience = now + fetchPatience
		}
		if failed := d.fetch(m, patience-now, fetch); errors.Is(failed, scstore.ErrNoSpace) {
			return failed
		} else if errors.Is(failed, transfer.ErrDamagedBackup) { // the damage may be in blocks that were only read ahead
			why = failed
		} else if failed != nil {
			late := d.r.set.now() >= patience
			if !late || why == nil { // a late error only says that the time is over
				why = failed
			}
			if late {
				return fmt.Errorf("%v: %w", why, scstore.ErrAbsent)
			}
			pause(d.revoked, fetchPause)
		}
		if d.revoked.Err() != nil || d.r.set.fetchWaits.Err() != nil {
			return fmt.Errorf("volume %s: %w", d.r.id, scstore.ErrClosed)
		}
	}
}

func (d *device) fetch(m *volume.MissingError, patience time.Duration, fetch fetchFunc) error {
	ctx, cancel := context.WithTimeout(d.revoked, patience)
	defer cancel()
	r := d.r
	defer context.AfterFunc(r.set.fetchWaits, cancel)()
	r.boots.waited.Add(1, r.set.now())
	defer func() { r.boots.waited.Add(-1, r.set.now()) }()
	if d.unpin == nil && d.Size() >= minTracedBytes && !d.missed.Swap(true) {
		r.boots.startPrefetch(d.revoked, func(ctx context.Context) trace.Trace { return r.boots.askTrace(ctx, getRecent) })
	}
	if d.through {
		return fetch(ctx, transfer.Target{Volume: r.id, At: d.at, Tally: &r.traffic.tally, Sources: r.sourcesOf(d.at)}, m.Extents)
	}
	return r.fetchMissing(m, d.at, func(t transfer.Target) error { return fetch(ctx, t, m.Extents) })
}

// ReadAt reads, and waits for blocks that another host has. If there is no space for them, they go only into p.
func (d *device) ReadAt(p []byte, off int64, holes []scstore.Range) ([]scstore.Range, error) {
	have := len(holes)
	d.noteUse(off, int64(len(p)), true)
	var unstored *transfer.Buffer
	err := d.with(func(v *volume.Volume) error {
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
			if err := d.fetchToStore(ctx, t, missing); !errors.Is(err, scstore.ErrNoSpace) {
				return err
			}
			unstored = transfer.NewBuffer(p, off)
		}
		return d.r.set.fetcher.Read(ctx, t, missing, unstored)
	})
	if err == nil {
		d.noteRead(off, int64(len(p)))
	}
	return holes, err
}

// fetchToStore fetches and stores the missing blocks of a read. For a view it fetches no others, because most of a map
// may never be read. Errors: ErrNoSpace; those of the fetcher.
func (d *device) fetchToStore(ctx context.Context, t transfer.Target, missing []scstore.Extent) error {
	s := d.r.set
	switch {
	case d.through, d.mapped && !s.space.MayCache(), t.Backup != nil && !s.space.Ample(t.Table.ID()), s.space.Full():
		return budget.ErrGuestsNeedSpace
	case d.mapped:
		return s.fetcher.Exactly(ctx, t, missing, quicnet.ClassDemand)
	case d.r.boots.prefetch.Await(ctx, missing[0].First):
		return nil
	}
	return s.fetcher.Demand(ctx, t, missing)
}

// noteRead records a read. If reads of a map are sequential, it fetches the next blocks ahead.
func (d *device) noteRead(off, length int64) {
	r := d.r
	if r.traffic.read.Add(length); !d.mapped {
		return
	}
	r.follower.cache.heat.Note(off, length)
	r.follower.cache.readAt.Store(int64(r.set.now()))
	if spans := d.ahead.After(off, length); len(spans) > 0 && r.set.space.MayCache() {
		for _, t := range r.incompleteChain(d.at) {
			r.set.fetcher.Ahead(t, spans)
		}
	}
}

// ReadNowAt reads if everything is in memory.
func (d *device) ReadNowAt(p []byte, off int64, holes []scstore.Range) ([]scstore.Range, bool, error) {
	v, done, err := d.use()
	if err != nil {
		return holes, false, err
	}
	defer done()
	have := len(holes)
	holes, ok, err := v.ReadNowAt(p, off, holes)
	if errors.Is(err, scstore.ErrCorrupt) { // ReadAt waits for its repair
		return holes[:min(have, len(holes))], false, nil
	}
	if ok && err == nil {
		d.noteUse(off, int64(len(p)), true)
		d.noteRead(off, int64(len(p)))
	}
	return holes, ok, err
}

// WriteAt writes. A missing block that p covers only in part is fetched first.
func (d *device) WriteAt(p []byte, off int64) error { return d.writeIf(nil, p, off) }

func (d *device) writeIf(wanted func() error, p []byte, off int64) error {
	d.r.traffic.written.Add(int64(len(p)))
	d.noteUse(off, int64(len(p)), false)
	return d.counted(int64(len(p)), func(v *volume.Volume) error { return v.If(wanted).WriteAt(p, off) })
}

// Zero makes the bytes zeros.
func (d *device) Zero(off, length int64, keep bool) error {
	return d.counted(length, func(v *volume.Volume) error { return v.Zero(off, length, keep) })
}

// Discard frees the whole blocks within the range.
func (d *device) Discard(off, length int64) error {
	return d.counted(length, func(v *volume.Volume) error { return v.Discard(off, length) })
}

// counted runs a write request and counts its bytes afterwards, even if it failed, because a part
// may have been written. If a seal comes in between, it includes the write, and the next seal finds
// nothing new. Requests that change no block, such as a discard of holes or a refused write, are not
// counted, and so lead to no epoch. If the disk is full, the request is repeated as long as the host
// finds something to give up.
func (d *device) counted(n int64, op func(v *volume.Volume) error) error {
	s := d.r.set
	for refusedAt := time.Duration(0); ; {
		changed, gains := false, s.space.Gains()
		err := d.with(func(v *volume.Volume) error {
			before := v.Writes()
			err := op(v)
			changed = changed || v.Writes() != before
			return err
		}, func(ctx context.Context, t transfer.Target, missing []scstore.Extent) error {
			return s.fetcher.Spans(ctx, t, missing, quicnet.ClassDemand)
		})
		if n > 0 && changed && d.unpin == nil {
			d.note(n)
			s.space.Written(n)
		}
		if !errors.Is(err, scstore.ErrNoSpace) {
			return err
		}
		refusedAt = cmp.Or(refusedAt, s.now())
		if !d.awaitRoom(gains, refusedAt) {
			s.refusals.Do(func() { s.log.Error("writes are refused", "volume", d.r.id, "reason", err) })
			return err
		}
	}
}

// awaitRoom is budget.Budget.AwaitRoom for a write that the store has first refused at some time.
func (d *device) awaitRoom(gains uint64, refusedAt time.Duration) bool {
	s, patience := d.r.set, budget.WritePatience
	if d.r.handingOver() { // the hand-off waits for this write
		patience = handoff.FreezeTimeout / 5
	}
	ctx, cancel := context.WithTimeout(d.revoked, refusedAt+patience-s.now())
	defer cancel()
	return s.space.AwaitRoom(ctx, gains)
}

// Publish makes all writes survive a crash of this process.
func (d *device) Publish() error {
	v, done, err := d.use()
	if err != nil {
		return err
	}
	defer done()
	return v.Publish()
}

// Flush makes all writes durable: here, or in mode sync at the sites of the in-sync set. It is answered only
// while the lease holds.
func (d *device) Flush(ctx context.Context) error {
	// The seal of a small epoch syncs it. A large one is synced here, where no lock is held meanwhile.
	written := d.written.Load()
	sealSyncs := d.r.owner.Waits() && written > 0 && written <= message.MaxPushBytes
	err := d.flushHere(ctx, sealSyncs)
	if err != nil || d.unpin != nil {
		return err
	}
	if sealSyncs || d.r.owner.Waits() {
		err = d.flushToCopies(ctx)
	}
	if err != nil || d.r.owner.LeaseHolds() {
		return err
	}
	return d.r.wait(ctx, func() (bool, error) {
		if why := d.ended.Load(); why != nil {
			return false, *why
		}
		return d.r.owner.LeaseHolds(), nil
	})
}

// flushHere checks that the device is still served, and syncs its writes unless a seal will.
func (d *device) flushHere(ctx context.Context, sealSyncs bool) error {
	v, done, err := d.use()
	if err != nil {
		return err
	}
	defer done()
	if sealSyncs {
		return nil
	}
	return v.Flush(ctx)
}

// Status describes the range. Missing blocks count as data.
func (d *device) Status(off, length int64, dst []scstore.Range) ([]scstore.Range, error) {
	v, done, err := d.use()
	if err != nil {
		return dst, err
	}
	defer done()
	return v.Status(off, length, dst)
}

// The lines about ordinary flushes are limited, or they would push all others out of the log that a host keeps in memory.
const (
	flushLinesPerSecond = 5
	flushLinesBurst     = 2000
	slowFlush           = time.Second // always gets a line
)

// flushToCopies waits until the in-sync set has all earlier writes.
func (d *device) flushToCopies(ctx context.Context) (err error) {
	s := d.r.set
	began := s.now()
	if !failpoint.Planted("flush-waits-for-no-copy") {
		err = d.r.owner.Flush(ctx)
	}
	if waited := s.now() - began; err != nil || waited > slowFlush || s.flushLines.Allow() {
		s.log.Debug("a flush has waited for the in-sync set",
			"volume", d.r.id, "waited", waited, "unsealed_bytes", d.written.Load(), "err", err)
	}
	return err
}
