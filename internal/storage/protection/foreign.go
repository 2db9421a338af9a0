package protection

import (
	"fmt"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/control/problem"
	"scstore/internal/storage/guests"
)

// The records of volumes do not show all that the guests of other platforms do with them. Their hosts leave notes, which
// change no takeover, but make its result worse than package verdict knows.

// foreign has the notes about the guest of a subject.
type foreign struct {
	bypass *guests.Bypass
	apart  *guests.Apart
}

func (o *Outlook) notesOf(id scstore.VolumeID) (f foreign) {
	o.view(meta.GroupNamespace, func(st *meta.State) {
		if note, ok := guests.ParseNote[guests.Bypass](st.Settings().Value(id, meta.TagBypass)); ok {
			f.bypass = &note
		}
		if note, ok := guests.ParseNote[guests.Apart](st.Settings().Value(id, meta.TagApart)); ok {
			f.apart = &note
		}
	})
	return f
}

// correct makes a verdict on the loss of the owner as bad as the notes say.
func (f foreign) correct(v *api.Verdict) {
	if v.Loss == api.LossNothing {
		return
	}
	v.Torn = v.Torn || f.apart != nil && v.Loss != api.LossEverything
	if f.bypass == nil {
		return
	}
	if v.Bypass = f.bypass.String(); v.Loss != api.LossEverything {
		v.Loss, v.WithinMs = api.LossRecent, 0
	}
}

// problem returns what a person should mend, and how; empty if there is nothing.
func (f foreign) problem() (text, hint string) {
	switch {
	case f.bypass != nil:
		return f.bypass.String(), f.bypass.Remedy()
	case f.apart != nil && f.apart.Remedy != "":
		return fmt.Sprintf("the copies of the disks of %s can be from different moments: %s", f.apart.Guest, f.apart.Why), f.apart.Remedy
	}
	return "", ""
}

// foreignShortfalls returns the problems of all volumes that have notes.
func (o *Outlook) foreignShortfalls() (list []found) {
	noted := map[scstore.VolumeID]meta.GroupID{}
	o.view(meta.GroupNamespace, func(st *meta.State) {
		for _, id := range append(st.Settings().Having(meta.TagBypass), st.Settings().Having(meta.TagApart)...) {
			inode, _ := st.Inode(id)
			noted[id] = inode.Group
		}
	})
	for id, g := range noted {
		s, ok := o.read(id, g)
		if text, hint := s.foreign.problem(); ok && text != "" && s.name != "" {
			list = append(list, o.foundAt(&s, problem.GuestUnprotected.Of(o.pathOf(id), problem.Values{"reason": text, "remedy": hint})))
		}
	}
	return list
}
