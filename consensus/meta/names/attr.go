package names

import (
	"fmt"
	"slices"
	"strings"

	"scstore"
	"scstore/consensus/meta/internal/subject"
)

// MaxWritten is the most files of one Wrote or KeepOpen.
const MaxWritten = 1024

// Attrs names the attributes that SetAttr changes.
type Attrs uint8

// The attributes.
const (
	AttrMode  Attrs = 1 << iota
	AttrUID         // the owner
	AttrGID         // the owning group
	AttrSize        // a file's length
	AttrAtime       // time of the last access
	AttrMtime       // time of the last change of the content
	attrsEnd
)

// SetAttr changes attributes of an inode. It always sets ctime. A new length also sets
// mtime, unless the operation sets another one. Errors: ErrNotFound; EISDIR and EINVAL for
// the length of anything but a regular file.
type SetAttr struct {
	ID        scstore.VolumeID
	Set       Attrs
	Mode      uint16
	UID, GID  uint32
	SizeBytes int64
	AtimeNs   int64
	MtimeNs   int64
	AtNs      int64
}

// XattrFlags change what SetXattr does.
type XattrFlags uint8

// The flags of SetXattr, at most one of them.
const (
	XattrCreate  XattrFlags = 1 // refuse if the attribute is there
	XattrReplace XattrFlags = 2 // refuse if it is not
)

// SetXattr sets an extended attribute. Errors: ErrNotFound (ENODATA with XattrReplace),
// ErrExists, ErrNoSpace.
type SetXattr struct {
	ID          scstore.VolumeID
	Name, Value string
	Flags       XattrFlags
	AtNs        int64
}

// RemoveXattr removes an extended attribute. Errors: ErrNotFound, ENODATA.
type RemoveXattr struct {
	ID   scstore.VolumeID
	Name string
	AtNs int64
}

// Written is the length of a file and the time of its latest write.
type Written struct {
	ID        scstore.VolumeID
	SizeBytes int64
	MtimeNs   int64
}

// Wrote publishes the lengths and times of files that the proposer's host writes. The
// content stores its own length at each position; this copy is for hosts that do not store
// the content. Deleted files are ignored.
type Wrote struct{ Files []Written }

// KeepOpen renews the leases of files without a name that the proposer's host has open. With
// Closed it reports that the host has closed them; if it is the only host, they are deleted,
// and Result.Each lists their content as Unlink does.
type KeepOpen struct {
	Closed bool
	IDs    []scstore.VolumeID
}

func (o SetAttr) validate() error {
	if o.Set >= attrsEnd || o.Mode > scstore.ModeMask || o.SizeBytes < 0 || o.SizeBytes > scstore.MaxVolumeBytes {
		return fmt.Errorf("set attributes %b, mode %o, %d bytes: %w", o.Set, o.Mode, o.SizeBytes, scstore.ErrInvalid)
	}
	return subject.ValidateID(o.ID)
}

func (o SetXattr) validate() error {
	if o.Flags > XattrReplace || len(o.Value) > MaxXattrBytes {
		return fmt.Errorf("set attribute %q to %d bytes with flags %d: %w", o.Name, len(o.Value), o.Flags, scstore.ErrInvalid)
	}
	return subject.ValidateAll(subject.ValidateID(o.ID), validateXattr(o.Name))
}

func (o RemoveXattr) validate() error {
	return subject.ValidateAll(subject.ValidateID(o.ID), validateXattr(o.Name))
}

func validateXattr(name string) error {
	if name == "" || len(name) > MaxXattrName || strings.Contains(name, "\x00") {
		return fmt.Errorf("name of an extended attribute, %d bytes: %w", len(name), scstore.ErrInvalid)
	}
	return nil
}

func (o Wrote) validate() error {
	for _, f := range o.Files {
		if f.ID.IsZero() || f.SizeBytes < 0 || f.SizeBytes > scstore.MaxVolumeBytes {
			return fmt.Errorf("%v has %d bytes: %w", f.ID, f.SizeBytes, scstore.ErrInvalid)
		}
	}
	return validateCount("files", len(o.Files), MaxWritten)
}

func (o KeepOpen) validate() error {
	for _, id := range o.IDs {
		if err := subject.ValidateID(id); err != nil {
			return err
		}
	}
	return validateCount("files", len(o.IDs), MaxWritten)
}

func validateCount(what string, n, most int) error {
	if n == 0 || n > most {
		return fmt.Errorf("%d %s, want 1 to %d: %w", n, what, most, scstore.ErrInvalid)
	}
	return nil
}

func (o SetAttr) apply(s *State) subject.Result {
	n := s.tree.nodes[o.ID]
	switch {
	case n == nil:
		return subject.Result{Code: subject.CodeNoInode, ID: o.ID}
	case o.Set&AttrSize != 0 && n.Type == scstore.FileFolder:
		return subject.Result{Code: subject.CodeIsFolder, ID: o.ID}
	case o.Set&AttrSize != 0 && n.Type != scstore.FileRegular:
		return subject.Result{Code: subject.CodeInvalid, ID: o.ID}
	}
	o.Change(&n.Inode)
	n.CtimeNs = o.AtNs
	return subject.Result{Code: subject.CodeOK, ID: o.ID}
}

// Change changes an inode, except for its ctime.
func (o SetAttr) Change(n *scstore.Inode) {
	set(o.Set, AttrMode, &n.Mode, o.Mode)
	set(o.Set, AttrUID, &n.UID, o.UID)
	set(o.Set, AttrGID, &n.GID, o.GID)
	set(o.Set, AttrSize, &n.SizeBytes, o.SizeBytes)
	set(o.Set, AttrSize, &n.MtimeNs, o.AtNs)
	set(o.Set, AttrAtime, &n.AtimeNs, o.AtimeNs)
	set(o.Set, AttrMtime, &n.MtimeNs, o.MtimeNs)
}

// Then returns one operation with the effect of o and a later one.
func (o SetAttr) Then(next SetAttr) SetAttr {
	var n scstore.Inode
	o.Change(&n)
	next.Change(&n)
	return SetAttr{
		ID: o.ID, Set: o.Set | next.Set, Mode: n.Mode, UID: n.UID, GID: n.GID, SizeBytes: n.SizeBytes,
		AtimeNs: n.AtimeNs, MtimeNs: n.MtimeNs, AtNs: next.AtNs,
	}
}

func set[T any](all, which Attrs, field *T, value T) {
	if all&which != 0 {
		*field = value
	}
}

func compareXattr(x xattr, name string) int { return strings.Compare(x.Name, name) }

func (o SetXattr) apply(s *State) subject.Result {
	n := s.tree.nodes[o.ID]
	if n == nil {
		return subject.Result{Code: subject.CodeNoInode, ID: o.ID}
	}
	known, i := subject.Find(n.xattrs, o.Name, compareXattr)
	more, names := len(o.Name)+len(o.Value), len(o.Name)+1
	if known != nil {
		more, names = len(o.Value)-len(known.Value), 0
	}
	switch {
	case known != nil && o.Flags == XattrCreate:
		return subject.Result{Code: subject.CodeXattrTaken, ID: o.ID}
	case known == nil && o.Flags == XattrReplace:
		return subject.Result{Code: subject.CodeNoXattr, ID: o.ID}
	case more > 0 && (!s.xattrsFit(n, more, names) || s.tree.full(more)):
		return subject.Result{Code: subject.CodeLimit, ID: o.ID}
	}
	if known == nil {
		n.xattrs = slices.Insert(n.xattrs, i, xattr{Name: o.Name})
	}
	n.xattrs[i].Value = o.Value
	s.tree.texts += more
	n.CtimeNs = o.AtNs
	return subject.Result{Code: subject.CodeOK, ID: o.ID}
}

func (o RemoveXattr) apply(s *State) subject.Result {
	n := s.tree.nodes[o.ID]
	if n == nil {
		return subject.Result{Code: subject.CodeNoInode, ID: o.ID}
	}
	known, i := subject.Find(n.xattrs, o.Name, compareXattr)
	if known == nil {
		return subject.Result{Code: subject.CodeNoXattr, ID: o.ID}
	}
	s.tree.texts -= len(known.Name) + len(known.Value)
	if n.xattrs = slices.Delete(n.xattrs, i, i+1); len(n.xattrs) == 0 {
		n.xattrs = nil
	}
	n.CtimeNs = o.AtNs
	return subject.Result{Code: subject.CodeOK, ID: o.ID}
}

func (o Wrote) apply(s *State) subject.Result {
	for _, f := range o.Files {
		if n := s.tree.nodes[f.ID]; n != nil && n.Type == scstore.FileRegular {
			n.SizeBytes, n.MtimeNs = f.SizeBytes, f.MtimeNs
			n.CtimeNs = max(n.CtimeNs, f.MtimeNs) // a change of attributes may have come before this
		}
	}
	return subject.Result{Code: subject.CodeOK}
}

func (o KeepOpen) apply(s *State) subject.Result {
	result := subject.Result{Code: subject.CodeOK}
	for _, id := range o.IDs {
		known := s.tree.orphans[id]
		switch {
		case known == nil:
		case !o.Closed:
			known.LeaseMs, known.Renewal = OrphanLeaseMs, s.group.Applied
		case s.hosts.Alone():
			n := s.tree.nodes[id]
			s.tree.forget(n)
			result.Each = n.appendGone(result.Each)
		}
	}
	return result
}
