package health

import (
	"math"
	"strconv"

	"golang.org/x/sys/unix"

	"scstore/internal/api"
	"scstore/internal/cluster"
	"scstore/internal/control/problem"
)

// copyOnWrite names the file systems that never overwrite in place, by their type in statfs(2). That of ZFS is
// ZFS_SUPER_MAGIC of OpenZFS.
var copyOnWrite = map[uint32]string{unix.BTRFS_SUPER_MAGIC: "btrfs", unix.BCACHEFS_SUPER_MAGIC: "bcachefs", 0x2fc12fc1: "ZFS"}

// fewInodes is the number of files below which a host warns. It needs one for each segment, and a few for each volume.
const fewInodes = 256

// FreeInodes returns how many more files the file system of a folder can have; nil if it has no such limit, or does not say.
func FreeInodes(dir string) *int64 {
	var st unix.Statfs_t
	if unix.Statfs(dir, &st) != nil || st.Files == 0 {
		return nil
	}
	return new(int64(min(st.Ffree, math.MaxInt64)))
}

// lowInodes warns before a file system takes no more files, which its free space does not show.
func lowInodes(host, dir string) []problem.Problem {
	free := FreeInodes(dir)
	if free == nil || *free >= fewInodes {
		return nil
	}
	p := problem.FewInodes.OfHost(host, dir, problem.Values{"free": strconv.FormatInt(*free, 10)})
	p.Mild = *free >= cluster.ReserveInodes
	return []problem.Problem{p}
}

// CheckFileSystem warns if writing to an allocated file of a folder can fail for lack of space. The store and the
// cluster's log rely on such files to keep working on a full disk.
func CheckFileSystem(dir string) []api.Finding {
	var st unix.Statfs_t
	if unix.Statfs(dir, &st) != nil { // other checks report a folder that cannot be read
		return nil
	}
	name, found := copyOnWrite[uint32(st.Type)]
	if !found {
		return nil
	}
	return []api.Finding{{
		Severity: api.SeverityWarning, Subject: dir,
		Message: "the data directory is on " + name + ", a copy-on-write file system on which scstore cannot reserve space: " +
			"if it fills up, the host may refuse all writes until it is restarted",
		Hint: "put the data directory on ext4 or XFS, or never let this file system fill up",
	}}
}
