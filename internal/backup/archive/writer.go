package archive

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"scstore"
	"scstore/internal/backup/target"
)

// Source is a volume at one position, and its difference from what lies beneath it.
type Source interface {
	// Changes returns some of the differing blocks from start on, in order, as data or holes. It is empty after the last.
	Changes(ctx context.Context, start scstore.BlockIndex) ([]scstore.Piece, error)
	// Read reads any whole blocks of the volume.
	Read(first scstore.BlockIndex, p []byte) error
}

// Input is one disk of a new backup.
type Input struct {
	Disk Disk // only its id, name, position and sizes
	// Source differs from the same disk of the parent if Continues is set, and otherwise from Bases.
	Source    Source
	Continues bool
	Bases     []BaseInput // the lowest first
	Boot      []byte      // empty: as in the parent
}

// WriteOptions describes a new backup.
type WriteOptions struct {
	Series        SeriesID
	Label         Label
	Lineage       *Lineage
	Definition    json.RawMessage
	AtMs, ClockMs int64

	Parent *Manifest // nil: it has none
	// SameSession says that this process has written the parent, and has not attempted another backup of the series since.
	SameSession  bool
	Damaged      []string // the names of objects that the backup must not need, or the beginnings of such names
	DamagedBases []string // the short ids of backups of bases that it must not need

	// Draft is an interrupted backup of the same moment and with the same parent, which this one completes; nil if there is none.
	Draft *Draft
	// Drafting is called before the first draft is stored. If it is nil, the backup makes no drafts.
	Drafting func(context.Context) error

	// LockedUntil returns the end of the lock for an object that is stored now, and for new bases; see also Archive.Lock.
	// It may be nil.
	LockedUntil func() time.Time

	Progress func(done, total int64) // of the bytes that are read; may be nil
}

func (o *WriteOptions) lockedUntil() time.Time {
	if o.LockedUntil == nil {
		return time.Time{}
	}
	return o.LockedUntil()
}

// Writer writes one backup. After an error, the caller should call Abandon.
type Writer struct {
	archive  *Archive
	o        WriteOptions
	packer   *packer
	drafter  drafter
	adopted  []Ref // the packs of the draft
	progress *progress
	manifest Manifest
	newBases []Backup
	lastBase *Writer // of the last base that it has begun to send; nil if there is none
	marked   []marked
	// committing says that the manifest may have been stored.
	committing bool
}

// progress counts the bytes of a backup together with those of its new bases.
type progress struct {
	done, total, sent int64
	skipped           int64 // of done: an interrupted attempt has read these
	tell              func(done, total int64)
}

func (p *progress) read(bytes int64) {
	if p.done += bytes; p.tell != nil {
		p.tell(p.done, p.total)
	}
}

func (p *progress) skip(blocks uint64) {
	p.skipped += int64(blocks) * scstore.BlockSize
	p.done += int64(blocks) * scstore.BlockSize
}

// NewWriter begins a backup.
func (a *Archive) NewWriter(o WriteOptions) *Writer {
	attempt := Attempt{Session: newSession(), Number: 1}
	if d := o.Draft; d != nil {
		attempt.Number, attempt.ParentSession = d.Backup.Number+1, d.Backup.Session
	} else if p := o.Parent; p != nil {
		if attempt.Number, attempt.ParentSession = p.Backup.Number+1, p.Backup.Session; o.SameSession {
			attempt.Session = p.Backup.Session
		}
	}
	w := &Writer{archive: a, o: o, progress: &progress{tell: o.Progress}}
	w.manifest = Manifest{Label: o.Label, Lineage: o.Lineage, Definition: o.Definition, Backup: Backup{o.Series, Stamp{Attempt: attempt, AtMs: o.AtMs, ClockMs: o.ClockMs, Label: a.keys.hashLabel(o.Label)}}}
	w.packer = &packer{
		archive: a, series: o.Series, lockedUntil: w.o.lockedUntil, encoder: encoder(),
		open: PackID{Attempt: attempt}, convoy: &convoy{},
	}
	w.drafter.writer = w
	w.packer.uploads.SetLimit(uploadsAtOnce)
	return w
}

// ID returns the id that the backup will have.
func (w *Writer) ID() ID { return w.manifest.Backup.ID }

// Bytes returns how much was read from the volumes, and how much was sent.
func (w *Writer) Bytes() (read, sent int64) {
	return w.progress.done - w.progress.skipped, w.progress.sent
}

// Write stores the disks, but not the manifest. Errors: a *DamageError if the parent or the draft cannot be continued; those of the
// store and of the sources.
func (w *Writer) Write(ctx context.Context, inputs []Input) error {
	return together(ctx, w.reachParent, func(ctx context.Context) error { return w.writeDisks(ctx, inputs) })
}

// ReachTimeout limits the first request of a backup, so that a target that hangs is a failure too.
const ReachTimeout = 30 * time.Second

// ErrNoAnswer is the cause when that time is over.
var ErrNoAnswer = fmt.Errorf("it has not answered within %v: %w", ReachTimeout, scstore.ErrUnreachable)

// reachParent runs beside the first uploads, so that a caller who has kept the parent's manifest need not wait for it.
func (w *Writer) reachParent(ctx context.Context) error {
	ctx, cancel := context.WithTimeoutCause(target.Urgent(ctx), ReachTimeout, ErrNoAnswer)
	defer cancel()
	return w.confirmParent(ctx)
}

func (w *Writer) writeDisks(ctx context.Context, inputs []Input) (err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer func() {
		cancel()
		_ = w.packer.uploads.Wait() // after an error, nothing goes on in the background
		w.drafter.wait()
		w.progress.sent += w.packer.sentBytes
	}()
	if w.o.Parent == nil { // a lock that the target refuses must not be found out after the upload
		if err := w.archive.lockMarkers(ctx, nil, w.o.lockedUntil()); err != nil {
			return err
		}
	}
	if err := w.adoptDraft(ctx); err != nil {
		return err
	}
	w.drafter.begin(inputs)
	blocks, changed := make([]uint64, len(inputs)), make([]bool, len(inputs))
	for i, in := range inputs {
		if blocks[i], changed[i], err = countChanges(ctx, in.Source); err != nil {
			return err
		}
		w.progress.total += int64(blocks[i]) * scstore.BlockSize
	}
	for i, in := range inputs {
		d, err := w.writeDisk(ctx, in, blocks[i], changed[i])
		if err != nil {
			return err
		}
		w.manifest.Disks = append(w.manifest.Disks, d)
	}
	defer w.drafter.wait()
	return w.packer.finish(ctx)
}

// writeDisk stores the next disk, of which some blocks have to be read.
func (w *Writer) writeDisk(ctx context.Context, in Input, blocks uint64, changed bool) (Disk, error) {
	d, err := w.beneath(ctx, in)
	if err != nil {
		return d, err
	}
	drafted, complete := w.drafted(len(w.manifest.Disks), &d)
	switch {
	case complete:
		d.Runs, d.Boot, d.BootHash = drafted.Runs, drafted.Boot, drafted.BootHash
		w.progress.skip(blocks)
	case drafted != nil:
		last := len(drafted.Runs) - 1
		err = w.writeRun(ctx, &d, in, last, &drafted.Runs[last])
	case len(w.o.Damaged) > 0:
		err = w.writeRun(ctx, &d, in, 0, nil)
	case changed, in.hasOtherBoot(&d):
		err = w.writeRun(ctx, &d, in, runsToKeep(d.Runs, blocks), nil)
	}
	return d, err
}

func (in *Input) hasOtherBoot(d *Disk) bool {
	return len(in.Boot) > 0 && d.BootHash != bootHash(in.Boot)
}

func bootHash(trace []byte) string { return encodeName(sumOf(trace)) }

// beneath returns a disk with all but its newest changes.
func (w *Writer) beneath(ctx context.Context, in Input) (Disk, error) {
	d := in.Disk
	if in.Continues {
		old := w.o.Parent.Disk(d.ID)
		if d.Bases, d.Runs = old.Bases, old.Runs; len(w.o.Damaged) == 0 {
			d.Boot, d.BootHash = old.Boot, old.BootHash
		}
		for _, base := range d.Bases {
			if w.isDamagedBase(base.Backup) {
				return d, &DamageError{Object: base.Backup.Object()}
			}
		}
		return d, w.checkUndamaged(ctx, d.baseRuns())
	}
	for _, base := range in.Bases {
		stored, err := w.useBase(ctx, base)
		if err != nil {
			return d, err
		}
		d.Bases = append(d.Bases, Base{stored.Backup, stored.Disks[0].Runs})
	}
	return d, nil
}

// writeRun replaces all but the oldest keep runs of a disk by a new one. unfinished is its beginning from the draft, or nil.
func (w *Writer) writeRun(ctx context.Context, d *Disk, in Input, keep int, unfinished *Run) error {
	m, err := w.planMerge(ctx, d.Runs[keep:], in.Source)
	if err == nil && in.hasOtherBoot(d) {
		d.BootHash = bootHash(in.Boot)
		d.Boot, err = w.packer.addPlain(ctx, in.Boot)
	}
	if err != nil {
		return err
	}
	d.Runs = slices.Clone(d.Runs[:keep])
	w.progress.total += int64(m.againBlocks) * scstore.BlockSize
	out := &runWriter{packer: w.packer, source: in.Source, omitZeros: keep+len(d.Bases) == 0 && w.o.Label.Kind != KindBase, progress: w.progress, inherited: m.inherited}
	out.stored = func(ctx context.Context, next scstore.BlockIndex) error { return w.drafter.save(ctx, *d, out, next) }
	if unfinished != nil {
		if err := out.resume(ctx, *unfinished, w.o.Draft.Next); err != nil {
			return err
		}
	}
	if err := w.pieces(ctx, &m, in.Source).each(func(p piece) error { return out.add(ctx, p) }); err != nil {
		return err
	}
	run, err := out.finish(ctx)
	d.Runs = append(d.Runs, run)
	return err
}
