package fusefs

import (
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"
)

// A file loses its set-user-ID bit when a user other than root changes its content, and when anybody changes its owner. It
// then loses the set-group-ID bit too, if the group may execute the file or the user is neither root nor in the group.

// clearSetID clears the bits for a change of the content.
func (m *mount) clearSetID(id ID, by *fuse.Caller) error {
	if by.Uid == 0 {
		return nil
	}
	mode, err := m.withoutSetID(id, by)
	if mode == nil {
		return err
	}
	defer m.invalidateAttributes(id)
	_, err = m.tree.Set(m.ctx, id, Change{Mode: mode})
	return err
}

// modeAfter returns the permissions after a change of attributes, or nil if it clears no bit.
func (m *mount) modeAfter(id ID, c Change, in *fuse.SetAttrIn) (*uint32, error) {
	if in.Valid&fuse.FATTR_KILL_SUIDGID != 0 || in.Caller.Uid != 0 && (c.Size != nil || c.UID != nil || c.GID != nil) {
		return m.withoutSetID(id, &in.Caller)
	}
	if !m.ownsSetID || c != (Change{}) {
		return nil, nil
	}
	// The kernel sends an empty change before a write, and for chown(-1, -1), with which only the owner may clear the bits.
	mode, err := m.withoutSetID(id, &in.Caller)
	if mode == nil || in.Caller.Uid == 0 {
		return mode, err
	}
	switch a, err := m.tree.Get(m.ctx, id); {
	case err != nil || a.UID == in.Caller.Uid:
		return mode, err
	case m.opened.hasWriter(id):
		return nil, nil // if a write follows, it clears them
	}
	return nil, unix.EPERM
}

// withoutSetID returns the permissions without the bits that a user's change clears, or nil if they stay.
func (m *mount) withoutSetID(id ID, by *fuse.Caller) (*uint32, error) {
	if quick, ok := m.tree.(ModeTree); ok {
		if mode, err := quick.Mode(m.ctx, id); err == nil && mode&(unix.S_ISUID|unix.S_ISGID) == 0 {
			return nil, nil
		}
	}
	a, err := m.tree.Get(m.ctx, id)
	if err != nil || a.Mode&unix.S_IFMT == unix.S_IFDIR {
		return nil, err
	}
	drop := a.Mode & unix.S_ISUID
	if a.Mode&unix.S_ISGID != 0 && (a.Mode&unix.S_IXGRP != 0 || by.Uid != 0 && !isMember(by, a.GID)) {
		drop |= unix.S_ISGID
	}
	if drop == 0 {
		return nil, nil
	}
	mode := a.Mode &^ drop &^ unix.S_IFMT
	return &mode, nil
}

// isMember reports whether the caller of a request is in a group. The request only has the
// first group, but its caller waits for the reply, so /proc has the others.
func isMember(by *fuse.Caller, gid uint32) bool {
	if by.Gid == gid {
		return true
	}
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", by.Pid))
	if err != nil {
		return false // in another PID namespace
	}
	_, groups, _ := strings.Cut(string(status), "\nGroups:")
	groups, _, _ = strings.Cut(groups, "\n")
	return slices.Contains(strings.Fields(groups), strconv.FormatUint(uint64(gid), 10))
}

// clearsSetID reports whether a write may have to clear the bits. A kernel before Linux 5.11 does not say so for one through
// the page cache. It has cleared those that it knows of, with a request whose reply has the others.
func (m *mount) clearsSetID(in *fuse.WriteIn) bool {
	known, _ := m.nodes.last(in.NodeId)
	return in.WriteFlags&fuse.WRITE_KILL_SUIDGID != 0 || in.WriteFlags&fuse.WRITE_CACHE == 0 && known.Mode&unix.S_ISGID != 0
}
