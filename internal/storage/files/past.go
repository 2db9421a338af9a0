package files

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"scstore"
	"scstore/fs/file"
	"scstore/fs/fusefs"
)

// pastName is the name of the folder, in each folder, with the snapshots of its files. It is not
// listed, so that programs that walk the tree do not visit it. A file with the same name has
// precedence.
const pastName = ".snapshots"

// historyName is the same for restore points, of which a file may have hundreds.
const historyName = ".history"

// PastPaths returns the paths that a snapshot and a restore point of a file have in the mount.
func PastPaths(file, snapshot string) []string {
	folder, name := path.Split(file)
	return []string{folder + pastName + "/" + name + "@" + snapshot, folder + historyName + "/" + name + "@" + snapshot}
}

const listedAtOnce = 1000 // entries

// WithPast is a filesystem with a folder pastName in each folder. A snapshot has the name that
// it has in commands, such as web1@before.
type WithPast struct {
	*FS

	mu      sync.Mutex
	nodes   map[fusefs.ID]past      // all that the kernel knows, because it may use them again
	origins map[fusefs.ID]fusefs.ID // of those that it knows from an earlier process
}

// past is a folder of snapshots, or a snapshot. Only its permissions change, which are those of its folder or file.
type past struct {
	attr   fusefs.Attr
	folder fusefs.ID     // whose files the folder shows
	points bool          // the folder is historyName
	file   scstore.Inode // of which this is a snapshot
	at     Snapshot
}

var (
	_ fusefs.Tree  = (*WithPast)(nil)
	_ fusefs.Files = (*WithPast)(nil)
)

// NewWithPast adds the snapshots to a filesystem.
func NewWithPast(fs *FS) *WithPast {
	return &WithPast{FS: fs, nodes: map[fusefs.ID]past{}, origins: map[fusefs.ID]fusefs.ID{}}
}

// pastID returns the id of a node that belongs to a folder or a file.
func pastID(of fusefs.ID, name string) fusefs.ID {
	digest := sha256.Sum256(append(of[:], name...))
	return fusefs.ID(digest[:])
}

// identity tells a snapshot from a later one with the same name.
func (s Snapshot) identity() string { return fmt.Sprintf("@%s@%d", s.Name, s.At.UnixMilli()) }

// keep adds a node.
func (w *WithPast) keep(p past, of fusefs.ID, name string) fusefs.Attr {
	p.attr.ID, p.attr.Origin = pastID(of, name), of
	w.mu.Lock()
	defer w.mu.Unlock()
	w.nodes[p.attr.ID] = p
	return p.attr
}

// Get returns an inode.
func (w *WithPast) Get(ctx context.Context, id fusefs.ID) (fusefs.Attr, error) {
	p, ok := w.past(id)
	if !ok {
		return w.FS.Get(ctx, id)
	}
	if origin, _, err := w.inode(p.attr.Origin); err == nil { // a snapshot that is open outlasts its file
		p.attr.Mode, p.attr.UID, p.attr.GID = types[origin.Type]|uint32(w.o.Volumes.ModeOf(origin)), origin.UID, origin.GID
	}
	return p.attr, nil
}

// Lookup returns the inode with a name.
func (w *WithPast) Lookup(ctx context.Context, folder fusefs.ID, name string) (fusefs.Attr, error) {
	if p, ok := w.past(folder); ok {
		return w.snapshot(ctx, p, name)
	}
	a, err := w.FS.Lookup(ctx, folder, name)
	if name != pastName && name != historyName || !errors.Is(err, scstore.ErrNotFound) {
		return a, err
	}
	return w.pastFolder(ctx, folder, name)
}

// pastFolder returns the inode of pastName or historyName in a folder.
func (w *WithPast) pastFolder(ctx context.Context, folder fusefs.ID, name string) (fusefs.Attr, error) {
	a, err := w.FS.Get(ctx, folder)
	if err != nil {
		return a, err
	}
	a.Links = 2
	return w.keep(past{attr: a, folder: folder, points: name == historyName}, folder, name), nil
}

// snapshot returns the inode of FILE@SNAPSHOT. The file's name may contain an @ too.
func (w *WithPast) snapshot(ctx context.Context, in past, name string) (fusefs.Attr, error) {
	for i := range name {
		if name[i] != '@' {
			continue
		}
		inode, err := w.o.Catalog.Lookup(in.folder, name[:i])
		if err != nil {
			continue
		}
		list, err := w.o.Volumes.Snapshots(inode)
		if err != nil {
			return fusefs.Attr{}, err
		}
		for _, s := range list {
			if s.Name == name[i+1:] && s.Point == in.points {
				return w.snapshotOf(ctx, inode, s)
			}
		}
	}
	return fusefs.Attr{}, scstore.ErrNotFound
}

func (w *WithPast) snapshotOf(ctx context.Context, inode scstore.Inode, s Snapshot) (fusefs.Attr, error) {
	f, err := w.openPast(ctx, inode, s)
	if err != nil {
		return fusefs.Attr{}, err
	}
	t := f.file.Trailer()
	a, err := w.FS.Get(ctx, inode.ID)
	if err != nil {
		return a, errors.Join(err, f.Close())
	}
	a.Links, a.Size, a.Used = 1, t.Length, t.Length
	if !s.Point { // a listing would read the whole map for each of them
		a.Used = storedIn(f.file)
	}
	a.Ctime, a.Mtime = s.At, s.At
	if t.MtimeNs != 0 {
		a.Mtime = time.Unix(0, t.MtimeNs)
	}
	return w.keep(past{attr: a, file: inode, at: s}, inode.ID, s.identity()), f.Close()
}

// List lists a folder.
func (w *WithPast) List(ctx context.Context, folder fusefs.ID, after string, limit int) ([]fusefs.Entry, error) {
	p, ok := w.past(folder)
	if !ok {
		return w.FS.List(ctx, folder, after, limit)
	}
	var list []fusefs.Entry
	for file := ""; ; {
		page, err := w.o.Catalog.List(p.folder, file, listedAtOnce)
		if err != nil {
			return nil, err
		}
		for _, e := range page {
			snapshots, err := w.o.Volumes.Snapshots(e.Inode)
			if err != nil {
				return nil, err
			}
			for _, s := range snapshots {
				if name := e.Name + "@" + s.Name; name > after && s.Point == p.points {
					list = append(list, fusefs.Entry{Name: name, Mode: syscall.S_IFREG})
				}
			}
		}
		if len(page) < listedAtOnce {
			break
		}
		file = page[len(page)-1].Name
	}
	slices.SortFunc(list, func(a, b fusefs.Entry) int { return strings.Compare(a.Name, b.Name) })
	return list[:min(limit, len(list))], nil
}

// refuse returns EROFS if one of the inodes is a snapshot or a folder of them.
func (w *WithPast) refuse(ids ...fusefs.ID) error {
	for _, id := range ids {
		if _, ok := w.past(id); ok {
			return syscall.EROFS
		}
	}
	return nil
}

// Set changes attributes.
func (w *WithPast) Set(ctx context.Context, id fusefs.ID, c fusefs.Change) (fusefs.Attr, error) {
	if err := w.refuse(id); err != nil {
		return fusefs.Attr{}, err
	}
	return w.FS.Set(ctx, id, c)
}

// Make creates an inode.
func (w *WithPast) Make(ctx context.Context, folder fusefs.ID, name string, n fusefs.New) (fusefs.Attr, error) {
	if err := w.refuse(folder); err != nil {
		return fusefs.Attr{}, err
	}
	return w.FS.Make(ctx, folder, name, n)
}

// Link adds a name.
func (w *WithPast) Link(ctx context.Context, id, folder fusefs.ID, name string) (fusefs.Attr, error) {
	if err := w.refuse(id, folder); err != nil {
		return fusefs.Attr{}, err
	}
	return w.FS.Link(ctx, id, folder, name)
}

// Remove removes a name.
func (w *WithPast) Remove(ctx context.Context, folder fusefs.ID, name string, isFolder bool) error {
	if err := w.refuse(folder); err != nil {
		return err
	}
	return w.FS.Remove(ctx, folder, name, isFolder)
}

// Rename moves a name.
func (w *WithPast) Rename(ctx context.Context, from fusefs.ID, name string, to fusefs.ID, newName string, how fusefs.RenameMode) error {
	if err := w.refuse(from, to); err != nil {
		return err
	}
	return w.FS.Rename(ctx, from, name, to, newName, how)
}

// Open opens a file.
func (w *WithPast) Open(ctx context.Context, id fusefs.ID, write bool) (fusefs.File, error) {
	p, ok := w.past(id)
	switch {
	case !ok:
		return w.FS.Open(ctx, id, write)
	case write:
		return nil, syscall.EROFS
	}
	return w.openPast(ctx, p.file, p.at)
}

// pastFile is an open snapshot.
type pastFile struct {
	use    *Use
	file   *file.File
	limits limits // of its file
}

func (w *WithPast) openPast(ctx context.Context, inode scstore.Inode, s Snapshot) (*pastFile, error) {
	use, err := w.o.Volumes.OpenSnapshot(command(ctx), inode, s.Name)
	if err != nil {
		return nil, err
	}
	f, err := file.Open(use.Device)
	if err != nil {
		return nil, errors.Join(err, use.Release())
	}
	return &pastFile{use, f, w.limitsOf(inode.ID)}, nil
}

// ReadAt reads.
func (p *pastFile) ReadAt(ctx context.Context, b []byte, off int64) (int, error) {
	if err := p.limits.awaitRead(ctx, p.file, len(b), off); err != nil {
		return 0, err
	}
	if p.use.Removed != nil && p.use.Removed() {
		return 0, syscall.EIO
	}
	return p.file.ReadAt(b, off)
}

// Data finds stored bytes.
func (p *pastFile) Data(_ context.Context, off int64) (scstore.Range, error) { return p.file.Data(off) }

// WriteAt fails.
func (p *pastFile) WriteAt(context.Context, []byte, int64) error { return syscall.EROFS }

// Zero fails.
func (p *pastFile) Zero(context.Context, int64, int64) error { return syscall.EROFS }

// Grow fails.
func (p *pastFile) Grow(context.Context, int64) error { return syscall.EROFS }

// Sync does nothing.
func (p *pastFile) Sync(context.Context) error { return nil }

// Close ends the use.
func (p *pastFile) Close() error {
	p.limits.close()
	return p.use.Release()
}
