package archive

import (
	"context"
	"crypto/rand"
	"fmt"
	"maps"
	"slices"
	"time"

	"scstore"
	"scstore/internal/backup/target"
)

// markers is a set of empty objects whose names say that something is needed. Each is entered in an index too, because a
// listing may leave one out. Release 0.4 has stored only the objects. So the set is what either of the two has.
type markers struct {
	archive *Archive
	prefix  string // of the objects
	index   string // the name of a register with a markerIndex
}

// The names of the indexes that lie beside the ledger of a series.
const usesIndex, holdsIndex = "uses", "holds"

// markerIndex has the names of markers, each with a random text that changes when the marker is stored again.
type markerIndex map[string]string

// namesOf returns the markers that lead from a name to its series.
func (a *Archive) namesOf(hidden [8]byte) markers {
	return markers{a, nameFolder + encodeName(hidden), ledgerFolder + "names/" + encodeName(hidden)}
}

// usesOf returns the markers of the series that need a base.
func (a *Archive) usesOf(base SeriesID) markers {
	return markers{a, useFolder + base.String(), base.in(ledgerFolder) + usesIndex}
}

// holdsOf returns the markers of the restores from a series. They lie among its packs.
func (a *Archive) holdsOf(series SeriesID) markers {
	return markers{a, series.in(packFolder), series.in(ledgerFolder) + holdsIndex}
}

// indexed returns the index. A damaged one counts as empty, since the objects themselves remain.
func (m markers) indexed(ctx context.Context) (markerIndex, error) {
	struck := setOf(m.archive.o.Strikes.Of(m.index))
	index, _, err := readRegister[markerIndex](ctx, m.archive, m.index)
	maps.DeleteFunc(index, func(_, text string) bool { return struck[text] })
	if isDamage(err) {
		err = nil
	}
	if index == nil {
		index = markerIndex{}
	}
	return index, err
}

// all returns the sorted names of the markers.
func (m markers) all(ctx context.Context) ([]string, error) {
	var index markerIndex
	var listed []target.Object
	err := together(ctx, func(ctx context.Context) (err error) {
		index, err = m.indexed(ctx)
		return err
	}, func(ctx context.Context) (err error) {
		listed, err = m.archive.store.List(ctx, m.prefix)
		return err
	})
	if err != nil {
		return nil, err
	}
	for _, o := range listed {
		index[o.Name] = ""
	}
	return slices.Sorted(maps.Keys(index)), nil
}

// add stores markers, or renews them.
func (m markers) add(ctx context.Context, lockedUntil time.Time, names ...string) error {
	if err := inParallel(ctx, requestsAtOnce, names, func(ctx context.Context, name string) error {
		return m.archive.store.Put(ctx, name, nil, lockedUntil)
	}); err != nil {
		return err
	}
	return m.change(ctx, func(index markerIndex) {
		for _, name := range names {
			index[name] = rand.Text()
		}
	})
}

// confirm reads that the index has some markers, which may have gone to a stand-in for the target. That would have
// the index too, so the caller has read something else since, which only the target has.
func (m markers) confirm(ctx context.Context, names ...string) error {
	index, err := m.indexed(ctx)
	if err == nil && slices.ContainsFunc(names, func(name string) bool { return index[name] == "" }) {
		return fmt.Errorf("the target has not kept object %s: %w", m.index, scstore.ErrUnreachable)
	}
	return err
}

// remove deletes markers. The objects go last, because they lead the next pruner here after a crash.
func (m markers) remove(ctx context.Context, names ...string) error {
	if err := m.change(ctx, func(index markerIndex) {
		maps.DeleteFunc(index, func(name, _ string) bool { return slices.Contains(names, name) })
	}); err != nil {
		return err
	}
	prefix := m.prefix
	if len(names) == 1 {
		prefix = names[0]
	}
	return m.archive.removeAll(ctx, prefix, names...)
}

// change edits the index. The hosts of one cluster take turns for that, so none of them overwrites the change of another.
func (m markers) change(ctx context.Context, edit func(markerIndex)) error {
	release, err := m.archive.claim(ctx, m.index)
	if err != nil {
		return err
	}
	defer release()
	before, err := m.indexed(ctx)
	if err != nil {
		return err
	}
	after := maps.Clone(before)
	edit(after)
	var removed []string
	for name, text := range before {
		if after[name] == "" {
			removed = append(removed, text)
		}
	}
	switch {
	case len(removed) > 0:
		err = writeOrStrike(ctx, m.archive, m.index, after, removed)
	case !maps.Equal(before, after):
		if err = writeRegister(ctx, m.archive, m.index, after); err == nil {
			err = m.archive.o.Strikes.Set(ctx, m.index, nil)
		}
	}
	if err != nil || len(after) > 0 {
		return err
	} else if err := m.archive.removeAll(ctx, m.index, m.index); err != nil || len(m.archive.o.Strikes.Of(m.index)) == 0 {
		return err
	} else if err := m.archive.confirmGone(ctx, []string{m.index}); err != nil {
		return err
	}
	return m.archive.o.Strikes.Set(ctx, m.index, nil)
}
