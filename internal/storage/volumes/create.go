package volumes

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"sync"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/base/retry"
	"scstore/internal/base/wallclock"
	"scstore/internal/cluster/peers"
)

// Creator creates records, and then their names (I1).
type Creator struct {
	*state
	names     *Names
	making    *making
	sizes     *sizes
	catalog   *Catalog
	permitter *Permitter
}

// CreateVolume creates a volume, empty or as a clone.
func (c *Creator) CreateVolume(ctx context.Context, req api.CreateVolume) (v api.Volume, err error) {
	if req.At == "" {
		return c.createAlone(ctx, req)
	}
	hosts, err := c.hostsByDisk()
	var at meta.HostID
	if err == nil {
		at, err = c.target(ctx, HostQuery{Name: req.Name, To: req.At})
	}
	if req.At = ""; err != nil {
		return v, fmt.Errorf("create volume %q: %w", req.Name, err)
	} else if at == c.Here {
		return c.createAlone(ctx, req)
	}
	ctx = retry.Ensure(ctx)
	if err = c.Hosts.Ask(ctx, at, meta.GroupNamespace, func(there peers.Host) (err error) {
		v, err = there.CreateVolume(ctx, req)
		return err
	}); err != nil {
		return v, fmt.Errorf("host %s: %w", hosts.Place(at), err)
	}
	_, err = c.names.Ready(ctx, req.Name) // the next command here finds it
	return v, err
}

// createAlone creates a volume that is no part of a new VM, with the default placement of its folder.
func (c *Creator) createAlone(ctx context.Context, req api.CreateVolume) (api.Volume, error) {
	ctx = retry.Ensure(ctx)
	if err := c.createVolume(ctx, req, 0, true); err != nil {
		return api.Volume{}, err
	}
	e, err := c.names.lookup(api.KindVolume, req.Name)
	if err == nil {
		err = notSecured(c.Protection.Securer.Secure(ctx, e.ID, e.group, e.ID))
	}
	if err != nil {
		return api.Volume{}, fmt.Errorf("create volume %q: %w", req.Name, err)
	}
	v, err := c.catalog.Get(ctx, api.KindVolume, req.Name)
	v.Warnings = append(v.Warnings, c.Protection.Securer.WarnOfMissingCopy(e.ID, e.group, req.Name)...)
	return v, err
}

// createVolume creates a volume whose record is in the group of its base, or in g unless that is 0. One that is alone, and so no part
// of a new VM, has the default of its folder before it has its name, and so before any client can flush it.
func (c *Creator) createVolume(ctx context.Context, req api.CreateVolume, g meta.GroupID, alone bool) error {
	ctx, err := c.names.Ready(ctx, req.From)
	if err != nil {
		return fmt.Errorf("create volume %q: %w", req.Name, err)
	}
	if err := c.names.checkNewName(api.KindVolume, req.Name); err != nil {
		return err
	}
	end, err := c.Placer.BeginCreation(c.Here, req.Name, nil, false)
	if err != nil {
		return fmt.Errorf("create volume %q: %w", req.Name, err)
	}
	defer end()
	op := meta.CreateVolume{ID: newID(), SizeBytes: req.SizeBytes, CreatedAtMs: wallclock.Now().UnixMilli()}
	base := place{group: g}
	if req.From == "" && req.Beside != "" {
		if base.group, err = c.names.groupBeside(ctx, req.Beside); err != nil {
			return fmt.Errorf("create volume %q: %w", req.Name, err)
		}
	}
	if req.From != "" {
		if base, err = c.names.find(ctx, api.KindImage, req.From); err != nil {
			return fmt.Errorf("create volume %q: %w", req.Name, err)
		}
		op.Base, op.BasePosition = base.baseOf()
		if op.SizeBytes == 0 {
			op.SizeBytes = base.capacity()
		}
		if op.SizeBytes < base.capacity() {
			return scstore.Hint(
				fmt.Errorf("create volume %q: %d bytes is less than the %d of %s %q: %w", req.Name, op.SizeBytes, base.sizeBytes(), base.kind(), req.From, scstore.ErrInvalid),
				"leave out the size to use the size of the base")
		}
	}
	if err := checkVolumeSize(op.SizeBytes); err != nil {
		return fmt.Errorf("create volume %q: %w", req.Name, err)
	}
	if err := c.create(ctx, req.Name, base, op, alone); err != nil {
		return fmt.Errorf("create volume %q: %w", req.Name, err)
	}
	created, _ := c.Tree.Resolve(req.Name) // create chooses the id; it is zero if the name is gone again
	c.Logger.Info("volume created", "volume", req.Name, "volume_id", created.ID, "bytes", op.SizeBytes, "base", req.From)
	return nil
}

// checkVolumeSize refuses sizes that volumes cannot have.
func checkVolumeSize(n int64) error {
	switch {
	case n <= 0:
		return scstore.Hint(fmt.Errorf("%d bytes: %w", n, scstore.ErrInvalid), "write a size like 20G")
	case n > scstore.MaxVolumeBytes:
		return scstore.Hint(fmt.Errorf("%d bytes: %w", n, scstore.ErrInvalid), "the maximum volume size is %d bytes (64 TiB)", int64(scstore.MaxVolumeBytes))
	case n%scstore.BlockSize != 0:
		return scstore.Hint(fmt.Errorf("%d bytes is not a multiple of %d: %w", n, scstore.BlockSize, scstore.ErrInvalid),
			"round it up to %d", wholeBlocks(n))
	}
	return nil
}

// newID returns a random id for a new volume.
func newID() (id scstore.VolumeID) {
	rand.Read(id[:])
	return id
}

// create creates a volume that this host owns, and then its name. If the host crashes in
// between, the record without a name is removed later.
func (c *Creator) create(ctx context.Context, name string, base place, op meta.CreateVolume, alone bool) error {
	g := base.group // records that refer to each other must be in one group
	if g == 0 {
		g = c.Log.PickGroup()
	}
	// A failed attempt leaves nothing, or a record that will be removed. The next one uses
	// a new id.
	wait := retry.For{What: "a host that has its base", Err: scstore.ErrUnreachable}
	if op.Base.IsZero() {
		wait = retry.Leader(uint64(g))
	}
	named := base.snap != nil && !base.point && c.needsOrigin(ctx, g, op.Base, op.BasePosition)
	ended := func() {}
	defer func() { ended() }()
	if err := retry.Work(ctx, wait, retry.Passing, func(ctx context.Context) error {
		ended()
		op.ID = newID()
		ended = c.making.makes(op.ID)
		return c.Replicas.Create(ctx, g, op)
	}); err != nil {
		return err
	}
	if named {
		if err := c.setOrigin(ctx, g, meta.SetOrigin{ID: op.ID, Snapshot: base.snap.Name}); err != nil {
			return err
		}
	}
	length, err := c.sizes.lengthOf(ctx, op)
	if err == nil && alone {
		err = c.Protection.Securer.PlaceNew(ctx, op.ID, g, name)
	}
	if err != nil {
		return err
	}
	access := privateAccess()
	if alone && !op.Base.IsZero() {
		access = c.permitter.ofClone(base, name)
	}
	return c.link(ctx, name, access.file(op.ID, g, length))
}

// adopt creates the record of an image that was imported here, then its name.
func (c *Creator) adopt(ctx context.Context, name string, g meta.GroupID, op meta.CreateImage) error {
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	if err := c.Replicas.Adopt(ctx, op, g); err != nil {
		return err
	}
	return c.link(ctx, name, privateAccess().file(op.ID, g, op.SizeBytes))
}

// link gives a new record its name, and creates the folders. If that fails, the record is
// removed.
func (c *Creator) link(ctx context.Context, path string, file scstore.Inode) error {
	err := context.Cause(ctx) // the client is gone: undo
	if err == nil {
		// What starts now is completed, even if the client disconnects meanwhile.
		var folder scstore.VolumeID
		var name string
		if folder, name, err = c.Tree.MakeFolders(retry.Anew(ctx), path, privateAccess().folder()); err == nil {
			_, err = c.Tree.Make(retry.Anew(ctx), folder, name, file)
		}
		if err == nil || errors.Is(err, scstore.ErrIndeterminate) {
			return err
		}
	}
	_, undone := c.propose(retry.Anew(ctx), file.Group, meta.Remove{ID: file.ID})
	if undone != nil {
		c.Logger.Warn("a record without a name is removed later", "volume", file.ID.String(), "err", undone)
	}
	return err
}

// making has the volumes that running commands create. They have no name yet, and must not be cleaned up.
type making struct {
	mu  sync.Mutex
	ids map[scstore.VolumeID]bool
}

// makes records that a command is creating a volume, until ended is called.
func (m *making) makes(id scstore.VolumeID) (ended func()) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.ids[id] = true
	return func() {
		m.mu.Lock()
		defer m.mu.Unlock()
		delete(m.ids, id)
	}
}

// isMaking reports whether a command of this host is creating the volume.
func (m *making) isMaking(id scstore.VolumeID) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.ids[id]
}

// isMakingAny reports whether a command of this host is creating any volume.
func (m *making) isMakingAny() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return len(m.ids) > 0
}
