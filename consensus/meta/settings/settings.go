// Package settings is the subject of the replicated state (package meta) that has what people have set for a folder or
// a file, and so for everything below it, or for a VM. The root folder stands for the cluster. Only the namespace group
// has the subject, from meta.LevelPromises on.
//
// A record is a list of tagged fields. The state knows neither the tags nor the form of the values, so a new field
// needs no new level, and a host of an earlier release keeps the fields that it does not know. Each operation changes
// one field, so two commands for different fields cannot undo each other.
//
// Invariants:
//
//	I1 the fields of a record are in the order of their tags, and none is empty
//	I2 a record ends with its inode, or with the name of its VM
package settings

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"slices"

	"scstore"
	"scstore/consensus/meta/internal/subject"
)

// The limits.
const (
	MaxRecords    = 1 << 14
	MaxFields     = 32
	MaxValueBytes = 2048
)

// Tag identifies a setting.
type Tag uint16

// The tags; stored, never renumber.
const (
	TagPlacement     Tag = 1  // the default placement
	TagHistory       Tag = 2  // the history policy
	TagBackup        Tag = 3  // the backup policies
	TagForeignPorts  Tag = 4  // of a VM: the networks in which it has not created the port with its name
	TagBypass        Tag = 5  // of a volume: the libvirt domain that writes past it
	TagApart         Tag = 6  // of a volume: why it is not copied together with the other disks of its guest
	TagSavedMemory   Tag = 7  // of a volume: its positions at which libvirt has stopped a guest
	TagReplacement   Tag = 8  // of a volume: the sites that keep their copies until others have theirs
	TagFormerHistory Tag = 9  // of a volume: the history policy under which its older restore points stay
	TagFormerBackups Tag = 10 // of a volume: the retentions under which its older backups stay
	TagLimit         Tag = 16 // to 19: the limit for guests' requests, one for each scstore.Rank from RankOperator on
)

// Field is one setting.
type Field struct {
	Tag   Tag
	Value string
}

// Set changes one field of a record. The empty value removes it. Errors: ErrNotFound, ErrNoSpace.
type Set struct {
	Of scstore.VolumeID // the inode, or OfVM
	Field
}

type record struct {
	of     scstore.VolumeID
	fields []Field
}

// Tree is the tree of names.
type Tree interface {
	Inode(scstore.VolumeID) (scstore.Inode, bool)
}

// Machines has the names of VMs.
type Machines interface {
	VMNames() []string
}

// OfVM returns the id of the record of the VM with a name. It is not the VM's own id, because people may choose that
// one, and so could name the record of a folder.
func OfVM(name string) (id scstore.VolumeID) {
	sum := sha256.Sum256([]byte("settings of VM " + name))
	copy(id[:], sum[:])
	return id
}

// State has the records. Its exported methods are queries.
type State struct {
	tree     Tree
	machines Machines
	records  map[scstore.VolumeID]*record
}

// Subject is a State with the methods that only package meta calls.
type Subject struct{ *State }

// Init makes s the state of a new group.
func Init(s *State, tree Tree, machines Machines) Subject {
	*s = State{tree: tree, machines: machines, records: map[scstore.VolumeID]*record{}}
	return Subject{s}
}

// Ops are the operations of the subject.
var Ops = subject.NewOps(Set.validate, Set.wire, []subject.Row{{Op: Set{}, About: subject.NoVolume}})

// Kind returns the number of the operation in the log.
func (Set) Kind() subject.OpKind { return 152 }

func (o Set) validate() error {
	if o.Tag == 0 || len(o.Value) > MaxValueBytes {
		return fmt.Errorf("setting %d with %d bytes, want at most %d: %w", o.Tag, len(o.Value), MaxValueBytes, scstore.ErrInvalid)
	}
	return subject.ValidateID(o.Of)
}

func compareTag(f Field, tag Tag) int { return cmp.Compare(f.Tag, tag) }

func (s *State) isInode(id scstore.VolumeID) bool {
	_, ok := s.tree.Inode(id)
	return ok
}

func (s *State) exists(id scstore.VolumeID) bool {
	return s.isInode(id) || slices.ContainsFunc(s.machines.VMNames(), func(name string) bool { return OfVM(name) == id })
}

// Apply implements subject.Part.
func (s Subject) Apply(op subject.Op) subject.Result {
	o, _ := op.(Set)
	if !s.exists(o.Of) {
		return subject.Result{Code: subject.CodeNoInode}
	}
	var fields []Field
	if r := s.records[o.Of]; r != nil {
		fields = slices.DeleteFunc(slices.Clone(r.fields), func(f Field) bool { return f.Tag == o.Tag })
	}
	if _, i := subject.Find(fields, o.Tag, compareTag); o.Value != "" {
		fields = slices.Insert(fields, i, o.Field)
	}
	switch {
	case len(fields) > MaxFields, len(fields) > 0 && s.records[o.Of] == nil && len(s.records) >= MaxRecords:
		return subject.Result{Code: subject.CodeLimit}
	case len(fields) == 0:
		s.Forget(o.Of)
	default:
		s.records[o.Of] = &record{o.Of, fields}
	}
	return subject.Result{Code: subject.CodeOK, ID: o.Of}
}

// Forget is called when an inode or the name of a VM is gone.
func (s Subject) Forget(id scstore.VolumeID) { delete(s.records, id) }

// Empty implements subject.Part.
func (s Subject) Empty() bool { return len(s.records) == 0 }

// Check implements subject.Part.
func (s Subject) Check() error {
	machines := s.Machines()
	for id, r := range s.records {
		bad := func(f Field) bool { return f.Value == "" || Set{id, f}.validate() != nil }
		if !s.isInode(id) && machines[id] == "" || len(r.fields) == 0 || slices.ContainsFunc(r.fields, bad) || !subject.Rising(r.fields, func(a, b Field) int { return compareTag(a, b.Tag) }) {
			return subject.Corruptf("settings of inode %v", id)
		}
	}
	return nil
}

// Wire implements subject.Part.
func (s Subject) Wire(c *subject.Codec) {
	subject.Table(c, s.records, MaxRecords, subject.CompareBytes[scstore.VolumeID], func(r *record) scstore.VolumeID { return r.of }, func(c *subject.Codec, r *record) {
		c.Fixed(r.of[:])
		subject.List(c, &r.fields, MaxFields, wireField)
	})
}

func wireField(c *subject.Codec, f *Field) {
	subject.Short(c, (*uint16)(&f.Tag))
	subject.Text(c, &f.Value, MaxValueBytes)
}

func (o Set) wire(c *subject.Codec) subject.Op {
	c.Fixed(o.Of[:])
	wireField(c, &o.Field)
	return o
}

// Value returns a field of an inode's own record; empty if it has none.
func (s *State) Value(of scstore.VolumeID, tag Tag) string {
	if r := s.records[of]; r != nil {
		if f, _ := subject.Find(r.fields, tag, compareTag); f != nil {
			return f.Value
		}
	}
	return ""
}

// Fields returns all fields of an inode's own record.
func (s *State) Fields(of scstore.VolumeID) []Field {
	if r := s.records[of]; r != nil {
		return slices.Clone(r.fields)
	}
	return nil
}

// All returns the inodes and VMs that have a record, by id.
func (s *State) All() []scstore.VolumeID {
	return subject.SortedBy(s.records, subject.CompareBytes[scstore.VolumeID])
}

// Having returns the inodes and VMs whose own records have a field, by id.
func (s *State) Having(tag Tag) []scstore.VolumeID {
	return slices.DeleteFunc(s.All(), func(id scstore.VolumeID) bool {
		return s.Value(id, tag) == ""
	})
}

// Machines returns the names of the VMs that have a record, by its id.
func (s *State) Machines() map[scstore.VolumeID]string {
	names := map[scstore.VolumeID]string{}
	if len(s.records) == 0 {
		return names
	}
	for _, name := range s.machines.VMNames() {
		if id := OfVM(name); s.records[id] != nil {
			names[id] = name
		}
	}
	return names
}
