package volumes

import (
	"context"
	"errors"
	"fmt"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/fs/block"
	"scstore/fs/blockdev"
	"scstore/fs/file"
	"scstore/fs/volume"
	"scstore/internal/api"
	"scstore/internal/base/retry"
	"scstore/internal/base/wallclock"
	"scstore/internal/storage/replica/table"
)

const (
	// publishBytes of an import are published together: enough for large writes, and few
	// enough to keep the memory small.
	publishBytes = 4 << 20
	// walkBudget limits the time for counting a volume's data in a description.
	walkBudget = time.Second
)

// importFence is the fence of an image's only epoch.
const importFence = scstore.Fence(1)

// unfinished marks the table of an import until the image has its name.
var unfinished = scstore.Tag{Kind: scstore.TagUnfinished, ID: [16]byte{15: 1}}

// Content imports images, and opens content for an export.
type Content struct {
	*state
	names   *Names
	uses    *uses
	catalog *Catalog
	creator *Creator
}

// BeginImport creates a table without a name. Abort or the next start deletes it (I1). The
// mark precedes the first block in the log, so a crash never leaves blocks without it. In a
// cluster it waits for a majority before the content is read.
func (c *Content) BeginImport(ctx context.Context, name, beside string, sizeBytes int64) (api.Import, error) {
	if _, err := c.names.Ready(ctx, ""); err != nil {
		return nil, fmt.Errorf("import %q: %w", name, err)
	}
	if err := c.names.checkNewName(api.KindImage, name); err != nil {
		return nil, fmt.Errorf("import: %w", err)
	}
	if err := checkVolumeSize(sizeBytes); err != nil {
		return nil, fmt.Errorf("import %q: %w", name, err)
	}
	end, err := c.Placer.BeginCreation(c.Here, name, nil, false)
	if err != nil {
		return nil, fmt.Errorf("import %q: %w", name, err)
	}
	i, err := c.beginImport(ctx, name, beside, sizeBytes)
	if err != nil {
		end()
		return nil, err
	}
	i.space = c.newImportSpace(ctx, i.t.ID(), sizeBytes)
	i.endCreation = func() {
		i.space.work.End()
		end()
	}
	return i, nil
}

// beginImport creates the table of an import that was admitted.
func (c *Content) beginImport(ctx context.Context, name, beside string, sizeBytes int64) (*importing, error) {
	id, g := newID(), c.Log.PickGroup()
	if beside != "" {
		var err error
		if g, err = c.names.groupBeside(ctx, beside); err != nil {
			return nil, fmt.Errorf("import %q: %w", name, err)
		}
	}
	if err := c.Replicas.Reserve(g, id, sizeBytes); err != nil { // so that nothing is left after a crash
		return nil, fmt.Errorf("import %q: %w", name, err)
	}
	t, err := c.Blocks.Create(block.CreateOptions{ID: id, SizeBytes: sizeBytes})
	if err != nil {
		return nil, errors.Join(fmt.Errorf("import %q: %w", name, err), c.abandon(id))
	}
	var v *volume.Volume
	if err = t.Mark(unfinished); err == nil {
		v, err = volume.Open(volume.Options{ID: id, Table: table.Tagged{Table: t}, Fence: importFence})
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("import %q: %w", name, err), c.abandon(id))
	}
	return &importing{c: c, name: name, group: g, t: t, v: v, filler: v.NewFiller(ctx)}, nil
}

// importing is an image during its import.
type importing struct {
	c           *Content
	name        string
	group       meta.GroupID
	t           *block.Table
	v           *volume.Volume
	filler      *volume.Filler
	space       *importSpace
	unpublished int
	ended       bool
	endCreation func() // a drain of the host waits for it
}

// WriteAt writes data.
func (i *importing) WriteAt(p []byte, off int64) error {
	if err := i.space.take(off, int64(len(p))); err != nil {
		return err
	}
	if err := i.filler.WriteAt(p, off); err != nil {
		return err
	}
	return i.wrote(len(p))
}

// Zero writes zeros.
func (i *importing) Zero(off, length int64) error {
	if err := i.filler.Zero(off, length); err != nil {
		return err
	}
	return i.wrote(0)
}

// wrote publishes after every publishBytes.
func (i *importing) wrote(n int) error {
	if i.unpublished += n; i.unpublished < publishBytes {
		return nil
	}
	i.unpublished = 0
	return i.v.Publish()
}

// Commit seals the image, freezes and names it.
func (i *importing) Commit(ctx context.Context) (api.Volume, error) {
	defer i.endCreation()
	m, err := i.filler.Seal(ctx)
	if err == nil {
		err = i.v.Close()
	}
	if err != nil {
		return api.Volume{}, fmt.Errorf("import %q: %w", i.name, err)
	}
	err = i.c.creator.adopt(retry.Ensure(ctx), i.name, i.group, meta.CreateImage{
		ID: m.Volume, SizeBytes: m.SizeBytes, Position: m.Position, Digest: m.Root, CreatedAtMs: wallclock.Now().UnixMilli(),
	})
	if err != nil {
		// The image may have its name. The next start finds out.
		i.ended = errors.Is(err, scstore.ErrPoisoned) || errors.Is(err, scstore.ErrIndeterminate)
		return api.Volume{}, fmt.Errorf("import %q: %w", i.name, err)
	}
	i.ended = true
	i.space.work.DoneAsCommand()
	if err := i.t.Unmark(unfinished); err != nil {
		i.c.Logger.Warn("the next start removes the mark of an import", "image", i.name, "err", err)
	}
	i.c.awaitCopy(ctx, m.Volume, i.group, m.Position)
	if err := i.c.placeImage(retry.Anew(ctx), m.Volume, i.group, i.name); err != nil {
		return api.Volume{}, scstore.Hint(fmt.Errorf("image %q is imported, and has no second copy: %w", i.name, err), "add a copy with scstore placement set")
	}
	i.c.Logger.Info("image imported", "image", i.name, "bytes", m.SizeBytes)
	return i.c.catalog.Get(ctx, api.KindImage, i.name)
}

// Abort deletes the table. It has no effect after Commit.
func (i *importing) Abort() error {
	defer i.endCreation()
	if i.ended {
		return nil
	}
	i.ended = true
	i.filler.Stop()
	return errors.Join(i.v.Close(), i.c.abandon(i.t.ID()))
}

// OpenSource opens a view of the current state. Later writes to the volume are not in it.
func (c *Content) OpenSource(ctx context.Context, kind api.Kind, name string) (api.Source, error) {
	p, err := c.names.find(ctx, kind, name)
	if err != nil {
		return nil, fmt.Errorf("export: %w", err)
	}
	u, err := c.uses.open(ctx, p, api.VolumeUser{Kind: api.UserExport, Name: "a running export"}) // keeps it from being removed
	if err != nil {
		return nil, fmt.Errorf("export %q: %w", name, err)
	}
	src, err := u.source(ctx)
	if err != nil {
		return nil, errors.Join(fmt.Errorf("export %q: %w", name, err), u.release())
	}
	t, isFile, err := file.ReadTrailer(src)
	if err != nil {
		return nil, errors.Join(fmt.Errorf("export %q: %w", name, err), src.Close())
	}
	if isFile {
		return sizedSource{src, t.Length}, nil
	}
	return src, nil
}

// sizedSource is a file that a mount made.
type sizedSource struct {
	api.Source
	size int64
}

// Size returns the file's length.
func (s sizedSource) Size() int64 { return s.size }

// abandon removes an unfinished image. If it has or had a record, its data are removed with
// that.
func (c *Content) abandon(id scstore.VolumeID) error {
	if err := c.Replicas.Abandon(id); err != nil && !errors.Is(err, scstore.ErrInvalid) {
		return err
	}
	return nil
}

// source returns a fixed view: the current state of a volume that this host owns, or the
// position at which another place was opened.
func (u *use) source(ctx context.Context) (api.Source, error) {
	if u.device.ReadOnly() {
		return deviceSource{u.device, u.release}, nil
	}
	view, err := u.freeze(ctx)
	if err != nil {
		return nil, err
	}
	return deviceSource{view, func() error {
		view.Release()
		return u.release()
	}}, nil
}

// deviceSource is a device at one position.
type deviceSource struct {
	blockdev.Device
	release func() error
}

// Close releases the device.
func (s deviceSource) Close() error { return s.release() }
