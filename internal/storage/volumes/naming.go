package volumes

import (
	"context"
	"path"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/control/family"
	"scstore/internal/storage/files"
	"scstore/internal/storage/protection"
)

// Name is that of files.Volumes.
func (v *FileVolumes) Name(ctx context.Context, n files.Naming, give func() error) error {
	naming, concerns := v.describeNaming(n)
	switch {
	case !concerns:
		return give()
	case n.Inode.Type == scstore.FileFolder:
		return v.nameFolder(ctx, naming, give)
	}
	inode, err := n.Settled(ctx)
	if err != nil {
		return err
	}
	if inode.Group == 0 {
		return give()
	}
	commit := func(ctx context.Context) error { return v.commit(ctx, inode) }
	return v.Protection.Securer.Name(ctx, family.Key{ID: inode.ID, Group: inode.Group}, naming, commit, give)
}

// describeNaming returns the paths of a naming, and whether a placement depends on it.
func (v *FileVolumes) describeNaming(n files.Naming) (naming protection.Naming, concerns bool) {
	if n.Inode.Type != scstore.FileRegular && n.Inode.Type != scstore.FileFolder || n.Inode.ID == n.Replaced.ID {
		return naming, false
	}
	_ = v.Log.View(meta.GroupNamespace, func(s *meta.State) { // the log only fails when the host ends
		pathOf := func(e files.Entry) string {
			folder, _ := s.Path(e.Folder)
			return path.Join(folder, e.Name)
		}
		naming.From, naming.To = pathOf(n.From), pathOf(n.To)
	})
	if n.From == (files.Entry{}) && n.Inode.Type == scstore.FileFolder { // the tree refuses that link
		return naming, false
	}
	if n.Replaced.Group != 0 {
		naming.Replaced = family.Key{ID: n.Replaced.ID, Group: n.Replaced.Group}
	}
	return naming, v.Protection.Securer.Concerns(naming)
}

// nameFolder moves a folder, whose files then get the default of their new place as after scstore volume mv. Nothing is replaced, and the
// program cannot be told that only half has succeeded, so a missing copy is a warning.
func (v *FileVolumes) nameFolder(ctx context.Context, n protection.Naming, give func() error) error {
	after := v.Protection.Securer.BeforeFolderMove(n.From)
	if err := give(); err != nil {
		return err
	}
	if warnings, err := after(ctx); err != nil || len(warnings) > 0 {
		v.Logger.Warn("not all files of a moved folder have their copies yet", "folder", n.To, "warnings", warnings, "err", err)
	}
	return nil
}

// commit returns when the log has all that was written to a file, at whichever host.
func (v *FileVolumes) commit(ctx context.Context, inode scstore.Inode) error {
	if !v.Elsewhere(inode) {
		return v.Replicas.Commit(ctx, inode.ID)
	}
	d, err := v.Replicas.OpenCurrent(ctx, inode.ID)
	if err == nil {
		d.Release()
	}
	return err
}
