package mount

import (
	"context"
	"errors"
	"fmt"

	"scstore"
	"scstore/consensus/meta"
	"scstore/fs/fusefs"
	"scstore/internal/base/shell"
	"scstore/internal/compute/lifecycle"
	"scstore/internal/storage/files"
	"scstore/vmm"
)

// Files is what a mount shows, without changes of disks that VMs use, and without the
// removal of those that VMs have.
type Files struct {
	*files.WithPast
	o *Options
}

// machineOf returns the VM that has a file as a disk.
func (m Files) machineOf(id fusefs.ID) (vm meta.PlacedVM, links uint32, ok bool) {
	inode, err := m.o.Tree.Inode(id)
	if err != nil || inode.Group == 0 {
		return vm, 0, false // without content; or the caller's next step returns the error
	}
	vm, ok = m.o.Machines.MachineOf(id, inode.Group)
	return vm, inode.Links, ok
}

func (m Files) checkUnused(id fusefs.ID) error {
	if vm, _, ok := m.machineOf(id); ok && vmm.UsesDisks(&vm) {
		return lifecycle.UsedBy(&vm)
	}
	return nil
}

// checkName returns an error for the last name of a VM's disk.
func (m Files) checkName(folder fusefs.ID, name string) error {
	inode, err := m.o.Tree.Lookup(folder, name)
	if err != nil {
		return nil //nolint:nilerr // the caller's next step returns it
	}
	vm, links, ok := m.machineOf(inode.ID)
	if !ok || links > 1 {
		return nil
	}
	return scstore.Hint(fmt.Errorf("%q is a disk of virtual machine %q: %w", name, vm.Name, scstore.ErrBusy), "remove the VM first: scstore vm rm %s", shell.Operand(vm.Name))
}

// Open opens a file.
func (m Files) Open(ctx context.Context, id fusefs.ID, write bool) (fusefs.File, error) {
	if write {
		if err := m.checkUnused(id); err != nil {
			return nil, err
		}
	}
	f, err := m.WithPast.Open(ctx, id, write)
	if err == nil && write { // the VM may have started meanwhile, before it could see this writer
		if err := m.checkUnused(id); err != nil {
			return nil, errors.Join(err, f.Close())
		}
	}
	return f, err
}

// Set changes attributes.
func (m Files) Set(ctx context.Context, id fusefs.ID, c fusefs.Change) (fusefs.Attr, error) {
	if c.Size != nil {
		if err := m.checkUnused(id); err != nil {
			return fusefs.Attr{}, err
		}
	}
	return m.WithPast.Set(ctx, id, c)
}

// Remove removes a name.
func (m Files) Remove(ctx context.Context, folder fusefs.ID, name string, isFolder bool) error {
	if !isFolder {
		if err := m.checkName(folder, name); err != nil {
			return err
		}
	}
	return m.WithPast.Remove(ctx, folder, name, isFolder)
}

// Rename moves a name.
func (m Files) Rename(ctx context.Context, from fusefs.ID, name string, to fusefs.ID, newName string, how fusefs.RenameMode) error {
	if how == fusefs.RenameReplace {
		if err := m.checkName(to, newName); err != nil {
			return err
		}
	}
	return m.WithPast.Rename(ctx, from, name, to, newName, how)
}
