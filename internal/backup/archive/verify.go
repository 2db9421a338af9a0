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

	stored       map[SeriesID]map[string]int64 // the lengths of the packs
	runs         map[Ref][]DamageError
	damagedBases []string

	mu          sync.Mutex
	packs       map[Ref]*DamageError
	done, total int64
}

// Sample decides whether all bytes of a pack are read. It gets its name, and the number of packs in its run.
type Sample func(object string, packs int) bool

// NewVerifier returns a Verifier, which is not safe for concurrent use. It reads all indexes, whatever the sample says.
func (a *Archive) NewVerifier(sample Sample, progress func(done, total int64)) *Verifier {
	return &Verifier{archive: a, sample: sample, progress: progress, stored: map[SeriesID]map[string]int64{}, runs: map[Ref][]DamageError{}, packs: map[Ref]*DamageError{}}
}

// ReadBytes returns the length of the packs that were read completely.
func (v *Verifier) ReadBytes() int64 { return v.done }

// Series checks some backups of one series, and returns the damaged objects that each of them needs. A backup that was
// pruned meanwhile is not damaged. Errors: those of the store.
func (v *Verifier) Series(ctx context.Context, backups []Backup) (map[Backup][]DamageError, error) {
	found := map[Backup][]DamageError{}
	for _, b := range backups {
		list, err := v.backup(ctx, b)
		if err != nil {
			return nil, err
		} else if len(list) > 0 {
			found[b] = list
		}
	}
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

func (v *Verifier) backup(ctx context.Context, b Backup) (list []DamageError, err error) {
	m, err := v.archive.Manifest(ctx, b)
	if err != nil {
		err = collect(&list, err)
		return list, err
	}
	for _, d := range m.Disks {
		for _, r := range d.allRuns(b.Series) {
			if _, known := v.runs[r.Directory]; !known {
				if v.runs[r.Directory], err = v.run(ctx, r); err != nil {
					return nil, err
				}
			}
			list = append(list, v.runs[r.Directory]...)
		}
		v.noteDamagedBases(d.Bases)
	}
	slices.SortFunc(list, func(a, b DamageError) int { return strings.Compare(a.Object, b.Object) })
	return slices.Compact(list), nil
}

func (v *Verifier) noteDamagedBases(checked []Base) {
	for _, base := range checked {
		damaged := slices.ContainsFunc(base.Runs, func(r Run) bool { return len(v.runs[r.Directory]) > 0 })
		if id := base.Backup.ShortID(); damaged && !slices.Contains(v.damagedBases, id) {
			v.damagedBases = append(v.damagedBases, id)
		}
	}
}

// DamagedBases returns what it has found so far for WriteOptions.DamagedBases.
func (v *Verifier) DamagedBases() []string { return v.damagedBases }

func (v *Verifier) run(ctx context.Context, r placedRun) (list []DamageError, err error) {
	packs, err := v.archive.packsOf(ctx, r)
	if err == nil {
		err = v.checkPacks(ctx, r.series, packs)
	}
	if err == nil {
		err = v.checkIndex(ctx, r, packs)
	}
	for _, p := range packs {
		if damage := v.packs[p.Content]; damage != nil {
			list = append(list, *damage)
		}
	}
	err = collect(&list, err)
	return list, err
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

// checkPacks compares packs with a listing, and reads those of the sample.
func (v *Verifier) checkPacks(ctx context.Context, series SeriesID, packs []packInfo) error {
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
	var toRead []Ref
	for _, p := range packs {
		ref := p.Content
		if _, known := v.packs[ref]; known || ref.Offset > 0 {
			continue
		}
		if v.packs[ref] = nil; v.stored[series][ref.Pack.name(series)] < ref.end() || v.sample(ref.Pack.name(series), count) {
			toRead, v.total = append(toRead, ref), v.total+ref.end()
		}
	}
	return inParallel(target.Patient(ctx), packsAtOnce, toRead, func(ctx context.Context, ref Ref) error {
		_, err := v.archive.fetch(ctx, ref.Pack.name(series), 0, ref.end(), ref.Sum)
		v.mu.Lock()
		defer v.mu.Unlock()
		if v.packs[ref], _ = errors.AsType[*DamageError](err); v.packs[ref] != nil {
			err = nil
		}
		v.done += ref.end()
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
