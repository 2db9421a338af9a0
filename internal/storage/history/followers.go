package history

import (
	"context"
	"fmt"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/storage/replica"
)

// Family is a volume, or all volumes of a VM, for those who follow its history from outside this package.
type Family struct {
	Group meta.GroupID
	IDs   []scstore.VolumeID // a VM's first disk comes first, and stands for the family
	Paths []string           // one for each of IDs
	Name  string
	IsVM  bool
	Owner meta.HostID
	InUse bool // it has a name, and is neither in the trash nor a clone of a drill
}

func (f *family) exported() Family {
	return Family{f.group, f.ids, f.paths, f.name, f.machine != "", f.owner, f.mayHavePolicy()}
}

// Families finds families, and gives their followers moments of their own.
type Families struct{ rec *Recorder }

// Of returns the family of a volume. It returns false for an image, and for a volume that is gone.
func (fs Families) Of(id scstore.VolumeID, g meta.GroupID) (Family, bool) {
	f, ok := fs.rec.familyOf(id, g)
	return f.exported(), ok
}

// Named returns the family of a VM or a volume. Errors: ErrNotFound, ErrInvalid.
func (fs Families) Named(name string, of api.Subject) (Family, error) {
	sub, err := fs.rec.find(name, of)
	return sub.exported(), err
}

// CheckFolder returns an error unless a name that ends with a slash is that of a folder, or could be. Errors: ErrInvalid.
func (fs Families) CheckFolder(name string) error { return fs.rec.checkFolder(name) }

// With returns each family that has one of the volumes which a function selects in each group.
func (fs Families) With(of func(*meta.State) []scstore.VolumeID) (list []Family) {
	for _, f := range fs.rec.families(of) {
		list = append(list, f.exported())
	}
	return list
}

// CatchUp returns when this host has applied all decisions so far. Errors: ErrNoMajority.
func (fs Families) CatchUp(ctx context.Context) error { return fs.rec.catchUp(ctx) }

// AwaitCurrent returns true once this host has caught up after its start, and false if ctx ends first.
func (fs Families) AwaitCurrent(ctx context.Context) bool { return fs.rec.awaitCurrent(ctx) }

// Version returns a number that grows with every change of the state.
func (fs Families) Version() uint64 { return fs.rec.version() }

// ProjectID returns the id of the project to which a name belongs; empty if it belongs to none.
func (fs Families) ProjectID(name string) string { return fs.rec.projectID(name) }

// Now returns the time by which something is over. It does not jump ahead with the wall clock.
func (fs Families) Now() time.Time {
	earlier, _ := fs.rec.now()
	return earlier
}

// Seal seals the volumes of a family of this host at one moment, without pausing the guest and never within a rollback.
// keep has to propose the commits of the moment, and to make its positions roots. Errors: ErrBusy; those of keep.
func (fs Families) Seal(ctx context.Context, of Family, keep func(replica.Recording) error) error {
	pause, err := fs.rec.Pause(ctx, of.IDs[0], of.Group, "", nil)
	if err != nil {
		return err
	}
	defer pause.End()
	previous, unfinished := map[scstore.VolumeID]scstore.Position{}, false
	for _, id := range of.IDs {
		previous[id] = scstore.Position{}
	}
	fs.rec.view(of.Group, func(s *meta.State) { unfinished = of.IsVM && s.Past().Memo(of.IDs[0], meta.MemoRollback) != "" })
	if unfinished {
		return scstore.Hint(fmt.Errorf("a rollback of it is not complete: %w", scstore.ErrBusy), "repeat scstore vm rollback")
	}
	moment, err := fs.rec.Replicas().Record(ctx, previous)
	if err != nil {
		return err
	}
	defer moment.Release()
	return keep(moment)
}
