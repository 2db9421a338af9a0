package names

import (
	"bytes"
	"cmp"
	"fmt"
	"strings"
	"syscall"

	"github.com/tidwall/btree"

	"scstore"
	"scstore/consensus/meta/internal/subject"
)

// Limits of the tree of names. An inode with one name takes some 300 bytes of memory.
const (
	MaxInodes      = 1 << 19
	MaxNames       = 1 << 20   // hard links included
	MaxTargetBytes = 4095      // of a symbolic link
	MaxXattrName   = 255       // bytes
	MaxXattrBytes  = 64 << 10  // of one attribute's value, and of a list of their names; at LevelFirst of all names and values of an inode
	MaxXattrsBytes = 256 << 10 // of one inode: names and values
	MaxInodeTexts  = 128 << 20 // bytes of all names, targets and extended attributes
	maxNameBytes   = 255       // of one entry
	OrphanLeaseMs  = 60_000    // how long a file without a name is kept, unless a host renews the lease
	rootMode       = 0o755
	newFolderLinks = 2 // its entry, and "."
)

// node is an inode with its extended attributes.
type node struct {
	scstore.Inode
	folder scstore.VolumeID // where it got its last name; of a folder: its parent; the root is its own
	name   string           // there; empty if it was taken away. Not part of the state: see Path
	xattrs []xattr          // rising by name
}

// xattr is an extended attribute.
type xattr struct{ Name, Value string }

// dirent is a name in a folder.
type dirent struct {
	folder scstore.VolumeID
	name   string
	node   *node
}

func lessDirent(a, b dirent) bool {
	return cmp.Or(bytes.Compare(a.folder[:], b.folder[:]), strings.Compare(a.name, b.name)) < 0
}

// orphan is an inode without a name that may be open somewhere.
type orphan struct {
	ID      scstore.VolumeID
	LeaseMs int64  // see Lease
	Renewal uint64 // see Lease
}

// tree is the namespace: inodes, and one index of all names, ordered by folder and name.
// With a map for each folder, every page of a listing would sort the whole folder.
type tree struct {
	nodes   map[scstore.VolumeID]*node
	names   *btree.BTreeG[dirent]
	orphans map[scstore.VolumeID]*orphan
	texts   int // bytes of names, targets and extended attributes

	contents subject.Tally // see State.Contents

	gone func(scstore.VolumeID) // see Init
}

func newTree(gone func(scstore.VolumeID)) tree {
	return tree{
		gone:    gone,
		nodes:   map[scstore.VolumeID]*node{},
		names:   btree.NewBTreeGOptions(lessDirent, btree.Options{NoLocks: true}),
		orphans: map[scstore.VolumeID]*orphan{},
	}
}

// plant creates the root folder.
func (t *tree) plant() {
	t.nodes[scstore.RootFolder] = &node{
		ID: scstore.RootFolder, Type: scstore.FileFolder, Mode: rootMode, Links: newFolderLinks,
		folder: scstore.RootFolder,
	}
}

// validateEntryName checks a name in a folder: 1 to 255 bytes without '/' and NUL.
func validateEntryName(name string) error {
	switch {
	case len(name) > maxNameBytes:
		return fmt.Errorf("name of %d bytes is longer than %d: %w", len(name), maxNameBytes, subject.WithErrno(scstore.ErrInvalid, syscall.ENAMETOOLONG))
	case name == "", name == ".", name == "..", strings.ContainsAny(name, "/\x00"):
		return fmt.Errorf("%q is not a valid file name: %w", name, scstore.ErrInvalid)
	}
	return nil
}

// child returns the inode with this name in a folder, or nil.
func (t *tree) child(folder *node, name string) *node {
	e, _ := t.names.Get(dirent{folder: folder.ID, name: name})
	return e.node
}

// empty reports whether a folder is empty.
func (t *tree) empty(folder *node) bool {
	empty := true
	t.names.Ascend(dirent{folder: folder.ID}, func(e dirent) bool {
		empty = e.folder != folder.ID
		return false
	})
	return empty
}

// open returns a folder to which names can be added.
func (t *tree) open(id scstore.VolumeID) (*node, subject.Code) {
	n := t.nodes[id]
	switch {
	case n == nil, n.Links == 0:
		return nil, subject.CodeNoFolder
	case n.Type != scstore.FileFolder:
		return nil, subject.CodeNotFolder
	}
	return n, subject.CodeOK
}

// enter adds a name for a node to a folder. Precondition: the folder has no such name.
func (t *tree) enter(folder *node, name string, n *node) {
	t.names.Set(dirent{folder.ID, name, n})
	t.texts += len(name)
	n.folder, n.name = folder.ID, name
	if n.Type == scstore.FileFolder {
		folder.Links++
	}
}

// leave removes a name from a folder.
func (t *tree) leave(folder *node, name string) {
	e, _ := t.names.Delete(dirent{folder: folder.ID, name: name})
	t.texts -= len(name)
	if e.node.folder == folder.ID && e.node.name == name {
		e.node.name = ""
	}
	if e.node.Type == scstore.FileFolder {
		folder.Links--
	}
}

// holds reports whether below is the folder above or one of its descendants.
func (t *tree) holds(above, below *node) bool {
	for n := below; ; n = t.nodes[n.folder] {
		if n == above {
			return true
		}
		if n.ID == scstore.RootFolder {
			return false
		}
	}
}

// modified sets the times of a folder whose names changed.
func (n *node) modified(atNs int64) { n.MtimeNs, n.CtimeNs = atNs, atNs }

// full reports whether the tree has no room for so many more bytes of text.
func (t *tree) full(bytes int) bool { return t.texts+bytes > MaxInodeTexts }

// textBytes returns the length of an inode's target and extended attributes.
func (n *node) textBytes() int { return len(n.Target) + n.xattrBytes() }

func (n *node) xattrBytes() (bytes int) {
	for _, x := range n.xattrs {
		bytes += len(x.Name) + len(x.Value)
	}
	return bytes
}

// xattrsFit reports whether an inode may have the extended attributes that it has, more bytes
// of names and values, and more of names alone, each with the zero byte that listxattr(2) adds.
func (s *State) xattrsFit(n *node, more, names int) bool {
	if s.group.Level < subject.LevelXattrs {
		return n.xattrBytes()+more <= MaxXattrBytes
	}
	for _, x := range n.xattrs {
		names += len(x.Name) + 1
	}
	return n.xattrBytes()+more <= MaxXattrsBytes && names <= MaxXattrBytes
}

// unlinked counts a lost name. After the last one it deletes the node, or starts a lease if
// the file may be open on some host.
func (s *State) unlinked(n *node, open bool, atNs int64) (gone bool) {
	t := &s.tree
	n.CtimeNs = atNs
	t.tally(n, -1)
	if n.Type == scstore.FileFolder {
		n.Links = 0
	} else {
		n.Links--
	}
	t.tally(n, 1)
	if n.Links > 0 {
		return false
	}
	if open || n.Type == scstore.FileRegular && !s.hosts.Alone() {
		s.orphan(n)
		return false
	}
	t.forget(n)
	return true
}

// orphan starts the lease of a node without a name.
func (s *State) orphan(n *node) {
	s.tree.orphans[n.ID] = &orphan{ID: n.ID, LeaseMs: OrphanLeaseMs, Renewal: s.group.Applied}
}

// forget deletes an inode that has no name.
func (t *tree) forget(n *node) {
	t.texts -= n.textBytes()
	delete(t.nodes, n.ID)
	delete(t.orphans, n.ID)
	t.gone(n.ID)
}

// appendGone appends a result with the id and the group of a deleted file's content, if the
// file had any.
func (n *node) appendGone(list []subject.Result) []subject.Result {
	if n.Group == 0 {
		return list
	}
	return append(list, subject.Result{Code: subject.CodeOK, ID: n.ID, Number: uint64(n.Group)})
}

// tally adds a file to Contents if it belongs there, or removes it if by is -1.
func (t *tree) tally(n *node, by int) {
	if n.Type == scstore.FileRegular && n.Group != 0 && n.Links > 0 {
		t.contents.Change(n.ID, by)
	}
}
