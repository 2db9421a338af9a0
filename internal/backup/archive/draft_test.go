package archive

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"scstore"
	"scstore/internal/backup/target"
)

// rationed is a store that takes only some packs.
type rationed struct {
	target.Store
	packs *atomic.Int64
}

func (r rationed) Put(ctx context.Context, name string, content []byte, until time.Time) error {
	if strings.HasPrefix(name, packFolder) && r.packs.Add(-1) < 0 {
		return errKilled
	}
	return r.Store.Put(ctx, name, content, until)
}

// backUpInRations makes a backup of which no attempt can store more than a few packs, and returns the number of attempts.
func (o *owner) backUpInRations(disks ...content) (attempts int) {
	const ration, mostAttempts = 2 * uploadsAtOnce, 100
	ctx, options := o.t.Context(), o.options
	options.AtMs, options.Drafting = o.clock.Add(1), func(context.Context) error { return nil }
	options.ClockMs = options.AtMs
	o.wanted.Store(options.AtMs, disks[0])
	var inputs []Input
	for i, disk := range disks {
		inputs = append(inputs, o.input(disk))
		inputs[i].Disk.ID = scstore.VolumeID{byte(i)}
	}
	for attempts = 1; attempts < mostAttempts; attempts++ {
		store := rationed{o.store, new(atomic.Int64)}
		store.packs.Store(ration)
		a := Open(store, testKey, Options{EagerDrafts: true})
		options.Draft = sure(a.Draft(ctx, options.Series, nil))(o.t)
		w := a.NewWriter(options)
		if err := w.Write(ctx, inputs); !errors.Is(err, errKilled) {
			check(o.t, err)
			o.options.Parent, o.last, o.done = sure(w.Commit(ctx))(o.t), disks[0], append(o.done, w.ID())
			return attempts
		}
		w.Abandon(ctx)
		sure(o.prune(func(Backup) bool { return false }))(o.t)
		defer func() { o.failed = append(o.failed, w.ID()) }()
	}
	o.t.Fatal("the backup does not end")
	return 0
}

// The interruptions fall into an image, into each of two disks, and into a run that merges an older one.
func interruptedAgainAndAgain(t *testing.T, open newStore) {
	w := newWorld(t, open(t))
	image := make(content, 3500).scribbled(w.random, 150, 12)
	o, disk := w.owner("v", image), image
	for range 2 {
		disk = disk.scribbled(w.random, 150, 12)
		if attempts := o.backUpInRations(disk, disk); attempts < 3 {
			t.Errorf("it has taken only %d attempts", attempts)
		}
		sure(o.prune(o.superseded))(t)
		w.restoreAll("many interruptions")
		m, second := o.options.Parent, &comparison{t: t, want: disk}
		check(t, sure(w.open().OpenDisk(t.Context(), m, &m.Disks[1]))(t).ReadAll(t.Context(), second, func(uint64, uint64) {}))
		if names := w.damaged(true); len(names) > 0 {
			t.Errorf("damaged: %v", names)
		}
	}
	sure(o.prune(everything))(t)
	w.wantEmpty()
}
