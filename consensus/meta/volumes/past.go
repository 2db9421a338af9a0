package volumes

import (
	"fmt"
	"slices"

	"scstore"
	"scstore/consensus/meta/internal/subject"
)

// The limits of what subject.LevelHistory adds.
const (
	MaxMemoBytes = 60 << 10
	// MaxPastBytes is the length of all restore points, memos and removals of a group beyond which no volume gets more
	// points than it has. So these never take the room in MaxRecordsBytes that commands need.
	MaxPastBytes = 32 << 20
)

// PastOps are the operations that subject.LevelHistory adds.
var PastOps = subject.NewOps(op.validate, op.wire, []subject.Row{
	{Op: AddPoint{}, Traits: subject.Batchable | subject.Repeatable, About: func(op subject.Op) []scstore.VolumeID {
		o, _ := op.(AddPoint)
		return o.ids()
	}},
	{Op: AddDrillPoint{}, About: func(op subject.Op) []scstore.VolumeID {
		o, _ := op.(AddDrillPoint)
		return o.Volumes
	}},
	{Op: DropPoints{}, Traits: subject.Batchable | subject.Repeatable, About: subject.One(func(o DropPoints) scstore.VolumeID { return o.ID })},
	{Op: PutInTrash{}, About: subject.One(func(o PutInTrash) scstore.VolumeID { return o.ID })},
	{Op: TakeFromTrash{}, About: subject.One(func(o TakeFromTrash) scstore.VolumeID { return o.ID })},
	{Op: Purge{}, About: subject.One(func(o Purge) scstore.VolumeID { return o.ID })},
	{Op: SetMemo{}, About: subject.NoVolume},
	{Op: SetBackupMark{}, Traits: subject.Batchable, About: subject.One(func(o SetBackupMark) scstore.VolumeID { return o.ID })},
	{Op: DropBackupMark{}, Traits: subject.Batchable, About: subject.One(func(o DropBackupMark) scstore.VolumeID { return o.ID })},
	{Op: BeginRestore{}, About: subject.One(func(o BeginRestore) scstore.VolumeID { return o.ID })},
})

// past is what subject.LevelHistory adds to a record.
type past struct {
	points  []RestorePoint // in the order in which they were made
	cutAtMs int64          // when points last went for lack of space; 0: never
	removal Removal        // zero unless the record is in the trash
	memos   [memoKinds]string
	backups []BackupMark // by target
}

// MemoKind identifies a text that hosts keep with a volume, whatever its name and its owner are. The state does not
// interpret these texts.
type MemoKind uint8

// The kinds of memos; stored, never renumber.
const (
	MemoLock        MemoKind = 0 // the locked policy that holds for the volume
	MemoRemovedVM   MemoKind = 1 // the removed VM of which it was the first disk
	MemoDrill       MemoKind = 2 // the last drill of the VM of which it is the first disk
	MemoRollback    MemoKind = 3 // the unfinished rollback of that VM
	MemoRestore     MemoKind = 4 // the backup in which its missing blocks are
	MemoBackupDrill MemoKind = 5 // as MemoDrill, for the last drill from a backup
	memoKinds                = 6
)

// SetMemo replaces a memo of a volume. The empty text removes it. Errors: ErrNotFound, ErrReadOnly, ErrNoSpace.
type SetMemo struct {
	ID   scstore.VolumeID
	Memo MemoKind
	Text string
}

// Kind returns the number of the operation in the log.
func (SetMemo) Kind() subject.OpKind { return 167 }

func (o SetMemo) validate() error {
	if o.Memo >= memoKinds || len(o.Text) > MaxMemoBytes {
		return fmt.Errorf("memo %d with %d bytes, want at most %d: %w", o.Memo, len(o.Text), MaxMemoBytes, scstore.ErrInvalid)
	}
	return subject.ValidateID(o.ID)
}

func (o SetMemo) apply(s *State) subject.Result {
	v, refused := s.writable(o.ID)
	switch {
	case v == nil:
		return refused
	case len(o.Text) > len(v.past.memos[o.Memo]) && s.pastBytes >= 2*MaxPastBytes:
		return v.refuse(subject.CodeLimit)
	}
	v.past.memos[o.Memo] = o.Text
	s.count(v)
	return subject.Result{Code: subject.CodeOK, ID: o.ID}
}

func (o SetMemo) wire(c *subject.Codec) subject.Op {
	c.Fixed(o.ID[:])
	subject.Octet(c, &o.Memo)
	subject.Text(c, &o.Text, MaxMemoBytes)
	return o
}

func (p *past) empty() bool {
	return len(p.points)+len(p.backups) == 0 && p.cutAtMs == 0 && p.removal == Removal{} && p.memos == [memoKinds]string{}
}

func (p *past) wire(c *subject.Codec) {
	p.wirePoints(c)
	subject.Number(c, &p.cutAtMs)
	p.removal.wire(c)
	for i := range p.memos {
		subject.Text(c, &p.memos[i], MaxMemoBytes)
	}
	subject.List(c, &p.backups, MaxBackupMarks, wireBackupMark)
}

// exportLater returns what later levels add to a record that goes to another group: its terms, its past, and the
// timing of its placement. The owner accepts the lease anew, because each group has its own sessions. Until it has named
// the disks of the in-sync set again, flushes wait for any disk of each of its sites, unless the record uses subject.LevelHosts.
func (v *volume) exportLater(level subject.Level) string {
	timed := level >= subject.LevelTies && v.placement.Protects() || v.usesHosts()
	if v.past.empty() && !timed {
		return v.exportTerms()
	}
	c := subject.Codec{Mode: subject.Writing}
	v.wireTerms(&c)
	v.past.wire(&c)
	if timed {
		v.protection.wireTiming(&c)
	}
	if v.usesHosts() {
		v.wireHosts(&c)
		v.wireMembers(&c)
	}
	return string(c.Bytes)
}

// fitToExport reports whether a record fits into an Import. If only its restore points prevent that, it first drops
// every other one of them as often as necessary.
func (s *State) fitToExport(v *volume) bool {
	fits := func(v *volume) bool {
		c := subject.Codec{Mode: subject.Counting}
		v.wire(&c)
		return c.Count+len(v.exportLater(s.group.Level)) <= MaxImportBytes
	}
	if fits(v) {
		return true
	}
	c := subject.Codec{Mode: subject.Writing}
	v.wire(&c)
	trial := &volume{promise: v.promise, past: v.past, protection: v.protection, displacedFrom: v.displacedFrom}
	trial.wire(&subject.Codec{Mode: subject.Reading, Bytes: c.Bytes})
	trial.past.points, trial.placement = slices.Clone(v.past.points), v.placement
	for len(trial.past.points) > 1 {
		n := 0
		trial.past.drop(func(RestorePoint) bool { n++; return n%2 == 0 })
		if trial.prune(); fits(trial) {
			v.past = trial.past
			s.changed(v)
			return true
		}
	}
	return false
}

// checkPast checks the restore points and the removal of a record. checkRoots checks that the points are known.
func (v *volume) checkPast() error {
	if v.past.empty() {
		return nil
	}
	if r := v.past.removal; v.Life == Tombstone || r != (Removal{}) && r.validate() != nil || v.Kind != KindVolume && len(v.past.points) > 0 {
		return subject.Corruptf("%v with life %d has a past, removed at %d", v.Kind, v.Life, r.AtMs)
	}
	times := map[int64]bool{}
	for _, p := range v.past.points {
		if times[p.AtMs] || p.Kind < PointTimed || p.Kind > PointDrill || !v.continues(p.Position) || p.ClockMs < 0 || p.ClockMs > subject.MaxCounter ||
			validateSize(p.SizeBytes) != nil || p.SizeBytes > v.SizeBytes || p.ChangedBytes < 0 || p.ChangedBytes > p.SizeBytes {
			return subject.Corruptf("restore point at %d of position %v", p.AtMs, p.Position)
		}
		times[p.AtMs] = true
	}
	return v.checkBackups()
}

// Pasts is the subject.Part of PastOps. Its records are a field of the volumes.
type Pasts struct{ *State }

// Apply implements subject.Part.
func (p Pasts) Apply(o subject.Op) subject.Result {
	if p.group.Level < subject.LevelHistory { // nobody has checked that for the parts of a batch
		return subject.Result{Code: subject.CodeWrongGroup}
	}
	return o.(op).apply(p.State)
}

// Wire implements subject.Part.
func (p Pasts) Wire(c *subject.Codec) {
	type entry struct {
		id scstore.VolumeID
		past
	}
	all := map[scstore.VolumeID]*entry{}
	for _, id := range PastOf(p.State).Volumes() {
		all[id] = &entry{id, p.records[id].past}
	}
	subject.Table(c, all, MaxRecords, subject.CompareBytes[scstore.VolumeID], func(e *entry) scstore.VolumeID { return e.id }, func(c *subject.Codec, e *entry) {
		c.Fixed(e.id[:])
		if e.wire(c); c.Mode != subject.Reading {
			return
		}
		if v := p.records[e.id]; v != nil && !e.empty() {
			v.past = e.past
			p.count(v)
		} else {
			c.Failed = true
		}
	})
}

// Empty implements subject.Part.
func (p Pasts) Empty() bool { return len(p.withPast) == 0 }

// Check implements subject.Part. Each past is checked with its record.
func (Pasts) Check() error { return nil }
