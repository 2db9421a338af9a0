package api

import (
	"context"

	"scstore"
)

// Service is the interface below the server; *host.Host implements it. All methods are safe
// for concurrent use, and their errors wrap the sentinels of package scstore.
type Service interface {
	Catalog
	Content
	Health
	Sites
	Mounts
	Networks
	Outside
	Machines
	Scheduling
	Doors
	Accounts
	Names
	Trail
	Hosts
}

// Mounts is the tree of names as a filesystem of the host's machine.
type Mounts interface {
	// Mount mounts it at a folder, now and at each later start. options are those of mount(8), as in
	// "ro,noexec". Errors: ErrBusy, ErrNotFound, ErrInvalid.
	Mount(ctx context.Context, dir, options string) (Mount, error)
	// Unmount ends that. Errors: ErrNotFound, ErrBusy if a program uses it.
	Unmount(ctx context.Context, dir string) error
}

// Catalog manages the names.
type Catalog interface {
	// List returns everything of one kind, sorted by name.
	List(ctx context.Context, kind Kind) ([]Volume, error)
	// Get describes one. Errors: ErrNotFound, also if the name has another kind.
	Get(ctx context.Context, kind Kind, name string) (Volume, error)
	// CreateVolume creates a volume, durably. Errors: ErrExists, ErrInvalid, ErrNotFound
	// (of From), ErrNoSpace.
	CreateVolume(ctx context.Context, req CreateVolume) (Volume, error)
	// CreateSnapshot creates a snapshot of the volume's current content, durably; name is
	// VOLUME@SNAPSHOT. progress, in bytes, is called from one goroutine. Errors:
	// ErrNotFound, ErrExists, ErrInvalid.
	CreateSnapshot(ctx context.Context, name string, progress func(done, total int64)) (Volume, error)
	// Diff lists the ranges from offset on that may differ between two snapshots of a volume,
	// at most MaxDiffRanges. Errors: ErrNotFound, ErrInvalid, ErrAbsent if one of them is not
	// at this host.
	Diff(ctx context.Context, name, since string, offset int64) (Diff, error)
	// Rollback resets a volume to VOLUME@SNAPSHOT, durably. progress is as for
	// CreateSnapshot. Errors: ErrNotFound, ErrInvalid, ErrBusy (later snapshots,
	// connections).
	Rollback(ctx context.Context, name string, o RemoveOptions, progress func(done, total int64)) (Rollback, error)
	// Resize enlarges a volume, durably. It can be repeated. Errors: ErrNotFound, ErrInvalid
	// for a smaller size, ErrBusy during a move, ErrNoSpace.
	Resize(ctx context.Context, name string, sizeBytes int64) (Volume, error)
	// Rename gives a volume, an image, or a folder with all its contents another name,
	// durably. Its users notice nothing. Errors: ErrNotFound, ErrExists, ErrInvalid.
	Rename(ctx context.Context, kind Kind, name, to string) (Volume, error)
	// Remove removes a volume, an image, a snapshot or an empty folder, durably. Errors:
	// ErrNotFound, ErrBusy (clones, snapshots, connections, names in the folder).
	Remove(ctx context.Context, kind Kind, name string, o RemoveOptions) (Removal, error)
}

// Content reads and writes the content of volumes.
type Content interface {
	// BeginImport starts an image, which stays invisible until Commit. If beside names an image or a volume,
	// clones of both can be disks of one machine. Errors: ErrNotFound, ErrExists,
	// ErrInvalid (name, size), ErrNoSpace.
	BeginImport(ctx context.Context, name, beside string, sizeBytes int64) (Import, error)
	// OpenSource opens the current content of a volume or an image for reading.
	OpenSource(ctx context.Context, kind Kind, name string) (Source, error)
}

// Import is an image that is being written, by one goroutine.
type Import interface {
	// WriteAt writes p at off, with any alignment, within the size. Errors: ErrNoSpace.
	WriteAt(p []byte, off int64) error
	// Zero makes a range read as zeros, as all ranges do at first.
	Zero(off, length int64) error
	// Commit makes the image immutable and gives it its name, durably. Errors: ErrExists.
	Commit(ctx context.Context) (Volume, error)
	// Abort deletes the written data. It has no effect after a successful Commit.
	Abort() error
}

// Source is the content of a volume, for use by one goroutine.
type Source interface {
	// Size returns the volume's size in bytes.
	Size() int64
	// ReadAt fills p and appends the parts of it that are holes.
	ReadAt(p []byte, off int64, holes []scstore.Range) ([]scstore.Range, error)
	// Status appends consecutive ranges that cover [off, off+length) from its start on. A
	// long answer may end early, but has at least one range.
	Status(off, length int64, dst []scstore.Range) ([]scstore.Range, error)
	// Close releases the source.
	Close() error
}

// Health reports on the host.
type Health interface {
	// Status describes the host.
	Status(ctx context.Context) (Status, error)
	// Traffic lists the volumes that were used at this host, or have a problem there: at most MaxTraffic, those
	// with a problem first, then the busiest.
	Traffic(ctx context.Context) ([]VolumeTraffic, error)
	// NBD lists the exports of the block device door.
	NBD(ctx context.Context) (NBD, error)
	// Doctor reads and verifies all stored data. progress, in bytes, is called from one
	// goroutine.
	Doctor(ctx context.Context, progress func(done, total int64)) (Report, error)
	// Scrub is Doctor for the stored data alone: it also repairs them, and compares them with other copies.
	// Errors: ErrNotFound, ErrBusy while another one runs.
	Scrub(ctx context.Context, req Scrub, progress func(done, total int64)) (Report, error)
	// GC returns unused space to the file system. Errors: ErrNoSpace.
	GC(ctx context.Context) (GC, error)
}
