package volumes

import (
	"context"
	"errors"
	"fmt"
	"path"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/base/plural"
	"scstore/internal/base/retry"
	"scstore/internal/base/shell"
	"scstore/internal/base/wallclock"
	"scstore/internal/cluster/peers"
	"scstore/internal/storage/history"
	"scstore/internal/storage/history/rules"
	"scstore/internal/storage/replica"
	"scstore/internal/storage/users"
)

// Remover removes names, and then their records (I1).
type Remover struct {
	*state
	records *records
	names   *Names
	owners  *Owners
	uses    *uses
	users   *Users
	catalog *Catalog
	trash   *Trash
}

// removing is a request for a removal.
type removing struct {
	api.RemoveOptions
	former rules.Policy // of the VM that had the volume until a moment ago
	withVM bool         // its VM is about to be removed too
	unused bool         // a command that has failed has made it, so no lock protects it
}

// Remove removes a volume or an image with its data, a snapshot, a branch or an empty
// folder.
func (rm *Remover) Remove(ctx context.Context, kind api.Kind, name string, o api.RemoveOptions) (api.Removal, error) {
	return rm.removeAtOwner(ctx, kind, name, removing{RemoveOptions: o})
}

func (rm *Remover) removeAtOwner(ctx context.Context, kind api.Kind, name string, o removing) (api.Removal, error) {
	return atOwner(ctx, rm.owners, name, func(owner peers.Host) (api.Removal, error) {
		return owner.Remove(ctx, kind, name, o.RemoveOptions)
	}, func(ctx context.Context) (api.Removal, error) { return rm.removeHere(ctx, kind, name, o) })
}

// removeHere removes what no other host owns.
func (rm *Remover) removeHere(ctx context.Context, kind api.Kind, name string, o removing) (api.Removal, error) {
	ctx, err := rm.names.Ready(ctx, name)
	if err != nil {
		return api.Removal{}, fmt.Errorf("remove %s %q: %w", kind, name, err)
	}
	if inode, folder, err := rm.Tree.Place(name); err == nil && inode.Type == scstore.FileFolder && name != "" {
		out, err := rm.removeFolder(ctx, name, inode, folder, o.DryRun)
		if err != nil {
			err = fmt.Errorf("remove folder %q: %w", name, err)
		}
		return out, err
	}
	if inode, ok := rm.names.emptyFile(kind, name); ok {
		out, err := rm.removeEmptyFile(ctx, name, inode, o.RemoveOptions)
		if err != nil {
			err = fmt.Errorf("remove %s %q: %w", kind, name, err)
		}
		return out, err
	}
	p, err := rm.names.find(ctx, kind, name)
	if err != nil {
		return api.Removal{}, err
	}
	what := string(kind)
	if p.kind() == api.KindSnapshot {
		what = "snapshot"
	}
	var out api.Removal
	if err = rm.owners.mustOwn(p); err == nil || errors.Is(err, scstore.ErrRemoved) { // nobody else can
		out, err = rm.remove(ctx, p, o)
	}
	if err != nil {
		return api.Removal{}, fmt.Errorf("remove %s %q: %w", what, name, err)
	}
	return out, nil
}

// removeFolder removes an empty folder.
func (rm *Remover) removeFolder(ctx context.Context, name string, inode scstore.Inode, folder scstore.VolumeID, dryRun bool) (api.Removal, error) {
	out := api.Removal{Volume: api.Volume{Name: name, Kind: api.KindFolder, ID: inode.ID}, DryRun: dryRun}
	list, err := rm.Tree.List(inode.ID, "", 1)
	switch {
	case err == nil && len(list) > 0:
		err = meta.Result{Code: meta.CodeNotEmpty}.Err()
	case rm.History.LocksFolder(name):
		err = scstore.Hint(fmt.Errorf("it has a locked history policy: %w", scstore.ErrDenied),
			"remove the policy first: scstore history unset %s", shell.Operand(name+"/"))
	case err == nil && !dryRun:
		err = rm.Tree.Unlink(ctx, folder, path.Base(name), true)
	}
	return out, err
}

// remove removes a place.
func (rm *Remover) remove(ctx context.Context, p place, o removing) (api.Removal, error) {
	policy := rules.Join(o.former, rm.History.PolicyOf(p.ID, p.group))
	if o.unused {
		policy = rules.Policy{}
	}
	if err := checkRemovable(p, policy); err != nil {
		return api.Removal{}, err
	}
	in := intent{of: p, change: users.Remove, force: o.Force}
	if o.withVM {
		in.ignores = isOwnVM
	}
	interrupted, err := rm.users.check(ctx, in)
	if err != nil {
		return api.Removal{}, err
	}
	v, err := rm.catalog.info(ctx, p)
	clones := v.Clones
	if err == nil && p.snap != nil {
		clones, err = rm.records.neededBy(p)
	}
	switch {
	case err != nil:
		return api.Removal{}, err
	case len(clones) > 0:
		return api.Removal{}, inUse(clones)
	case !p.readOnly() && len(unscheduled(p.entry)) > 0:
		return api.Removal{}, hasSnapshots(p.entry)
	case p.branch == nil && p.snap == nil && len(p.branches) > 0:
		return api.Removal{}, hasBranches(p.entry)
	}
	v.Users, v.UsersUnknownAt = interrupted.users, interrupted.unknownAt()
	out := api.Removal{Volume: v, DryRun: o.DryRun, ClosedConns: users.Connections(v.Users), Interrupted: api.NameUsers(v.Users)}
	if p.snap != nil {
		out.PartOf = rm.Machines.SnapshotsWith(p.ID, p.group, *p.snap)
	}
	var label *history.Label
	if !p.readOnly() {
		if label, err = rm.trash.Plan(ctx, p.Name, p.group, policy, o.RemoveOptions); err != nil {
			return api.Removal{}, err
		} else if label != nil {
			out.Trash = new(label.Describe())
		}
	}
	if o.DryRun {
		return out, nil
	}
	if err := rm.retire(ctx, in, label); err != nil {
		return api.Removal{}, err
	}
	if o.Force {
		rm.users.disconnect(ctx, p.key(), v.Users)
	}
	if p.snap != nil {
		rm.advance(ctx, p.ID)
	}
	rm.Logger.Info("removed", "kind", string(p.kind()), "volume", p.name(), "volume_id", p.ID, "in_trash", label != nil, "connections", out.ClosedConns)
	return out, nil
}

// checkRemovable refuses a restore point, and a snapshot that a locked policy keeps.
func checkRemovable(p place, policy rules.Policy) error {
	if p.point {
		return scstore.Hint(fmt.Errorf("it is a restore point: %w", scstore.ErrInvalid), "restore points expire according to the history policy; without a policy, scstore gc removes them")
	} else if p.snap == nil || policy.LockMs == 0 || !policy.Schedules() {
		return nil
	}
	if _, scheduled := rules.Scheduled(*p.snap); scheduled {
		return scstore.Hint(fmt.Errorf("a locked history policy keeps it: %w", scstore.ErrDenied), "see scstore history ls %s", shell.Operand(p.Name))
	}
	return nil
}

// retire ends the uses of a place at this host, and removes its name. With a label its data go to the trash, and
// otherwise they are deleted.
func (rm *Remover) retire(ctx context.Context, in intent, label *history.Label) error {
	s := rm.uses.slot(in.of.key())
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.removed {
		return fmt.Errorf("%q: %w", in.of.name(), scstore.ErrNotFound)
	}
	if err := rm.users.evict(ctx, in, s); err != nil {
		return err
	}
	return rm.erase(ctx, in.of, s, label)
}

// erase removes the name, then the record. Every host deletes its data once it has applied
// that. If the record cannot be removed, it gets its name back.
func (rm *Remover) erase(ctx context.Context, p place, s *slot, label *history.Label) error {
	var err error
	if p.snap != nil {
		err = rm.freeSnapshot(ctx, p)
	}
	if err == nil {
		err = rm.awaitClones(ctx, p.group, p.key())
	}
	switch {
	case err != nil:
	case p.snap != nil:
		_, err = rm.propose(ctx, p.group, meta.DeleteSnapshot{ID: p.ID, Name: p.snap.Name})
	case label != nil, rm.trash.waitsForClones(p):
		err = rm.discard(ctx, p, label)
	case p.branch != nil:
		_, err = rm.propose(ctx, p.group, meta.Remove{ID: p.branch.ID})
	default:
		err = rm.unlink(ctx, p)
	}
	if err != nil {
		return err
	}
	rm.uses.dropSlot(p.key(), s)
	return nil
}

// discard puts a record into the trash, and then removes its name.
func (rm *Remover) discard(ctx context.Context, p place, label *history.Label) error {
	if label != nil && label.Kept && p.branch == nil { // a drain copies it, and must not leave its last writes behind
		if err := (replica.Advancer{Set: rm.Replicas}).Commit(ctx, p.ID); err != nil {
			return fmt.Errorf("keep its last writes for the trash: %w", err)
		}
	}
	atMs, err := rm.trash.mark(ctx, p, label)
	if err != nil || p.branch != nil {
		return err
	}
	if _, err = rm.removeName(retry.Anew(ctx), p); err != nil && !errors.Is(err, scstore.ErrIndeterminate) {
		_, undone := rm.propose(retry.Anew(ctx), p.group, meta.TakeFromTrash{ID: p.ID, AtMs: atMs})
		return errors.Join(err, undone)
	}
	return err
}

// removeName removes the name of a volume or an image, and returns its folder.
func (rm *Remover) removeName(ctx context.Context, p place) (scstore.VolumeID, error) {
	if p.Fence > 1 { // a former owner may bring writes back, which the trash lists under this name
		if err := rm.records.SaveNames(); err != nil {
			rm.Logger.Debug("cannot save the names", "err", err)
		}
	}
	_, folder, err := rm.Tree.Place(p.Name)
	if err != nil {
		return folder, err
	}
	// Treat the file as open, so that it can get its name back.
	_, err = rm.propose(ctx, meta.GroupNamespace, meta.Unlink{Folder: folder, Name: path.Base(p.Name), ID: p.ID, Open: true, AtNs: wallclock.Now().UnixNano()})
	return folder, err
}

// unlink removes a volume or an image for good.
func (rm *Remover) unlink(ctx context.Context, p place) error {
	name := path.Base(p.Name)
	folder, err := rm.removeName(ctx, p)
	if err != nil {
		return err
	}
	// The name is gone, so the rest is completed whether the client waits or not.
	ctx = retry.Anew(ctx)
	_, err = rm.propose(ctx, p.group, meta.Remove{ID: p.ID})
	switch {
	case err == nil, errors.Is(err, scstore.ErrNotFound):
		return nil
	case errors.Is(err, scstore.ErrIndeterminate):
		return err
	}
	undone := rm.Tree.Link(ctx, p.ID, folder, name)
	if errors.Is(undone, scstore.ErrExists) { // another volume has taken the name meanwhile
		other := name + "~" + p.ID.String()[:8]
		if undone = rm.Tree.Link(ctx, p.ID, folder, other); undone == nil {
			return scstore.Hint(err, "its name was taken meanwhile: it is %q now", path.Join(path.Dir(p.Name), other))
		}
	}
	return errors.Join(err, undone)
}

// awaitClones waits until all hosts have deleted the data of the removed clones of a
// record or a snapshot. Until then it cannot be removed. Errors: ErrBusy.
func (rm *Remover) awaitClones(ctx context.Context, g meta.GroupID, of slotKey) error {
	left := 0
	gone := retry.For{What: "all hosts to delete the data of removed clones", Err: scstore.ErrBusy}
	err := retry.Follow(ctx, gone, 0, clonesPeriod, func() (n int, done bool, err error) {
		left, err = rm.namelessClones(g, of)
		return left, left == 0, err
	})
	if limit, ok := errors.AsType[*retry.LimitError](err); ok {
		return scstore.Hint(fmt.Errorf("the data of %s are not deleted yet: %w", plural.Count(left, "removed clone"), limit),
			"start every host that has them (scstore host ls), and try again")
	}
	return err
}

// namelessClones counts the clones of a record or a snapshot that have no name.
func (rm *Remover) namelessClones(g meta.GroupID, of slotKey) (n int, err error) {
	var clones []meta.Record
	err = rm.Log.View(g, func(s *meta.State) {
		ids := s.Keepers(of.id, of.snap, s.Level())
		if of.snap == "" {
			for _, ref := range s.Refs(of.id) {
				ids = append(ids, ref.Clone)
			}
		}
		for _, id := range ids {
			if r, ok := s.Get(id); ok && r.Kind != meta.KindBranch && !r.InTrash {
				clones = append(clones, r)
			}
		}
	})
	if err != nil {
		return 0, err
	}
	err = rm.Tree.View(func(s *meta.State) {
		for _, r := range clones {
			if inode, ok := s.Inode(r.ID); !ok || inode.Links == 0 {
				n++
			}
		}
	})
	return n, err
}

// inUse returns an error that lists the clones of an image, volume or snapshot.
func inUse(clones []string) error {
	return scstore.Hint(fmt.Errorf("%s based on it: %w", plural.Phrase(len(clones), "volume is", "volumes are"), scstore.ErrBusy),
		"flatten or remove them first: %s", shell.Some(clones))
}

// unscheduled returns the names of the snapshots that people have taken of a volume. The others go with the volume.
func unscheduled(e entry) (names []string) {
	for _, s := range e.snaps {
		if _, scheduled := rules.Scheduled(s); !scheduled {
			names = append(names, e.Name+"@"+s.Name)
		}
	}
	return names
}

// hasSnapshots returns an error that lists these.
func hasSnapshots(e entry) error {
	names := unscheduled(e)
	return scstore.Hint(fmt.Errorf("it has %s: %w", plural.Count(len(names), "snapshot"), scstore.ErrBusy),
		"remove them first: %s", shell.Some(names))
}

// hasBranches returns an error that lists the branches of a volume.
func hasBranches(e entry) error {
	names := branchNames(e)
	return scstore.Hint(fmt.Errorf("it has %s: %w", plural.Phrase(len(names), "branch", "branches"), scstore.ErrBusy),
		"export the branches that you need, then remove them: %s", shell.Some(names))
}

// branchNames returns the names of a volume's branches.
func branchNames(e entry) (names []string) {
	for _, b := range e.branches {
		names = append(names, e.Name+meta.BranchSuffix(b.Fence))
	}
	return names
}
