package replica

import (
	"crypto/rand"
	"fmt"
	"slices"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/storage/replica/core"
	"scstore/internal/storage/replica/facts"
	"scstore/internal/storage/replica/protocol"
	"scstore/internal/storage/replica/table"
)

// A volume is in doubt if its facts are lost, damaged, or older than this host's last actions. Guessing the facts
// would be dangerous. For example, an owner that started again at the beginning of its tenure would lose all epochs
// since, and would use their numbers a second time.
//
// While a volume is in doubt, this host does not write it, fetches and removes none of its data, and writes no facts
// for it. Other volumes are not affected. The marks of the table are still valid (I1). So snapshots and positions of
// the history can be read, here and by other hosts, if no block is missing.
//
// The doubt ends when the applied state proves enough:
//
//	the volume was removed                     the copy is removed
//	another host owns it, and no promote       this host has a copy at the newest mark of the history;
//	waits for this host                        blocks above that mark are discarded
//	the fence of this host was revoked, and    the content of the table is kept as a branch
//	a promote waits for its writes
//
// If the state says that this host owns the volume, that proves nothing about its last writes. Then a person has to
// decide, with a promote, which leads to the last case. Such a promote is allowed although the owner replies.

// Doubt is a volume in doubt.
type Doubt struct {
	Volume scstore.VolumeID
	Err    error // the reason, with a hint
}

// Doubts returns the volumes that are in doubt.
func (s *Set) Doubts() (list []Doubt) {
	for _, r := range s.notable() {
		if why := r.shown.Load().doubt; why != nil {
			list = append(list, Doubt{r.id, why})
		}
	}
	return list
}

// inDoubt puts the volume in doubt and stops all work on it. mu is held.
func (r *Replica) inDoubt(why error) {
	r.doubt = why
	r.set.log.Error("a volume is not served, because its facts can't be relied on", "volume", r.id, "err", why)
	r.writer.refuseUpTo(max(r.facts.Fence, r.facts.Floor))
	r.writer.close()
	r.owner.Step(protocol.TenureEnded{})
	r.head.interrupt()
	r.writer.dropDevice(why)
	if r.table == nil {
		if t, err := table.Find(r.set.o.Blocks, r.id); err == nil {
			r.table = t
		}
	}
	r.forks.reports = false
	r.facts = core.Facts{Group: r.groupID(), Floor: r.facts.Floor}
	r.notifyWaiters()
}

// contradicted returns an error if the applied state proves that the facts are too old. mu is held.
func (r *Replica) contradicted(v *core.View) error {
	if !v.Current() && r.table == nil && r.facts.ID != r.id {
		// A start applies old entries again, and a later one may remove the volume. Until the state is current, core.Next
		// begins nothing for a volume of which this host has nothing.
		return nil
	}
	if why := core.Contradiction(v, &r.facts, r.table.Shows(v.Start)); why != "" {
		return scstore.Hint(fmt.Errorf("volume %s: %s: %w", r.id, why, scstore.ErrCorrupt), facts.HintDoubt)
	}
	return nil
}

// contradictedAtStart is contradicted for an owner, before it serves the volume. mu is not held.
func (r *Replica) contradictedAtStart(f core.Facts) error {
	s := r.set
	if f.Fence == 0 || !slices.Contains(s.o.Groups, f.Group) {
		return nil
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	v, err := s.view(f.Group, r.id)
	if err != nil || !v.Live {
		return nil // the state can't be read yet: a review checks this later
	}
	r.facts = f
	return r.contradicted(&v)
}

// provable ends the doubt if the applied state proves enough, and reports whether it did. Otherwise it
// updates the list of positions that can be read. mu is held.
func (r *Replica) provable(v *core.View) bool {
	rec, t := v.Record, v.Tenure
	holds, newest := r.proved(v)
	r.facts.Holds = holds
	h := r.here()
	if at := core.Lost(v, &h); at != (scstore.Position{}) && r.head.holder == nil {
		executor{r, v}.do(protocol.ReportLost{At: at, Missing: true})
	}
	if !v.Current() || r.table == nil && t.Holder == r.set.o.Disk {
		return false
	}
	f, err := core.Facts{
		Generation: r.facts.Generation, SizeBytes: rec.SizeBytes, Base: rec.Base, BasePosition: rec.BasePosition, Holds: holds,
	}, error(nil)
	if t.Fence > 0 {
		f.Floor = t.Fence - 1
	}
	forks := v.Forks
	i := slices.IndexFunc(forks, func(f meta.Fork) bool { return f.Waiting && f.Owner == r.set.o.Disk })
	switch {
	case i >= 0 && r.table != nil:
		err = r.leftOf(forks[i].Fence, &f)
	case i >= 0, t.Holder == r.set.o.Disk && t.Phase != meta.PhaseRevoked, r.table != nil && newest == nil:
		return false
	case r.table != nil:
		err = r.copyOf(*newest, &f)
	}
	if mine, _ := v.Mine(); f.Jump != nil && v.Streams && v.IsMember() { // What is about to be discarded may have been a tail.
		executor{r, v}.do(protocol.ReportLost{At: mine.Complete})
		return false
	}
	if err == nil {
		err = r.table.DropTail()
	}
	if err == nil {
		err = r.believe(f)
	}
	if err != nil {
		r.set.log.Error("a volume stays in doubt", "volume", r.id, "err", err)
		return false
	}
	r.set.log.Warn("the facts of a volume were restored from the log and the store", "volume", r.id, "holds", fmt.Sprint(f.Holds), "branches", len(f.Left))
	return true
}

// proved returns the positions that are certainly complete here. It also returns the newest position
// of the history that has a mark here, complete or not, or nil. mu is held.
func (r *Replica) proved(v *core.View) (holds []scstore.Position, newest *scstore.Position) {
	for _, at := range r.table.Marks() {
		if at == (scstore.Position{}) || v.InHistory(at) {
			newest = &at
		}
		if at != (scstore.Position{}) && (v.IsRoot(at) || v.InHistory(at)) && r.lacksNothing(at) {
			holds = append(holds, at)
		}
	}
	slices.SortFunc(holds, scstore.Position.Compare)
	return holds, newest
}

// leftOf sets facts that keep the content of the table as writes under a revoked fence. mu is held.
func (r *Replica) leftOf(fence scstore.Fence, f *core.Facts) error {
	head := scstore.Position{Fence: fence, Epoch: 1}
	for _, at := range r.table.Marks() {
		if at.Fence == fence {
			head.Epoch = max(head.Epoch, at.Epoch+1)
		}
		head.Epoch = max(head.Epoch, at.Epoch+1)
	}
	if err := r.table.Mark(head); err != nil {
		return err
	}
	l := core.Leftover{Fence: fence, Head: head}
	if _, err := rand.Read(l.Branch[:]); err != nil {
		return err
	}
	f.Left, f.Head, f.Floor = []core.Leftover{l}, head, max(f.Floor, fence)
	return nil
}

// copyOf sets facts that make the table a copy at a position of the history, and discards the blocks
// above it. mu is held.
func (r *Replica) copyOf(at scstore.Position, f *core.Facts) error {
	above, err := r.table.Above(at)
	if err != nil {
		return err
	}
	if above || at != r.table.Marks()[len(r.table.Marks())-1] {
		f.Jump = &core.JumpFacts{From: at}
	}
	if at != (scstore.Position{}) && !f.IsComplete(at) {
		f.Partial = at
	}
	return nil
}

// believe ends the doubt with new facts. mu is held.
func (r *Replica) believe(f core.Facts) error {
	if r.table != nil {
		if err := r.table.Sync(r.set.ctx); err != nil {
			return err
		}
	}
	newest, err := r.set.facts.Generation(r.set.ctx, r.id)
	if err != nil {
		r.set.log.Warn("the facts can't be read", "err", err)
	}
	f.Generation = max(f.Generation, newest) // the new facts must be newer than any copy of the old ones
	old, why := r.facts, r.doubt
	r.facts, r.doubt = f, nil
	if err := r.save(); err != nil {
		r.facts, r.doubt = old, why
		return err
	}
	return nil
}
