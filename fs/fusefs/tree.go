package fusefs

import (
	"context"
	"time"

	"scstore"
)

// ID identifies an inode permanently. A file's content is the volume with the same id.
type ID = scstore.VolumeID

// Tree is the tree of names and inodes. Changes are atomic, and all hosts see them in the
// same order. When a call returns, its changes are visible to later calls on this host, and
// survive the end of this process. A failed call changes nothing. Each call has a time limit, because a process
// that waits for it cannot be killed. Calls that only read never wait for other hosts.
//
// Times follow POSIX: a change of a folder's entries sets its mtime and ctime; a change of
// an inode or its number of links sets its ctime.
//
// Errors wrap the root sentinels and, where POSIX distinguishes more cases, also a
// syscall.Errno: ENOTDIR, EISDIR, ENOTEMPTY, ENAMETOOLONG, EMLINK, EPERM, ENODATA and
// others.
type Tree interface {
	Root() ID
	// Parent returns the folder that contains a folder; that of the root is the root.
	Parent(ctx context.Context, folder ID) (ID, error)
	// Each calls f for each inode with a name, at least once.
	Each(ctx context.Context, f func(ID)) error
	// Get returns the attributes that this host knows. An inode without a name exists as
	// long as it is open.
	Get(ctx context.Context, id ID) (Attr, error)
	Set(ctx context.Context, id ID, c Change) (Attr, error)
	Lookup(ctx context.Context, folder ID, name string) (Attr, error)
	// List returns the first entries after the name after, in byte order. If there are
	// fewer than limit, these are the last.
	List(ctx context.Context, folder ID, after string, limit int) ([]Entry, error)
	// Make creates an inode and its entry. New inodes in a folder with the set-group-ID bit
	// get its group, and new folders also the bit. Without a name, a regular file gets no
	// entry and exists as long as it is open, unless Link adds one.
	Make(ctx context.Context, folder ID, name string, n New) (Attr, error)
	Link(ctx context.Context, id, folder ID, name string) (Attr, error)
	// Remove removes an entry, which must be a folder if isFolder and must not be otherwise.
	Remove(ctx context.Context, folder ID, name string, isFolder bool) error
	Rename(ctx context.Context, from ID, name string, to ID, newName string, how RenameMode) error

	// Sync makes all earlier changes of the tree durable.
	Sync(ctx context.Context) error

	Xattr(ctx context.Context, id ID, name string) ([]byte, error)
	Xattrs(ctx context.Context, id ID) ([]string, error)
	SetXattr(ctx context.Context, id ID, name string, value []byte, how XattrMode) error
	RemoveXattr(ctx context.Context, id ID, name string) error

	// Changes waits for changes that were not made through this Tree, and returns the names
	// and inodes that the kernel must not cache any more. Errors: ctx's; all others end the
	// feed.
	Changes(ctx context.Context) ([]Changed, error)
}

// ModeTree is a Tree that finds an inode's mode faster than all its attributes. Each write of a user other than root needs it.
type ModeTree interface {
	Tree
	Mode(ctx context.Context, id ID) (uint32, error)
}

// Attr has the attributes for stat(2). Size, Used and the times of a file are those of its
// content on this host.
type Attr struct {
	ID                  ID
	Mode                uint32 // type and permissions, as in st_mode
	Links               uint32 // for a folder: 2 plus the number of its sub-folders
	UID, GID            uint32
	Rdev                uint32
	Size                int64  // bytes
	Used                int64  // stored bytes
	Volatile            bool   // the attributes can change without a request for it: they are not cached
	Target              string // of a symbolic link
	Atime, Mtime, Ctime time.Time
	Origin              ID // the inode from which the tree derives this one, as for a snapshot; else zero
}

// Change has the new values for Set; nil means unchanged. Size also sets mtime.
type Change struct {
	Mode         *uint32 // permissions, without the type
	UID, GID     *uint32
	Size         *int64
	Atime, Mtime *time.Time
	Through      File // the open file with which a program sets Size; nil if it uses a name
}

// New describes a new inode.
type New struct {
	Mode     uint32 // type and permissions
	UID, GID uint32
	Rdev     uint32
	Target   string // of a symbolic link
	ID       ID     // from ResumableTree.NewID; if it is zero, the tree chooses one
}

// Entry is a name in a folder.
type Entry struct {
	Name string
	ID   ID
	Mode uint32 // only the type is needed
}

// RenameMode says what Rename does if the new name exists.
type RenameMode uint8

// The modes of Rename.
const (
	RenameReplace  RenameMode = iota // replaces it, if it can be removed
	RenameNew                        // ErrExists
	RenameExchange                   // exchanges both names; ErrNotFound if the new one does not exist
)

// XattrMode says whether SetXattr may create or replace an attribute.
type XattrMode uint8

// The modes of SetXattr.
const (
	XattrAny     XattrMode = iota
	XattrCreate            // ErrExists if it exists
	XattrReplace           // ENODATA if it does not exist
)

// Changed identifies the entry Name of the folder ID or, without a name, the attributes and
// content of the inode ID.
type Changed struct {
	ID   ID
	Name string
}

// Files is the content of regular files.
type Files interface {
	// Open keeps the inode and its content until Close, even without a name. Errors:
	// ErrBusy if another host has it open for writing, ErrReadOnly for an image.
	Open(ctx context.Context, id ID, write bool) (File, error)
	// Copy copies n bytes, or fewer at the end of from, and returns their number. Copying a
	// whole file into an empty one takes constant time.
	Copy(ctx context.Context, from File, fromOff int64, to File, toOff, n int64) (int64, error)
	Space(ctx context.Context) (Space, error)
}

// File is the content of an open file. Safe for concurrent use. Offsets and lengths are in
// bytes, with any alignment, and not negative.
type File interface {
	// ReadAt fills p. It reads less only at the end of the file.
	ReadAt(ctx context.Context, p []byte, off int64) (int, error)
	// WriteAt writes all of p atomically, or fails. It extends the file if necessary.
	// Durability: survives the end of this process.
	WriteAt(ctx context.Context, p []byte, off int64) error
	// Zero makes a hole. The length never changes.
	Zero(ctx context.Context, off, n int64) error
	// Grow extends the file to at least size bytes. It sets the times even if the file is
	// already that long.
	Grow(ctx context.Context, size int64) error
	// Data returns the first run of stored bytes that ends after off, without its part
	// before off. Its Length is 0 if there is none.
	Data(ctx context.Context, off int64) (scstore.Range, error)
	// Sync makes content, attributes and earlier names durable.
	Sync(ctx context.Context) error
	Close() error
}

// Space has the values for statfs(2).
type Space struct {
	Total, Free        int64 // bytes
	Available          int64 // bytes of Free that programs can use
	Inodes, FreeInodes uint64
}

// SharedFile is a File that other hosts can write.
type SharedFile interface {
	File
	// Outdated reports whether the content came from another host while the file was being opened or used. The
	// kernel may know an older length then.
	Outdated() bool
	// Append is WriteAt for O_APPEND. off is where the kernel takes the end to be.
	Append(ctx context.Context, p []byte, off int64) error
}

// FencedFile is a SharedFile that can tell when another host has taken it. A wrapper that embeds SharedFile keeps the
// methods of the FencedFile inside.
type FencedFile interface {
	SharedFile
	// WriteBack is WriteAt for pages that programs have changed through mappings, also those of other Files.
	WriteBack(ctx context.Context, p []byte, off int64) error
	// Fenced returns an error if the file is open for writing, and another host has taken it without all that was
	// written. It does not wait. Errors: ErrFenced.
	Fenced() error
}
