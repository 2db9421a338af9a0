package backup

import (
	"context"

	"scstore"
	"scstore/consensus/meta"
	"scstore/fs/block"
	"scstore/fs/file"
	"scstore/internal/backup/archive"
	"scstore/internal/storage/replica"
	"scstore/internal/storage/space/budget"
	"scstore/internal/storage/space/plan"
	"scstore/internal/storage/volumes"
)

// Disks is the content of the volumes at this host.
type Disks interface {
	// Unsealed reports whether this host may have written a volume beyond a position.
	Unsealed(id scstore.VolumeID, at scstore.Position) bool
	// Obtain fetches an older position that the log keeps, unless this host has it. Errors: ErrBusy, ErrAbsent.
	Obtain(ctx context.Context, id scstore.VolumeID, at scstore.Position) error
	// Export opens a position that the log keeps. The caller closes it. Errors: ErrNotFound.
	Export(id scstore.VolumeID, at scstore.Position) (*Export, error)

	// PermissionsOf returns who can reach the volume with a path in a mount.
	PermissionsOf(id scstore.VolumeID, path string) volumes.Permissions
	// CheckName returns why no new volume can have a name. Errors: ErrInvalid, ErrExists.
	CheckName(name string) error
	// Create creates volumes whose blocks are in a backup. named lists those that have got their names, also after an error.
	Create(ctx context.Context, list []volumes.Restored) (g meta.GroupID, named []string, err error)
	// Discard removes a volume that Create has made.
	Discard(ctx context.Context, name string) error
	// RemoteBlocks returns an upper bound on the blocks that a restored volume lacks.
	RemoteBlocks(id scstore.VolumeID) int64
	// Reserve reserves the space of a restore. Errors: a *budget.ShortError; ctx's cause.
	Reserve(ctx context.Context, sizes budget.Sizes, dryRun bool) (*budget.Work, error)
}

// Export is one position of a volume. As a source it differs from its base.
type Export struct {
	archive.Source
	ID scstore.VolumeID
	At scstore.Position
	// Base and BaseAt are what lies beneath it; zero if nothing does.
	Base   scstore.VolumeID
	BaseAt scstore.Position
	Whole  archive.Source // includes what lies beneath it

	SizeBytes int64
	Boot      []byte
	// FileLength returns the length of a file of the mount, and false for any other volume.
	FileLength func() (bytes int64, isFile bool, err error)
	// Since returns it as a source that differs from an earlier position. Errors: ErrAbsent.
	Since func(ctx context.Context, from scstore.Position) (archive.Source, error)
	Close func()
}

// HostDisks is the Disks of a host.
type HostDisks struct {
	Blocks   *block.Store
	Replicas *replica.Set
	Volumes  *volumes.Volumes
}

// Unsealed is that of Disks.
func (d HostDisks) Unsealed(id scstore.VolumeID, at scstore.Position) bool {
	return replica.Recorder{Set: d.Replicas}.Unsealed(id, at)
}

// Obtain is that of Disks.
func (d HostDisks) Obtain(ctx context.Context, id scstore.VolumeID, at scstore.Position) error {
	return replica.PrepareExport(ctx, d.Replicas, id, at)
}

// Export is that of Disks.
func (d HostDisks) Export(id scstore.VolumeID, at scstore.Position) (*Export, error) {
	x, err := replica.OpenExport(d.Replicas, id, at)
	if err != nil {
		return nil, err
	}
	return &Export{
		Source: x, Whole: x.Whole(), ID: id, At: at, Base: x.Base, BaseAt: x.BaseAt, SizeBytes: x.Reader().Size(), Boot: x.Boot(), Close: x.Close,
		FileLength: func() (int64, bool, error) {
			trailer, isFile, err := file.ReadTrailer(x.Reader())
			return trailer.Length, isFile, err
		},
		Since: func(ctx context.Context, from scstore.Position) (archive.Source, error) { return x.Since(ctx, from) },
	}, nil
}

// PermissionsOf is that of Disks.
func (d HostDisks) PermissionsOf(id scstore.VolumeID, path string) volumes.Permissions {
	return d.Volumes.Permitter.Of(id, path)
}

// CheckName is that of Disks.
func (d HostDisks) CheckName(name string) error { return d.Volumes.Restorer.CheckName(name) }

// Create is that of Disks.
func (d HostDisks) Create(ctx context.Context, list []volumes.Restored) (meta.GroupID, []string, error) {
	return d.Volumes.Restorer.Create(ctx, list)
}

// Discard is that of Disks.
func (d HostDisks) Discard(ctx context.Context, name string) error {
	return d.Volumes.Disks.Discard(ctx, name)
}

// RemoteBlocks is that of Disks.
func (d HostDisks) RemoteBlocks(id scstore.VolumeID) int64 {
	if t, err := d.Blocks.Table(id); err == nil {
		return int64(t.RemoteBlocks())
	}
	return 0
}

// Reserve is that of Disks.
func (d HostDisks) Reserve(ctx context.Context, sizes budget.Sizes, dryRun bool) (*budget.Work, error) {
	return d.Replicas.Budget().Reserve(ctx, budget.Request{Purpose: plan.ForCommand, Cause: "a restore", Sizes: sizes, DryRun: dryRun})
}
