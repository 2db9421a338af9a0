package meta

import (
	"slices"

	"scstore"
	"scstore/consensus/meta/internal/subject"
)

// Repeatable reports whether applying an operation twice has the same effect and result as
// once, or whether it must not be part of a session.
func Repeatable(op Op) bool { return ops[op.Kind()].Traits&subject.Repeatable != 0 }

// ChangesMembers reports whether an operation may change sites, hosts or the members of
// groups.
func ChangesMembers(op Op) bool { return ops[op.Kind()].Traits&subject.OfMembers != 0 }

// Makes reports whether an operation creates something that needs space. Such operations
// are never necessary to free space.
func Makes(op Op) bool {
	if batch, ok := op.(Batch); ok {
		return slices.ContainsFunc(batch.Ops, Makes)
	}
	return ops[op.Kind()].Traits&subject.Makes != 0
}

// Volumes returns the volumes that an operation concerns. all is true if it may concern
// any.
func Volumes(op Op) (ids []scstore.VolumeID, all bool) {
	batch, ok := op.(Batch)
	if !ok {
		about := ops[op.Kind()].About
		if about == nil {
			return nil, true
		}
		return about(op), false
	}
	for _, part := range batch.Ops {
		more, any := Volumes(part)
		if any {
			return nil, true
		}
		ids = append(ids, more...)
	}
	return ids, false
}

// ChangesNetworks reports whether an operation may change networks or the places of ports.
func ChangesNetworks(op Op) bool {
	switch op.(type) {
	case CreateNetwork, RemoveNetwork, AttachPort, DetachPort, Expose, ExposeWith, Unexpose, SetGateway, SetNameservers, SetRule, SetRuleBy, SetLevel, AddPublic, AttachPublic, RemovePublic,
		CreateIsolated, CopyNetwork, SetRouting, SetRuleWide, AddHost, UpdateHost, RemoveDisk, OpenFence, HandOff, Revoke, Promote, TakeOver, TakeOverIf, Succeed:
		return true
	}
	return false
}

// ConcernsVMs reports whether an operation may change what a VM should do, or where.
func ConcernsVMs(op Op) bool {
	switch op.(type) {
	case CreateVM, RemoveVM, SetVM, PauseVM, ReportVM, Intent, DropIntent, HandOff, Cancel, Expire, OpenFence, Revoke, Promote, TakeOver, TakeOverIf, Succeed, RemoveDisk:
		return true
	}
	return false
}

// Change is one effect of an operation on the tree.
type Change struct {
	ID     scstore.VolumeID // an inode whose attributes may have changed; or zero
	Folder scstore.VolumeID // with Name: a name that was added, removed or replaced
	Name   string
	// Content is the group of the inode's volume if the inode was deleted. The volume can be
	// deleted too.
	Content GroupID
}

// Changes returns the effects of an applied operation on the tree.
func Changes(op Op, r Result) []Change {
	if r.Code != CodeOK {
		return nil
	}
	switch o := op.(type) {
	case Make:
		if o.Name == "" {
			return nil
		}
		return []Change{{ID: o.Folder}, {Folder: o.Folder, Name: o.Name}}
	case Link:
		return []Change{{ID: o.ID}, {ID: o.Folder}, {Folder: o.Folder, Name: o.Name}}
	case Unlink:
		return []Change{gone(r), {ID: o.Folder}, {Folder: o.Folder, Name: o.Name}}
	case Rename:
		return []Change{gone(r), {ID: o.Folder}, {ID: o.ToFolder}, {Folder: o.Folder, Name: o.Name}, {Folder: o.ToFolder, Name: o.ToName}}
	case Relink:
		return []Change{{ID: o.ID}}
	case SetAttr:
		return []Change{{ID: o.ID}}
	case SetXattr:
		return []Change{{ID: o.ID}}
	case RemoveXattr:
		return []Change{{ID: o.ID}}
	case KeepOpen, Expire:
		var list []Change
		for _, each := range r.Each {
			list = append(list, gone(each))
		}
		return list
	case Wrote:
		var list []Change
		for _, f := range o.Files {
			list = append(list, Change{ID: f.ID})
		}
		return list
	}
	return nil
}

func gone(r Result) Change { return Change{ID: r.ID, Content: GroupID(r.Number)} }
