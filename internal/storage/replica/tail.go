package replica

import (
	"context"
	"errors"
	"fmt"
	"io"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/storage/replica/core"
	"scstore/internal/storage/replica/message"
	"scstore/internal/storage/replica/protocol"
	"scstore/internal/storage/replica/table"
	"scstore/propagate"
	"scstore/propagate/quicnet"
)

// This file carries out a copy's part of the stream. Package protocol decides it, and core.Tail says what the facts keep of it.

// maxUnanswered limits the messages of a lane that share one sync.
const maxUnanswered = 256

// pendingAnswer is the answer to an APPEND, which may have to wait for a sync of its table.
type pendingAnswer struct {
	protocol.AnswerAppend
	table *table.Table
}

// serveLane stores the messages of a lane, and answers them. Those that have arrived together share a sync.
func (sv *server) serveLane(ctx context.Context, from meta.DiskID, _ quicnet.Class, stream propagate.Stream) error {
	frames := message.NewFrames(stream)
	var answers []pendingAnswer
	var reply []byte
	for sv.s.ctx.Err() == nil {
		frame, err := frames.Next()
		if errors.Is(err, io.EOF) || errors.Is(err, scstore.ErrClosed) { // The owner closes a lane that is idle.
			return nil
		} else if err != nil {
			return err
		}
		m, err := message.ParseAppend(frame)
		if err != nil {
			return err
		}
		sv.s.metrics.received.Add(float64(len(frame)))
		if answers = append(answers, sv.takeAppend(from, &m)); frames.Ready() && len(answers) < maxUnanswered {
			continue
		}
		reply = appendAnswers(ctx, reply[:0], answers)
		if _, err := stream.Write(reply); err != nil {
			return err
		}
		answers = answers[:0]
	}
	return errClosing
}

// appendAnswers syncs what the answers promise, and appends them to a reply. The first sync covers the whole store.
func appendAnswers(ctx context.Context, reply []byte, answers []pendingAnswer) []byte {
	for _, a := range answers {
		if a.Sync && a.Err == nil {
			a.Err = a.table.Sync(ctx)
		}
		reply = message.Appended(a.AnswerAppend).AppendTo(reply)
	}
	return reply
}

// takeAppend lets the copy's machine decide about a message. It holds the replica's lock throughout, so a promote that has raised the floor
// sees all of a message or nothing.
func (sv *server) takeAppend(from meta.DiskID, m *message.Append) (answer pendingAnswer) {
	r, ok := sv.s.lookup(m.Volume)
	if !ok {
		answer.Err = scstore.ErrNotFound
		return answer
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	actions := r.copy.Step(r.set.now(), protocol.AppendArrived{
		Append: m.Append, Writer: from, Boot: r.set.o.Boot, Facts: &r.facts, Role: r.role(), SetAside: r.table.TailAside(),
		Mapping: r.head.holder != nil && !r.head.holder.copies, HasRoom: r.set.space.HasRoom(r.id),
		BaseCommitted: func() bool {
			v, err := r.view()
			return err == nil && v.InHistory(m.Base)
		},
	})
	for _, action := range actions {
		if a, ok := action.(protocol.AnswerAppend); ok {
			return pendingAnswer{a, r.table}
		}
		if answer.Err = r.follower.storeAppended(action, m.SizeBytes); answer.Err != nil {
			r.set.log.Warn("a copy cannot store its owner's writes", "volume", r.id, "err", answer.Err)
			r.tell(protocol.AppendFailed{})
			break
		}
	}
	return answer
}

// storeAppended carries out an action that follows from a message of the stream. Replica.mu is held.
func (f *follower) storeAppended(action protocol.Action, sizeBytes int64) error {
	r := f.r
	if err := r.grow(sizeBytes); err != nil {
		return err
	}
	switch a := action.(type) {
	case protocol.StoreWrites:
		return f.storeWrites(a.Changes)
	case protocol.ReturnTo:
		f.next = jumpPlan{}
		r.head.interrupt()
		return r.head.settle(a.At)
	case protocol.SaveTail:
		return r.head.saveTail(a.Tail)
	case protocol.StoreMark:
		return f.storeMark(a.Tail)
	case protocol.RefuseFence:
		return r.refuseLocked(r.groupID(), a.Fence)
	case protocol.EndTail:
		return r.head.endTail()
	}
	return fmt.Errorf("nothing carries out %T: %w", action, scstore.ErrInvalid)
}

func (f *follower) storeWrites(changes []protocol.Change) (err error) {
	r, stored := f.r, 0
	for i := 0; i < len(changes) && err == nil; i++ {
		if c := &changes[i]; c.Data == nil {
			err = r.table.ZeroBlocks(c.Extent, c.Discard)
		} else {
			err = r.table.WriteBlocks(c.Extent.First, c.Data)
			stored += len(c.Data)
		}
	}
	r.set.space.Stored(r.id, int64(stored))
	return err
}

// storeMark makes the table's head a complete position. A crash between the mark and the facts leaves the mark as a map that lacks nothing,
// and the former tail, which has the same content.
func (f *follower) storeMark(tail core.Tail) error {
	r := f.r
	if err := r.head.mark(tail.Base); err != nil {
		return err
	}
	former, staged := r.facts.Tail, r.facts.Jump
	r.facts.Tail = &tail
	r.head.noteComplete(tail.Base)
	err := r.saveForFlush()
	if errors.Is(err, scstore.ErrPoisoned) { // The blocks may be on no disk.
		r.facts.DropComplete(tail.Base)
		r.facts.Tail, r.facts.Jump = former, staged
	}
	r.notifyWaiters()
	r.scheduleReview()
	return err
}

// saveTail replaces the tail. The mark of the former one goes only after the facts have ceased to name it, because without that mark they
// would take the head for the tail. Replica.mu is held.
func (hd *head) saveTail(tail core.Tail) error {
	r := hd.r
	if r.facts.Tail = &tail; tail.Written {
		r.facts.Jump = &core.JumpFacts{From: tail.Base} // This comes before the blocks (I7).
		return errors.Join(r.table.DropTail(), r.table.DropRestored(), r.saveForFlush())
	}
	if err := r.saveForFlush(); err != nil {
		return err
	}
	return r.table.DropTail()
}

// endTail forgets the tail, in the same order as saveTail. Replica.mu is held.
func (hd *head) endTail() error {
	r := hd.r
	former := r.facts.Tail
	if r.facts.Tail = nil; former == nil || !former.Written {
		return nil // The facts on disk only name a position, and after a crash a review ends that tail again.
	}
	if err := r.save(); err != nil {
		r.facts.Tail = former
		return err
	}
	return r.table.DropTail()
}

// setTailAside keeps the writes of the tail, before the head is used for anything else. It reports whether there are such writes.
// Replica.mu is held.
func (hd *head) setTailAside() (kept bool, err error) {
	if t := hd.r.facts.Tail; t == nil || !t.Written {
		return false, nil
	}
	return true, hd.r.table.SetTailAside()
}

// openTail opens the content of the tail for reading, or at a former owner its last writes. A copy that still adds to its tail has none to
// show. mu is not held.
func (r *Replica) openTail() (propagate.Reader, func(), error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	switch t := r.facts.Tail; {
	case t != nil && !t.Written:
		return r.table.Open(t.Base)
	case t != nil && r.table.TailAside():
		return r.table.OpenTail()
	case len(r.facts.Left) > 0:
		return r.table.Open(r.facts.Left[len(r.facts.Left)-1].Head)
	}
	return nil, nil, fmt.Errorf("volume %s has no tail here: %w", r.id, scstore.ErrNotFound)
}

// nameTail gives the tail the position that a successor has adopted, and reports whether that has succeeded. After a crash between the mark
// and the facts, the next review repeats it. Replica.mu is held.
func (hd *head) nameTail(at scstore.Position) bool {
	r := hd.r
	written, err := hd.setTailAside()
	switch {
	case err != nil, r.table.Marked(at):
	case written:
		err = r.table.NameTail(at)
	default:
		err = r.table.Rename(r.facts.Tail.Base, at)
	}
	if err == nil {
		r.facts.AddComplete(at)
		err = errors.Join(hd.endTail(), r.save())
	}
	if err != nil {
		r.set.log.Error("the last flushed writes are not a position yet", "volume", r.id, "position", at.String(), "err", err)
		r.reviewLater()
		return false
	}
	r.set.log.Debug("the writes after the last committed position are adopted", "volume", r.id, "position", at.String())
	return true
}
