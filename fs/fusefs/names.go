package fusefs

import (
	"context"
	"fmt"
	"syscall"

	"github.com/hanwen/go-fuse/v2/fuse"

	"scstore"
)

// Lookup also replies for names that do not exist, so that the kernel caches this.
func (m *mount) Lookup(_ <-chan struct{}, in *fuse.InHeader, name string, out *fuse.EntryOut) fuse.Status {
	if name == "." || name == ".." {
		return m.byHandle(in.NodeId, name, out)
	}
	a, err := m.tree.Lookup(m.ctx, m.nodes.id(in.NodeId), name)
	if errnoOf(err) == syscall.ENOENT {
		out.SetEntryTimeout(cacheTime)
		return fuse.OK
	}
	return m.entry("lookup", out, a, err)
}

// Forget is called when the kernel removes references to an inode.
func (m *mount) Forget(number, lookups uint64) {
	m.unknown.add(number, m.nodes.id(number)) // first, so that it is always in one of the two
	m.nodes.forget(number, lookups)
}

// Mknod creates a file, FIFO, socket or device node.
func (m *mount) Mknod(_ <-chan struct{}, in *fuse.MknodIn, name string, out *fuse.EntryOut) fuse.Status {
	return m.make("mknod", &in.InHeader, name, New{Mode: in.Mode, Rdev: in.Rdev}, out)
}

// Mkdir creates a folder.
func (m *mount) Mkdir(_ <-chan struct{}, in *fuse.MkdirIn, name string, out *fuse.EntryOut) fuse.Status {
	return m.make("mkdir", &in.InHeader, name, New{Mode: syscall.S_IFDIR | in.Mode}, out)
}

// Symlink creates a symbolic link.
func (m *mount) Symlink(_ <-chan struct{}, in *fuse.InHeader, target, name string, out *fuse.EntryOut) fuse.Status {
	return m.make("symlink", in, name, New{Mode: syscall.S_IFLNK | 0o777, Target: target}, out)
}

func (m *mount) make(op string, in *fuse.InHeader, name string, n New, out *fuse.EntryOut) fuse.Status {
	n.UID, n.GID = in.Uid, in.Gid
	var a Attr
	earlier, err := m.once(in, treeChange{
		plan: func() intent { return intent{Inode: m.resumable.NewID()} },
		apply: func(ctx context.Context, planned intent) (err error) {
			n.ID = planned.Inode
			a, err = m.tree.Make(ctx, m.nodes.id(in.NodeId), name, n)
			return err
		},
		shows: func(earlier intent) (bool, error) {
			_, err := m.tree.Get(m.ctx, earlier.Inode)
			if isGone(err) {
				return false, nil
			}
			return true, err
		},
	})
	if earlier != nil && err == nil {
		return m.lateEntry(op, out, Attr{ID: earlier.Inode, Mode: n.Mode, UID: n.UID, GID: n.GID, Rdev: n.Rdev})
	}
	return m.entry(op, out, a, err)
}

// lateEntry replies to a request that has made a name before this process began. Another host may have changed that name since, so the
// kernel must not keep it. If even the inode is gone, the reply describes it as removed.
func (m *mount) lateEntry(op string, out *fuse.EntryOut, removed Attr) fuse.Status {
	a, err := m.tree.Get(m.ctx, removed.ID)
	if isGone(err) {
		a, err = removed, nil
	}
	status := m.entry(op, out, a, err)
	out.SetEntryTimeout(0)
	out.SetAttrTimeout(0)
	return status
}

// Link adds a name to an inode.
func (m *mount) Link(_ <-chan struct{}, in *fuse.LinkIn, name string, out *fuse.EntryOut) fuse.Status {
	id, folder := m.nodes.id(in.Oldnodeid), m.nodes.id(in.NodeId)
	var a Attr
	earlier, err := m.once(&in.InHeader, treeChange{
		plan: m.planName(folder, name),
		apply: func(ctx context.Context, _ intent) (err error) {
			a, err = m.tree.Link(ctx, id, folder, name)
			return err
		},
		shows: func(earlier intent) (bool, error) {
			now, err := m.named(folder, name)
			return earlier.Inode != id && now == id, err
		},
	})
	if earlier != nil && err == nil {
		last, _ := m.nodes.last(in.Oldnodeid) // the kernel holds the inode during its request
		return m.lateEntry("link", out, Attr{ID: id, Mode: last.Mode, UID: last.Uid, GID: last.Gid, Rdev: last.Rdev})
	}
	return m.entry("link", out, a, err)
}

// Unlink removes a name, but not of a folder.
func (m *mount) Unlink(_ <-chan struct{}, in *fuse.InHeader, name string) fuse.Status {
	return m.status("unlink", m.remove(in, name, false))
}

// Rmdir removes an empty folder.
func (m *mount) Rmdir(_ <-chan struct{}, in *fuse.InHeader, name string) fuse.Status {
	return m.status("rmdir", m.remove(in, name, true))
}

func (m *mount) remove(in *fuse.InHeader, name string, isFolder bool) error {
	folder := m.nodes.id(in.NodeId)
	_, err := m.once(in, treeChange{
		plan:  m.planName(folder, name),
		apply: func(ctx context.Context, _ intent) error { return m.tree.Remove(ctx, folder, name, isFolder) },
		shows: func(earlier intent) (bool, error) {
			now, err := m.named(folder, name)
			return !earlier.Inode.IsZero() && now != earlier.Inode, err
		},
	})
	return err
}

// The flags of renameat2(2).
const (
	renameNoReplace = 1 << 0
	renameExchange  = 1 << 1
)

// Rename moves a name.
func (m *mount) Rename(_ <-chan struct{}, in *fuse.RenameIn, name, newName string) fuse.Status {
	how := RenameReplace
	switch in.Flags {
	case 0:
	case renameNoReplace:
		how = RenameNew
	case renameExchange:
		how = RenameExchange
	default:
		return fuse.EINVAL
	}
	from, to := m.nodes.id(in.NodeId), m.nodes.id(in.Newdir)
	_, err := m.once(&in.InHeader, treeChange{
		plan:  m.planName(from, name),
		apply: func(ctx context.Context, _ intent) error { return m.tree.Rename(ctx, from, name, to, newName, how) },
		shows: func(earlier intent) (bool, error) {
			if now, err := m.named(from, name); err != nil || earlier.Inode.IsZero() || now == earlier.Inode {
				return false, err
			}
			if now, err := m.named(to, newName); err != nil || now == earlier.Inode {
				return true, err
			}
			return false, fmt.Errorf("another host has moved or removed %q while this one was down: %w", name, scstore.ErrIndeterminate)
		},
	})
	return m.status("rename", err)
}

// Readlink returns a symbolic link's target.
func (m *mount) Readlink(_ <-chan struct{}, in *fuse.InHeader) ([]byte, fuse.Status) {
	a, err := m.tree.Get(m.ctx, m.nodes.id(in.NodeId))
	return []byte(a.Target), m.status("readlink", err)
}
