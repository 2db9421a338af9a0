package files

import (
	"cmp"
	"context"
	"errors"
	"math"
	"strings"
	"syscall"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/fs/file"
	"scstore/fs/fusefs"
	"scstore/internal/base/receipt"
)

// types are the type bits of st_mode.
var types = map[scstore.FileType]uint32{
	scstore.FileRegular: syscall.S_IFREG, scstore.FileFolder: syscall.S_IFDIR, scstore.FileSymlink: syscall.S_IFLNK, scstore.FileFIFO: syscall.S_IFIFO,
	scstore.FileSocket: syscall.S_IFSOCK, scstore.FileCharDevice: syscall.S_IFCHR, scstore.FileBlockDevice: syscall.S_IFBLK,
}

func typeOf(mode uint32) scstore.FileType {
	for t, bits := range types {
		if mode&syscall.S_IFMT == bits {
			return t
		}
	}
	return 0
}

// Root returns the root folder's id.
func (fs *FS) Root() fusefs.ID { return scstore.RootFolder }

// Parent returns the folder that contains a folder.
func (fs *FS) Parent(_ context.Context, folder fusefs.ID) (fusefs.ID, error) {
	return fs.o.Catalog.Parent(folder)
}

// Each calls f for each inode with a name.
func (fs *FS) Each(_ context.Context, f func(fusefs.ID)) error {
	f(fs.Root())
	return fs.o.Catalog.Each(func(e meta.Entry) { f(e.Inode.ID) })
}

// inode returns an inode with the newer values of its content on this host, which is nil if the file is not
// open. When a file is closed, the values move from the content to the inode: then it looks again.
func (fs *FS) inode(id fusefs.ID) (scstore.Inode, *content, error) {
	for {
		c := fs.opened(id)
		var set *meta.SetAttr
		if c != nil {
			set = c.attributes.Load()
		}
		n, err := fs.o.Catalog.Inode(id)
		if err != nil || c == nil && fs.opened(id) == nil {
			return n, c, err
		}
		if set != nil { // it may be published by now
			set.Change(&n)
		}
		if c != nil {
			c.see(&n)
		}
		if fs.opened(id) == c {
			return n, c, nil
		}
	}
}

// Get returns the attributes of an inode.
func (fs *FS) Get(_ context.Context, id fusefs.ID) (fusefs.Attr, error) {
	n, c, err := fs.inode(id)
	if err != nil {
		return fusefs.Attr{}, err
	}
	a := fusefs.Attr{
		ID: n.ID, Mode: types[n.Type] | uint32(fs.o.Volumes.ModeOf(n)), Links: n.Links, UID: n.UID, GID: n.GID,
		Rdev: n.Device, Size: n.SizeBytes, Target: n.Target,
		Atime: time.Unix(0, n.AtimeNs), Mtime: time.Unix(0, n.MtimeNs), Ctime: time.Unix(0, n.CtimeNs),
	}
	if n.Type == scstore.FileRegular {
		a.Used = fs.stored(n, c)
		a.Volatile = n.Group != 0 && fs.o.Volumes.Elsewhere(n) // opening it may show a newer length
	}
	if n.Type == scstore.FileSymlink {
		a.Size = int64(len(n.Target))
	}
	return a, nil
}

// Mode is that of fusefs.ModeTree.
func (fs *FS) Mode(_ context.Context, id fusefs.ID) (uint32, error) {
	n, _, err := fs.inode(id)
	return types[n.Type] | uint32(fs.o.Volumes.ModeOf(n)), err
}

// stored returns how many bytes a file's content takes. c is nil if the file is not open.
func (fs *FS) stored(n scstore.Inode, c *content) int64 {
	if c != nil && c.staging.Load() != nil {
		if f := c.file.Load(); f != nil {
			return storedIn(f)
		}
	}
	if c == nil && n.Group == 0 {
		return 0
	}
	// tar --sparse takes a file without blocks for zeros, unread. The data may be in a base, or at another host.
	return max(fs.o.Volumes.Stored(n.ID, n.SizeBytes), min(n.SizeBytes, scstore.BlockSize))
}

// storedIn counts the blocks of a file. One in many pieces seems to have no holes after the first ones.
func storedIn(f *file.File) (bytes int64) {
	const maxPieces = 1000
	bytes = scstore.BlockSize // the trailer
	off, length := int64(0), f.Trailer().Length
	for range maxPieces {
		run, err := f.Data(off)
		if err != nil || run.Length == 0 {
			return bytes
		}
		off = run.Offset + run.Length
		bytes += (run.Length + scstore.BlockSize - 1) &^ (scstore.BlockSize - 1)
	}
	return bytes + max(length-off, 0)
}

// Lookup returns the inode with a name.
func (fs *FS) Lookup(ctx context.Context, folder fusefs.ID, name string) (fusefs.Attr, error) {
	if len(name) > maxNameBytes {
		return fusefs.Attr{}, syscall.ENAMETOOLONG
	}
	n, err := fs.o.Catalog.Lookup(folder, name)
	if err != nil {
		return fusefs.Attr{}, err
	}
	return fs.Get(ctx, n.ID)
}

const maxNameBytes = 255

// List lists a folder.
func (fs *FS) List(_ context.Context, folder fusefs.ID, after string, limit int) ([]fusefs.Entry, error) {
	page, err := fs.o.Catalog.List(folder, after, limit)
	list := make([]fusefs.Entry, len(page))
	for i, e := range page {
		list[i] = fusefs.Entry{Name: e.Name, ID: e.Inode.ID, Mode: types[e.Inode.Type]}
	}
	return list, err
}

// Set changes attributes. If a file has content, its length is changed there first.
func (fs *FS) Set(ctx context.Context, id fusefs.ID, c fusefs.Change) (fusefs.Attr, error) {
	ctx = command(ctx)
	op := meta.SetAttr{ID: id}
	take(&op, meta.AttrUID, &op.UID, c.UID)
	take(&op, meta.AttrGID, &op.GID, c.GID)
	if c.Mode != nil {
		op.Set, op.Mode = op.Set|meta.AttrMode, uint16(*c.Mode)
	}
	if c.Atime != nil {
		op.Set, op.AtimeNs = op.Set|meta.AttrAtime, unixNs(*c.Atime)
	}
	if c.Mtime != nil {
		op.Set, op.MtimeNs = op.Set|meta.AttrMtime, unixNs(*c.Mtime)
	}
	set := fs.setAttr
	if c.Size != nil {
		op.Set, op.SizeBytes = op.Set|meta.AttrSize, *c.Size
		if h, ok := c.Through.(*handle); ok {
			set = h.resize
		} else if n, err := fs.o.Catalog.Inode(id); err == nil && n.Type == scstore.FileRegular {
			set = fs.resize
		}
	}
	if err := set(ctx, op); err != nil {
		return fusefs.Attr{}, err
	}
	return fs.Get(ctx, id)
}

// unixNs converts a time. Times before 1678 and after 2261 become the first or last second
// that fits, as other filesystems do beyond their limits.
func unixNs(t time.Time) int64 {
	const last = math.MaxInt64/int64(time.Second) - 1
	if t.Unix() > last || t.Unix() < -last {
		t = time.Unix(max(-last, min(last, t.Unix())), 0)
	}
	return t.UnixNano()
}

func take[T any](op *meta.SetAttr, which meta.Attrs, field, value *T) {
	if value != nil {
		op.Set, *field = op.Set|which, *value
	}
}

// Make creates an inode.
func (fs *FS) Make(ctx context.Context, folder fusefs.ID, name string, n fusefs.New) (fusefs.Attr, error) {
	if n.ID.IsZero() {
		n.ID = fs.NewID()
	}
	if typeOf(n.Mode) == scstore.FileRegular && !fs.o.Catalog.Alone() {
		defer fs.fresh.grant(n.ID)()
	}
	var made scstore.Inode
	var names []fusefs.Changed
	if name != "" {
		names = append(names, fusefs.Changed{ID: folder, Name: name})
	}
	err := fs.changing(func() (err error) {
		inode := scstore.Inode{
			ID: n.ID, Type: typeOf(n.Mode), Mode: uint16(n.Mode & scstore.ModeMask),
			UID: n.UID, GID: n.GID, Device: n.Rdev, Target: n.Target,
		}
		soon := false
		if inode.Type == scstore.FileRegular && name != "" {
			made, soon = fs.o.Catalog.MakeSoon(folder, name, inode)
		}
		if !soon {
			made, err = fs.o.Catalog.Make(command(ctx), folder, name, inode)
		}
		return err
	}, names...)
	if err != nil {
		return fusefs.Attr{}, err
	}
	return fs.Get(ctx, made.ID)
}

// Link adds a name.
func (fs *FS) Link(ctx context.Context, id, folder fusefs.ID, name string) (fusefs.Attr, error) {
	link := func() error {
		changed := fusefs.Changed{ID: folder, Name: name}
		return fs.changing(func() error { return fs.o.Catalog.Link(command(ctx), id, folder, name) }, changed)
	}
	inode, _ := fs.o.Catalog.Inode(id) // link returns the error
	err := fs.name(ctx, Naming{Inode: inode, To: Entry{folder, name}}, link)
	if err != nil {
		return fusefs.Attr{}, err
	}
	return fs.Get(ctx, id)
}

// Remove removes a name. After the last one, the content goes to the trash, or is deleted soon.
func (fs *FS) Remove(ctx context.Context, folder fusefs.ID, name string, isFolder bool) error {
	if !isFolder && fs.discard(folder, name) {
		return nil
	}
	inode, _ := fs.o.Catalog.Lookup(folder, name) // Unlink returns the error
	return fs.o.Volumes.Unname(receipt.Without(command(ctx)), inode, func() error {
		unlink := func() error { return fs.o.Catalog.Unlink(command(ctx), folder, name, isFolder) }
		return fs.changing(unlink, fusefs.Changed{ID: folder, Name: name})
	})
}

// discard removes a file that is not in the log yet, and reports false if it is. So the log gets nothing of a
// file that exists for a moment only, like the journal of a database.
func (fs *FS) discard(folder fusefs.ID, name string) bool {
	inode, err := fs.o.Catalog.Lookup(folder, name)
	if err != nil || !fs.o.Catalog.Discard(folder, name) {
		return false
	}
	fs.expect(-1, []fusefs.Changed{{ID: folder, Name: name}}) // the feed will not have it
	if c := fs.opened(inode.ID); c != nil && fs.uses(c) == 1 {
		if s := c.staging.Load(); s != nil {
			s.now()
		}
	}
	return true
}

// Sync makes all names durable.
func (fs *FS) Sync(context.Context) error { return fs.o.Catalog.SyncDrafts() }

// Rename moves a name.
func (fs *FS) Rename(ctx context.Context, from fusefs.ID, name string, to fusefs.ID, newName string, how fusefs.RenameMode) error {
	flags := map[fusefs.RenameMode]meta.RenameFlags{fusefs.RenameNew: meta.RenameNoReplace, fusefs.RenameExchange: meta.RenameExchange}[how]
	rename := func() error {
		return fs.changing(func() error { return fs.o.Catalog.Rename(command(ctx), from, name, to, newName, flags) },
			fusefs.Changed{ID: from, Name: name}, fusefs.Changed{ID: to, Name: newName})
	}
	n := Naming{From: Entry{from, name}, To: Entry{to, newName}}
	n.Inode, _ = fs.o.Catalog.Lookup(from, name) // rename returns the error
	n.Replaced, _ = fs.o.Catalog.Lookup(to, newName)
	if how == fusefs.RenameNew && !n.Replaced.ID.IsZero() {
		return rename() // which fails
	}
	if how == fusefs.RenameExchange || n.Inode.ID == n.Replaced.ID {
		return fs.name(ctx, n, rename)
	}
	return fs.name(ctx, n, func() error { return fs.o.Volumes.Unname(receipt.Without(command(ctx)), n.Replaced, rename) })
}

// name calls give once a file or a folder is as protected as its new name asks.
func (fs *FS) name(ctx context.Context, n Naming, give func() error) error {
	if fs.o.Catalog.Alone() {
		return give()
	}
	n.Settled = func(ctx context.Context) (scstore.Inode, error) { return fs.settleFor(ctx, n) }
	return fs.o.Volumes.Name(receipt.Without(command(ctx)), n, give)
}

// settleFor is Naming.Settled. An empty file that replaces one with a volume gets a volume too, which can take over the placement.
func (fs *FS) settleFor(ctx context.Context, n Naming) (scstore.Inode, error) {
	id := n.Inode.ID
	err := fs.declareEmpty(ctx, id)
	if err == nil && !fs.o.Catalog.IsPublished(id) {
		err = fs.o.Volumes.Publish(ctx, id)
	}
	if err == nil {
		err = fs.Settle(ctx, id)
	}
	inode, missing := fs.o.Catalog.Inode(id)
	if err = cmp.Or(err, missing); err != nil || inode.Group != 0 || n.Replaced.Group == 0 {
		return inode, err
	}
	if err := fs.giveVolume(ctx, id); err != nil {
		return inode, err
	}
	return fs.o.Catalog.Inode(id)
}

// giveVolume makes the volume of a file without changing the file.
func (fs *FS) giveVolume(ctx context.Context, id fusefs.ID) error {
	c, err := fs.join(id)
	if err != nil {
		return err
	}
	if err = (&handle{content: c, write: true, under: c.tenure.Load()}).ready(ctx); err == nil {
		err = c.wait(ctx)
	}
	return errors.Join(err, c.leave(true))
}

// The volume's properties are extended attributes with this prefix. They are not listed,
// because programs that copy all attributes could not set them.
const (
	propertyPrefix = "user.scstore."
	placement      = "placement"
)

// Xattr returns an attribute.
func (fs *FS) Xattr(ctx context.Context, id fusefs.ID, name string) ([]byte, error) {
	property, ok := strings.CutPrefix(name, propertyPrefix)
	if !ok {
		value, err := fs.o.Catalog.Xattr(id, name)
		return []byte(value), err
	}
	inode, err := fs.settled(ctx, id)
	if err != nil {
		return nil, err
	}
	value, err := fs.o.Volumes.Property(ctx, inode, property)
	return []byte(value), err
}

// settled returns an inode once its content has a volume. Errors: ENODATA if it has no content.
func (fs *FS) settled(ctx context.Context, id fusefs.ID) (scstore.Inode, error) {
	if err := fs.Settle(command(ctx), id); err != nil {
		return scstore.Inode{}, err
	}
	inode, err := fs.o.Catalog.Inode(id)
	if err == nil && inode.Group == 0 {
		err = syscall.ENODATA
	}
	return inode, err
}

// Xattrs returns the names of all attributes.
func (fs *FS) Xattrs(_ context.Context, id fusefs.ID) ([]string, error) {
	return fs.o.Catalog.Xattrs(id)
}

// SetXattr sets an attribute.
func (fs *FS) SetXattr(ctx context.Context, id fusefs.ID, name string, value []byte, how fusefs.XattrMode) error {
	switch property, ok := strings.CutPrefix(name, propertyPrefix); {
	case ok && property != placement:
		return syscall.EPERM
	case ok:
		inode, err := fs.settled(ctx, id)
		if err != nil {
			return err
		}
		return fs.o.Volumes.Place(command(ctx), inode, string(value))
	}
	flags := map[fusefs.XattrMode]meta.XattrFlags{fusefs.XattrCreate: meta.XattrCreate, fusefs.XattrReplace: meta.XattrReplace}[how]
	return fs.o.Catalog.SetXattr(command(ctx), id, name, string(value), flags)
}

// RemoveXattr removes an attribute.
func (fs *FS) RemoveXattr(ctx context.Context, id fusefs.ID, name string) error {
	return fs.o.Catalog.RemoveXattr(command(ctx), id, name)
}

// changing records the names that an operation changes while it is being decided (I3).
// Refused changes do not appear in the feed.
func (fs *FS) changing(decide func() error, names ...fusefs.Changed) error {
	fs.expect(1, names)
	err := decide()
	if err != nil {
		fs.expect(-1, names)
	}
	return err
}

func (fs *FS) expect(n int, names []fusefs.Changed) {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	for _, name := range names {
		if fs.mine[name] += n; fs.mine[name] <= 0 {
			delete(fs.mine, name)
		}
	}
}

// isMine reports whether this mount made a change, once for each change.
func (fs *FS) isMine(c fusefs.Changed) bool {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	n := fs.mine[c]
	if n > 1 {
		fs.mine[c]--
	} else {
		delete(fs.mine, c)
	}
	return n > 0
}

// Changes returns the changes of others. After a gap in the feed, the kernel's cache
// expires by itself.
func (fs *FS) Changes(ctx context.Context) ([]fusefs.Changed, error) {
	for {
		if list, err := fs.nextChanges(ctx); err != nil || len(list) > 0 {
			return list, err
		}
	}
}

// nextChanges waits for one event of the feed, or for Invalidate.
func (fs *FS) nextChanges(ctx context.Context) ([]fusefs.Changed, error) {
	waiting, wake := context.WithCancel(ctx)
	defer wake()
	if list := fs.takeInvalid(wake); len(list) > 0 {
		return list, nil
	}
	changes, err := fs.feed.Next(waiting)
	if waiting.Err() != nil && ctx.Err() == nil {
		err = nil
	}
	return fs.theirs(changes), err
}

// theirs returns the changes that the kernel does not know (I3).
func (fs *FS) theirs(changes []meta.Change) (list []fusefs.Changed) {
	for _, change := range changes {
		c := fusefs.Changed{ID: change.ID}
		if change.Name != "" {
			c = fusefs.Changed{ID: change.Folder, Name: change.Name}
		}
		if c.Name == "" && fs.opened(c.ID) != nil || c.Name != "" && fs.isMine(c) {
			continue
		}
		list = append(list, c)
	}
	return list
}
