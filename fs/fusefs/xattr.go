package fusefs

import (
	"bytes"
	"context"
	"strings"
	"syscall"

	"github.com/hanwen/go-fuse/v2/fuse"
)

// userXattrs is the only namespace that the mount supports. Labels of security modules and
// access control lists would not be enforced.
const userXattrs = "user."

// GetXAttr returns an attribute's value.
func (m *mount) GetXAttr(_ <-chan struct{}, in *fuse.InHeader, name string, dest []byte) (uint32, fuse.Status) {
	if !strings.HasPrefix(name, userXattrs) {
		return 0, fuse.ENOTSUP
	}
	value, err := m.tree.Xattr(m.ctx, m.nodes.id(in.NodeId), name)
	return m.copyOut("getxattr", dest, value, err)
}

// ListXAttr returns the names, each with a zero byte after it.
func (m *mount) ListXAttr(_ <-chan struct{}, in *fuse.InHeader, dest []byte) (uint32, fuse.Status) {
	names, err := m.tree.Xattrs(m.ctx, m.nodes.id(in.NodeId))
	var list []byte
	for _, name := range names {
		list = append(append(list, name...), 0)
	}
	return m.copyOut("listxattr", dest, list, err)
}

// copyOut replies with only the size if dest is too small.
func (m *mount) copyOut(op string, dest, value []byte, err error) (uint32, fuse.Status) {
	if err == nil && len(dest) < len(value) {
		err = syscall.ERANGE
	}
	copy(dest, value)
	return uint32(len(value)), m.status(op, err)
}

// The flags of setxattr(2).
const (
	xattrCreate  = 1
	xattrReplace = 2
)

// SetXAttr sets an attribute.
func (m *mount) SetXAttr(_ <-chan struct{}, in *fuse.SetXAttrIn, name string, value []byte) fuse.Status {
	if !strings.HasPrefix(name, userXattrs) {
		return fuse.ENOTSUP
	}
	how := XattrAny
	switch in.Flags {
	case 0:
	case xattrCreate:
		how = XattrCreate
	case xattrReplace:
		how = XattrReplace
	default:
		return fuse.EINVAL
	}
	set := func(ctx context.Context) error { return m.tree.SetXattr(ctx, m.nodes.id(in.NodeId), name, value, how) }
	return m.status("setxattr", m.xattrOnce(&in.InHeader, name, set, func(existed, exists bool, now []byte) bool {
		return how == XattrCreate && !existed && exists && bytes.Equal(now, value)
	}))
}

// RemoveXAttr removes an attribute.
func (m *mount) RemoveXAttr(_ <-chan struct{}, in *fuse.InHeader, name string) fuse.Status {
	if !strings.HasPrefix(name, userXattrs) {
		return fuse.ENOTSUP
	}
	remove := func(ctx context.Context) error { return m.tree.RemoveXattr(ctx, m.nodes.id(in.NodeId), name) }
	return m.status("removexattr", m.xattrOnce(in, name, remove, func(existed, exists bool, _ []byte) bool { return existed && !exists }))
}

// xattrOnce is once for a change of an attribute.
func (m *mount) xattrOnce(
	in *fuse.InHeader, name string, apply func(context.Context) error, shows func(was, is bool, now []byte) bool,
) error {
	id := m.nodes.id(in.NodeId)
	_, err := m.once(in, treeChange{
		plan: func() intent {
			_, err := m.tree.Xattr(m.ctx, id, name)
			return intent{Existed: err == nil}
		},
		apply: func(ctx context.Context, _ intent) error { return apply(ctx) },
		shows: func(earlier intent) (bool, error) {
			now, err := m.tree.Xattr(m.ctx, id, name)
			if err != nil && errnoOf(err) != syscall.ENODATA {
				return false, err
			}
			return shows(earlier.Existed, err == nil, now), nil
		},
	})
	return err
}
