package meta

import "scstore"

// MaxNoteBytes is the longest text of a Note.
const MaxNoteBytes = 16 << 10

// noteInode is the id of no inode: those of inodes are random.
var noteInode = scstore.VolumeID([]byte("scstore: a note."))

// Note returns an operation on the namespace that changes nothing. It carries a text to all hosts, in
// the order of the log. It sets an extended attribute of an inode that never exists, which every
// release refuses in the same way. So hosts of release 0.1 can be in the cluster.
func Note(text string) Op { return SetXattr{ID: noteInode, Name: "note", Value: text} }

// NoteOf returns the text of a Note.
func NoteOf(op Op) (text string, ok bool) {
	o, ok := op.(SetXattr)
	return o.Value, ok && o.ID == noteInode
}
