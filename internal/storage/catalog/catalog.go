// Package catalog reads, changes and follows the tree of names. Commands and mounts use it.
//
// Reads return the state that this host has applied, and never wait. Each change is one
// entry in the log of the namespace, which makes it atomic; the call returns once this host
// has applied the entry. Errors wrap a sentinel of the root package and, where POSIX
// defines one, a syscall.Errno.
//
// On a host without others, a mount shows new files before the log has them (MakeSoon). Reads that
// could miss them wait for the log.
//
// Writes that bypass the mount, such as those over NBD, set the modification time with Touch.
//
// A file that is open on this host outlives its last name: Open counts the uses of a file,
// and Serve renews the inode's lease until the last one ends.
//
// Concurrency: everything is safe for concurrent use but Feed.Next.
package catalog

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"

	"scstore"
	"scstore/consensus"
	"scstore/consensus/meta"
	"scstore/internal/base/receipt"
	"scstore/internal/base/wallclock"
)

// keepEvery is how often the leases of removed files that are open here are renewed.
const keepEvery = meta.OrphanLeaseMs * time.Millisecond / 4

// ownAttributes begins the names of the extended attributes that scstore keeps for itself. Xattrs does not list them.
const ownAttributes = "scstore."

// NameGroup is the log of the namespace (internal/cluster).
type NameGroup interface {
	View(scstore.GroupID, func(*meta.State)) error
	Read(context.Context, scstore.GroupID, func(*meta.State)) error
	Propose(context.Context, scstore.GroupID, meta.Op) (meta.Result, error)
	ProposeSoon(context.Context, scstore.GroupID, meta.Op) (meta.Result, error)
	// ProposeAll proposes operations once, in shared entries. Refusals are results.
	ProposeAll(context.Context, scstore.GroupID, []meta.Op) ([]meta.Result, error)
	Redeem(context.Context, receipt.Receipt) (receipt.Outcome, error)
	Watch(scstore.GroupID) (*consensus.Watcher, error)
	Raise(context.Context, scstore.GroupID, meta.Level) (bool, error)
}

// Catalog is the tree of names on one host.
type Catalog struct {
	log    NameGroup
	logger *slog.Logger

	mu     sync.Mutex
	opens  map[scstore.VolumeID]int
	closed []scstore.VolumeID // files without a name that Serve has to report
	wake   chan struct{}      // has one token while closed is not empty
	renew  chan struct{}      // has one token if the leases are due before their time

	drafts  drafts
	touches *touches
}

// New returns the tree of a log.
func New(log NameGroup, logger *slog.Logger) *Catalog {
	return &Catalog{
		log: log, logger: logger, opens: map[scstore.VolumeID]int{}, wake: make(chan struct{}, 1), renew: make(chan struct{}, 1),
		touches: newTouches(),
	}
}

// View calls f with the state of the namespace, which has all names that this host has shown. f must neither
// change nor keep it.
func (c *Catalog) View(f func(*meta.State)) error {
	if c.drafts.wait() {
		ctx, cancel := context.WithTimeout(context.Background(), viewPatience)
		defer cancel()
		if err := c.commit(ctx, false); err != nil {
			c.logger.Debug("new files are missing in a view", "err", err)
		}
	}
	return c.view(f)
}

// view is View without the drafts.
func (c *Catalog) view(f func(*meta.State)) error { return c.log.View(meta.GroupNamespace, f) }

// CatchUp returns once this host has applied all changes that were acknowledged before the call, at any
// host. Errors: ErrNoMajority.
func (c *Catalog) CatchUp(ctx context.Context) error {
	return c.log.Read(ctx, meta.GroupNamespace, func(*meta.State) {})
}

// Barrier is CatchUp for the changes that the leader has got and not committed yet, too. A read would not wait for them, so
// it adds an entry without any effect after them.
func (c *Catalog) Barrier(ctx context.Context) error {
	var nobody scstore.VolumeID
	rand.Read(nobody[:])
	_, err := c.propose(ctx, meta.KeepOpen{IDs: []scstore.VolumeID{nobody}})
	return err
}

// Redeem returns what has become of a change that an earlier process has begun. Without a receipt it has not reached the log, which
// only a host without others can do without. Errors: ErrIndeterminate, ErrNoMajority.
func (c *Catalog) Redeem(ctx context.Context, r receipt.Receipt) (receipt.Outcome, error) {
	if r != (receipt.Receipt{}) {
		return c.log.Redeem(ctx, r)
	}
	if err := c.CatchUp(ctx); err != nil || c.Alone() {
		return receipt.Unknown, err
	}
	return receipt.Void, nil
}

// Inode returns an inode. Errors: ErrNotFound.
func (c *Catalog) Inode(id scstore.VolumeID) (inode scstore.Inode, err error) {
	if inode, ok := c.drafts.draftOf(id); ok {
		return inode, nil
	}
	touchedNs, touched := c.touches.timeOf(id) // first, because it may move to the log meanwhile
	known := false
	if err := c.view(func(s *meta.State) { inode, known = s.Inode(id) }); err != nil {
		return inode, err
	}
	if !known {
		return inode, meta.Result{Code: meta.CodeNoInode}.Err()
	}
	if touched {
		inode.MtimeNs, inode.CtimeNs = touchedNs, max(touchedNs, inode.CtimeNs)
	}
	c.drafts.see(&inode)
	return inode, nil
}

// Lookup returns the inode with this name in a folder. Errors: ErrNotFound; ENOTDIR.
func (c *Catalog) Lookup(folder scstore.VolumeID, name string) (inode scstore.Inode, err error) {
	if inode, ok := c.drafts.named(folder, name); ok {
		return inode, nil
	}
	var missing error
	err = c.view(func(s *meta.State) { inode, missing = s.Child(folder, name) })
	return inode, errors.Join(err, missing)
}

// Resolve returns the inode at a path; "" is the root. It does not follow symbolic links.
// Errors: as Lookup.
func (c *Catalog) Resolve(path string) (scstore.Inode, error) {
	inode, _, err := c.Place(path)
	return inode, err
}

// Place is Resolve, and also returns the folder that contains the inode.
func (c *Catalog) Place(path string) (inode scstore.Inode, folder scstore.VolumeID, err error) {
	var missing error
	err = c.View(func(s *meta.State) { inode, folder, missing = s.Resolve(path) })
	return inode, folder, errors.Join(err, missing)
}

// List returns the next entries of a folder after the name after, at most limit, in byte
// order. Errors: as Lookup.
func (c *Catalog) List(folder scstore.VolumeID, after string, limit int) (list []meta.Entry, err error) {
	var missing error
	err = c.View(func(s *meta.State) { list, missing = s.List(folder, after, limit) })
	return list, errors.Join(err, missing)
}

// Parent returns the folder that contains a folder; that of the root is the root. Errors: ErrNotFound.
func (c *Catalog) Parent(folder scstore.VolumeID) (parent scstore.VolumeID, err error) {
	known := false
	if err := c.view(func(s *meta.State) { parent, known = s.Parent(folder) }); err != nil {
		return parent, err
	}
	if !known {
		return parent, meta.Result{Code: meta.CodeNoInode}.Err()
	}
	return parent, nil
}

// Each calls f for each name. Other calls may come between the pages of a folder.
func (c *Catalog) Each(f func(meta.Entry)) error { return c.each(scstore.RootFolder, f) }

func (c *Catalog) each(folder scstore.VolumeID, f func(meta.Entry)) error {
	const pageEntries = 1000
	for after := ""; ; {
		page, err := c.List(folder, after, pageEntries)
		if err != nil {
			return err
		}
		for _, e := range page {
			after = e.Name
			f(e)
			if e.Inode.Type != scstore.FileFolder {
				continue
			}
			if err := c.each(e.Inode.ID, f); err != nil && !errors.Is(err, scstore.ErrNotFound) { // removed meanwhile
				return err
			}
		}
		if len(page) < pageEntries {
			return nil
		}
	}
}

// Xattr returns the value of an extended attribute. Errors: ErrNotFound; ENODATA.
func (c *Catalog) Xattr(id scstore.VolumeID, name string) (value string, err error) {
	known := false
	if err := c.view(func(s *meta.State) { value, known = s.Xattr(id, name) }); err != nil {
		return "", err
	}
	if !known {
		return "", meta.Result{Code: meta.CodeNoXattr}.Err()
	}
	return value, nil
}

// Xattrs returns the names of an inode's extended attributes.
func (c *Catalog) Xattrs(id scstore.VolumeID) (names []string, err error) {
	err = c.view(func(s *meta.State) { names = s.Xattrs(id) })
	return slices.DeleteFunc(names, func(name string) bool { return strings.HasPrefix(name, ownAttributes) }), err
}

// propose decides an operation.
func (c *Catalog) propose(ctx context.Context, op meta.Op) (meta.Result, error) {
	return c.log.Propose(ctx, meta.GroupNamespace, op)
}

// now is the time that inodes get.
func now() int64 { return wallclock.Now().UnixNano() }

// Make creates an inode with a name, or a regular file without one (meta.Make). A zero ID is
// replaced by a random one. Errors: ErrExists; ErrNotFound and ENOTDIR for the folder;
// ErrNoSpace.
func (c *Catalog) Make(ctx context.Context, folder scstore.VolumeID, name string, inode scstore.Inode) (scstore.Inode, error) {
	if inode.ID.IsZero() {
		rand.Read(inode.ID[:])
	}
	end, err := c.naming(ctx, false, entryName{folder, name})
	defer end()
	if err != nil {
		return scstore.Inode{}, err
	}
	if _, err := c.propose(ctx, meta.Make{Folder: folder, Name: name, Inode: inode, AtNs: now()}); err != nil {
		return scstore.Inode{}, err
	}
	return c.Inode(inode.ID)
}

// MakeFolders creates the missing folders of a path, and returns the last folder and the
// last name of the path. Errors: ENOTDIR if one of them is a file.
func (c *Catalog) MakeFolders(ctx context.Context, path string, owner scstore.Inode) (folder scstore.VolumeID, name string, err error) {
	folder, name = scstore.RootFolder, path
	for {
		first, rest, more := strings.Cut(name, "/")
		if !more {
			return folder, name, nil
		}
		inode, err := c.Lookup(folder, first)
		if errors.Is(err, scstore.ErrNotFound) {
			made := scstore.Inode{Type: scstore.FileFolder, Mode: 0o755, UID: owner.UID, GID: owner.GID}
			if inode, err = c.Make(ctx, folder, first, made); errors.Is(err, scstore.ErrExists) {
				inode, err = c.Lookup(folder, first) // made meanwhile
			}
		}
		if err != nil {
			return folder, name, err
		}
		if inode.Type != scstore.FileFolder {
			return folder, name, meta.Result{Code: meta.CodeNotFolder}.Err()
		}
		folder, name = inode.ID, rest
	}
}

// Link adds a name for a file. Errors: as Make; EPERM for a folder.
func (c *Catalog) Link(ctx context.Context, id, folder scstore.VolumeID, name string) error {
	hold, _ := c.naming(ctx, false) // no draft loses its name meanwhile
	defer hold()
	if inode, ok := c.drafts.draftOf(id); ok && inode.Links == 0 {
		return meta.Result{Code: meta.CodeNoInode}.Err()
	}
	end, err := c.naming(ctx, true)
	defer end()
	if err != nil {
		return err
	}
	_, err = c.propose(ctx, meta.Link{Folder: folder, Name: name, ID: id, AtNs: now()})
	return err
}

// Unlink removes the name of a file, or with isDir an empty folder. A file that is open on
// this host lasts until it is closed. Errors: ErrNotFound; EISDIR, ENOTDIR, ENOTEMPTY.
func (c *Catalog) Unlink(ctx context.Context, folder scstore.VolumeID, name string, isDir bool) error {
	end, err := c.naming(ctx, isDir, entryName{folder, name})
	defer end()
	if err != nil {
		return err
	}
	inode, err := c.Lookup(folder, name)
	if err != nil {
		return err
	}
	_, err = c.propose(ctx, meta.Unlink{Folder: folder, Name: name, IsDir: isDir, Open: c.mayBeOpen(inode), AtNs: now()})
	c.reportClosed(inode.ID)
	return err
}

// Rename moves a name, and replaces an inode that has the new one. Errors: ErrNotFound,
// ErrExists; EISDIR, ENOTDIR, ENOTEMPTY for the replaced inode; EINVAL if a folder would
// become its own descendant.
func (c *Catalog) Rename(ctx context.Context, folder scstore.VolumeID, name string, toFolder scstore.VolumeID, toName string, flags meta.RenameFlags) error {
	end, err := c.naming(ctx, true)
	defer end()
	if err != nil {
		return err
	}
	replaced, missing := c.Lookup(toFolder, toName)
	_, err = c.propose(ctx, meta.Rename{
		Folder: folder, Name: name, ToFolder: toFolder, ToName: toName, Flags: flags, Open: missing != nil || c.mayBeOpen(replaced), AtNs: now(),
	})
	if missing == nil {
		c.reportClosed(replaced.ID)
	}
	return err
}

// SetAttr changes attributes, now unless AtNs has another time. Errors: ErrNotFound; EISDIR, EINVAL for the
// length of anything but a regular file.
func (c *Catalog) SetAttr(ctx context.Context, change meta.SetAttr) (scstore.Inode, error) {
	change.AtNs = cmp.Or(change.AtNs, now())
	if inode, ok := c.setDraft(change); ok {
		return inode, nil
	}
	if err := c.awaitIn(ctx, change.ID); err != nil {
		return scstore.Inode{}, err
	}
	var dated []scstore.VolumeID
	if change.Set&(meta.AttrMtime|meta.AttrSize) != 0 {
		dated = append(dated, change.ID)
	}
	propose := func() error {
		_, err := c.propose(ctx, change)
		return err
	}
	if err := c.touches.supersede(ctx, propose, dated...); err != nil {
		return scstore.Inode{}, err
	}
	c.drafts.setTimes(change.ID)
	return c.Inode(change.ID)
}

// SetXattr sets an extended attribute. Errors: ErrExists, ErrNotFound (ENODATA), ErrNoSpace.
func (c *Catalog) SetXattr(ctx context.Context, id scstore.VolumeID, name, value string, flags meta.XattrFlags) error {
	if err := c.Await(ctx, id, true); err != nil {
		return err
	}
	change := meta.SetXattr{ID: id, Name: name, Value: value, Flags: flags, AtNs: now()}
	_, err := c.propose(ctx, change)
	if !errors.Is(err, scstore.ErrNoSpace) {
		return err
	}
	if raised, failed := c.log.Raise(ctx, meta.GroupNamespace, meta.LevelXattrs); !raised {
		if failed != nil {
			c.logger.Warn("64 KiB are the most for all extended attributes of a file until every host runs this release", "err", failed)
		}
		return err
	}
	_, err = c.propose(ctx, change)
	return err
}

// RemoveXattr removes an extended attribute. Errors: ErrNotFound; ENODATA.
func (c *Catalog) RemoveXattr(ctx context.Context, id scstore.VolumeID, name string) error {
	if err := c.Await(ctx, id, true); err != nil {
		return err
	}
	_, err := c.propose(ctx, meta.RemoveXattr{ID: id, Name: name, AtNs: now()})
	return err
}

// SetContent records the group of a new volume with a file's content.
func (c *Catalog) SetContent(ctx context.Context, id scstore.VolumeID, group scstore.GroupID) error {
	_, err := c.propose(ctx, meta.Relink{ID: id, To: group})
	return err
}

// Wrote publishes the lengths and times of files that this host writes. Calls share log
// entries. It returns once this host has applied the change.
func (c *Catalog) Wrote(ctx context.Context, written ...meta.Written) error {
	var ids []scstore.VolumeID
	for _, file := range written {
		ids = append(ids, file.ID)
	}
	return c.touches.supersede(ctx, func() error {
		_, err := c.log.ProposeSoon(ctx, meta.GroupNamespace, meta.Wrote{Files: written})
		return err
	}, ids...)
}
