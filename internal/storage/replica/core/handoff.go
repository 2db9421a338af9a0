package core

import (
	"slices"

	"scstore"
	"scstore/consensus/handoff"
	"scstore/consensus/meta"
)

// HandOff identifies a hand-off, with the fences for which it was prepared.
type HandOff struct {
	ID       meta.HandOffID
	From, To meta.DiskID
	Volumes  []scstore.VolumeID
	Fences   []scstore.Fence // of the volumes, under which it was prepared
}

// Decision returns how a hand-off was decided in a state, and whether it is still intended.
//
// The state forgets old decisions. begun says that the hand-off was intended in an earlier state,
// or that the log refused its entry because there is no intent. If the state then has neither
// intent nor decision, the hand-off was decided long ago, and the grants of later fences show how.
func (h HandOff) Decision(st *meta.State, begun bool) (d handoff.Decision, finals []handoff.Final, intended bool) {
	intended = slices.ContainsFunc(st.Moves(), func(m meta.Move) bool { return m.ID == h.ID })
	decided, ok := st.Decided(h.ID)
	switch {
	case !ok && (intended || !begun):
		return handoff.Undecided, nil, intended
	case !ok:
		d, finals = h.fromGrants(st)
		return d, finals, false
	case decided.Outcome == meta.OutcomeCancelled:
		return handoff.Cancelled, nil, intended
	case decided.Outcome == meta.OutcomeDropped:
		return handoff.Dropped, nil, intended
	}
	for _, v := range decided.Volumes {
		finals = append(finals, finalAt(st, v.ID, v.Start))
	}
	return handoff.HandedOff, finals, intended
}

func (h HandOff) fromGrants(st *meta.State) (handoff.Decision, []handoff.Final) {
	var finals []handoff.Final
	for i, id := range h.Volumes {
		grants := st.Grants(id)
		n := slices.IndexFunc(grants, func(g meta.Grant) bool { return g.Fence == h.Fences[i]+1 })
		switch {
		case n < 0 || grants[n].Holder != h.From && grants[n].Holder != h.To:
			return handoff.Dropped, nil
		case grants[n].Holder == h.From:
			return handoff.Cancelled, nil
		}
		finals = append(finals, finalAt(st, id, grants[n].Start))
	}
	return handoff.HandedOff, finals
}

// finalAt returns a position of a history as the end of a fence.
func finalAt(st *meta.State, id scstore.VolumeID, at scstore.Position) handoff.Final {
	f := handoff.Final{Volume: id, Position: at}
	for _, p := range st.History(id) {
		if p.Position == at {
			f.Parent, f.Digest = p.Parent, p.Digest
		}
	}
	return f
}
