package fusefs

import (
	"syscall"

	"github.com/hanwen/go-fuse/v2/fuse"

	"scstore/internal/base/failpoint"
)

// A program can ask for durable writes with O_SYNC or O_DSYNC when it opens a file, and with RWF_SYNC or RWF_DSYNC for a single
// write. All four set the bit O_DSYNC in the write request. What else the kernel does depends on the path that the write takes
// (fs/fuse/file.c):
//
//   - It follows a write through the page cache with an fsync request.
//   - It sends none for a file with direct I/O, and none for a queued write with O_DIRECT. So the write itself has to sync.
//   - The requests of copy_file_range(2) and fallocate(2) have no flags at all, so the mount has to remember them.

// syncing says who makes the changes through an open file durable. The zero value leaves nothing to the kernel, so it is safe for
// the writes of a file that release 0.5 has opened without such a record.
type syncing struct {
	Synchronous bool // it was opened with O_SYNC or O_DSYNC, which fcntl(2) cannot change
	Buffered    bool // it was opened without direct I/O
}

// mustSyncWrite reports whether a write has to be durable before its reply. The kernel may split a buffered write into several
// requests, and a sync for each would cost as many round trips to the copies.
func (s syncing) mustSyncWrite(in *fuse.WriteIn) bool {
	if in.Flags&syscall.O_DSYNC == 0 || in.WriteFlags&fuse.WRITE_CACHE != 0 || failpoint.Planted("direct-writes-ignore-dsync") {
		return false
	}
	return !s.Buffered || in.Flags&syscall.O_DIRECT != 0
}
