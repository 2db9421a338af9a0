package fusefs

import (
	"cmp"
	"context"
	"math"
	"os"
	"syscall"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"
)

// preferredBytes is the recommended size of reads and writes for programs. Each one is a
// request.
const preferredBytes = 128 << 10

// cp copies a file without holes with one call for all of it, which makes a clone, and any other one hole by
// hole. It looks for holes after it has opened the file. So a sparse file seems to have none while a program
// has it open for reading only. tar opens files with O_NONBLOCK, and stores only the data of a sparse one.

// readsLikeCp reports whether a program may be cp, by the flags with which it opens a file.
func readsLikeCp(flags uint32) bool {
	return flags&(syscall.O_ACCMODE|syscall.O_NONBLOCK) == syscall.O_RDONLY
}

// sparse reports whether a file has holes.
func (a *Attr) sparse() bool { return a.Mode&syscall.S_IFMT == syscall.S_IFREG && a.Used < a.Size }

// hidesHoles reports whether a file is known to have holes, and can be cloned. A snapshot cannot, so cp would only read its
// holes.
func (m *mount) hidesHoles(id ID) bool {
	a, err := m.tree.Get(m.ctx, id)
	return err == nil && a.sparse() && a.Origin.IsZero()
}

// cacheTime is how long the kernel may use the attributes.
func (a *Attr) cacheTime() time.Duration {
	if a.Volatile || a.sparse() {
		return 0
	}
	return cacheTime
}

// entry replies to a request that looked up or created an inode.
func (m *mount) entry(op string, out *fuse.EntryOut, a Attr, err error) fuse.Status {
	if err == nil && m.awaitReopened(m.nodes.number(a.ID)) {
		a, err = m.tree.Get(m.ctx, a.ID)
	}
	if err == nil {
		m.fill(&out.Attr, a)
		out.NodeId, err = m.nodes.add(a.ID, a.Origin, out.Attr)
	}
	if err != nil {
		return m.status(op, err)
	}
	out.SetEntryTimeout(cacheTime)
	out.SetAttrTimeout(a.cacheTime())
	return fuse.OK
}

func (m *mount) attr(op string, out *fuse.AttrOut, a Attr, err error) fuse.Status {
	if err != nil {
		return m.status(op, err)
	}
	out.SetTimeout(a.cacheTime())
	m.fill(&out.Attr, a)
	return fuse.OK
}

func (m *mount) fill(out *fuse.Attr, a Attr) {
	if a.sparse() && m.nodes.copied(m.nodes.number(a.ID)) {
		a.Used = a.Size
	}
	if a.ID == m.nodes.root && a.UID == 0 { // root cannot access the mount of another user, so nobody could create a file
		a.UID = uint32(os.Geteuid())
	}
	*out = fuse.Attr{
		Ino: m.nodes.number(a.ID), Mode: a.Mode, Nlink: a.Links, Uid: a.UID, Gid: a.GID, Rdev: a.Rdev,
		Size: uint64(a.Size), Blocks: uint64(a.Used+511) / 512, Blksize: preferredBytes,
	}
	out.SetTimes(&a.Atime, &a.Mtime, &a.Ctime)
}

// GetAttr implements stat(2).
func (m *mount) GetAttr(_ <-chan struct{}, in *fuse.GetAttrIn, out *fuse.AttrOut) fuse.Status {
	a, err := m.tree.Get(m.ctx, m.nodes.id(in.NodeId))
	return m.orLast(in.NodeId, Change{}, out, m.attr("stat", out, a, err))
}

// orLast succeeds for an inode that was deleted, but that programs still use, for example as
// their working folder. Its attributes are in the table of nodes only.
func (m *mount) orLast(number uint64, c Change, out *fuse.AttrOut, status fuse.Status) fuse.Status {
	last, ok := m.nodes.last(number)
	if !ok || c.Size != nil || status != fuse.ENOENT && status != fuse.Status(syscall.ESTALE) {
		return status
	}
	if c.Mode != nil {
		last.Mode = last.Mode&syscall.S_IFMT | *c.Mode
	}
	if c.UID != nil {
		last.Uid = *c.UID
	}
	if c.GID != nil {
		last.Gid = *c.GID
	}
	last.SetTimes(c.Atime, c.Mtime, nil)
	out.Attr = last
	return fuse.OK
}

// SetAttr implements chmod, chown, truncate and utimensat.
func (m *mount) SetAttr(_ <-chan struct{}, in *fuse.SetAttrIn, out *fuse.AttrOut) fuse.Status {
	m.presence.begin()
	defer m.presence.end()
	var c Change
	if mode, ok := in.GetMode(); ok {
		c.Mode = &mode
	}
	if uid, ok := in.GetUID(); ok {
		c.UID = &uid
	}
	if gid, ok := in.GetGID(); ok {
		c.GID = &gid
	}
	if size, ok := in.GetSize(); ok {
		if size > math.MaxInt64 {
			return fuse.EINVAL
		}
		length := int64(size)
		c.Size = &length
		if fh, ok := in.GetFh(); ok {
			c.Through = m.opened.get(fh).File
		}
	}
	if t, ok := in.GetATime(); ok {
		c.Atime = &t
	}
	if t, ok := in.GetMTime(); ok {
		c.Mtime = &t
	}
	if now := uint32(fuse.FATTR_ATIME_NOW | fuse.FATTR_MTIME_NOW); in.Valid&now == now {
		c.Mtime = c.Atime // one moment, not two
	}
	a, err := m.set(m.nodes.id(in.NodeId), c, in)
	status := m.orLast(in.NodeId, c, out, m.attr("setattr", out, a, err))
	if status.Ok() {
		m.nodes.update(in.NodeId, out.Attr)
	}
	return status
}

func (m *mount) set(id ID, c Change, in *fuse.SetAttrIn) (Attr, error) {
	mode, err := m.modeAfter(id, c, in)
	if err != nil {
		return Attr{}, err
	}
	c.Mode = cmp.Or(mode, c.Mode)
	if c.Size != nil { // the content has the length, and no other host can write that meanwhile
		return m.tree.Set(m.ctx, id, c)
	}
	var a Attr
	earlier, err := m.once(&in.InHeader, treeChange{
		plan: func() intent { return intent{} },
		apply: func(ctx context.Context, _ intent) (err error) {
			a, err = m.tree.Set(ctx, id, c)
			return err
		},
		shows: func(intent) (bool, error) { return false, nil }, // a repetition can only undo what another host has set
	})
	if earlier != nil && err == nil {
		return m.tree.Get(m.ctx, id)
	}
	return a, err
}

// maxNameBytes is the maximum length of names in statfs(2).
const maxNameBytes = 255

// StatFs implements statfs(2).
func (m *mount) StatFs(_ <-chan struct{}, _ *fuse.InHeader, out *fuse.StatfsOut) fuse.Status {
	s, err := m.files.Space(m.ctx)
	if err != nil {
		return m.status("statfs", err)
	}
	const unit = 4096
	*out = fuse.StatfsOut{
		Bsize: unit, Frsize: unit, NameLen: maxNameBytes,
		Blocks: uint64(s.Total) / unit, Bfree: uint64(s.Free) / unit, Bavail: uint64(s.Available) / unit,
		Files: s.Inodes, Ffree: s.FreeInodes,
	}
	return fuse.OK
}
