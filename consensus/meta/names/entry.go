package names

import (
	"fmt"
	"strings"

	"scstore"
	"scstore/consensus/meta/internal/subject"
)

// The operations on the tree follow POSIX, whichever host proposes them: which errors they
// return and which times they change. A refused operation changes nothing. The kernel has
// checked permissions before the operation is proposed.

// Make creates an inode with a name. It ignores the links and the times of Inode: all times
// are AtNs. In a folder with ModeSetGID, the inode inherits the folder's GID, and a new
// folder inherits the bit as well. Errors: ErrExists, with the existing inode's ID in the
// Result; ErrNotFound and ENOTDIR for the folder; ErrNoSpace.
//
// A regular file can be made without a name, as with O_TMPFILE. Unless Link names it, it is
// deleted like a file that lost its last name.
type Make struct {
	Folder scstore.VolumeID
	Name   string // empty: none
	Inode  scstore.Inode
	AtNs   int64 // the proposer's clock, as in all operations on the tree
}

// Link adds a name for a file. A file that lost its last name can get a new one until its
// lease ends. Errors: as Make; ErrNotFound; EPERM for a folder.
type Link struct {
	Folder scstore.VolumeID
	Name   string
	ID     scstore.VolumeID
	AtNs   int64
}

// Unlink removes a name. The last name takes the inode with it, unless the file may be open
// on some host: then the inode lasts until its lease ends. Result.ID is the inode. If the
// inode was deleted, Result.Number is the group of its content, which can be deleted too.
// Errors: ErrNotFound; EISDIR, ENOTDIR, ENOTEMPTY.
type Unlink struct {
	Folder scstore.VolumeID
	Name   string
	ID     scstore.VolumeID // the inode that is expected; zero for any
	IsDir  bool             // remove a folder, as rmdir does; otherwise anything else
	Open   bool             // the proposer's host has it open
	AtNs   int64
}

// RenameFlags change what Rename does.
type RenameFlags uint8

// The flags of Rename, at most one of them.
const (
	RenameNoReplace RenameFlags = 1 // refuse if the new name is taken
	RenameExchange  RenameFlags = 2 // swap the two names
)

// Rename moves a name within its folder or to another one, and replaces an inode that has
// the new name. If both are names of the same file, nothing changes. The Result is that of
// Unlink for the replaced inode. Errors: as Make and Unlink; EINVAL if a folder would become
// its own descendant.
type Rename struct {
	Folder   scstore.VolumeID
	Name     string
	ToFolder scstore.VolumeID
	ToName   string
	Flags    RenameFlags
	Open     bool // the proposer's host has the replaced inode open
	AtNs     int64
}

// Relink records the group of the volume with a file's content. From is its previous group,
// or 0 if the file had no content. Errors: ErrNotFound, ErrInvalid if it is in a third group.
type Relink struct {
	ID       scstore.VolumeID
	From, To scstore.GroupID
}

func (o Make) validate() error {
	n := o.Inode
	switch {
	case n.Type < scstore.FileRegular || n.Type > scstore.FileBlockDevice:
		return fmt.Errorf("make a %v: %w", n.Type, scstore.ErrInvalid)
	case n.Mode > scstore.ModeMask || n.SizeBytes < 0 || n.SizeBytes > scstore.MaxVolumeBytes:
		return fmt.Errorf("make a %v with mode %o, %d bytes: %w", n.Type, n.Mode, n.SizeBytes, scstore.ErrInvalid)
	case n.Type != scstore.FileRegular && (n.SizeBytes != 0 || n.Group != 0):
		return fmt.Errorf("make a %v with content: %w", n.Type, scstore.ErrInvalid)
	case (n.Type == scstore.FileSymlink) != (n.Target != "") || len(n.Target) > MaxTargetBytes || strings.Contains(n.Target, "\x00"):
		return fmt.Errorf("make a %v with a target of %d bytes: %w", n.Type, len(n.Target), scstore.ErrInvalid)
	}
	if n.Group != 0 {
		if err := subject.ValidateVolumeGroup(n.Group); err != nil {
			return err
		}
	}
	if o.Name == "" && n.Type == scstore.FileRegular {
		return subject.ValidateAll(subject.ValidateID(n.ID), subject.ValidateID(o.Folder))
	}
	return subject.ValidateAll(subject.ValidateID(n.ID), subject.ValidateID(o.Folder), validateEntryName(o.Name))
}

func (o Link) validate() error {
	return subject.ValidateAll(subject.ValidateID(o.Folder), subject.ValidateID(o.ID), validateEntryName(o.Name))
}

func (o Unlink) validate() error {
	return subject.ValidateAll(subject.ValidateID(o.Folder), validateEntryName(o.Name))
}

func (o Rename) validate() error {
	if o.Flags > RenameExchange {
		return fmt.Errorf("rename with flags %d: %w", o.Flags, scstore.ErrInvalid)
	}
	return subject.ValidateAll(subject.ValidateID(o.Folder), validateEntryName(o.Name), subject.ValidateID(o.ToFolder), validateEntryName(o.ToName))
}

func (o Relink) validate() error {
	if o.From != 0 {
		if err := subject.ValidateVolumeGroup(o.From); err != nil {
			return err
		}
	}
	return subject.ValidateAll(subject.ValidateID(o.ID), subject.ValidateVolumeGroup(o.To))
}

// place returns the folder if a new name can be added to it.
func (s *State) place(id scstore.VolumeID, name string) (*node, subject.Result) {
	folder, code := s.tree.open(id)
	if folder == nil {
		return nil, subject.Result{Code: code}
	}
	if known := s.tree.child(folder, name); known != nil {
		return nil, subject.Result{Code: subject.CodeNameTaken, ID: known.ID}
	}
	if s.tree.names.Len() >= MaxNames || s.tree.full(len(name)) {
		return nil, subject.Result{Code: subject.CodeLimit}
	}
	return folder, subject.Result{}
}

func (o Make) apply(s *State) subject.Result {
	folder, refused := s.place(o.Folder, o.Name)
	switch {
	case folder == nil:
		return refused
	case s.tree.nodes[o.Inode.ID] != nil:
		return subject.Result{Code: subject.CodeIDTaken, ID: o.Inode.ID}
	case len(s.tree.nodes) >= MaxInodes || s.tree.full(len(o.Name)+len(o.Inode.Target)):
		return subject.Result{Code: subject.CodeLimit}
	}
	n := &node{Inode: o.Inode}
	n.Links, n.AtimeNs, n.MtimeNs, n.CtimeNs = 1, o.AtNs, o.AtNs, o.AtNs
	if folder.Mode&scstore.ModeSetGID != 0 {
		n.GID = folder.GID
	}
	if n.Type == scstore.FileFolder {
		n.Links = newFolderLinks
		n.Mode |= folder.Mode & scstore.ModeSetGID
	}
	s.tree.nodes[n.ID] = n
	s.tree.texts += len(n.Target)
	if o.Name == "" {
		n.Links = 0
		s.orphan(n)
	} else {
		s.tree.enter(folder, o.Name, n)
		folder.modified(o.AtNs)
	}
	s.tree.tally(n, 1)
	return subject.Result{Code: subject.CodeOK, ID: n.ID}
}

func (o Link) apply(s *State) subject.Result {
	n := s.tree.nodes[o.ID]
	switch {
	case n == nil:
		return subject.Result{Code: subject.CodeNoInode, ID: o.ID}
	case n.Type == scstore.FileFolder:
		return subject.Result{Code: subject.CodeFolderLink, ID: o.ID}
	}
	folder, refused := s.place(o.Folder, o.Name)
	if folder == nil {
		return refused
	}
	s.tree.enter(folder, o.Name, n)
	delete(s.tree.orphans, n.ID)
	s.tree.tally(n, -1)
	n.Links++
	s.tree.tally(n, 1)
	n.CtimeNs = o.AtNs
	folder.modified(o.AtNs)
	return subject.Result{Code: subject.CodeOK, ID: n.ID}
}

func (o Unlink) apply(s *State) subject.Result {
	folder, code := s.tree.open(o.Folder)
	if folder == nil {
		return subject.Result{Code: code}
	}
	n := s.tree.child(folder, o.Name)
	if n == nil || !o.ID.IsZero() && n.ID != o.ID {
		return subject.Result{Code: subject.CodeNoName}
	}
	if code := s.tree.removable(n, o.IsDir); code != subject.CodeOK {
		return subject.Result{Code: code, ID: n.ID}
	}
	return s.removeName(folder, o.Name, n, o.Open, o.AtNs)
}

// removable checks whether an operation on a folder, or on another file, may remove a node.
func (t *tree) removable(n *node, isDir bool) subject.Code {
	switch {
	case n.Type == scstore.FileFolder && !isDir:
		return subject.CodeIsFolder
	case n.Type != scstore.FileFolder && isDir:
		return subject.CodeNotFolder
	case isDir && !t.empty(n):
		return subject.CodeNotEmpty
	}
	return subject.CodeOK
}

// removeName removes a name. Precondition: removable returned CodeOK.
func (s *State) removeName(folder *node, name string, n *node, open bool, atNs int64) subject.Result {
	s.tree.leave(folder, name)
	folder.modified(atNs)
	result := subject.Result{Code: subject.CodeOK, ID: n.ID}
	if s.unlinked(n, open, atNs) {
		result.Number = uint64(n.Group)
	}
	return result
}

func (o Rename) apply(s *State) subject.Result {
	t := &s.tree
	from, code := t.open(o.Folder)
	if from == nil {
		return subject.Result{Code: code}
	}
	to, code := t.open(o.ToFolder)
	if to == nil {
		return subject.Result{Code: code}
	}
	n, victim := t.child(from, o.Name), t.child(to, o.ToName)
	switch {
	case n == nil, victim == nil && o.Flags == RenameExchange:
		return subject.Result{Code: subject.CodeNoName}
	case victim != nil && o.Flags == RenameNoReplace:
		return subject.Result{Code: subject.CodeNameTaken, ID: victim.ID}
	case n.Type == scstore.FileFolder && t.holds(n, to),
		o.Flags == RenameExchange && victim.Type == scstore.FileFolder && t.holds(victim, from):
		return subject.Result{Code: subject.CodeLoop, ID: n.ID}
	case n == victim:
		return subject.Result{Code: subject.CodeOK}
	case t.full(len(o.ToName)):
		return subject.Result{Code: subject.CodeLimit}
	}
	result := subject.Result{Code: subject.CodeOK}
	if o.Flags != RenameExchange && victim != nil {
		if code := t.removable(victim, n.Type == scstore.FileFolder); code != subject.CodeOK {
			return subject.Result{Code: code, ID: victim.ID}
		}
		result = s.removeName(to, o.ToName, victim, o.Open, o.AtNs)
	}
	t.leave(from, o.Name)
	if o.Flags == RenameExchange {
		t.leave(to, o.ToName)
		t.enter(from, o.Name, victim)
		victim.CtimeNs = o.AtNs
	}
	t.enter(to, o.ToName, n)
	n.CtimeNs = o.AtNs
	from.modified(o.AtNs)
	to.modified(o.AtNs)
	return result
}

func (o Relink) apply(s *State) subject.Result {
	n := s.tree.nodes[o.ID]
	switch {
	case n == nil || n.Type != scstore.FileRegular:
		return subject.Result{Code: subject.CodeNoInode, ID: o.ID}
	case n.Group != o.From && n.Group != o.To:
		return subject.Result{Code: subject.CodeWrongGroup, ID: o.ID, Number: uint64(n.Group)}
	}
	s.tree.tally(n, -1)
	n.Group = o.To
	s.tree.tally(n, 1)
	return subject.Result{Code: subject.CodeOK, ID: o.ID}
}
