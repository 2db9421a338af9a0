package volumes

import (
	"cmp"
	"fmt"
	"slices"

	"scstore"
	"scstore/consensus/meta/internal/subject"
)

// Limits of moves between groups.
const (
	MaxForwards    = 1 << 16                       // of a group
	MaxImportBytes = subject.MaxCommandBytes - 256 // a volume's record in transit; one with more snapshots stays
)

// passage marks a record that is moving between two groups. Meanwhile only RemoveDisk and
// Expire change it.
type passage struct {
	Peer     scstore.GroupID // the other group; 0 for no passage
	N        uint64
	Arriving bool
}

// Forwarding says to which group a record has moved.
type Forwarding struct {
	ID    scstore.VolumeID
	Group scstore.GroupID
	N     uint64
}

// Passage is a record on its way between two groups.
type Passage struct {
	ID       scstore.VolumeID
	From, To scstore.GroupID
	N        uint64
}

// A volume changes its group in numbered steps, each of which may be repeated: Freeze in
// the old group, Import in the new one with the result of Export, Forward in the old one,
// Relink in the namespace, Activate in the new one. So a passage shows in one of the groups
// (Passages) until its last step is done. Forward decides. Before it, Unfreeze
// undoes everything (and DropImport removes the import); after it, only the new group has
// the volume. Meanwhile commits and reports are refused as busy, and guests' writes
// continue.

// Freeze starts a passage. N increases with each attempt. Errors: ErrNotFound, ErrReadOnly,
// ErrBusy (a move or another passage is in progress, or a VM has it), ErrFenced (revoked),
// ErrInvalid for a volume with branches or old owners that have not reported.
type Freeze struct {
	ID scstore.VolumeID
	To scstore.GroupID
	N  uint64
}

// Unfreeze cancels a passage in the old group. Errors: ErrNotFound, ErrInvalid if it is
// another passage.
type Unfreeze struct {
	ID scstore.VolumeID
	N  uint64
}

// Import adds a record that another group has frozen. It is not in use before Activate.
// Replicas on disks that were removed from this group are left out. Errors: ErrExists,
// ErrInvalid, ErrNoSpace.
type Import struct {
	From   scstore.GroupID
	N      uint64
	Record string // the result of Export
}

// DropImport removes a record that was imported and not activated. If the record does not
// exist, this is no error. Errors: ErrInvalid if it is in use or belongs to another
// passage.
type DropImport struct {
	ID scstore.VolumeID
	N  uint64
}

// Forward ends a passage in the old group: from now on the volume is in the other one.
// Later commands here get CodeForwarded, with the group in Result.Number. Errors:
// ErrNotFound, ErrInvalid if it is another passage, ErrNoSpace.
type Forward struct {
	ID scstore.VolumeID
	N  uint64
}

// Activate makes an imported record usable, after Forward was applied in the other group.
// Errors: ErrNotFound, ErrInvalid for another passage.
type Activate struct {
	ID scstore.VolumeID
	N  uint64
}

// DropForward removes a Forwarding that is no longer needed.
type DropForward struct {
	ID scstore.VolumeID
}

func (o Freeze) validate() error {
	return subject.ValidateAll(subject.ValidateID(o.ID), subject.ValidateVolumeGroup(o.To), validateNumber(o.N))
}

func (o Unfreeze) validate() error {
	return subject.ValidateAll(subject.ValidateID(o.ID), validateNumber(o.N))
}

func (o Import) validate() error {
	if len(o.Record) > MaxImportBytes {
		return fmt.Errorf("record of %d bytes, want at most %d: %w", len(o.Record), MaxImportBytes, scstore.ErrInvalid)
	}
	return subject.ValidateAll(subject.ValidateVolumeGroup(o.From), validateNumber(o.N))
}

func (o DropImport) validate() error {
	return subject.ValidateAll(subject.ValidateID(o.ID), validateNumber(o.N))
}

func (o Forward) validate() error {
	return subject.ValidateAll(subject.ValidateID(o.ID), validateNumber(o.N))
}

func (o Activate) validate() error {
	return subject.ValidateAll(subject.ValidateID(o.ID), validateNumber(o.N))
}

func (o DropForward) validate() error { return subject.ValidateID(o.ID) }

// missing returns the result for a record that is not here. It may have been forwarded.
func (s *State) missing(id scstore.VolumeID) subject.Result {
	if f := s.forwards[id]; f != nil {
		return subject.Result{Code: subject.CodeForwarded, ID: id, Number: uint64(f.Group)}
	}
	return subject.Result{Code: subject.CodeNoVolume}
}

// settled returns a record that is not moving to another group, or the result that explains
// why there is none. It includes tombstones.
func (s *State) settled(id scstore.VolumeID) (*volume, subject.Result) {
	v := s.records[id]
	switch {
	case v == nil:
		return nil, s.missing(id)
	case v.passage != passage{}:
		return nil, subject.Result{Code: subject.CodeFrozen, ID: id, Number: uint64(v.passage.Peer)}
	}
	return v, subject.Result{}
}

// usable is settled without tombstones.
func (s *State) usable(id scstore.VolumeID) (*volume, subject.Result) {
	v, refused := s.settled(id)
	if v != nil && v.Life == Tombstone {
		return nil, subject.Result{Code: subject.CodeNoVolume}
	}
	return v, refused
}

func (o Freeze) apply(s *State) subject.Result {
	want := passage{Peer: o.To, N: o.N}
	if v := s.records[o.ID]; v != nil && v.passage == want {
		return subject.Result{Code: subject.CodeOK, ID: o.ID}
	}
	v, refused := s.writable(o.ID)
	switch {
	case v == nil:
		return refused
	case s.group.ID < subject.FirstVolumes || o.To == s.group.ID:
		return v.refuse(subject.CodeWrongGroup)
	case v.revoked:
		return v.refuse(subject.CodeRevoked)
	case !v.intent.IsZero():
		return v.refuse(subject.CodeMoving)
	case v.waiting() || s.branches(v) > 0:
		return v.refuse(subject.CodeStays)
	case s.machines.Uses(o.ID):
		return v.refuse(subject.CodeVMDisk)
	case o.N <= v.lastPassage:
		return v.refuse(subject.CodeStale)
	}
	v.passage, v.lastPassage = want, o.N
	s.untie(o.ID)
	s.endMoments(v) // they do not go along
	if !s.fitToExport(v) {
		v.passage = passage{}
		s.changed(v)
		return v.refuse(subject.CodeStays)
	}
	return subject.Result{Code: subject.CodeOK, ID: o.ID}
}

func (o Unfreeze) apply(s *State) subject.Result {
	v := s.records[o.ID]
	switch {
	case v == nil:
		return s.missing(o.ID)
	case v.passage == passage{} && o.N <= v.lastPassage:
		return subject.Result{Code: subject.CodeOK, ID: o.ID}
	case v.passage.N != o.N || v.passage.Arriving:
		return v.refuse(subject.CodeBadMove)
	}
	v.passage = passage{}
	s.changed(v)
	return subject.Result{Code: subject.CodeOK, ID: o.ID}
}

// Export returns a frozen record for Import. Its Terms, its past and its Timing follow it, if it has any. A group below their levels
// refuses such a record.
func (s *State) Export(id scstore.VolumeID) (record string, ok bool) {
	v := s.records[id]
	if v == nil || v.passage.Peer == 0 || v.passage.Arriving {
		return "", false
	}
	c := subject.Codec{Mode: subject.Writing}
	v.wire(&c)
	return string(c.Bytes) + v.exportLater(s.group.Level), true
}

func (o Import) apply(s *State) subject.Result {
	if s.group.ID < subject.FirstVolumes {
		return subject.Result{Code: subject.CodeWrongGroup}
	}
	v := &volume{}
	c := subject.Codec{Mode: subject.Reading, Bytes: []byte(o.Record)}
	if v.wire(&c); len(c.Bytes) > 0 && s.group.Level >= subject.LevelPromises {
		v.wireTerms(&c)
	}
	if len(c.Bytes) > 0 && s.group.Level >= subject.LevelHistory {
		v.past.wire(&c)
	}
	if len(c.Bytes) > 0 && s.group.Level >= subject.LevelTies {
		v.protection.wireTiming(&c)
	}
	if len(c.Bytes) > 0 && s.group.Level >= subject.LevelHosts {
		v.wireHosts(&c)
		v.wireMembers(&c)
	}
	if c.Failed || v.protection.validate() != nil || v.terms.validate(v.placement) != nil || len(c.Bytes) > 0 || v.Kind != KindVolume || v.Life != Live || v.revoked || !v.intent.IsZero() || v.waiting() ||
		v.passage != (passage{Peer: s.group.ID, N: o.N}) || v.lastPassage != o.N || o.From == s.group.ID {
		return subject.Result{Code: subject.CodeInvalid}
	}
	v.passage = passage{Peer: o.From, N: o.N, Arriving: true}
	known, forwarded := s.records[v.ID], s.forwards[v.ID]
	switch {
	case known != nil && known.lastPassage == o.N && (known.passage == v.passage || known.passage == passage{}):
		return subject.Result{Code: subject.CodeOK, ID: v.ID} // it was applied before
	case known != nil && (!known.passage.Arriving || known.passage.N > o.N):
		return subject.Result{Code: subject.CodeIDTaken, ID: v.ID}
	case forwarded != nil && forwarded.N >= o.N:
		return subject.Result{Code: subject.CodeStale, ID: v.ID} // it was here, and was forwarded again
	case len(s.records) >= MaxRecords || s.full():
		return subject.Result{Code: subject.CodeLimit}
	}
	for _, d := range subject.SortedBy(s.disks, cmp.Compare[scstore.DiskID]) {
		if s.removed(d) {
			v.takeOut(d)
		}
	}
	v.leaveEmptySites(s)
	for i := range v.pins { // the numbers belong to the other group
		v.pins[i].Renewal = s.group.Applied
	}
	if known != nil { // of a cancelled attempt
		s.uncount(known)
	}
	s.records[v.ID] = v
	s.changed(v)
	if s.checkImported(v) != nil {
		s.uncount(v)
		delete(s.records, v.ID)
		return subject.Result{Code: subject.CodeInvalid}
	}
	delete(s.forwards, v.ID)
	return subject.Result{Code: subject.CodeOK, ID: v.ID}
}

// checkImported checks an imported record, and the records here that are based on it.
func (s *State) checkImported(v *volume) error {
	if err := s.checkRecord(v); err != nil {
		return err
	}
	for _, other := range s.records {
		if other.Base == v.ID {
			if err := s.checkBaseOf(other); err != nil {
				return err
			}
		}
	}
	return nil
}

func (o DropImport) apply(s *State) subject.Result {
	v := s.records[o.ID]
	switch {
	case v == nil:
		return subject.Result{Code: subject.CodeOK}
	case !v.passage.Arriving || v.passage.N != o.N:
		return v.refuse(subject.CodeBadMove)
	}
	s.uncount(v)
	delete(s.records, o.ID)
	return subject.Result{Code: subject.CodeOK, ID: o.ID}
}

func (o Forward) apply(s *State) subject.Result {
	if f := s.forwards[o.ID]; f != nil && f.N == o.N {
		return subject.Result{Code: subject.CodeOK, ID: o.ID, Number: uint64(f.Group)}
	}
	v := s.records[o.ID]
	switch {
	case v == nil:
		return s.missing(o.ID)
	case v.passage.Peer == 0 || v.passage.Arriving || v.passage.N != o.N:
		return v.refuse(subject.CodeBadMove)
	case len(s.forwards) >= MaxForwards:
		return v.refuse(subject.CodeLimit)
	}
	s.forwards[o.ID] = &Forwarding{ID: o.ID, Group: v.passage.Peer, N: o.N}
	s.uncount(v)
	delete(s.records, o.ID)
	if base := s.records[v.Base]; base != nil {
		if r := base.ref(o.ID); r != nil {
			r.Group = v.passage.Peer
		}
	}
	return subject.Result{Code: subject.CodeOK, ID: o.ID, Number: uint64(v.passage.Peer)}
}

func (o Activate) apply(s *State) subject.Result {
	v := s.records[o.ID]
	switch {
	case v == nil:
		return s.missing(o.ID)
	case v.passage == passage{} && v.lastPassage == o.N:
		return subject.Result{Code: subject.CodeOK, ID: o.ID, Fence: v.Fence, Position: v.Head}
	case !v.passage.Arriving || v.passage.N != o.N:
		return v.refuse(subject.CodeBadMove)
	}
	v.passage = passage{}
	s.changed(v)
	if base := s.records[v.Base]; base != nil {
		base.ref(v.ID).Group = s.group.ID
	}
	return subject.Result{Code: subject.CodeOK, ID: o.ID, Fence: v.Fence, Position: v.Head}
}

func (o DropForward) apply(s *State) subject.Result {
	delete(s.forwards, o.ID)
	return subject.Result{Code: subject.CodeOK}
}

// Forwarded returns the group to which a volume was forwarded from this one.
func (s *State) Forwarded(id scstore.VolumeID) (scstore.GroupID, bool) {
	if f := s.forwards[id]; f != nil {
		return f.Group, true
	}
	return 0, false
}

// Passages returns the records of this group that leave or arrive, by id.
func (s *State) Passages() (list []Passage) {
	for id := range s.noted {
		switch v, p := s.records[id], s.records[id].passage; {
		case p.Arriving:
			list = append(list, Passage{v.ID, p.Peer, s.group.ID, p.N})
		case p.Peer != 0:
			list = append(list, Passage{v.ID, s.group.ID, p.Peer, p.N})
		}
	}
	slices.SortFunc(list, func(a, b Passage) int { return subject.CompareBytes(a.ID, b.ID) })
	return list
}

// NextPassage returns the number for a volume's next passage.
func (s *State) NextPassage(id scstore.VolumeID) uint64 {
	if v := s.records[id]; v != nil {
		return v.lastPassage + 1
	}
	return 1
}

// Arriving reports whether a record is not in use in this group yet.
func (s *State) Arriving(id scstore.VolumeID) bool {
	v := s.records[id]
	return v != nil && v.passage.Arriving
}

// checkForwards checks the passages between groups.
func (s *State) checkForwards() error {
	for id, f := range s.forwards {
		if id.IsZero() || subject.ValidateVolumeGroup(f.Group) != nil || f.Group == s.group.ID || f.N == 0 || f.N > subject.MaxCounter || s.records[id] != nil {
			return subject.Corruptf("%v went to group %d", id, f.Group)
		}
	}
	for id, v := range s.records {
		p := v.passage
		if v.lastPassage > subject.MaxCounter || p != (passage{}) && (subject.ValidateVolumeGroup(p.Peer) != nil || p.Peer == s.group.ID || s.group.ID < subject.FirstVolumes || p.N != v.lastPassage || p.N == 0 ||
			v.Kind != KindVolume || v.Life != Live || !v.intent.IsZero() || v.revoked) {
			return subject.Corruptf("%v on its way: %+v", id, p)
		}
	}
	return nil
}

func (o Freeze) wire(c *subject.Codec) subject.Op {
	c.Fixed(o.ID[:])
	subject.Number(c, &o.To)
	subject.Number(c, &o.N)
	return o
}

func (o Unfreeze) wire(c *subject.Codec) subject.Op {
	c.Fixed(o.ID[:])
	subject.Number(c, &o.N)
	return o
}

func (o Import) wire(c *subject.Codec) subject.Op {
	subject.Number(c, &o.From)
	subject.Number(c, &o.N)
	subject.Text(c, &o.Record, MaxImportBytes)
	return o
}

func (o DropImport) wire(c *subject.Codec) subject.Op {
	c.Fixed(o.ID[:])
	subject.Number(c, &o.N)
	return o
}

func (o Forward) wire(c *subject.Codec) subject.Op {
	c.Fixed(o.ID[:])
	subject.Number(c, &o.N)
	return o
}

func (o Activate) wire(c *subject.Codec) subject.Op {
	c.Fixed(o.ID[:])
	subject.Number(c, &o.N)
	return o
}

func (o DropForward) wire(c *subject.Codec) subject.Op {
	c.Fixed(o.ID[:])
	return o
}

func (f *Forwarding) wire(c *subject.Codec) {
	c.Fixed(f.ID[:])
	subject.Number(c, &f.Group)
	subject.Number(c, &f.N)
}
