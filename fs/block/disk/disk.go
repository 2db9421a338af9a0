// Package disk is the file interface below fs/block. With it the same store runs on a real
// folder, on a simulated disk that crashes, and on one with injected errors.
//
// The contract says what the store may rely on after a power loss:
//
//   - bytes written with WriteAt are durable only after Datasync has returned nil; before
//     that each 4096-byte page may have its old or its new content, independently of all
//     other pages and of the order of the writes;
//   - a created, renamed or removed name is durable only after SyncDir has returned nil;
//     before that each such change may survive or not, on its own;
//   - a failed Datasync may have dropped any page written since the last successful one. It
//     reports that only once, so no caller retries it. Later reads show what the device
//     has.
//
// A store's folder is flat: names have no separator. Sub-folders that belong to a library
// (badger's) are not covered by this interface.
package disk

import "io"

// PageSize is the unit in which unsynced writes reach the disk, in bytes.
const PageSize = 4096

// FS is one folder. All methods are safe for concurrent use.
type FS interface {
	// Create creates the file name, which must not exist, and opens it for reading and
	// writing. Errors: fs.ErrExist, scstore.ErrNoSpace.
	Create(name string) (File, error)
	// Open opens an existing file for reading and writing.
	// Errors: fs.ErrNotExist.
	Open(name string) (File, error)
	// Rename atomically renames oldName to newName and replaces an existing file; durable
	// after SyncDir.
	Rename(oldName, newName string) error
	// Remove unlinks a file; durable after SyncDir. Its space is freed once no File of it
	// is open. Errors: fs.ErrNotExist.
	Remove(name string) error
	// List returns the names of the folder's regular files, sorted.
	List() ([]string, error)
	// SyncDir makes all earlier name changes durable.
	SyncDir() error
	// Usage returns the current space of the folder's file system, as statfs reports it.
	Usage() (Usage, error)
}

// Usage is the space of a file system, in bytes.
type Usage struct {
	TotalBytes uint64
	FreeBytes  uint64 // available to an unprivileged writer

	TotalInodes uint64 // 0: the file system has no such limit, or does not say
	FreeInodes  uint64
}

// Prefetcher is a File that takes hints about coming reads.
type Prefetcher interface {
	// Prefetch starts reading the range into memory, and does not wait for it.
	Prefetch(off, length int64)
}

// Loader is a File that can read large ranges into memory at little cost.
type Loader interface {
	// Load reads a range into memory, and waits for it. off is a multiple of 1 MiB. It reports whether some of the range was not there
	// before. It is fastest if each range follows the one before it.
	Load(off, length int64) (brought bool, err error)
}

// Dropper is a File that takes hints about pages that will not be read soon.
type Dropper interface {
	// Drop frees the memory of the range, as far as the device has its content. Later reads return the same bytes.
	Drop(off, length int64)
}

// File is one open file. ReadAt and WriteAt may run concurrently; Datasync covers
// every WriteAt that returned before it was called.
type File interface {
	io.ReaderAt // short reads only at the end of the file, with io.EOF
	// WriteAt writes all of p or returns an error: scstore.ErrNoSpace on a full disk. A
	// write past the end extends the file.
	WriteAt(p []byte, off int64) (int, error)
	// WriteVec writes the buffers one after another at off, in one system call where the
	// platform can.
	WriteVec(bufs [][]byte, off int64) error
	// ReadNowAt is ReadAt that never waits for the device. If some of p is not in memory,
	// ok is false and p is undefined.
	ReadNowAt(p []byte, off int64) (ok bool, err error)
	// Allocate reserves length bytes from the start of the file and extends it if
	// necessary, so that later writes within them cannot run out of space.
	Allocate(length int64) error
	// Truncate sets the file's length.
	Truncate(length int64) error
	// Datasync makes the file's data, and the length needed to read it, durable.
	Datasync() error
	// WriteBack starts writing the range to the device and does not wait for the write to
	// end. A busy device can still block the call for hundreds of milliseconds, so never
	// call it with a lock that requests need. It is a hint, never a durability point.
	WriteBack(off, length int64) error
	// Size returns the file's length in bytes.
	Size() (int64, error)
	io.Closer
}
