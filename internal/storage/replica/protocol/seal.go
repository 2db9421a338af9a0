package protocol

import (
	"slices"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/storage/replica/core"
)

// MaxPending is the number of uncommitted epochs at which sealing by time stops.
const MaxPending = 4

// sealByTime seals an epoch for the copies once in each interval, if there is something to seal: step W5.
func (o *Owner) sealByTime(s *OwnerState) {
	v, h := s.View, &s.Here
	if h.Role != core.Owner && h.Role != core.Fenced {
		return
	}
	forCopy := o.stream.needsEpoch(h.Head)
	needed := s.Written || forCopy || NeedsFirstEpoch(h, s.SizeBytes) || v.MomentDue()
	if !s.HasDevice || needed && v.Followed() {
		o.emit(StayActive{})
	}
	switch {
	case h.Role != core.Owner, !s.HasDevice, !needed:
	case !v.Followed() && !lacksHeadMark(h): // No other host would fetch the epoch.
	case o.now-s.SealedAt < o.options.SealInterval, len(h.Pending) >= MaxPending, o.Outruns(v, h.Head, RoutineLead):
	default:
		o.emit(SealByTime{Together: v.Together, Uncredited: v.Uncredited, Always: forCopy})
	}
}

// NeedsFirstEpoch reports whether a volume that was never written needs a position which another host can copy. A clone has the content of
// its base, a successor needs something to continue from, and a blank disk without a copy would stop the promote of its VM. A new file has
// no size, and needs none.
func NeedsFirstEpoch(h *core.Here, sizeBytes int64) bool {
	unsealed := h.Head == scstore.Position{}
	return unsealed && (!h.Base.IsZero() || h.Waits || h.Leased || sizeBytes > 0) || lacksHeadMark(h)
}

// lacksHeadMark reports whether an owner has no mark of its head, because a recovery of the cluster has set the head back.
func lacksHeadMark(h *core.Here) bool {
	return h.Head != scstore.Position{} && meta.Reincarnated(h.Head.Fence, h.Fence) && !h.Marked(h.Head)
}

// The log forgets a position that no host has reported once it has meta.MaxRecent later ones, and a successor cannot continue from a
// forgotten position. So the owner's head may lead each member of the in-sync set only by so many epochs (P7).
const (
	// RoutineLead is the limit for seals by time and for restore points. It leaves room for flushes and commands.
	RoutineLead = meta.MaxRecent / 2
	// MaxLead is the limit for all seals.
	MaxLead = meta.MaxRecent - 1
)

// Outruns reports whether one more epoch after head would lead a member of the in-sync set by more than a limit.
func (o *Owner) Outruns(v *core.View, head scstore.Position, lead scstore.Epoch) bool {
	known := copies{v, o.set.confirmed}
	return head.Epoch > lead && slices.ContainsFunc(known.members(), func(m Mirror) bool {
		_, has := known.reached(m)
		return has.Epoch <= head.Epoch-lead
	})
}

// commit proposes the sealed epochs, unchanged, until they are in the history: step W6. It leaves out the last epoch of a hand-off, which
// the hand-off's own entry commits.
func (o *Owner) commit(s *OwnerState) {
	h := &s.Here
	if h.Fence == 0 || len(h.Pending) == 0 || !o.factsSaved(s) {
		return
	}
	ops := h.Commits(o.options.Volume)
	if len(ops) == 0 {
		return
	}
	var op meta.Op = meta.Batch{Ops: ops}
	if len(ops) == 1 {
		op = ops[0]
	}
	// The key names the newest epoch, so that one which was sealed since the last attempt is proposed at once.
	newest := h.Pending[len(h.Pending)-1].Position
	o.emit(Propose{Key: o.options.key("commit", newest), Group: s.View.Group, Op: op, Urgent: h.Waits})
}

// factsSaved reports whether the facts are on stable storage, as they must be before anything is sent that depends on them (P1). If they
// are not, it has the host write them, and a review follows when that has succeeded.
func (o *Owner) factsSaved(s *OwnerState) bool {
	if !s.Unsaved {
		return true
	}
	if !slices.ContainsFunc(o.actions, savesFacts) {
		o.emit(SaveFacts{})
	}
	return false
}

func savesFacts(a Action) bool {
	switch a.(type) {
	case SaveFacts, SaveDuty:
		return true
	}
	return false
}
