package replica

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/base/retry"
	"scstore/internal/storage/replica/table"
)

// createTimeout is the time limit of the entries that create a volume.
const createTimeout = 40 * time.Second

// Create creates a volume that this host owns. It writes the facts first, so that the next start
// can finish or remove the volume after a crash. Then follow the record, which has no name yet, the
// table, and the right to write. If a clone's base is not here, its map is fetched. Errors: those
// of meta.CreateVolume and meta.OpenFence; ErrUnreachable if no host with the base replies.
func (s *Set) Create(ctx context.Context, g meta.GroupID, op meta.CreateVolume) error {
	if err := s.create(ctx, g, op); err != nil {
		return fmt.Errorf("create volume %s: %w", op.ID, err)
	}
	return nil
}

func (s *Set) create(ctx context.Context, g meta.GroupID, op meta.CreateVolume) error {
	if err := (meta.Command{Op: op}).Validate(); err != nil {
		return err
	}
	if !op.Base.IsZero() {
		fetched := retry.For{What: "the data of what it is based on", Err: scstore.ErrBusy}
		busy := func(err error) bool { return errors.Is(err, scstore.ErrBusy) }
		if err := retry.Do(ctx, fetched, busy, func(ctx context.Context) error {
			return s.fetchBase(ctx, g, op.Base, op.BasePosition, "", 0)
		}); err != nil {
			return err
		}
	}
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	r := s.replica(op.ID)
	if err := r.begin(g, op.SizeBytes, op.Base, op.BasePosition); err != nil {
		return err
	}
	// From here on the record may exist. So the volume is completed or removed, even if the caller
	// no longer waits.
	asked := ctx
	ctx, cancel := creating(ctx)
	defer cancel()
	if _, err := s.o.Log.Propose(ctx, g, op); err != nil {
		if errors.Is(err, scstore.ErrIndeterminate) || ctx.Err() != nil {
			s.unmake(r, g)
			return err
		}
		return s.undo(r, err)
	}
	r.mu.Lock()
	err := r.makeTable(op.SizeBytes, op.Base, op.BasePosition)
	r.mu.Unlock()
	if err == nil {
		_, err = s.o.Log.Propose(ctx, g, meta.OpenFence{ID: op.ID, Holder: s.o.Disk})
	}
	if err == nil {
		r.nudge()
		err = r.awaitOpen(ctx, g)
	}
	if err == nil {
		err = context.Cause(asked)
	}
	if err != nil {
		s.unmake(r, g)
	}
	return err
}

// creating returns the context for the entries that create a volume.
//
// The volume of a new file is created in the background, and the programs that wait for it have their own limits. Its
// entries are proposed under the same ids until there is a leader again. If they were abandoned, unmake would block the
// file's id for createTimeout, which is longer than any program waits.
func creating(ctx context.Context) (context.Context, context.CancelFunc) {
	if retry.Shares(ctx) {
		return context.WithCancel(retry.Begin(ctx, retry.MaxLimit, nil))
	}
	return context.WithTimeout(context.WithoutCancel(ctx), createTimeout)
}

// awaitOpen waits until this host has opened a volume that it has created.
func (r *Replica) awaitOpen(ctx context.Context, g meta.GroupID) error {
	ctx, cancel := context.WithTimeout(ctx, createTimeout)
	defer cancel()
	waiting, end := retry.Wait(ctx, retry.Leader(uint64(g)))
	defer end()
	return r.wait(waiting, func() (bool, error) { return r.v != nil, nil })
}

// unmake removes a volume that may have a record, in the background. It ends when the record is
// removed or is another host's, or when no proposal that creates it can still be applied. If this
// process ends first, the next one removes the volume (sweep).
func (s *Set) unmake(r *Replica, g meta.GroupID) {
	until := s.now() + createTimeout
	s.spawn(func(ctx context.Context) {
		for ; ctx.Err() == nil; pause(ctx, time.Second) {
			err := s.removeOwn(ctx, g, r.id)
			if err == nil {
				r.nudge()
				return
			}
			if !errors.Is(err, scstore.ErrExists) && (!errors.Is(err, scstore.ErrNotFound) || s.now() < until) {
				continue
			}
			r.mu.Lock()
			defer r.mu.Unlock()
			if r.facts.Creating && r.facts.Fence == 0 {
				if _, err := r.forget(); err != nil {
					s.log.Warn("what was made of a volume is still here", "volume", r.id, "err", err)
				}
			}
			return
		}
	})
}

// removeOwn removes the record of an unfinished volume. Two hosts that write one new file create volumes with
// the same id, so the record may be that of the other one. Errors: ErrExists if it is; ErrNotFound.
func (s *Set) removeOwn(ctx context.Context, g meta.GroupID, id scstore.VolumeID) error {
	var rec meta.Record
	switch err := s.o.Log.Read(ctx, g, func(st *meta.State) { rec, _ = st.Get(id) }); {
	case err != nil:
		return err
	case rec.Life != meta.Live:
		return scstore.ErrNotFound
	case rec.Holder != "" && rec.Holder != s.o.Disk:
		return scstore.ErrExists
	}
	_, err := s.o.Log.Propose(ctx, g, meta.Remove{ID: id})
	return err
}

// begin records in the facts that this host is creating the volume.
func (r *Replica) begin(g meta.GroupID, size int64, base scstore.VolumeID, baseAt scstore.Position) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	switch {
	case r.table != nil || r.facts.Creating || r.doubt != nil:
		return fmt.Errorf("volume %s: %w", r.id, scstore.ErrExists)
	case r.buried: // once the log has forgotten it, this replica ends
		return fmt.Errorf("volume %s was removed a moment ago: %w", r.id, scstore.ErrBusy)
	}
	if r.set.o.Witness {
		return scstore.Hint(fmt.Errorf("this host is a witness, and has no volumes: %w", scstore.ErrInvalid), "use another host")
	}
	r.setGroup(g)
	r.facts.SizeBytes, r.facts.Base, r.facts.BasePosition, r.facts.Creating = size, base, baseAt, true
	r.facts.OnePerSite = r.set.sharesSite()
	return r.save()
}

// undo removes a volume whose record was refused. If the result of the proposal is unknown, it
// keeps the facts, and the next start decides.
func (s *Set) undo(r *Replica, cause error) error {
	if errors.Is(cause, scstore.ErrIndeterminate) || errors.Is(cause, context.Canceled) || errors.Is(cause, context.DeadlineExceeded) {
		return cause
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.facts.Creating = false
	if _, err := r.forget(); err != nil {
		return errors.Join(cause, err)
	}
	return cause
}

// fetchBase fetches at least the map of a clone's base, unless it is here. It first asks the host
// named by first, if any, then the hosts with a complete copy of the base: a host that has the
// clone may have only a map of the base itself.
func (s *Set) fetchBase(ctx context.Context, g meta.GroupID, id scstore.VolumeID, at scstore.Position, first meta.DiskID, depth int) error {
	base := s.join(id, g)
	if base.writes() { // its head belongs to the guest, so there is no place for a map
		if err := base.obtainMap(ctx, at); err != nil {
			return err
		}
	}
	if base.marked(at) {
		return nil
	}
	v, err := s.view(g, id)
	if err == nil && len(v.Sources(at, s.rtt)) == 0 { // this host may not have applied the position yet
		if err = s.o.Log.Read(ctx, g, func(*meta.State) {}); err == nil {
			v, err = s.view(g, id)
		}
	}
	if err != nil {
		return err
	}
	from := v.Sources(at, s.rtt)
	if first != "" {
		from = append([]meta.DiskID{first}, slices.DeleteFunc(from, func(d meta.DiskID) bool { return d == first })...)
	}
	err = fmt.Errorf("base %s at %s: %w", id, at, scstore.ErrUnreachable)
	for _, disk := range from {
		if err = base.asBase(ctx, at, disk, depth); err == nil || ctx.Err() != nil {
			return err
		}
	}
	return err
}

// Reserve records in the facts that this host is creating an image, in a table with the same id.
// After a crash the next start removes it. The caller must call Adopt or Abandon.
func (s *Set) Reserve(g meta.GroupID, id scstore.VolumeID, sizeBytes int64) error {
	if err := s.replica(id).begin(g, sizeBytes, scstore.VolumeID{}, scstore.Position{}); err != nil {
		return fmt.Errorf("reserve image %s: %w", id, err)
	}
	return nil
}

// Abandon removes a reserved image.
func (s *Set) Abandon(id scstore.VolumeID) error {
	r := s.replica(id)
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.facts.Creating {
		return fmt.Errorf("abandon image %s: it is not being made: %w", id, scstore.ErrInvalid)
	}
	if t, err := table.Find(s.o.Blocks, id); err == nil {
		r.table = t
	}
	r.facts.Creating = false
	_, err := r.forget()
	return err
}

// Adopt records an image whose table is complete here, with the mark of op.Position.
// Errors: ErrNotFound without such a table; those of meta.CreateImage.
func (s *Set) Adopt(ctx context.Context, op meta.CreateImage, g meta.GroupID) error {
	t, err := table.Find(s.o.Blocks, op.ID)
	if err == nil && !t.Marked(op.Position) {
		err = fmt.Errorf("no mark of %s: %w", op.Position, scstore.ErrNotFound)
	}
	if err != nil {
		return fmt.Errorf("image %s: %w", op.ID, err)
	}
	r := s.replica(op.ID)
	r.mu.Lock()
	r.setGroup(g)
	r.table = t
	r.facts.SizeBytes, r.facts.Creating = t.SizeBytes(), true
	r.facts.AddComplete(op.Position)
	err = r.save()
	r.mu.Unlock()
	if err == nil {
		_, err = s.o.Log.Propose(ctx, g, op)
	}
	if err != nil {
		return fmt.Errorf("image %s: %w", op.ID, s.undo(r, err))
	}
	r.mu.Lock()
	r.facts.Creating = false
	err = r.save()
	r.mu.Unlock()
	s.wakeUp()
	return err
}
