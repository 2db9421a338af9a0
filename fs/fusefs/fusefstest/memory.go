// Package fusefstest has a tree with files in memory, as a reference for the POSIX
// semantics of fusefs.Tree and fusefs.Files, and a conformance suite that tests a mounted
// folder with system calls.
package fusefstest

import (
	"context"
	"encoding/binary"
	"maps"
	"slices"
	"sync"
	"syscall"
	"time"

	"scstore/fs/file"
	"scstore/fs/fusefs"
)

// Memory is a tree with files in memory.
type Memory struct {
	Others chan []fusefs.Changed // changes of other hosts, for Changes

	now func() time.Time

	mu     sync.Mutex
	last   uint64 // number of the newest inode
	inodes map[fusefs.ID]*inode
}

type inode struct {
	fusefs.Attr
	parent  fusefs.ID            // parent of a folder
	entries map[string]fusefs.ID // entries of a folder
	xattrs  map[string][]byte
	file    *file.File // content of a file that was written
	opened  int
}

// NewMemory returns an empty tree. Its owner is root.
func NewMemory(now func() time.Time) *Memory {
	m := &Memory{Others: make(chan []fusefs.Changed), now: now, inodes: map[fusefs.ID]*inode{}}
	root := m.add(fusefs.New{Mode: syscall.S_IFDIR | 0o755})
	root.Links = 2
	return m
}

// add creates an inode without a name.
func (m *Memory) add(n fusefs.New) *inode {
	m.last++
	var id fusefs.ID
	binary.BigEndian.PutUint64(id[8:], m.last)
	i := &inode{ID: id, Mode: n.Mode, UID: n.UID, GID: n.GID, Rdev: n.Rdev, Target: n.Target, Size: int64(len(n.Target))}
	if i.isFolder() {
		i.entries = map[string]fusefs.ID{}
	}
	m.inodes[id] = i
	return i
}

func (i *inode) isFolder() bool { return i.Mode&syscall.S_IFMT == syscall.S_IFDIR }

// Root returns the id of the root folder.
func (m *Memory) Root() fusefs.ID { return fusefs.ID{15: 1} }

// Parent returns the folder that contains a folder.
func (m *Memory) Parent(_ context.Context, folder fusefs.ID) (fusefs.ID, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	i, err := m.folder(folder)
	if err != nil || folder == m.Root() {
		return m.Root(), err
	}
	return i.parent, nil
}

// Each calls f for each inode.
func (m *Memory) Each(_ context.Context, f func(fusefs.ID)) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	for id := range m.inodes {
		f(id)
	}
	return nil
}

func (m *Memory) inode(id fusefs.ID) (*inode, error) {
	if i := m.inodes[id]; i != nil {
		return i, nil
	}
	return nil, syscall.ENOENT
}

func (m *Memory) folder(id fusefs.ID) (*inode, error) {
	i, err := m.inode(id)
	if err == nil && !i.isFolder() {
		err = syscall.ENOTDIR
	}
	return i, err
}

// Get returns an inode's attributes.
func (m *Memory) Get(_ context.Context, id fusefs.ID) (fusefs.Attr, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	i, err := m.inode(id)
	if err != nil {
		return fusefs.Attr{}, err
	}
	return i.attr(), nil
}

func (i *inode) attr() fusefs.Attr {
	a := i.Attr
	if i.file != nil {
		t := i.file.Trailer()
		a.Size, a.Used, a.Mtime = t.Length, t.Length, atNs(t.MtimeNs)
	}
	return a
}

func atNs(ns int64) time.Time { return time.Unix(0, ns) }

// Set changes an inode's attributes.
func (m *Memory) Set(_ context.Context, id fusefs.ID, c fusefs.Change) (fusefs.Attr, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	i, err := m.inode(id)
	if err != nil {
		return fusefs.Attr{}, err
	}
	i.Ctime = m.now()
	if c.Size != nil {
		if err := i.change(i.Ctime.UnixNano(), func(f *file.File, nowNs int64) error { return f.Resize(*c.Size, nowNs) }); err != nil {
			return fusefs.Attr{}, err
		}
	}
	if c.Mode != nil {
		i.Mode = i.Mode&syscall.S_IFMT | *c.Mode
	}
	set(&i.UID, c.UID)
	set(&i.GID, c.GID)
	set(&i.Atime, c.Atime)
	set(&i.Mtime, c.Mtime)
	if i.file != nil && c.Mtime != nil {
		i.file.SetMtime(c.Mtime.UnixNano())
	}
	return i.attr(), nil
}

func set[T any](to, from *T) {
	if from != nil {
		*to = *from
	}
}

// Lookup finds an entry.
func (m *Memory) Lookup(_ context.Context, folder fusefs.ID, name string) (fusefs.Attr, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	f, err := m.folder(folder)
	if err != nil {
		return fusefs.Attr{}, err
	}
	if len(name) > 255 {
		return fusefs.Attr{}, syscall.ENAMETOOLONG
	}
	i, err := m.inode(f.entries[name])
	if err != nil {
		return fusefs.Attr{}, err
	}
	return i.attr(), nil
}

// List returns entries in order.
func (m *Memory) List(_ context.Context, folder fusefs.ID, after string, limit int) ([]fusefs.Entry, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	f, err := m.folder(folder)
	if err != nil {
		return nil, err
	}
	var list []fusefs.Entry
	for _, name := range slices.Sorted(maps.Keys(f.entries)) {
		if name > after && len(list) < limit {
			list = append(list, fusefs.Entry{Name: name, ID: f.entries[name], Mode: m.inodes[f.entries[name]].Mode})
		}
	}
	return list, nil
}

// free returns a folder in which the name can be created.
func (m *Memory) free(folder fusefs.ID, name string) (*inode, error) {
	f, err := m.folder(folder)
	switch {
	case err != nil:
		return nil, err
	case len(name) > 255:
		return nil, syscall.ENAMETOOLONG
	case f.entries[name] != fusefs.ID{}:
		return nil, syscall.EEXIST
	}
	return f, nil
}

// Make creates an inode and its name.
func (m *Memory) Make(_ context.Context, folder fusefs.ID, name string, n fusefs.New) (fusefs.Attr, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	f, err := m.free(folder, name)
	if err != nil {
		return fusefs.Attr{}, err
	}
	if f.Mode&syscall.S_ISGID != 0 {
		n.GID = f.GID
		if n.Mode&syscall.S_IFMT == syscall.S_IFDIR {
			n.Mode |= syscall.S_ISGID
		}
	}
	i := m.add(n)
	if i.isFolder() {
		i.Links = 1 // its own "."
	}
	if name == "" {
		i.Ctime = m.now()
	} else {
		m.enter(f, name, i)
	}
	i.Atime, i.Mtime = i.Ctime, i.Ctime
	return i.attr(), nil
}

// enter gives the inode a name that is not in use.
func (m *Memory) enter(f *inode, name string, i *inode) {
	f.entries[name] = i.ID
	i.Links++
	if i.isFolder() {
		i.parent = f.ID
		f.Links++
	}
	i.changed(f, m.now())
}

// changed sets the times that change with an entry of the folder f.
func (i *inode) changed(f *inode, now time.Time) { i.Ctime, f.Mtime, f.Ctime = now, now, now }

// leave removes a name of the inode. The inode is deleted with its last name, unless it is
// open.
func (m *Memory) leave(f *inode, name string) *inode {
	i := m.inodes[f.entries[name]]
	delete(f.entries, name)
	i.Links--
	if i.isFolder() {
		f.Links--
	}
	i.changed(f, m.now())
	return i
}

func (m *Memory) sweep(i *inode) {
	if i.isFolder() {
		i.Links = 0
	}
	if i.Links == 0 && i.opened == 0 {
		delete(m.inodes, i.ID)
	}
}

// Link adds a name.
func (m *Memory) Link(_ context.Context, id, folder fusefs.ID, name string) (fusefs.Attr, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	i, err := m.inode(id)
	if err != nil {
		return fusefs.Attr{}, err
	}
	if i.isFolder() {
		return fusefs.Attr{}, syscall.EPERM
	}
	f, err := m.free(folder, name)
	if err != nil {
		return fusefs.Attr{}, err
	}
	m.enter(f, name, i)
	return i.attr(), nil
}

// Remove removes a name.
func (m *Memory) Remove(_ context.Context, folder fusefs.ID, name string, isFolder bool) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	f, err := m.folder(folder)
	if err != nil {
		return err
	}
	i, err := m.inode(f.entries[name])
	switch {
	case err != nil:
		return err
	case isFolder && !i.isFolder():
		return syscall.ENOTDIR
	case !isFolder && i.isFolder():
		return syscall.EISDIR
	case len(i.entries) > 0:
		return syscall.ENOTEMPTY
	}
	m.sweep(m.leave(f, name))
	return nil
}

// within reports whether the folder id is top or a folder in it.
func (m *Memory) within(id, top fusefs.ID) bool {
	for ; id != top; id = m.inodes[id].parent {
		if id == m.Root() {
			return false
		}
	}
	return true
}

// Rename moves a name.
func (m *Memory) Rename(_ context.Context, from fusefs.ID, name string, to fusefs.ID, newName string, how fusefs.RenameMode) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	f, err := m.folder(from)
	if err != nil {
		return err
	}
	t, err := m.folder(to)
	if err != nil {
		return err
	}
	i, err := m.inode(f.entries[name])
	if err != nil {
		return err
	}
	old := m.inodes[t.entries[newName]]
	if err := m.mayRename(f, i, t, newName, old, how); err != nil || old == i {
		return err
	}
	if old != nil {
		m.leave(t, newName)
	}
	m.leave(f, name)
	m.enter(t, newName, i)
	switch {
	case how == fusefs.RenameExchange:
		m.enter(f, name, old)
	case old != nil:
		m.sweep(old)
	}
	return nil
}

func (m *Memory) mayRename(f, i, t *inode, newName string, old *inode, how fusefs.RenameMode) error {
	switch {
	case len(newName) > 255:
		return syscall.ENAMETOOLONG
	case i.isFolder() && m.within(t.ID, i.ID):
		return syscall.EINVAL
	case how == fusefs.RenameExchange && old == nil:
		return syscall.ENOENT
	case how == fusefs.RenameExchange && old.isFolder() && m.within(f.ID, old.ID):
		return syscall.EINVAL
	case how == fusefs.RenameExchange || old == nil:
		return nil
	case how == fusefs.RenameNew:
		return syscall.EEXIST
	case i.isFolder() && !old.isFolder():
		return syscall.ENOTDIR
	case !i.isFolder() && old.isFolder():
		return syscall.EISDIR
	case len(old.entries) > 0:
		return syscall.ENOTEMPTY
	}
	return nil
}

// Xattr returns an attribute.
func (m *Memory) Xattr(_ context.Context, id fusefs.ID, name string) ([]byte, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	i, err := m.inode(id)
	if err != nil {
		return nil, err
	}
	value, ok := i.xattrs[name]
	if !ok {
		return nil, syscall.ENODATA
	}
	return value, nil
}

// Xattrs returns the names of all attributes.
func (m *Memory) Xattrs(_ context.Context, id fusefs.ID) ([]string, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	i, err := m.inode(id)
	if err != nil {
		return nil, err
	}
	return slices.Sorted(maps.Keys(i.xattrs)), nil
}

// SetXattr sets an attribute.
func (m *Memory) SetXattr(_ context.Context, id fusefs.ID, name string, value []byte, how fusefs.XattrMode) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	i, err := m.inode(id)
	if err != nil {
		return err
	}
	_, ok := i.xattrs[name]
	switch {
	case ok && how == fusefs.XattrCreate:
		return syscall.EEXIST
	case !ok && how == fusefs.XattrReplace:
		return syscall.ENODATA
	case i.xattrs == nil:
		i.xattrs = map[string][]byte{}
	}
	i.xattrs[name], i.Ctime = slices.Clone(value), m.now()
	return nil
}

// RemoveXattr removes an attribute.
func (m *Memory) RemoveXattr(_ context.Context, id fusefs.ID, name string) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	i, err := m.inode(id)
	if err != nil {
		return err
	}
	if _, ok := i.xattrs[name]; !ok {
		return syscall.ENODATA
	}
	delete(i.xattrs, name)
	i.Ctime = m.now()
	return nil
}

// Changes waits for Others.
func (m *Memory) Changes(ctx context.Context) ([]fusefs.Changed, error) {
	select {
	case changes := <-m.Others:
		return changes, nil
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
}

// Sync does nothing.
func (m *Memory) Sync(context.Context) error { return nil }
