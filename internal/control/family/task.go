package family

import (
	"context"
	"time"

	"scstore/consensus/meta"
	"scstore/internal/control"
)

// Resync is the time between two passes over all families, which notice what only time has changed.
const Resync = time.Minute

// Task declares background work for each family to which a policy may apply.
type Task struct {
	Name string
	// Tag is that of the policy. A change of it is urgent, and concerns all families.
	Tag meta.SettingTag
	// ConcernsAll says which further operations concern all families. It may be nil.
	ConcernsAll func(meta.Op) bool
	// Candidates returns the selector of the volumes that may need work.
	Candidates func() Selector
	Reconcile  func(ctx context.Context, f *Family) (control.Result, error)
	// Gone is called for a volume that is not, or no longer, the first one of a family. It may be nil.
	Gone    func(Key)
	Workers int
}

// NewQueue returns a queue that reconciles a family whenever the log may have changed it, and at least once in Resync.
func (fd Finder) NewQueue(task Task) *control.Queue[Key] {
	var queue *control.Queue[Key]
	reconcile := func(ctx context.Context, key Key) (control.Result, error) {
		f, ok := fd.Of(key)
		if ok && f.Key() == key {
			return task.Reconcile(ctx, &f)
		}
		if ok {
			queue.Wake(f.Key())
		}
		if task.Gone != nil {
			task.Gone(key)
		}
		return control.Result{}, nil
	}
	concerns := func(g meta.GroupID, op meta.Op) control.Concern[Key] {
		if task.ConcernsAll != nil && task.ConcernsAll(op) {
			return control.Concern[Key]{All: true}
		}
		return Concerns(task.Tag, g, op)
	}
	queue = control.NewQueue(control.Task[Key]{
		Name:              task.Name,
		Reconcile:         reconcile,
		Keys:              func() []Key { return fd.Keys(task.Candidates()) },
		Concerns:          concerns,
		Resync:            Resync,
		Workers:           task.Workers,
		NeedsCurrentState: true,
	})
	return queue
}

// Concerns returns the volumes whose families an operation may have changed, or their policies with a tag.
func Concerns(tag meta.SettingTag, g meta.GroupID, op meta.Op) control.Concern[Key] {
	switch op := op.(type) {
	case meta.SetSetting:
		return control.Concern[Key]{All: op.Tag == tag, Urgent: true}
	case meta.Make:
		if op.Inode.Group == 0 {
			return control.Concern[Key]{}
		}
		return control.Concern[Key]{Keys: []Key{{op.Inode.ID, op.Inode.Group}}}
	case meta.Rename, meta.Link, meta.Unlink, meta.Relink, meta.CreateVM, meta.ChangeVM, meta.RemoveVM:
		return control.Concern[Key]{All: true}
	}
	if g == meta.GroupNamespace {
		return control.Concern[Key]{All: meta.ChangesMembers(op)}
	}
	ids, all := meta.Volumes(op)
	concern := control.Concern[Key]{All: all}
	for _, id := range ids {
		concern.Keys = append(concern.Keys, Key{id, g})
	}
	return concern
}
