package replica

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/fs/blockdev"
	"scstore/fs/volume"
	"scstore/internal/base/failpoint"
	"scstore/internal/storage/replica/core"
	"scstore/internal/storage/replica/trace"
	"scstore/internal/storage/replica/transfer"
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
	mapped  bool              // blocks may be missing here
	ahead   transfer.Sequence // predicts reads, if mapped
	missed  atomic.Bool       // a request has found blocks missing
	release sync.Once
	mu      sync.RWMutex // of a view: held shared by its requests, alone by Release

	// written counts the bytes written since the last seal. A write that is part of a seal may be
	// counted after it. first is when the first of them was counted, now().
	written atomic.Int64
	first   atomic.Int64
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
		if end := d.r.readers[d]; end != nil {
			delete(d.r.readers, d)
			end()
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
		d.r.stir()
	}
}

// firstWrite returns when the first write since the last seal was counted; 0 if there is none.
func (d *device) firstWrite() time.Duration {
	if d == nil || d.written.Load() == 0 {
		return 0
	}
	return time.Duration(d.first.Load())
}

// fetcher fetches the missing blocks of an operation.
type fetcher func(ctx context.Context, m *volume.MissingError) error

// with runs a request. If blocks are missing or damaged, it fetches them and repeats the request.
//
// step R5
func (d *device) with(op func(v *volume.Volume) error, fetch fetcher) error {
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
		now := d.r.set.now()
		if patience == 0 {
			patience = now + fetchPatience
		}
		if failed := d.fetch(m, patience-now, fetch); failed != nil {
			late := d.r.set.now() >= patience
			if !late || why == nil { // a late error only says that the time is over
				why = failed
			}
			if late {
				return fmt.Errorf("%v: %w", why, scstore.ErrAbsent)
			}
			pause(d.revoked, fetchPause)
		}
		if d.revoked.Err() != nil || d.r.set.ctx.Err() != nil {
			return fmt.Errorf("volume %s: %w", d.r.id, scstore.ErrClosed)
		}
	}
}

func (d *device) fetch(m *volume.MissingError, patience time.Duration, fetch fetcher) error {
	ctx, cancel := context.WithTimeout(d.revoked, patience)
	defer cancel()
	r := d.r
	r.waited.add(1, r.set.now())
	defer func() { r.waited.add(-1, r.set.now()) }()
	if d.unpin == nil && d.Size() >= minTracedBytes && !d.missed.Swap(true) {
		r.startPrefetch(d.revoked, func(ctx context.Context) trace.Trace { return r.askTrace(ctx, getRecent) })
	}
	return fetch(ctx, m)
}

// ReadAt reads, and waits for blocks that another host has.
func (d *device) ReadAt(p []byte, off int64, holes []scstore.Range) ([]scstore.Range, error) {
	have := len(holes)
	d.noteUse(off, int64(len(p)), true)
	err := d.with(func(v *volume.Volume) (err error) {
		holes, err = v.ReadAt(p, off, holes[:have])
		return err
	}, d.fetchRead)
	if err == nil {
		d.noteRead(off, int64(len(p)))
	}
	return holes, err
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
func (d *device) WriteAt(p []byte, off int64) error {
	d.r.traffic.written.Add(int64(len(p)))
	d.noteUse(off, int64(len(p)), false)
	return d.counted(int64(len(p)), func(v *volume.Volume) error { return v.WriteAt(p, off) })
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
// nothing new. Requests that change no block, such as a discard of holes, are not counted, and so
// lead to no epoch.
func (d *device) counted(n int64, op func(v *volume.Volume) error) error {
	changed := false
	err := d.with(func(v *volume.Volume) error {
		before := v.Writes()
		err := op(v)
		changed = changed || v.Writes() != before
		return err
	}, func(ctx context.Context, m *volume.MissingError) error {
		return d.r.fetchMissing(ctx, m, quicnet.ClassDemand)
	})
	if n > 0 && changed && d.unpin == nil {
		d.note(n)
	}
	return err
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
	err := d.flushHere(ctx)
	if err != nil || d.unpin != nil {
		return err
	}
	if d.r.waits.Load() && !failpoint.Planted("flush-waits-for-no-copy") {
		err = d.r.flushToSites(ctx)
	}
	if err != nil || d.r.leaseHolds() {
		return err
	}
	return d.r.wait(ctx, func() (bool, error) {
		if why := d.ended.Load(); why != nil {
			return false, *why
		}
		return d.r.leaseHolds(), nil
	})
}

func (d *device) flushHere(ctx context.Context) error {
	v, done, err := d.use()
	if err != nil {
		return err
	}
	defer done()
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

// Open opens a volume for a front end. At its owner the volume can be written. At the target of a
// hand-off requests wait. At other hosts it is read-only and shows the newest complete position, or
// the newest map of a lazy copy. Errors: ErrNotFound; ErrAbsent if there is no such position.
func (s *Set) Open(ctx context.Context, id scstore.VolumeID) (Device, error) {
	opened, err := s.openOrOwn(ctx, id)
	if d, ok := opened.(*device); ok && err == nil {
		d.expectBoot()
	}
	return opened, err
}

// expectBoot prepares for a guest that starts. One that arrives by a hand-off connects before this host is
// the owner.
func (d *device) expectBoot() {
	if d.unpin != nil || d.v.Load() == nil || d.Size() < minTracedBytes {
		return
	}
	d.r.boot.Opened()
	d.r.startPrefetch(d.revoked, func(ctx context.Context) trace.Trace {
		if t := d.r.nearestBoot(ctx); t != nil {
			return t
		}
		return d.r.askTrace(ctx, getRecent)
	})
}

// openOrOwn is Open. It makes this host the owner of a volume that has none.
func (s *Set) openOrOwn(ctx context.Context, id scstore.VolumeID) (Device, error) {
	g, err := s.groupOf(id)
	if err != nil {
		return nil, fmt.Errorf("open: %w", err)
	}
	if d, err := s.open(g, id); d != nil || err != nil {
		return d, err
	}
	// The volume has no owner, so this host may become the owner.
	r := s.join(id, g)
	if err := r.lockSealing(ctx); err != nil { // one call at a time, because each proposes a new fence
		return nil, err
	}
	defer r.unlockSealing()
	if d, err := s.open(g, id); d != nil || err != nil {
		return d, err
	}
	if _, err := s.o.Log.Propose(ctx, g, meta.OpenFence{ID: id, Holder: s.o.Disk}); err != nil {
		return nil, fmt.Errorf("open volume %s: take the right to write: %w", id, err)
	}
	r.nudge()
	if err := r.wait(ctx, func() (bool, error) { return r.device != nil, nil }); err != nil {
		return nil, fmt.Errorf("open volume %s: %w", id, err)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.device == nil {
		return nil, fmt.Errorf("open volume %s: %w", id, scstore.ErrBusy)
	}
	return r.device, nil
}

// open opens this host's copy of the volume. It returns nil and no error if the volume has no owner
// and this host may become the owner.
func (s *Set) open(g meta.GroupID, id scstore.VolumeID) (Device, error) {
	r, here := s.lookup(id)
	if !here {
		if v, err := s.view(g, id); err != nil || !v.Live {
			return nil, errors.Join(err, fmt.Errorf("open volume %s: %w", id, scstore.ErrNotFound))
		}
		r = s.replica(id)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	v, err := s.view(g, id)
	rec, t := v.Record, v.Tenure
	switch {
	case err != nil:
		return nil, err
	case v.Known && !v.Live, !v.Known && r.doubt == nil && r.device == nil: // an owner serves under its durable fence before the log was applied
		return nil, fmt.Errorf("open volume %s: %w", id, scstore.ErrNotFound)
	case r.doubt != nil && (!v.Known || t.Holder == s.o.Disk || t.Holder == "" && rec.Kind == meta.KindVolume):
		return nil, fmt.Errorf("open: %w", r.doubt)
	case r.device != nil:
		return r.device, nil
	case r.facts.Draining != nil && r.table != nil: // the hand-off is still in doubt after a restart
		return r.openAt(r.facts.Draining.Final.Position)
	}
	at := r.facts.Newest(&v)
	if rec.Head == at && t.Holder == "" && t.Phase != meta.PhaseRevoked && rec.Kind == meta.KindVolume && r.table != nil {
		return nil, nil
	}
	if v.Owns() && t.Fence > r.facts.Floor && (at != rec.Head || at == scstore.Position{}) { // the copy here is behind
		return nil, fmt.Errorf("open volume %s: this host has just become its owner: %w", id, scstore.ErrBusy)
	}
	h := r.here()
	lazy := core.PlacedLazily(&v, &h)
	if lazy {
		at = h.NewestMap(&v)
	}
	switch {
	case at != (scstore.Position{}):
		return r.openAt(at)
	case lazy:
		return nil, scstore.Hint(fmt.Errorf("open volume %s: the lazy copy does not know a position yet: %w", id, scstore.ErrAbsent),
			"it comes once the volume is written and a host that has it answers: scstore volume info says which; until then read it there")
	}
	return nil, scstore.Hint(fmt.Errorf("open volume %s: %w", id, scstore.ErrAbsent),
		"use it at the host that has it, or place it at this site: scstore volume info says where it is")
}

// OpenAt opens one position of a volume for reading: a snapshot or an image. Errors: ErrAbsent if
// this host has neither its data nor its map. The owner and a placed copy fetch a snapshot that they lack,
// and any host fetches an image.
func (s *Set) OpenAt(ctx context.Context, id scstore.VolumeID, at scstore.Position) (Device, error) {
	if err := s.fetchImage(ctx, id, at); err != nil {
		return nil, fmt.Errorf("open image %s: %w", id, err)
	}
	r, ok := s.lookup(id)
	if !ok {
		return nil, fmt.Errorf("open volume %s at %s: %w", id, at, scstore.ErrNotFound)
	}
	if err := r.obtainMap(ctx, at); err != nil {
		return nil, fmt.Errorf("open volume %s: %w", id, err)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.table.Shows(at) {
		return nil, scstore.Hint(fmt.Errorf("open volume %s at %s: %w", id, at, scstore.ErrAbsent), "read it at a host that has it: see scstore volume info")
	}
	return r.openAt(at)
}

// openAt opens a view of a mark. mu is held.
func (r *Replica) openAt(at scstore.Position) (Device, error) {
	v, release, err := r.table.Open(at)
	if err != nil {
		return nil, err
	}
	d := &device{r: r, size: r.table.SizeBytes(), at: at, begun: r.set.now(), unpin: release, mapped: !r.has(at) || !r.baseComplete()}
	var end context.CancelFunc
	d.revoked, end = context.WithCancel(context.Background())
	d.bind(v)
	r.readers[d] = end
	return d, nil
}
