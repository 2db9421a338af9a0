package archive

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"sync"

	"scstore/internal/backup/target"
)

// packsAtOnce limits the packs that a verification has in memory.
const packsAtOnce = 4

// Verifier checks backups at the target, without any cache. It checks each run and each pack once, however many backups share it.
type Verifier struct {
	archive  *Archive
	sample   Sample
	progress func(done, total int64)

	// Reached is told the name up to which Series has read the packs of its sample, and found them sound. It may be nil.
	Reached func(object string)

	stored       map[SeriesID]map[string]int64 // the lengths of the packs
	runs         map[Ref]checkedRun
	toRead       []chosenPack
	damagedBases []string

	mu          sync.Mutex
	packs       map[Ref]*DamageError
	anyDamage   bool // among the packs
	done, total int64
}

// Sample decides whether all bytes of a pack are read. It gets its name, and the number of packs in its run.
type Sample func(object string, packs int) bool

// NewVerifier returns a Verifier, which is not safe for concurrent use. It reads all indexes, whatever the sample says.
func (a *Archive) NewVerifier(sample Sample, progress func(done, total int64)) *Verifier {
	return &Verifier{
		archive: a, sample: sample, progress: progress,
		stored: map[SeriesID]map[string]int64{}, runs: map[Ref]checkedRun{}, packs: map[Ref]*DamageError{},
	}
}

// ReadBytes returns the length of the packs that were read completely.
func (v *Verifier) ReadBytes() int64 { return v.done }

// Series checks some backups of one series, and returns the damaged objects that each of them needs. A backup that was
// pruned meanwhile is not damaged. Errors: those of the store.
func (v *Verifier) Series(ctx context.Context, backups []Backup) (map[Backup][]DamageError, error) {
	found, runs := map[Backup][]DamageError{}, map[Backup][]Ref{}
	var bases []Base
	v.toRead = nil
	for _, b := range backups {
		m, err := v.archive.Manifest(ctx, b)
		if damage, is := errors.AsType[*DamageError](err); is {
			found[b] = []DamageError{*damage}
			continue
		} else if err != nil {
			return nil, err
		} else if runs[b], err = v.checkRuns(ctx, m); err != nil {
			return nil, err
		}
		bases = withBasesOf(m, bases)
	}
	if err := v.readPacks(ctx); err != nil {
		return nil, err
	}
	for b, list := range runs {
		if damage := v.damageOf(list...); len(damage) > 0 {
			found[b] = damage
		}
	}
	v.noteDamagedBases(bases)
	if clear(v.stored); len(found) == 0 {
		return found, nil
	}
	listed, err := v.archive.Backups(ctx, backups[0].Series)
	maps.DeleteFunc(found, func(b Backup, _ []DamageError) bool { return !slices.Contains(listed, b) })
	return found, err
}

// collect adds the damage that an error reports to a list, and returns any other error.
func collect(list *[]DamageError, err error) error {
	if damage, is := errors.AsType[*DamageError](err); is {
		*list = append(*list, *damage)
		return nil
	}
	return err
}

// checkRuns checks the indexes of a backup, and returns the directories of its runs.
func (v *Verifier) checkRuns(ctx context.Context, m *Manifest) (runs []Ref, err error) {
	for _, d := range m.Disks {
		for _, r := range d.allRuns(m.Backup.Series) {
			if _, known := v.runs[r.Directory]; !known {
				if v.runs[r.Directory], err = v.run(ctx, r); err != nil {
					return nil, err
				}
			}
			runs = append(runs, r.Directory)
		}
	}
	return runs, nil
}

// withBasesOf adds the bases of a backup to a list that lacks them.
func withBasesOf(m *Manifest, list []Base) []Base {
	for _, d := range m.Disks {
		for _, base := range d.Bases {
			if !slices.ContainsFunc(list, func(known Base) bool { return known.Backup == base.Backup }) {
				list = append(list, base)
			}
		}
	}
	return list
}

// damageOf returns the damaged objects of some runs whose packs have been read.
func (v *Verifier) damageOf(runs ...Ref) (list []DamageError) {
	for _, directory := range runs {
		r := v.runs[directory]
		list = append(list, r.damage...)
		for i := 0; i < len(r.packs) && v.anyDamage; i++ {
			if damage := v.packs[r.packs[i].Content]; damage != nil {
				list = append(list, *damage)
			}
		}
	}
	slices.SortFunc(list, func(a, b DamageError) int { return strings.Compare(a.Object, b.Object) })
	return slices.Compact(list)
}

func (v *Verifier) noteDamagedBases(checked []Base) {
	for _, base := range checked {
		damaged := slices.ContainsFunc(base.Runs, func(r Run) bool { return len(v.damageOf(r.Directory)) > 0 })
		if id := base.Backup.ShortID(); damaged && !slices.Contains(v.damagedBases, id) {
			v.damagedBases = append(v.damagedBases, id)
		}
	}
}

// DamagedBases returns what it has found so far for WriteOptions.DamagedBases.
func (v *Verifier) DamagedBases() []string { return v.damagedBases }

// checkedRun is a run whose index has been read.
type checkedRun struct {
	packs  []packInfo
	damage []DamageError // of the index
}

func (v *Verifier) run(ctx context.Context, r placedRun) (checked checkedRun, err error) {
	checked.packs, err = v.archive.packsOf(ctx, r)
	if err == nil {
		err = v.choosePacks(ctx, r.series, checked.packs)
	}
	if err == nil {
		err = v.checkIndex(ctx, r, checked.packs)
	}
	err = collect(&checked.damage, err)
	return checked, err
}

// checkIndex reads the pages of a run. Each frame has to be in one of the run's packs, or the pruner would delete it.
func (v *Verifier) checkIndex(ctx context.Context, r placedRun, packs []packInfo) error {
	lengths := map[PackID]int64{}
	for _, p := range packs {
		lengths[p.Content.Pack] = max(lengths[p.Content.Pack], p.Content.end())
	}
	pages, err := readList(ctx, v.archive, r.series, r.Directory, parseDirectory)
	if err == nil {
		_, err = readList(ctx, v.archive, r.series, r.Outline, parseOutline)
	}
	if err != nil {
		return err
	}
	return inParallel(ctx, requestsAtOnce, pages, func(ctx context.Context, p pageRef) error {
		entries, err := readList(ctx, v.archive, r.series, p.Page, parsePage)
		if err == nil && !all(append(entries, entry{Frame: p.Page}), func(e entry) bool { return e.Frame.end() <= lengths[e.Frame.Pack] }) {
			return p.Page.damage(r.series)
		}
		return err
	})
}

// choosePacks compares packs with a listing, and notes which of them have to be read.
func (v *Verifier) choosePacks(ctx context.Context, series SeriesID, packs []packInfo) error {
	if v.stored[series] == nil {
		objects, err := v.archive.store.List(ctx, series.in(packFolder))
		if err != nil {
			return err
		}
		v.stored[series] = map[string]int64{}
		for _, o := range objects {
			v.stored[series][o.Name] = max(v.stored[series][o.Name], o.Bytes)
		}
	}
	count := 0
	for _, p := range packs {
		if p.Content.Offset == 0 { // the others are lists
			count++
		}
	}
	for _, p := range packs {
		ref := p.Content
		if _, known := v.packs[ref]; known || ref.Offset > 0 {
			continue
		}
		if v.packs[ref] = nil; v.stored[series][ref.Pack.name(series)] < ref.end() || v.sample(ref.Pack.name(series), count) {
			v.toRead, v.total = append(v.toRead, chosenPack{ref.Pack.name(series), ref}), v.total+ref.end()
		}
	}
	return nil
}

type chosenPack struct {
	name string
	Ref
}

// readPacks reads the chosen packs in the order of their names, so that one name says how far it has come.
func (v *Verifier) readPacks(ctx context.Context) error {
	slices.SortFunc(v.toRead, func(a, b chosenPack) int { return strings.Compare(a.name, b.name) })
	sound, reached := map[chosenPack]bool{}, 0
	return inParallel(target.Patient(ctx), packsAtOnce, v.toRead, func(ctx context.Context, p chosenPack) error {
		_, err := v.archive.fetch(ctx, p.name, 0, p.end(), p.Sum)
		v.mu.Lock()
		defer v.mu.Unlock()
		sound[p] = err == nil
		if v.packs[p.Ref], _ = errors.AsType[*DamageError](err); v.packs[p.Ref] != nil {
			v.anyDamage, err = true, nil
		}
		for ; reached < len(v.toRead) && sound[v.toRead[reached]]; reached++ {
			if delete(sound, v.toRead[reached]); v.Reached != nil {
				v.Reached(v.toRead[reached].name)
			}
		}
		v.done += p.end()
		v.progress(v.done, v.total)
		return err
	})
}

// Summarize returns at most limit texts for WriteOptions.Damaged that cover some objects. If there are more, it shortens
// their names, so that sound packs beside them are replaced too.
func Summarize(objects []string, limit int) []string {
	list := slices.Compact(slices.Sorted(slices.Values(objects)))
	for length := len(PackID{}.name(SeriesID{})); len(list) > limit; length-- {
		for i, name := range list {
			list[i] = name[:min(len(name), length)]
		}
		list = slices.Compact(list)
	}
	return list
}
