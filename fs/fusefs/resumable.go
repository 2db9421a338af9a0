package fusefs

import (
	"context"

	"scstore"
)

// ResumableTree is a Tree whose mount can go on in another process. Its Make honours New.ID.
type ResumableTree interface {
	Tree
	// NewID returns a value for New.ID.
	NewID() ID
	// Barrier returns once each change that an earlier process had begun is visible here, or will never take effect.
	Barrier(ctx context.Context) error
	// Remember announces an inode that the kernel knows from an earlier process, with its Attr.Origin.
	Remember(id, origin ID)
	// Reopen opens a file again. Unless it can show that the content is still what the program knows, every call of the
	// result fails, except for Close. The file is among the next Changes, because a notification may have been lost.
	Reopen(ctx context.Context, f InheritedFile) File
}

// InheritedFile is a file that a program has opened through an earlier process.
type InheritedFile struct {
	ID    ID
	Write bool
	State FileState
}

// FileState identifies the content that an open file shows. It is zero for a file without a volume.
type FileState struct {
	Fence    scstore.Fence    // under which this host owns the volume
	Position scstore.Position // that a host shows which does not own it
	Outdated bool             // see SharedFile
	Lost     bool             // completed writes are gone
}

// ResumableFile is a SharedFile of a ResumableTree.
type ResumableFile interface {
	SharedFile
	// Watch calls report with the state, now and before the file is used in another one.
	Watch(report func(FileState))
	// AppendNoted is Append, which first passes the offset of the bytes to note, and fails if that fails.
	AppendNoted(ctx context.Context, p []byte, off int64, note func(at int64) error) error
	// HasStaleUser reports whether a program has the same file open whose Reopen has failed. It would find this File's
	// bytes in the kernel's cache.
	HasStaleUser() bool
}
