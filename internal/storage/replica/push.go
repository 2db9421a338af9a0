package replica

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/storage/replica/core"
	"scstore/internal/storage/replica/message"
	"scstore/internal/storage/replica/table"
	"scstore/internal/storage/replica/transfer"
	"scstore/propagate/quicnet"
)

// A jump takes five round trips: the commit, the lease, the manifest, the blocks, the report. That is too long
// for a flush. So in mode sync the owner pushes each epoch while it is being committed, and the copy answers when
// it has it. A push is only a short cut. If it is too large, or fails, the copy jumps as in mode async.

const (
	// MaxPushes limits the pushes in flight, of all volumes.
	MaxPushes = 256
	// pushTimeout ends a push without an answer.
	pushTimeout = 10 * time.Second
	// pushPause is how long the owner waits after a failed push, and a copy after a push before it jumps.
	pushPause = 200 * time.Millisecond
)

// push sends the sealed epochs to the mirrors that lack them. One that keeps up gets the next push before it has
// answered. Replica.mu is held.
func (m *mirrors) push(v *core.View) {
	r := m.r
	head := r.facts.Head
	if v.Placement.Mode != meta.ModeSync || !r.writer.acknowledges() || r.unsaved {
		return
	}
	served := []meta.DiskID{"", v.Disk}
	for _, to := range slices.Concat(m.out, v.Mirrors()) {
		disk, from := v.Reached(to, m.told)
		if slices.Contains(served, disk) || to == (core.Mirror{Site: v.Site}) { // one disk may stand for its site too
			continue
		}
		served = append(served, disk)
		s := m.of(to)
		s.disk = disk
		if from.Fence < m.fence && !r.table.Marked(from) && !slices.Contains(m.out, to) {
			from = m.likelyAfterMove()
		}
		if n := len(s.pushing); n > 0 && (!s.keepsUp || n >= maxRounds) {
			continue
		} else if n > 0 && s.pushing[n-1].to.Compare(from) > 0 {
			from = s.pushing[n-1].to
		}
		jumped := s.tooLargeFrom != scstore.Position{} && from.Compare(s.tooLargeFrom) > 0
		if from.Compare(head) >= 0 || r.set.now() < s.pushAt && !jumped {
			continue
		}
		p := message.Push{Volume: r.id, Fence: r.facts.Fence, SizeBytes: r.size(), From: from, To: v.NextPush(from, head)}
		t, began := r.table, r.set.now()
		if r.set.take(r.set.slots.pushes, func(ctx context.Context) {
			has, err := m.send(ctx, disk, t, p)
			m.pushed(s, disk, p, began, has, err)
			if errors.Is(err, scstore.ErrAbsent) {
				m.sendEnd(ctx, disk, p)
			}
		}) {
			s.pushing = append(s.pushing, span{p.From, p.To})
		}
	}
}

// likelyAfterMove returns where to begin the first push to a member of the in-sync set, or the head if there is no such
// position. The member has confirmed its last positions only to the former owner, and the one in the log is gone here.
// A wrong guess does no harm: a copy takes only a push that begins at its position, and always answers with that.
func (m *mirrors) likelyAfterMove() scstore.Position {
	for _, at := range slices.Backward(m.r.facts.Holds) {
		if at.Fence < m.fence && at != m.r.facts.Head {
			return at
		}
	}
	return m.r.facts.Head
}

// send pushes, and returns the position that the other host has afterwards.
func (m *mirrors) send(ctx context.Context, to meta.DiskID, t *table.Table, p message.Push) (has scstore.Position, err error) {
	s := m.r.set
	ctx, cancel := context.WithTimeout(ctx, pushTimeout)
	defer cancel()
	if p.Runs, err = transfer.Pack(ctx, t, p.From, p.To); err != nil {
		return has, err
	}
	b := p.AppendTo(nil)
	s.metrics.served.Add(float64(len(b)))
	if b, err = s.o.Net.Request(ctx, to, quicnet.ClassSync, quicnet.KindPush, b); err != nil {
		return has, err
	}
	answer, err := message.ParsePushed(b)
	return answer.Has, err
}

// sendEnd tells a copy that it has to fetch what a push could not carry. If the message is lost, the copy begins
// after pushPause.
func (m *mirrors) sendEnd(ctx context.Context, to meta.DiskID, p message.Push) {
	s := m.r.set
	if s.o.Net.Version(to) < quicnet.WireMoves {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, pushPause)
	defer cancel()
	p.To = p.From
	_, _ = s.o.Net.Request(ctx, to, quicnet.ClassSync, quicnet.KindPush, p.AppendTo(nil))
}

// pushed records the end of a push. Replica.mu is not held.
func (m *mirrors) pushed(s *mirror, disk meta.DiskID, p message.Push, began time.Duration, has scstore.Position, err error) {
	r := m.r
	r.mu.Lock()
	defer r.scheduleReview()
	defer r.mu.Unlock()
	s.pushing = slices.DeleteFunc(s.pushing, func(o span) bool { return o == span{p.From, p.To} })
	if err == nil && r.facts.Fence == p.Fence && m.fence == p.Fence && has.Compare(p.From) > 0 && has.Compare(r.facts.Head) <= 0 && r.table.Marked(has) {
		s.keepsUp = r.set.now()-began < joinPatience/2+r.set.rtt(disk)
		m.told.Add(disk, has, m.committed)
		r.notifyWaiters()
		return
	}
	s.pushAt, s.keepsUp = r.set.now()+pushPause, false
	if errors.Is(err, scstore.ErrAbsent) {
		s.tooLargeFrom = p.From
		return
	}
	s.tooLargeFrom = scstore.Position{}
	r.set.log.Debug("a push was not taken", "volume", r.id, "host", disk, "has", has.String(), "err", err)
}

// answerPush handles PUSH.
func (sv *server) answerPush(ctx context.Context, _ meta.DiskID, request []byte) ([]byte, error) {
	s := sv.s
	p, err := message.ParsePush(request)
	if err != nil {
		return nil, err
	}
	s.metrics.received.Add(float64(len(request)))
	r, ok := s.lookup(p.Volume)
	if !ok {
		return nil, fmt.Errorf("volume %s: %w", p.Volume, scstore.ErrNotFound)
	}
	r.follower.awaitPush(ctx, p.From)
	if err := r.follower.mapping.lock(ctx); err != nil { // a hand-off to this host may be making a map
		return nil, err
	}
	defer r.follower.mapping.unlock()
	has, err := r.follower.takePush(p)
	if err != nil {
		return nil, fmt.Errorf("take %s of volume %s: %w", p.To, r.id, err)
	}
	r.scheduleReview()
	return message.Pushed{Has: has}.AppendTo(nil), nil
}

// awaitPush waits a moment for a push that a later one has overtaken, and for the end of a hand-off from this host, which
// the new owner may have applied first. Replica.mu is not held.
func (f *follower) awaitPush(ctx context.Context, to scstore.Position) {
	ctx, cancel := context.WithTimeout(ctx, pushPause)
	defer cancel()
	_ = f.r.wait(ctx, func() (bool, error) { // after a timeout, the reply names this copy's position
		return f.r.newestHeld().Compare(to) >= 0 && f.r.facts.Draining == nil, nil
	})
}

// takePush applies a push if it begins at the newest complete position, and returns that position afterwards.
// It holds mu throughout, so a promote that has raised the floor sees all of a push or nothing.
func (f *follower) takePush(p message.Push) (has scstore.Position, err error) {
	r := f.r
	r.mu.Lock()
	defer r.mu.Unlock()
	switch role := r.role(); {
	case role != core.Copy && role != core.Target, r.table == nil, f.leaving, len(r.facts.Holds) == 0:
		return has, fmt.Errorf("this host has no copy that follows: %w", scstore.ErrBusy)
	case p.Fence <= r.facts.Floor:
		return has, scstore.ErrFenced
	case !r.set.space.HasRoom(r.id):
		return has, scstore.ErrNoSpace
	}
	has = r.newestHeld()
	if p.Ends() && has == p.From && f.retry.Failures() == 0 {
		f.retry.RetryAt(r.set.now())
	}
	onlyLanded := r.target != nil && r.landed && r.facts.Partial == p.To // RELEASE has overtaken the push of the last epoch
	if has != p.From || p.Ends() || r.table.Marked(p.To) && !onlyLanded {
		if r.unsaved {
			err = r.save()
		}
		return has, err
	}
	r.head.interrupt()
	if err := errors.Join(r.grow(p.SizeBytes), r.head.rollBack(p.From)); err != nil {
		return has, err
	}
	r.facts.Jump = &core.JumpFacts{From: p.From, To: p.To} // I7
	if err := r.saveAhead(); err != nil {
		return has, err
	}
	if err := transfer.Unpack(r.table, p.Runs, func(bytes int64) { r.set.space.Stored(r.id, bytes) }); err != nil {
		return has, errors.Join(err, r.save()) // so that the file of the facts knows of the staged blocks too
	}
	f.retry.RetryAt(r.set.now() + pushPause)
	defer r.notifyWaiters()
	return p.To, r.head.markPushed(p.To)
}
