package volumes

import (
	"context"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"
	"sync"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/fs/file"
	"scstore/internal/api"
	"scstore/internal/base/shell"
	"scstore/internal/cluster/peers"
	"scstore/internal/storage/history/rules"
	"scstore/internal/storage/replica/table"
	"scstore/internal/storage/users"
)

// Catalog lists, describes, renames and resizes.
type Catalog struct {
	*state
	records *records
	names   *Names
	owners  *Owners
	locator *locator
	sizes   *sizes
	uses    *uses
	counter *counter
	users   *Users
}

// describe returns the API's description of a place. all has its base and its clones.
func (c *Catalog) describe(p place, all []entry) api.Volume {
	v := api.Volume{
		Name: p.name(), Kind: p.kind(), ID: p.ID, SizeBytes: p.sizeBytes(),
		Position: p.Head, Connections: c.uses.connections(p.key()), CreatedAt: atMs(p.CreatedAtMs),
	}
	switch {
	case p.branch != nil:
		v.ID, v.Position, v.CreatedAt = p.branch.ID, p.branch.Head, atMs(p.branch.CreatedAtMs)
	case p.snap != nil:
		v.Position, v.CreatedAt = p.snap.Position, atMs(p.snap.CreatedAtMs)
	case v.Kind == api.KindImage:
		v.Digest = p.Digest.String()
	default:
		v.Snapshots = describeSnapshots(p.entry, all)
	}
	for _, other := range all {
		if other.ID == p.Base && p.branch == nil {
			v.Base = baseName(other, p.origins)
		}
		if other.Base == v.ID && (p.snap == nil || slices.Contains(other.origins, p.snap.Name)) {
			v.Clones = append(v.Clones, other.Name)
		}
	}
	slices.Sort(v.Clones)
	return v
}

// describeSnapshots lists a volume's snapshots, by name.
func describeSnapshots(e entry, all []entry) (list []api.Snapshot) {
	for _, s := range e.snaps {
		out := api.Snapshot{Name: s.Name, Position: s.Position, SizeBytes: place{entry: e, snap: &s}.sizeBytes(), CreatedAt: atMs(s.CreatedAtMs)}
		_, out.Scheduled = rules.Scheduled(s)
		for _, other := range all {
			if other.Base == e.ID && slices.Contains(other.origins, s.Name) {
				out.Clones = append(out.Clones, other.Name)
			}
		}
		list = append(list, out)
	}
	return list
}

// atMs returns a time from the records, or nil if there is none.
func atMs(ms int64) *time.Time {
	if ms <= 0 {
		return nil
	}
	at := time.UnixMilli(ms).UTC()
	return &at
}

// List returns the volumes, the images, or the content of the trash.
func (c *Catalog) List(ctx context.Context, kind api.Kind) ([]api.Volume, error) {
	if kind == api.KindTrash {
		return c.listTrash()
	}
	addUsers := c.users.look(ctx, place{})
	all, err := c.records.entries()
	if err != nil {
		return nil, fmt.Errorf("list: %w", err)
	}
	byID, clones := map[scstore.VolumeID]entry{}, map[scstore.VolumeID][]string{}
	for _, e := range all {
		byID[e.ID] = e
		if !e.Base.IsZero() {
			clones[e.Base] = append(clones[e.Base], e.Name)
		}
	}
	var list []api.Volume
	if kind == api.KindVolume {
		if list, err = c.listEmptyFiles(ctx); err != nil {
			return nil, fmt.Errorf("list: %w", err)
		}
	}
	budget, outlook := time.Now().Add(walkBudget), c.Protection.Verdicts.Outlook()
	for _, e := range all {
		if KindOf(e.Kind) != kind {
			continue
		}
		v := c.describe(place{entry: e}, nil)
		v.Base, v.Clones = "", clones[e.ID]
		if base, ok := byID[e.Base]; ok {
			v.Base = baseName(base, e.origins)
		}
		v.DataBytes = c.sizes.dataBytes(e.ID, budget)
		if v.Where, err = c.locator.where(ctx, outlook, e, false); err != nil {
			return nil, fmt.Errorf("list: %w", err)
		}
		list = append(list, v)
	}
	c.counter.addStored(ctx, list)
	for i := range list {
		addUsers(&list[i], place{entry: byID[list[i].ID]})
	}
	slices.SortFunc(list, func(a, b api.Volume) int { return strings.Compare(a.Name, b.Name) })
	return list, nil
}

// Get describes a volume, image or snapshot.
func (c *Catalog) Get(ctx context.Context, kind api.Kind, name string) (api.Volume, error) {
	p, err := c.names.find(ctx, kind, name)
	if inode, ok := c.names.emptyFile(kind, name); ok && errors.Is(err, scstore.ErrNotFound) {
		return describeEmptyFile(name, inode), nil
	} else if err != nil {
		return api.Volume{}, err
	}
	addUsers := c.users.look(ctx, p)
	v, err := c.info(ctx, p)
	addUsers(&v, p)
	return v, err
}

// info describes a place.
func (c *Catalog) info(ctx context.Context, p place) (api.Volume, error) {
	related, err := c.records.relatives(p)
	if err != nil {
		return api.Volume{}, err
	}
	v := c.describe(p, related)
	if p.snap == nil {
		v.DataBytes = c.sizes.dataBytes(v.ID, time.Now().Add(walkBudget))
		v.DamagedAt = c.damagedAt(p)
	}
	if p.snap == nil && p.branch == nil {
		v.Where, err = c.locator.where(ctx, c.Protection.Verdicts.Outlook(), p.entry, true)
	}
	return v, err
}

// Rename gives a volume, an image or a folder another name; the folders of that are made.
func (c *Catalog) Rename(ctx context.Context, kind api.Kind, name, to string) (v api.Volume, err error) {
	ctx, warnings, err := c.planRename(ctx, kind, name, to)
	if err == nil {
		err = c.rename(ctx, name, to)
	}
	if err != nil {
		return v, fmt.Errorf("rename %q: %w", name, err)
	}
	v, err = c.describeRenamed(ctx, kind, to)
	c.Logger.Info("renamed", "from", name, "to", to, "volume_id", v.ID)
	v.Warnings = warnings
	return v, err
}

// PreviewRename is the dry run of Rename.
func (c *Catalog) PreviewRename(ctx context.Context, kind api.Kind, name, to string) (v api.Volume, err error) {
	ctx, warnings, err := c.planRename(ctx, kind, name, to)
	if err != nil {
		return v, fmt.Errorf("rename %q: %w", name, err)
	}
	v, err = c.describeRenamed(ctx, kind, name)
	v.Name, v.Warnings = to, warnings
	return v, err
}

// planRename checks all of a rename, so that a refusal leaves none of the folders of the new name.
func (c *Catalog) planRename(ctx context.Context, kind api.Kind, name, to string) (_ context.Context, warnings []string, err error) {
	if ctx, err = c.names.Ready(ctx, name); err != nil {
		return ctx, nil, err
	}
	interrupted, err := c.checkRename(ctx, kind, name, to)
	if err != nil {
		return ctx, nil, err
	}
	if err := c.checkNewPlace(name, to); err != nil {
		return ctx, nil, err
	}
	if len(interrupted.users) > 0 {
		const consequence = ", which cannot connect again after a restart of scstore"
		warnings = []string{"the old name is in use by " + api.NameUsers(interrupted.users) + consequence}
	}
	if hosts := interrupted.unknownAt(); len(hosts) > 0 {
		warnings = append(warnings, "it is not known whether a guest uses the old name at "+strings.Join(hosts, ", "))
	}
	return ctx, warnings, nil
}

// checkNewPlace returns why a file or a folder cannot get a name. Errors: ErrInvalid, ErrExists, ErrNotFound, ErrNoSpace.
func (c *Catalog) checkNewPlace(name, to string) error {
	inode, _, err := c.Tree.Place(name)
	if err != nil {
		return err
	}
	if err := meta.ValidateName(to); err != nil {
		return scstore.Hint(err, "write a name like web1 or FOLDER/web1, without @")
	}
	if _, err := c.Tree.Resolve(to); err == nil {
		return fmt.Errorf("to %q: %w", to, scstore.ErrExists)
	}
	for above := path.Dir(to); above != "."; above = path.Dir(above) {
		switch folder, err := c.Tree.Resolve(above); {
		case err != nil:
		case folder.Type != scstore.FileFolder:
			return fmt.Errorf("to %q: %q is not a folder: %w", to, above, scstore.ErrInvalid)
		case folder.ID == inode.ID:
			return fmt.Errorf("to %q: a folder cannot go into itself: %w", to, scstore.ErrInvalid)
		}
	}
	if _, missing := c.Tree.Resolve(path.Dir(to)); missing != nil && strings.Contains(to, "/") {
		return c.Log.CheckSpace() // for the new folder
	}
	return nil
}

func (c *Catalog) describeRenamed(ctx context.Context, kind api.Kind, name string) (api.Volume, error) {
	if inode, missing := c.Tree.Resolve(name); missing == nil && inode.Type == scstore.FileFolder {
		return api.Volume{Name: name, Kind: api.KindFolder, ID: inode.ID}, nil
	}
	return c.Get(ctx, kind, name)
}

func (c *Catalog) checkRename(ctx context.Context, kind api.Kind, name, to string) (interrupted roster, err error) {
	if inode, err := c.Tree.Resolve(name); err == nil && inode.Type == scstore.FileFolder && name != "" {
		return c.users.checkBelow(ctx, c.records.nameOf(inode.ID))
	}
	if _, ok := c.names.emptyFile(kind, name); ok { // no guest can have opened it
		return interrupted, nil
	}
	e, err := c.names.lookup(kind, name)
	if err != nil {
		return interrupted, err
	}
	// A guest may wait for the name that its disk had before a rename that its host has missed.
	waiting := sync.OnceValue(func() roster { return c.users.find(ctx, question{export: to}) })
	getsItBack := func(u api.VolumeUser) bool {
		return users.IsGuest(u) && slices.ContainsFunc(waiting().users, func(w api.VolumeUser) bool { return w.Volume == u.Volume && w.Name == u.Name && w.Host == u.Host })
	}
	return c.users.check(ctx, intent{of: place{entry: e}, onlyNBD: true, change: users.Rename, ignores: getsItBack})
}

func (c *Catalog) rename(ctx context.Context, name, to string) error {
	names := c.Tree
	inode, from, err := names.Place(name)
	if err != nil {
		return err
	}
	folder, last, err := names.MakeFolders(ctx, to, inode)
	if err != nil {
		return fmt.Errorf("to %q: %w", to, err)
	}
	if err := names.Rename(ctx, from, path.Base(name), folder, last, meta.RenameNoReplace); err != nil {
		return fmt.Errorf("to %q: %w", to, err)
	}
	return nil
}

// listTrash describes the content of the trash.
func (c *Catalog) listTrash() ([]api.Volume, error) {
	places, err := c.records.trash()
	if err != nil {
		return nil, err
	}
	former := SavedNames(c.Dir, c.Logger)
	list := make([]api.Volume, 0, len(places))
	for _, p := range places {
		v := c.describe(p, nil)
		v.Former, v.DataBytes = former[p.ID], &p.branch.DeltaBytes
		err := c.Log.View(p.group, func(s *meta.State) {
			for _, m := range s.Replicas(p.branch.ID) {
				v.Hosts = append(v.Hosts, c.hostName(m.Disk))
			}
		})
		if err != nil {
			return nil, err
		}
		list = append(list, v)
	}
	return list, nil
}

// Resize enlarges a volume, durably. A virtual machine that runs with it sees the new size at once,
// other clients when they connect again. The call can be repeated.
func (c *Catalog) Resize(ctx context.Context, name string, sizeBytes int64) (api.Volume, error) {
	return atOwner(ctx, c.owners, name, func(owner peers.Host) (api.Volume, error) {
		return owner.Resize(ctx, name, sizeBytes)
	}, func(ctx context.Context) (api.Volume, error) {
		ctx, err := c.names.Ready(ctx, name)
		var p place
		if err == nil {
			p, err = c.names.find(ctx, api.KindVolume, name)
		}
		if err == nil {
			err = c.resize(ctx, p, sizeBytes)
		}
		if err != nil {
			return api.Volume{}, fmt.Errorf("resize %q: %w", name, err)
		}
		return c.Get(ctx, api.KindVolume, name)
	})
}

func (c *Catalog) resize(ctx context.Context, p place, sizeBytes int64) error {
	switch {
	case p.readOnly():
		return scstore.Hint(fmt.Errorf("it is a snapshot: %w", scstore.ErrReadOnly), "create a larger volume from it: scstore volume create NEW --from %s --size SIZE", shell.Operand(p.name()))
	case p.capacity() == file.Capacity:
		return scstore.Hint(fmt.Errorf("it was created as a file in a mount: %w", scstore.ErrInvalid), "resize the file in the mount, with truncate(1)")
	case sizeBytes < p.capacity():
		return scstore.Hint(fmt.Errorf("%d bytes is less than its current size of %d: %w", sizeBytes, p.capacity(), scstore.ErrInvalid), "volumes only grow; copy the data to a smaller one")
	}
	if err := checkVolumeSize(sizeBytes); err != nil {
		return err
	}
	if err := c.owners.mustStay(p); err != nil {
		return err
	}
	return c.Machines.ResizeDisk(ctx, p.ID, p.group, sizeBytes, func() error { return c.grow(ctx, p, sizeBytes) })
}

// grow gives a volume of this host a size, and then its name. It can be repeated.
func (s *state) grow(ctx context.Context, p place, sizeBytes int64) error {
	if err := s.Replicas.Resize(ctx, p.ID, sizeBytes); err != nil {
		return err
	}
	if _, err := s.Tree.SetAttr(ctx, meta.SetAttr{ID: p.ID, Set: meta.AttrSize, SizeBytes: sizeBytes}); err != nil {
		return err
	}
	s.Logger.Info("volume resized", "volume", p.Name, "volume_id", p.ID, "from", p.capacity(), "to", sizeBytes)
	return nil
}

// damagedAt returns the offsets of the unreadable blocks of a place, ascending.
func (c *Catalog) damagedAt(p place) (at []int64) {
	var mark scstore.Tag
	if p.snap != nil {
		mark = table.Tag(p.snap.Position)
	}
	blocks := c.Blocks.Unreadable(p.key().id)[mark]
	for _, b := range blocks[:min(len(blocks), api.MaxDamageListed)] {
		at = append(at, int64(b)*scstore.BlockSize)
	}
	return at
}
