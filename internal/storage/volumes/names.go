package volumes

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"syscall"

	"golang.org/x/sync/errgroup"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/base/retry"
	"scstore/internal/base/shell"
	"scstore/internal/storage/history/rules"
)

// Names finds the meaning of a name, and decides when this host has to catch up with the cluster for that.
type Names struct {
	*state
	records *records
}

// Ready starts a command that changes a volume or image; name may be empty. It returns once
// the groups that will decide have a majority and this host has applied all of their
// earlier decisions. So the command sees everything that other hosts were told before, and
// a command that cannot be decided does not affect guests. Errors: ErrNoMajority; nothing
// was changed.
func (n *Names) Ready(ctx context.Context, name string) (context.Context, error) {
	ctx = retry.Ensure(ctx)
	wait := func(ctx context.Context, g meta.GroupID) error {
		return n.Log.Read(ctx, g, func(*meta.State) {})
	}
	volume, _, _ := n.cut(name)
	if err := n.settle(ctx, volume); err != nil {
		return ctx, err
	}
	known, ok, _ := n.records.resolve(volume) // errors of the name are returned later
	both, ended := errgroup.WithContext(ctx)
	both.Go(func() error { return wait(ended, meta.GroupNamespace) })
	if ok && known.group != 0 {
		both.Go(func() error { return wait(ended, known.group) })
	}
	if err := both.Wait(); err != nil {
		return ctx, err
	}
	if now, ok, _ := n.records.resolve(volume); ok && now.group != 0 && now.group != known.group {
		return ctx, wait(ctx, now.group)
	}
	return ctx, nil
}

// article returns "an image" or "a volume".
func article(k api.Kind) string {
	if k == api.KindImage {
		return "an image"
	}
	return "a volume"
}

// lookup returns the record with a name. Errors: ErrNotFound, also for the other kind; kind
// "" means either.
func (n *Names) lookup(kind api.Kind, name string) (entry, error) {
	e, ok, err := n.records.resolve(name)
	what := kind
	if what == "" {
		what = "volume or image"
	}
	switch {
	case err != nil:
		return e, fmt.Errorf("%s %q: %w", what, name, err)
	case !ok:
		err := fmt.Errorf("%s %q: %w", what, name, scstore.ErrNotFound)
		if inode, other := n.Tree.Resolve(name); other == nil && isEmptyFile(inode) {
			return e, scstore.Hint(err, "%q is a file that gets its volume when it is first written or truncated", name)
		} else if other == nil && name != "" {
			return e, scstore.Hint(err, "%q is a %v", name, inode.Type)
		}
		return e, scstore.Hint(err, "list the names with scstore volume ls and scstore image ls")
	case kind != "" && KindOf(e.Kind) != kind:
		err := fmt.Errorf("%s %q: %w", kind, name, scstore.ErrNotFound)
		return e, scstore.Hint(err, "%q is %s: use scstore %s", name, article(KindOf(e.Kind)), KindOf(e.Kind))
	}
	return e, nil
}

// find returns the place with a name, including VOL@SNAP and VOL@diverged-FENCE. Another host
// may have created it a moment ago: before it returns ErrNotFound, this host applies the
// decisions so far, if a leader answers soon. Errors: those of lookup.
func (n *Names) find(ctx context.Context, kind api.Kind, name string) (place, error) {
	p, err := n.findHere(ctx, kind, name)
	if !errors.Is(err, scstore.ErrNotFound) && !errors.Is(err, scstore.ErrBusy) || !n.Refresh(ctx, name) {
		return p, err
	}
	return n.findHere(ctx, kind, name)
}

// groupBeside returns the group of an image, a snapshot or a volume.
func (n *Names) groupBeside(ctx context.Context, name string) (meta.GroupID, error) {
	if p, err := n.findHere(ctx, api.KindVolume, name); err == nil {
		return p.group, nil
	}
	p, err := n.find(ctx, api.KindImage, name)
	return p.group, err
}

// Refresh is Ready with a short wait. It reports whether it succeeded.
func (n *Names) Refresh(ctx context.Context, name string) bool {
	ctx, cancel := context.WithTimeout(ctx, currentTimeout)
	defer cancel()
	_, err := n.Ready(ctx, name)
	return err == nil
}

// settle is Mount.Settle for a path.
func (n *Names) settle(ctx context.Context, path string) error {
	inode, err := n.Tree.Resolve(path)
	if err != nil {
		return nil //nolint:nilerr // a wrong name is reported when it is used
	}
	return n.Mount.Settle(ctx, inode.ID)
}

// findHere is find in the state that this host has applied.
func (n *Names) findHere(ctx context.Context, kind api.Kind, name string) (place, error) {
	vol, snap, isSnapshot := n.cut(name)
	if err := n.settle(ctx, vol); err != nil {
		return place{}, err
	}
	if !isSnapshot {
		e, err := n.lookup(kind, name)
		return place{entry: e}, err
	}
	e, err := n.lookup(api.KindVolume, vol)
	if errors.Is(err, scstore.ErrNotFound) {
		if p, ok := n.records.findTrash(name); ok {
			return p, nil
		}
	}
	if err != nil {
		return place{}, err
	}
	if p, ok := n.records.past(e, snap); ok {
		return p, nil
	} else if _, isPoint := rules.ParsePointName(snap); isPoint {
		return place{}, scstore.Hint(fmt.Errorf("restore point %q: %w", name, scstore.ErrNotFound), "list the remaining restore points with scstore history ls %s", shell.Operand(vol))
	}
	if b, ok := e.branch(name); ok {
		return place{entry: e, branch: &b}, nil
	}
	return place{}, scstore.Hint(fmt.Errorf("snapshot %q: %w", name, scstore.ErrNotFound), "list the snapshots with scstore volume info %s", shell.Operand(vol))
}

// cut splits VOL@SNAP. A mount makes files with an '@' in their names, which come first.
func (n *Names) cut(name string) (vol, snap string, isSnapshot bool) {
	exists := func(path string) bool {
		_, err := n.Tree.Resolve(path)
		return err == nil
	}
	if exists(name) {
		return name, "", false
	}
	for at := range name {
		if name[at] == '@' && exists(name[:at]) {
			vol, snap, isSnapshot = name[:at], name[at+1:], true
		}
	}
	if !isSnapshot {
		return strings.Cut(name, "@")
	}
	return vol, snap, true
}

// checkNewName checks a new name before the work, not only at its end.
func (n *Names) checkNewName(kind api.Kind, name string) error {
	if err := meta.ValidateName(name); err != nil {
		return scstore.Hint(fmt.Errorf("%s: %w", kind, err), "write a name like web1 or FOLDER/web1, without @")
	}
	taken, ok, err := n.records.resolve(name)
	if err != nil {
		return fmt.Errorf("%s %q: %w", kind, name, err)
	}
	if ok {
		return scstore.Hint(fmt.Errorf("%s %q: %w", KindOf(taken.Kind), name, scstore.ErrExists),
			"choose another name, or remove the existing one first: scstore %s rm %s", KindOf(taken.Kind), shell.Operand(name))
	}
	inode, err := n.Tree.Resolve(name)
	switch errno, _ := errors.AsType[syscall.Errno](err); {
	case err == nil:
		return scstore.Hint(fmt.Errorf("%s %q: there is a %v: %w", kind, name, inode.Type, scstore.ErrExists), "choose another name")
	case errno == syscall.ENOTDIR:
		return scstore.Hint(fmt.Errorf("%s %q: a part of its path is not a folder: %w", kind, name, scstore.ErrExists), "choose another name")
	}
	return nil
}

// NameHere returns the name for the name or the id of a volume, also for ID@SNAPSHOT.
func (n *Names) NameHere(id string) (name string, known bool) {
	volume, snapshot, isSnapshot := n.cut(id)
	if _, err := n.Tree.Resolve(volume); err == nil {
		return id, true
	}
	var v scstore.VolumeID
	err := v.UnmarshalText([]byte(volume))
	if err == nil {
		err = n.Tree.View(func(s *meta.State) { name, known = s.Path(v) })
	}
	if isSnapshot {
		name += "@" + snapshot
	}
	return name, known && err == nil && v != scstore.RootFolder
}

// MachineWith returns the VM that has a volume, or the volume of a snapshot, as far as this host knows; else "".
func (n *Names) MachineWith(name string) string {
	volume, _, _ := n.cut(name)
	e, ok, _ := n.records.resolve(volume) // errors of the name are returned when it is used
	if !ok {
		return ""
	}
	vm, _ := n.Machines.MachineOf(e.ID, e.group)
	return vm.Name
}

// findPlaced finds a volume or image, which can have a placement.
func (n *Names) findPlaced(ctx context.Context, name string) (entry, error) {
	p, err := n.find(ctx, "", name)
	if err == nil && (p.snap != nil || p.branch != nil) {
		err = scstore.Hint(fmt.Errorf("%q has the placement of its volume: %w", name, scstore.ErrInvalid), "use the volume's name: %s", p.Name)
	}
	return p.entry, err
}

// findVolume finds a volume that can be moved.
func (n *Names) findVolume(ctx context.Context, name string) (place, error) {
	p, err := n.find(ctx, api.KindVolume, name)
	if err == nil && (p.snap != nil || p.branch != nil) {
		err = scstore.Hint(fmt.Errorf("%q is not a volume: %w", name, scstore.ErrInvalid), "use the volume's name: %s", p.Name)
	}
	return p, err
}
