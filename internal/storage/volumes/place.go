package volumes

import (
	"scstore"
	"scstore/consensus/meta"
	"scstore/fs/file"
	"scstore/internal/api"
)

// place is the meaning of a name: a volume or image in its current state, a snapshot of a
// volume, or a branch.
type place struct {
	entry               // for a branch that of its volume
	snap   *meta.Snap   // nil for the current state
	point  bool         // snap stands for a restore point
	branch *meta.Record // nil except for a branch
}

// slotKey identifies a slot by an id and the name of a snapshot, which is empty for the current
// state. Two snapshots may have the same position.
type slotKey struct {
	id   scstore.VolumeID
	snap string
}

func (p place) key() slotKey {
	switch {
	case p.branch != nil:
		return slotKey{id: p.branch.ID}
	case p.snap != nil:
		return slotKey{p.ID, p.snap.Name}
	}
	return slotKey{id: p.ID}
}

// name returns the full name of the place.
func (p place) name() string {
	switch {
	case p.branch != nil:
		return p.Name + meta.BranchSuffix(p.branch.Fence)
	case p.snap != nil:
		return p.Name + "@" + p.snap.Name
	}
	return p.Name
}

// id returns the id of the place: that of a snapshot is ID@SNAPSHOT.
func (p place) id() string {
	key := p.key()
	if key.snap == "" {
		return key.id.String()
	}
	return key.id.String() + "@" + key.snap
}

// kind returns the API's kind of the place.
func (p place) kind() api.Kind {
	if p.snap != nil || p.branch != nil {
		return api.KindSnapshot
	}
	return KindOf(p.Kind)
}

// sizeBytes returns the size for guests. For a file from the mount it is the length in the
// namespace, in whole blocks; see fileSize.
func (p place) sizeBytes() int64 {
	if p.capacity() == file.Capacity {
		return wholeBlocks(p.length)
	}
	return p.capacity()
}

func wholeBlocks(bytes int64) int64 {
	return (bytes + scstore.BlockSize - 1) / scstore.BlockSize * scstore.BlockSize
}

// capacity is the size of the record.
func (p place) capacity() int64 {
	switch {
	case p.branch != nil:
		return p.branch.SizeBytes
	case p.snap != nil:
		return p.snap.SizeBytes
	}
	return p.SizeBytes
}

// readOnly reports whether the place is read-only.
func (p place) readOnly() bool { return p.kind() != api.KindVolume }

// KindOf converts a kind to that of the API.
func KindOf(k meta.Kind) api.Kind {
	if k == meta.KindImage {
		return api.KindImage
	}
	return api.KindVolume
}

// baseOf returns the base of a clone of p.
func (p place) baseOf() (scstore.VolumeID, scstore.Position) {
	switch {
	case p.branch != nil:
		return p.branch.ID, p.branch.Head
	case p.snap != nil:
		return p.ID, p.snap.Position
	}
	return p.ID, p.Head
}

// older returns the names of the other snapshots whose content is not newer than that of the
// snapshot p. It is the same if nothing was written between them.
func (p place) older() (names []string) {
	for _, s := range p.snaps {
		if p.snap != nil && s.Name != p.snap.Name && s.Position.Compare(p.snap.Position) <= 0 && !isKept(s) {
			names = append(names, s.Name)
		}
	}
	return names
}
