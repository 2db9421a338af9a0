package replica

import (
	"context"
	"errors"
	"fmt"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/storage/replica/core"
	"scstore/internal/storage/replica/message"
	"scstore/internal/storage/replica/protocol"
	"scstore/internal/storage/replica/transfer"
)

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
	ctx, cancel := context.WithTimeout(ctx, protocol.PushPause)
	defer cancel()
	_ = f.r.wait(ctx, func() (bool, error) { // after a timeout, the reply names this copy's position
		return f.r.facts.NewestHeld().Compare(to) >= 0 && f.r.facts.Draining == nil, nil
	})
}

// takePush lets the copy's machine decide about a push, and returns its answer. It holds mu throughout, so a promote that has raised the
// floor sees all of a push or nothing.
func (f *follower) takePush(p message.Push) (has scstore.Position, err error) {
	r := f.r
	r.mu.Lock()
	defer r.mu.Unlock()
	actions := r.copy.Step(r.set.now(), protocol.PushArrived{
		Fence: p.Fence, From: p.From, To: p.To, Here: r.here(), Unsaved: r.unsaved, HasRoom: r.set.space.HasRoom(r.id),
	})
	for i := 0; i < len(actions) && err == nil; i++ {
		switch a := actions[i].(type) {
		case protocol.SaveFacts:
			err = r.save()
		case protocol.StorePush:
			if err := f.storePush(p); err != nil {
				return has, err
			}
			actions = append(actions, r.copy.Step(r.set.now(), protocol.PushStored{At: a.To})...)
		case protocol.AnswerPush:
			has, err = a.Has, a.Err
		}
	}
	return has, err
}

// storePush makes the blocks of a push a complete position, with a single sync. Replica.mu is held.
func (f *follower) storePush(p message.Push) error {
	r := f.r
	r.head.interrupt()
	if err := errors.Join(r.grow(p.SizeBytes), r.head.settle(p.From)); err != nil {
		return err
	}
	r.facts.Jump = &core.JumpFacts{From: p.From, To: p.To} // This comes before the blocks (I7).
	if err := r.saveAhead(); err != nil {
		return err
	}
	if err := transfer.Unpack(r.table, p.Runs, func(bytes int64) { r.set.space.Stored(r.id, bytes) }); err != nil {
		return errors.Join(err, r.save()) // The file of the facts has to know of the staged blocks too.
	}
	defer r.notifyWaiters()
	return r.head.markPushed(p.To)
}
