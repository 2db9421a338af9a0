package mount

import (
	"context"
	"errors"
	"fmt"
	"path"
	"syscall"

	"scstore"
	"scstore/consensus/meta"
	"scstore/fs/fusefs"
	"scstore/internal/storage/files"
	"scstore/internal/storage/users"
)

// Safeguard keeps the changes of names from weakening a protection unnoticed. *safeguard.Guard is one, and says more.
type Safeguard interface {
	Rename(ctx context.Context, from, to string, exchange bool, run func() error) error
	Relink(ctx context.Context, name string, run func() error) error
	RemoveFolder(ctx context.Context, name string, run func() error) error
	Replace(ctx context.Context, old, next scstore.VolumeID, publish, run func() error) error
}

// Files is what a mount shows, with the restrictions that hold in the API: no changes of disks that guests use or whose VM
// is locked, no removal of what is in use or of a protected image, and no new content at a host that is drained.
type Files struct {
	*files.WithPast
	o *Options
}

// machineOf returns the VM that has a file as a disk.
func (m Files) machineOf(id fusefs.ID) (vm meta.PlacedVM, ok bool) {
	inode, err := m.o.Tree.Inode(id)
	if err != nil || inode.Group == 0 {
		return vm, false // without content; or the caller's next step returns the error
	}
	return m.o.Machines.MachineOf(id, inode.Group)
}

// checkWritable returns why programs cannot change the content of a file.
func (m Files) checkWritable(ctx context.Context, id fusefs.ID) error {
	inode, err := m.o.Tree.Inode(id)
	if err == nil && inode.Group == 0 {
		return m.checkStays()
	}
	if err := m.o.Users.Check(ctx, inode, users.Write); err != nil {
		return err
	}
	return m.checkUnlocked(id)
}

// checkUnlocked returns an error for a disk of a locked VM. A program has no role, so it passes no lock.
func (m Files) checkUnlocked(id fusefs.ID) error {
	if vm, ok := m.machineOf(id); ok && m.o.Restrictions.LockedBy(vm.Name) != scstore.RankUnknown {
		return fmt.Errorf("it is a disk of virtual machine %q, which is locked: %w", vm.Name, scstore.ErrDenied)
	}
	return nil
}

// listBatch is how many names of a folder checkMovable reads at a time.
const listBatch = 1024

// checkMovable is checkUnlocked for a file, or for all files below a folder.
func (m Files) checkMovable(inode scstore.Inode) error {
	if inode.Type != scstore.FileFolder {
		return m.checkUnlocked(inode.ID)
	} else if !m.o.Restrictions.AnyLocked() {
		return nil
	}
	for after := ""; ; {
		list, err := m.o.Tree.List(inode.ID, after, listBatch)
		for _, e := range list {
			if err == nil {
				after, err = e.Name, m.checkMovable(e.Inode)
			}
		}
		if err != nil || len(list) < listBatch {
			return err
		}
	}
}

// checkStays returns an error while this host is drained: new content would be lost with it.
func (m Files) checkStays() error {
	var self meta.Host
	_ = m.o.Tree.View(func(s *meta.State) { self, _ = s.Host(m.o.Here) }) // the log only fails when the host ends
	if self.Mark.Kind == meta.MarkLeaving {
		return fmt.Errorf("host %s is drained, and takes no new files: %w", self.Name, scstore.ErrNoSpace)
	}
	return nil
}

// checkName returns an error if a name must not be removed: its file is in use, or is a protected image.
func (m Files) checkName(ctx context.Context, folder fusefs.ID, name string) error {
	inode, err := m.o.Tree.Lookup(folder, name)
	if err != nil || inode.Group == 0 {
		return nil //nolint:nilerr // the caller's next step returns it
	}
	if inode.Links > 1 {
		return m.checkRename(ctx, inode)
	}
	if err := m.o.Restrictions.CheckUnprotected(inode.ID, name); err != nil {
		return err
	}
	return m.o.Users.Check(ctx, inode, users.Unlink)
}

// checkRename returns an error if a file or a folder has to keep its names.
func (m Files) checkRename(ctx context.Context, inode scstore.Inode) error {
	if err := m.checkMovable(inode); err != nil {
		return err
	}
	return m.o.Users.Check(ctx, inode, users.Rename)
}

// Make creates an inode.
func (m Files) Make(ctx context.Context, folder fusefs.ID, name string, n fusefs.New) (fusefs.Attr, error) {
	if n.Mode&syscall.S_IFMT == syscall.S_IFREG {
		if err := m.checkStays(); err != nil {
			return fusefs.Attr{}, err
		}
	}
	return m.WithPast.Make(ctx, folder, name, n)
}

// SetXattr sets an attribute. One of them is the placement.
func (m Files) SetXattr(ctx context.Context, id fusefs.ID, name string, value []byte, how fusefs.XattrMode) error {
	if err := m.checkUnlocked(id); err != nil {
		return err
	}
	return m.WithPast.SetXattr(ctx, id, name, value, how)
}

// Open opens a file.
func (m Files) Open(ctx context.Context, id fusefs.ID, write bool) (fusefs.File, error) {
	if write {
		if err := m.checkWritable(ctx, id); err != nil {
			return nil, err
		}
	}
	f, err := m.WithPast.Open(ctx, id, write)
	if err == nil && write { // the VM or a drain may have started meanwhile, before it could see this writer
		if err := m.checkWritable(ctx, id); err != nil {
			return nil, errors.Join(err, f.Close())
		}
	}
	return f, err
}

// Set changes attributes.
func (m Files) Set(ctx context.Context, id fusefs.ID, c fusefs.Change) (fusefs.Attr, error) {
	if c.Size != nil {
		if err := m.checkWritable(ctx, id); err != nil {
			return fusefs.Attr{}, err
		}
	}
	return m.WithPast.Set(ctx, id, c)
}

// Remove removes a name.
func (m Files) Remove(ctx context.Context, folder fusefs.ID, name string, isFolder bool) error {
	if !isFolder {
		if err := m.checkName(ctx, folder, name); err != nil {
			return err
		}
	}
	remove := func() error { return m.WithPast.Remove(ctx, folder, name, isFolder) }
	switch inode, _ := m.o.Tree.Lookup(folder, name); {
	case inode.Type == scstore.FileRegular && inode.Links > 1:
		return m.o.Safeguard.Relink(ctx, m.pathOf(folder, name), remove)
	case isFolder && m.isEmptyFolder(inode):
		return m.o.Safeguard.RemoveFolder(ctx, m.pathOf(folder, name), remove)
	}
	return remove()
}

func (m Files) isEmptyFolder(inode scstore.Inode) bool {
	if inode.Type != scstore.FileFolder {
		return false
	}
	list, err := m.o.Tree.List(inode.ID, "", 1)
	return err == nil && len(list) == 0
}

// Link gives a file another name.
func (m Files) Link(ctx context.Context, id, folder fusefs.ID, name string) (attr fusefs.Attr, err error) {
	link := func() (err error) {
		attr, err = m.WithPast.Link(ctx, id, folder, name)
		return err
	}
	if inode, _ := m.o.Tree.Inode(id); inode.Group == 0 { // without a volume it has nothing to lose
		return m.WithPast.Link(ctx, id, folder, name)
	}
	err = m.o.Safeguard.Relink(ctx, m.pathOf(id, ""), link)
	return attr, err
}

// pathOf returns the path of a name in a folder, or without a name that of the inode itself.
func (m Files) pathOf(id fusefs.ID, name string) (whole string) {
	_ = m.o.Tree.View(func(s *meta.State) { whole, _ = s.Path(id) }) // the log only fails when the host ends
	return path.Join(whole, name)
}

// Rename moves a name.
func (m Files) Rename(ctx context.Context, from fusefs.ID, name string, to fusefs.ID, newName string, how fusefs.RenameMode) error {
	if how == fusefs.RenameReplace {
		if err := m.checkName(ctx, to, newName); err != nil {
			return err
		}
	}
	moved, _ := m.o.Tree.Lookup(from, name) // the next step returns the error
	other, _ := m.o.Tree.Lookup(to, newName)
	if err := errors.Join(m.checkRename(ctx, moved), m.checkRename(ctx, other)); err != nil {
		return err
	}
	rename := func() error { return m.WithPast.Rename(ctx, from, name, to, newName, how) }
	compared := rename
	if from != to || moved.Type == scstore.FileFolder { // VMs do not follow their folder
		compared = func() error {
			return m.o.Safeguard.Rename(ctx, m.pathOf(from, name), m.pathOf(to, newName), how == fusefs.RenameExchange, rename)
		}
	}
	switch {
	case how != fusefs.RenameReplace || moved.ID == other.ID:
		return compared()
	case m.isEmptyFolder(other):
		return m.o.Safeguard.RemoveFolder(ctx, m.pathOf(to, newName), compared)
	case other.Type != scstore.FileRegular || moved.Type != scstore.FileRegular:
		return compared()
	}
	return m.o.Safeguard.Replace(ctx, other.ID, moved.ID, func() error { return m.o.Tree.Await(ctx, moved.ID, true) }, compared)
}
