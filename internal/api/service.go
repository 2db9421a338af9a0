package api

import (
	"context"
	"crypto/tls"
	"io"

	"scstore"
)

// Service is the interface below the server; *host.Host implements it. All methods are safe
// for concurrent use, and their errors wrap the sentinels of package scstore.
type Service interface {
	Catalog
	Content
	Health
	Spacing
	Charting
	Sites
	Announcing
	Using
	LibvirtService
	Protecting
	FailingOver
	Limiting
	Histories
	Undeleting
	Drilling
	Backups
	Mounts
	Networks
	Outside
	VMService
	Scheduling
	Authenticator
	Accounts
	Names
	AuditLog
	Hosts
}

// Direct has the methods of Service that are not among Calls: they open streams, or have no endpoint.
type Direct interface {
	Content
	Names
	AuditLog
	Console(ctx context.Context, name string) (io.ReadWriteCloser, error)
	Screen(ctx context.Context, name string) (io.ReadWriteCloser, error)
	Evacuation(ctx context.Context, from, to string) (Evacuation, error)
	PlaceVM(ctx context.Context, req PlaceVM) (Places, error)
	Known(ctx context.Context, client *tls.ConnectionState, token string) (context.Context, error)
	LogEnds() string
}

// Content reads and writes the content of volumes.
type Content interface {
	// BeginImport starts an image, which stays invisible until Commit. If beside names an image or a volume,
	// clones of both can be disks of one VM. Errors: ErrNotFound, ErrExists,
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
