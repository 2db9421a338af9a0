package replica

import (
	"context"
	"errors"
	"fmt"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/base/retry"
	"scstore/internal/storage/replica/propose"
	"scstore/internal/storage/replica/table"
)

// createTimeout is the time limit of the entries that create a volume.
const createTimeout = 40 * time.Second

// creator creates volumes, and removes what is left of those whose creation has failed.
type creator struct {
	s          *Set
	unfinished []*Replica // the volumes that the last process was creating; set before Start
}

// Create creates a volume that this host owns. It writes the facts first, so that the next start
// can finish or remove the volume after a crash. Then follow the record, which has no name yet, the
// table, and the right to write. If a clone's base is not here, its map is fetched. Errors: those
// of meta.CreateVolume and meta.OpenFence; ErrUnreachable if no host with the base replies.
func (s *Set) Create(ctx context.Context, g meta.GroupID, op meta.CreateVolume) error {
	s.space.MakeRoomForRecords(ctx)
	if err := s.creator.create(ctx, g, op, nil); err != nil {
		return fmt.Errorf("create volume %s: %w", op.ID, err)
	}
	return nil
}

// create is Create. from is nil unless the volume is restored from a backup.
func (c *creator) create(ctx context.Context, g meta.GroupID, op meta.CreateVolume, from *Restoration) error {
	s := c.s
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
			c.unmake(r, g)
			return err
		}
		return c.undo(r, err)
	}
	r.mu.Lock()
	err := r.makeTable(op.SizeBytes, op.Base, op.BasePosition)
	var own meta.Op = meta.OpenFence{ID: op.ID, Holder: s.o.Disk}
	if err == nil && from != nil {
		own, err = meta.BeginRestore{ID: op.ID, Holder: s.o.Disk, Source: from.Memo}, from.mapInto(r.table)
	}
	r.mu.Unlock()
	if err == nil {
		_, err = s.o.Log.Propose(ctx, g, own)
	}
	if err == nil {
		r.scheduleReview()
		err = r.writer.awaitOpen(ctx, g)
	}
	if err == nil {
		err = context.Cause(asked)
	}
	if err != nil {
		c.unmake(r, g)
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
func (w *writer) awaitOpen(ctx context.Context, g meta.GroupID) error {
	ctx, cancel := context.WithTimeout(ctx, createTimeout)
	defer cancel()
	waiting, end := retry.Wait(ctx, retry.Leader(uint64(g)))
	defer end()
	return w.r.wait(waiting, func() (bool, error) { return w.volume != nil, nil })
}

// unmake removes a volume that may have a record, in the background. It ends when the record is
// removed or is another host's, or when no proposal that creates it can still be applied. If this
// process ends first, the next one removes the volume (sweep).
func (c *creator) unmake(r *Replica, g meta.GroupID) {
	s := c.s
	until := s.now() + createTimeout
	s.spawn(func(ctx context.Context) {
		for ; ctx.Err() == nil; pause(ctx, time.Second) {
			err := c.removeOwn(ctx, g, r.id)
			if err == nil {
				r.scheduleReview()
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
func (c *creator) removeOwn(ctx context.Context, g meta.GroupID, id scstore.VolumeID) error {
	s := c.s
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
func (c *creator) undo(r *Replica, cause error) error {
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

// Reserve records in the facts that this host is creating an image, in a table with the same id.
// After a crash the next start removes it. The caller must call Adopt or Abandon.
func (s *Set) Reserve(g meta.GroupID, id scstore.VolumeID, sizeBytes int64) error {
	s.space.MakeRoomForRecords(s.ctx)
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
	if err == nil {
		err = s.adopt(ctx, g, t, op.Position, op)
	}
	if err != nil {
		return fmt.Errorf("image %s: %w", op.ID, err)
	}
	return nil
}

// adopt proposes the record of a table that has one position, and never changes.
func (s *Set) adopt(ctx context.Context, g meta.GroupID, t *table.Table, at scstore.Position, op meta.Op) error {
	r := s.replica(t.ID())
	r.mu.Lock()
	r.setGroup(g)
	r.table = t
	r.facts.SizeBytes, r.facts.Creating = t.SizeBytes(), true
	r.facts.AddComplete(at)
	err := r.save()
	r.mu.Unlock()
	if err == nil {
		_, err = s.o.Log.Propose(ctx, g, op)
	}
	if err != nil {
		return s.creator.undo(r, err)
	}
	r.mu.Lock()
	r.facts.Creating = false
	err = r.save()
	r.mu.Unlock()
	if err != nil && isImage(op) { // it gets no name, and on a full disk its space is needed at once
		s.creator.unmake(r, g)
	}
	s.reviewer.wakeUp()
	return err
}

func isImage(op meta.Op) bool {
	_, is := op.(meta.CreateImage)
	return is
}

// sweep removes the remains of volumes that this host was creating when it crashed. It first reads
// the newest state, because some of them may be complete.
func (c *creator) sweep(ctx context.Context) {
	left := map[meta.GroupID][]*Replica{}
	for _, r := range c.unfinished {
		left[r.groupID()] = append(left[r.groupID()], r)
	}
	for g, list := range left {
		for ctx.Err() == nil {
			records := map[scstore.VolumeID]meta.Record{}
			read, cancel := context.WithTimeout(ctx, propose.Timeout)
			err := c.s.o.Log.Read(read, g, func(st *meta.State) {
				for _, r := range list {
					if rec, ok := st.Get(r.id); ok {
						records[r.id] = rec
					}
				}
			})
			cancel()
			if err == nil {
				c.sweepGroup(g, list, records)
				break
			}
			pause(ctx, time.Second)
		}
	}
}

func (c *creator) sweepGroup(g meta.GroupID, list []*Replica, records map[scstore.VolumeID]meta.Record) {
	s := c.s
	for _, r := range list {
		rec, ok := records[r.id]
		r.mu.Lock()
		var err error
		switch {
		case !r.facts.Creating: // this host became its owner meanwhile
		case !ok:
			s.log.Info("what a crash left of a volume is removed", "volume", r.id)
			_, err = r.forget()
		case rec.Kind != meta.KindVolume || rec.Fence != 0:
			r.facts.Creating = false
			err = r.save()
		case rec.Life == meta.Live:
			s.proposer.Propose("remove"+r.id.String(), g, meta.Remove{ID: r.id})
		}
		r.mu.Unlock()
		if err != nil {
			s.log.Warn("what a crash left of a volume is still here", "volume", r.id, "err", err)
		}
	}
}
