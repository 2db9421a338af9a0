package move

import (
	"context"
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
	for _, v := range s.volumes {
		if err := v.Freeze(ctx); err != nil {
			return s.failed(err)
		}
	}
	s.frozen = s.all.o.Now()
	return s.steps.Drained(s.frozen)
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
		final, changed, err := v.Final(ctx, ready[i])
		finals[i] = final
		final.Complete = false
		size := v.SizeBytes()
		m.Volumes[i] = message.ReleaseVolume{
			ID: v.ID(), SizeBytes: size, Fence: s.fences[i], Final: final, From: ready[i],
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
