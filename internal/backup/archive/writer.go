package archive

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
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
	Disk Disk // only its id, name and sizes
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
	Definition    json.RawMessage
	AtMs, ClockMs int64

	Parent *Manifest // nil: it has none
	// SameSession says that this process has written the parent, and has not attempted another backup of the series since.
	SameSession bool
	Damaged     []string  // the names of objects that the backup must not need, or the beginnings of such names
	LockedUntil time.Time // of the objects that it writes, and of new bases; see also Archive.Lock

	// ClaimBase waits until no other writer is sending a base. It only saves space and time, and may be nil.
	ClaimBase func(ctx context.Context, base SeriesID) (release func(), err error)
	Progress  func(done, total int64) // of the bytes that are read; may be nil
}

// Writer writes one backup. After an error of Write, the caller should call Abandon.
type Writer struct {
	archive  *Archive
	o        WriteOptions
	packer   *packer
	progress *progress
	manifest Manifest
	newBases []Backup
	begun    time.Time
}

// progress counts the bytes of a backup together with those of its new bases.
type progress struct {
	done, total, sent int64
	tell              func(done, total int64)
}

func (p *progress) read(bytes int64) {
	if p.done += bytes; p.tell != nil {
		p.tell(p.done, p.total)
	}
}

// NewWriter begins a backup.
func (a *Archive) NewWriter(o WriteOptions) *Writer {
	attempt := Attempt{ID: ID{Session: newSession(), Number: 1}}
	if p := o.Parent; p != nil {
		if attempt.Number, attempt.ParentSession = p.Backup.Number+1, p.Backup.Session; o.SameSession {
			attempt.Session = p.Backup.Session
		}
	}
	w := &Writer{archive: a, o: o, progress: &progress{tell: o.Progress}, begun: time.Now().Round(0)}
	w.manifest = Manifest{Label: o.Label, Definition: o.Definition, Backup: Backup{o.Series, Stamp{Attempt: attempt, AtMs: o.AtMs, ClockMs: o.ClockMs, Label: a.keys.hashLabel(o.Label)}}}
	w.packer = &packer{archive: a, series: o.Series, lockedUntil: o.LockedUntil, open: PackID{Attempt: attempt}}
	w.packer.uploads.SetLimit(uploadsAtOnce)
	return w
}

// ID returns the id that the backup will have.
func (w *Writer) ID() ID { return w.manifest.Backup.ID }

// Bytes returns how much was read from the volumes, and how much was sent.
func (w *Writer) Bytes() (read, sent int64) { return w.progress.done, w.progress.sent }

// Write stores the disks, but not the manifest. Errors: a *DamageError if the parent cannot be continued; those of the
// store and of the sources.
func (w *Writer) Write(ctx context.Context, inputs []Input) (err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer func() {
		cancel()
		_ = w.packer.uploads.Wait() // after an error, nothing goes on in the background
	}()
	blocks, changed := make([]uint64, len(inputs)), make([]bool, len(inputs))
	for i, in := range inputs {
		if blocks[i], changed[i], err = countChanges(ctx, in.Source); err != nil {
			return err
		}
		w.progress.total += int64(blocks[i]) * scstore.BlockSize
	}
	for i, in := range inputs {
		d, err := w.beneath(ctx, in)
		if newBoot := len(in.Boot) > 0 && d.BootHash != bootHash(in.Boot); err == nil && (changed[i] || newBoot || len(w.o.Damaged) > 0) {
			err = w.writeRun(ctx, &d, in, blocks[i])
		}
		if err != nil {
			return err
		}
		w.manifest.Disks = append(w.manifest.Disks, d)
	}
	err = w.packer.finish(ctx)
	w.progress.sent += w.packer.sentBytes
	return err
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

func (w *Writer) writeRun(ctx context.Context, d *Disk, in Input, blocks uint64) error {
	m, err := w.planMerge(ctx, d.Runs, in.Source, blocks)
	if err == nil && len(in.Boot) > 0 && d.BootHash != bootHash(in.Boot) {
		d.BootHash = bootHash(in.Boot)
		d.Boot, err = w.packer.addPlain(ctx, in.Boot)
	}
	if err != nil {
		return err
	}
	w.progress.total += int64(m.againBlocks) * scstore.BlockSize
	out := runWriter{packer: w.packer, source: in.Source, omitZeros: len(m.kept)+len(d.Bases) == 0 && w.o.Label.Kind != KindBase, read: w.progress.read}
	if err := w.pieces(ctx, &m, in.Source).each(func(p piece) error { return out.add(ctx, p) }); err != nil {
		return err
	}
	run, err := out.finish(ctx, m.inherited)
	d.Runs = append(slices.Clone(m.kept), run)
	return err
}

// Commit stores the manifest, which makes the backup exist. After an error it may exist all the same.
func (w *Writer) Commit(ctx context.Context) (*Manifest, error) {
	m, store := &w.manifest, w.archive.store
	plain, err := json.Marshal(m)
	if _, valid := parseManifest(plain); err != nil || !valid || len(plain) > MaxFrameBytes {
		return nil, fmt.Errorf("the description of the backup is beyond the limits of the format: %w", scstore.ErrInvalid)
	}
	ctx = target.Patient(ctx)
	if err := w.confirm(ctx); err != nil {
		w.Abandon(ctx)
		return nil, err
	}
	if err := w.makeFindable(ctx); err != nil {
		return nil, err
	}
	sealed := w.archive.keys.seal(plain, m.Backup.boundTo())
	m.Backup.Sum, w.progress.sent = sumOf(sealed), w.progress.sent+int64(len(sealed))
	return m, store.Put(ctx, m.Backup.Object(), sealed, w.o.LockedUntil)
}

// makeFindable stores and locks what leads a new cluster to the backup, as far as the parent has not.
func (w *Writer) makeFindable(ctx context.Context) error {
	a := w.archive
	if name := a.formatName(); w.o.Parent == nil && !w.o.LockedUntil.IsZero() {
		if err := a.lockAmong(ctx, name, map[string]bool{name: true}, w.o.LockedUntil); err != nil {
			return err
		}
	}
	stored := a.nameMarkers(w.o.Parent)
	markers := slices.DeleteFunc(slices.Collect(maps.Keys(a.nameMarkers(&w.manifest))), func(name string) bool { return stored[name] })
	return inParallel(ctx, requestsAtOnce, markers, func(ctx context.Context, name string) error { return a.store.Put(ctx, name, nil, w.o.LockedUntil) })
}

// confirm checks that no pruner has removed what the backup needs (I4).
func (w *Writer) confirm(ctx context.Context) (err error) {
	if time.Since(w.begun) > Grace/2 { // a pruner may have taken it for dead meanwhile
		err = w.confirmPacks(ctx)
	}
	if err == nil && w.o.Parent != nil {
		_, err = w.archive.Manifest(ctx, w.o.Parent.Backup)
	} else if err == nil {
		err = w.archive.Check(ctx)
	}
	for i := 0; i < len(w.newBases) && err == nil; i++ {
		if err = w.announceUse(ctx, w.newBases[i].Series); err == nil {
			_, err = w.archive.Manifest(ctx, w.newBases[i])
		}
	}
	return err
}

// confirmPacks gives a sign of life, and then looks whether all packs are still there.
func (w *Writer) confirmPacks(ctx context.Context) error {
	if err := errors.Join(w.packer.close(ctx), w.packer.finish(ctx)); err != nil {
		return err
	}
	stored, err := w.ownPacks(ctx)
	if err != nil {
		return err
	}
	names := byName(stored)
	for id := (PackID{Attempt: w.packer.open.Attempt}); id != w.packer.open; id.Index++ {
		if name := id.name(w.o.Series); names[name] == nil {
			return &DamageError{Object: name, Missing: true}
		}
	}
	return nil
}

func (w *Writer) ownPacks(ctx context.Context) ([]target.Object, error) {
	return w.archive.store.List(ctx, w.o.Series.in(packFolder)+encodeName(w.packer.open.Attempt))
}

// abandonTimeout limits the removal of an attempt, also when its host is stopping.
const abandonTimeout = 2 * time.Second

// Abandon removes the packs of a backup whose manifest was never sent. What it leaves is pruned after Grace.
func (w *Writer) Abandon(ctx context.Context) {
	if w.packer.open.Index == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), abandonTimeout)
	defer cancel()
	if stored, err := w.ownPacks(ctx); err == nil {
		_, _ = w.archive.store.Remove(ctx, stored) // as above
	}
}

// byName groups the versions of a listing.
func byName(list []target.Object) map[string][]target.Object {
	versions := make(map[string][]target.Object, len(list))
	for _, o := range list {
		versions[o.Name] = append(versions[o.Name], o)
	}
	return versions
}
