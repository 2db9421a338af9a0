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

// A file loses its set-user-ID bit when a user other than root changes its content or its
// owner, and the set-group-ID bit if the group may execute the file or the user is not in the
// group. The kernel does this for chown and truncate, but never for a group that may not
// execute the file.

// clearSetID clears the bits after a change of the content.
func (m *mount) clearSetID(id ID, by *fuse.Caller) error {
	mode, err := m.withoutSetID(id, by)
	if mode == nil {
		return err
	}
	_, err = m.tree.Set(m.ctx, id, Change{Mode: mode})
	return err
}

// withoutSetID returns the permissions after a change by a user, or nil if they stay.
func (m *mount) withoutSetID(id ID, by *fuse.Caller) (*uint32, error) {
	if by.Uid == 0 {
		return nil, nil
	}
	a, err := m.tree.Get(m.ctx, id)
	if err != nil || a.Mode&unix.S_IFMT == unix.S_IFDIR {
		return nil, err
	}
	drop := a.Mode & unix.S_ISUID
	if a.Mode&unix.S_ISGID != 0 && (a.Mode&unix.S_IXGRP != 0 || !isMember(by, a.GID)) {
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

// clearsSetID reports whether a write may have to clear the bits. Before one through the page cache, the kernel has
// cleared those that it knows of, with a request whose reply has the others.
func (m *mount) clearsSetID(in *fuse.WriteIn) bool {
	known, _ := m.nodes.last(in.NodeId)
	return in.WriteFlags&fuse.WRITE_KILL_SUIDGID != 0 || in.WriteFlags&fuse.WRITE_CACHE == 0 && known.Mode&unix.S_ISGID != 0
}
