package replica

import (
	"context"
	"errors"
	"time"

	"scstore/internal/storage/replica/core"
	"scstore/internal/storage/replica/facts"
)

// The first copy of the facts is in the same log as the volume's blocks and marks, and a crash leaves a prefix of that
// log. So their order needs no sync, and a flush in mode sync costs each host a single one.

// fileDelay lets the messages for which a flush waits leave before the file of the facts is written.
const fileDelay = 3 * time.Millisecond

// save writes the facts to stable storage. mu is held.
func (r *Replica) save() error {
	r.saveFile() // if this save fails half way, the delayed file must not follow a newer note
	return r.saveBy(func() error { return r.set.facts.Save(&r.facts) })
}

// saveForFlush makes the facts durable together with everything that was written to the table. A guest waits, so it
// writes their file only after fileDelay. After a crash before that, the start writes it. mu is held.
func (r *Replica) saveForFlush() error {
	return r.saveBy(func() error {
		text, err := facts.SaveNote(&r.facts, r.set.o.Blocks.AppendNote)
		if err := errors.Join(err, r.table.Sync(context.Background())); err != nil {
			return err
		}
		if r.unfiled == nil {
			r.set.spawn(r.saveFileSoon)
		}
		r.unfiled = text
		return nil
	})
}

// saveAhead writes the facts so that they survive a crash if any later change of the table does. mu is held.
func (r *Replica) saveAhead() error {
	return r.writeFacts(func() error {
		_, err := facts.SaveNote(&r.facts, r.set.o.Blocks.AppendNote)
		return err
	})
}

func (r *Replica) saveFileSoon(ctx context.Context) {
	pause(ctx, fileDelay)
	r.mu.Lock()
	defer r.mu.Unlock()
	r.saveFile()
}

// saveFile writes the file that saveForFlush has left out. After an error there is no file until the next save or
// start, and the log has the facts. mu is held.
func (r *Replica) saveFile() {
	if r.unfiled == nil {
		return
	}
	if err := r.set.facts.SaveFile(r.id, r.unfiled); err != nil {
		r.set.unfiled.Do(func() {
			r.set.log.Warn("a file of facts can't be written; the log has the facts", "volume", r.id, "err", err)
		})
	}
	r.unfiled = nil
}

// saveBy writes the facts with a function that makes them durable. mu is held.
func (r *Replica) saveBy(write func() error) error {
	if err := r.writeFacts(write); err != nil {
		return err
	}
	r.unsaved, r.refused = false, r.facts.Floor
	return nil
}

// writeFacts completes the facts and calls write, unless the volume is in doubt. mu is held.
func (r *Replica) writeFacts(write func() error) error {
	r.markActive()
	if r.doubt != nil {
		return r.doubt
	}
	r.facts.ID, r.facts.Disk, r.facts.Group = r.id, r.set.o.Disk, r.groupID()
	if !r.earlier {
		r.facts.Recoveries = r.set.o.Recoveries
	}
	err := write()
	if err != nil {
		r.unsaved = true
		r.set.log.Error("the facts of a volume can't be written", "volume", r.id, "err", err)
	}
	return err
}

// forgetFacts removes both copies of the facts. mu is held.
func (r *Replica) forgetFacts() error {
	r.unfiled = nil
	if err := r.set.facts.Forget(r.id); err != nil {
		return err
	}
	r.doubt, r.facts = nil, core.Facts{Floor: r.facts.Floor}
	return nil
}
