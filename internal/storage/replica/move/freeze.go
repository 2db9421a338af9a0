package move

import (
	"context"
	"slices"
	"time"

	"scstore"
	"scstore/consensus/handoff"
	"scstore/consensus/meta"
	"scstore/internal/base/failpoint"
	"scstore/internal/storage/replica/core"
	"scstore/internal/storage/replica/message"
)

// round seals the writes so far and waits until their epoch is committed. This makes the last
// epoch small, so that the freeze is short. After the first round it calls ready, which stops the
// users of the volumes.
func (s *Source) round() []handoff.Action {
	select {
	case <-s.led:
	case <-s.early.Done():
	}
	for _, v := range s.volumes {
		if err := v.Commit(s.early); err != nil {
			return s.failed(err)
		}
	}
	if ready := s.ready; ready != nil {
		s.ready = nil
		if err := ready(s.early); err != nil {
			return s.failed(err)
		}
	}
	open := int64(0)
	for _, v := range s.volumes {
		n, err := v.OpenBytes(s.early, 2*handoff.FreezeBytes)
		if err != nil {
			return s.failed(err)
		}
		open += n
	}
	return s.steps.Rounded(open, s.all.o.Now())
}

// drain freezes the volumes: new requests wait, and those that were read are answered.
func (s *Source) drain() []handoff.Action {
	ctx, cancel := context.WithTimeout(s.early, handoff.FreezeTimeout)
	defer cancel()
	s.frozen = s.all.o.Now()
	if err := together(len(s.volumes), func(i int) error { return s.volumes[i].Freeze(ctx) }); err != nil {
		return s.failed(err)
	}
	return s.steps.Drained(s.all.o.Now())
}

// sealFinal makes the last epochs durable, then the draining marks. Only after that may RELEASE and
// the entry be sent.
func (s *Source) sealFinal() []handoff.Action {
	ctx, cancel := context.WithTimeout(s.early, max(s.steps.Due()-s.all.o.Now(), time.Millisecond))
	defer cancel()
	finals := make([]core.Point, len(s.volumes))
	m := message.Release{ID: s.id, Group: s.group, Volumes: make([]message.ReleaseVolume, len(s.volumes))}
	s.mu.Lock()
	ready := s.news.ready
	s.mu.Unlock()
	if err := together(len(s.volumes), func(i int) error {
		v := s.volumes[i]
		from := ready[i]
		if has := v.Confirmed(s.to); has.Compare(from) > 0 {
			from = has
		}
		final, changed, err := v.Final(ctx, from)
		finals[i] = final
		final.Complete = false
		size := v.SizeBytes()
		m.Volumes[i] = message.ReleaseVolume{
			ID: v.ID(), SizeBytes: size, Fence: s.fences[i], Final: final, From: from,
			Changed: message.Coarsen(changed, uint64(size)/scstore.BlockSize, message.MaxReleaseExtents/len(s.volumes)),
		}
		return err
	}); err != nil {
		return s.failed(err)
	}
	s.finals, s.release = finals, m.AppendTo(nil)
	if err := handoff.CheckFinals(s.ids(), s.coreFinals()); err != nil {
		return s.failed(err)
	}
	s.farewell = s.farewellOps()
	if err := together(len(s.volumes), func(i int) error {
		if i > 0 {
			failpoint.Hit("source:marking") // only the first volume gets its mark
		}
		return s.volumes[i].Mark(core.Draining{ID: s.id, To: s.to, Volumes: s.ids(), Final: s.finals[i], Fence: s.fences[i]})
	}); err != nil {
		return s.failed(err)
	}
	failpoint.Hit("source:draining") // the marks are durable, and nothing has left
	todo := s.steps.Sealed(s.coreFinals(), s.all.o.Now())
	close(s.doubt)
	return todo
}

// farewellOps returns the operations that precede the deciding entry: see Leaving.Farewell.
func (s *Source) farewellOps() (ops []meta.Op) {
	var items []meta.AckItem
	for _, v := range s.volumes {
		commits, report := v.Farewell()
		ops = append(ops, commits...)
		items = append(items, report...)
	}
	if len(items) == 0 {
		return nil
	}
	return append(ops, s.all.o.Report(s.group, items))
}

// passLead gives the new owner of a volume of mode sync the lead of the group. An election delays flushes, and now it
// overlaps with the pause. Otherwise the new owner would take the lead a second later, and its guest would wait again.
func (s *Source) passLead() {
	if !slices.ContainsFunc(s.volumes, Leaving.Synchronous) {
		return
	}
	s.all.start(func(ctx context.Context) {
		ctx, cancel := context.WithTimeout(ctx, leadPatience)
		defer cancel()
		if err := s.all.o.Log.PassLead(ctx, s.group, s.to); err != nil {
			s.all.o.Logger.Debug("hand-off: the new owner has not taken the lead", "group", uint64(s.group), "err", err)
		}
	})
}

// entry returns the deciding entry, which is the same in each proposal.
func (s *Source) entry() meta.HandOff {
	op := meta.HandOff{ID: s.id, To: s.to}
	for i, f := range s.finals {
		op.Volumes = append(op.Volumes, meta.Handed{ID: s.volumes[i].ID(), Fence: s.fences[i], Parent: f.Parent, Final: f.Position, Digest: f.Digest})
	}
	return op
}

// each runs the last step for each volume. An error is logged, and does not stop the others.
func (s *Source) each(last func(i int, v Leaving) error) {
	for i, v := range s.volumes {
		if err := last(i, v); err != nil {
			s.blame(err)
			s.all.o.Logger.Error("hand-off: a volume stays as it is", "volume", v.ID(), "hand_off", s.id, "err", err)
		}
	}
}
