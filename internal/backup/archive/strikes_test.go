package archive

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"scstore"
	"scstore/internal/backup/target"
)

// strikesInMemory stands for the log of a cluster, which outlives its processes.
type strikesInMemory struct{ byRegister sync.Map }

func (s *strikesInMemory) Of(register string) []string {
	stored, _ := s.byRegister.Load(register)
	entries, _ := stored.([]string)
	return entries
}

func (s *strikesInMemory) Set(_ context.Context, register string, entries []string) error {
	s.byRegister.Store(register, entries)
	return nil
}

// fullTarget takes no object. Its process is killed when it has deleted some registers of a ledger.
type fullTarget struct {
	target.Store
	series        SeriesID
	deletionsLeft int
}

func (*fullTarget) Put(context.Context, string, []byte, time.Time) error { return scstore.ErrNoSpace }

func (f *fullTarget) Remove(ctx context.Context, objects []target.Object) ([]target.Object, error) {
	for i, o := range objects {
		if strings.HasPrefix(o.Name, f.series.in(ledgerFolder)) {
			if f.deletionsLeft == 0 {
				return nil, errKilled
			}
			f.deletionsLeft--
		}
		if _, err := f.Store.Remove(ctx, objects[i:i+1]); err != nil {
			return nil, err
		}
	}
	return nil, nil
}

// The pruner cannot write the checkpoint that would make the pages of the journal obsolete.
func TestPrune_AKillWhileItEmptiesASeriesAtAFullTargetLosesNoLedger(t *testing.T) {
	for name, ledger := range map[string]struct {
		backups      int
		checkpointed bool
	}{
		"a checkpoint that needs a page": {2, true},
		"two pages and no checkpoint":    {pageBackups + 1, false},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			for deletions, killed := 1, true; killed; deletions++ {
				w := newWorld(t, newFolder(t))
				o, disk := w.owner("v"), make(content, 64)
				for range ledger.backups {
					check(t, o.backUp(disk.scribbled(w.random, 1, 1)))
				}
				if ledger.checkpointed {
					sure(o.prune(o.superseded))(t)
				}
				strikes := &strikesInMemory{}
				o.archive = Open(&fullTarget{w.store, o.options.Series, deletions}, testKey, Options{Strikes: strikes})
				_, err := o.prune(everything)
				if killed = errors.Is(err, errKilled); !killed {
					check(t, err)
				}
				if deletions == 1 && !killed {
					t.Fatal("the pruner was not killed between two registers")
				}
				wantSeriesToGoOn(o, strikes, fmt.Sprint(deletions, " deleted registers"))
			}
		})
	}
}

// wantSeriesToGoOn makes a backup in a series that has been emptied, and then empties it again, at a target with room.
func wantSeriesToGoOn(o *owner, strikes Strikes, after string) {
	t, next := o.t, o.successor(o.store)
	t.Helper()
	next.archive, next.options.Parent = Open(o.store, testKey, Options{Strikes: strikes}), nil
	check(t, next.backUp(make(content, 64).scribbled(o.random, 4, 20)))
	if _, err := next.prune(next.superseded); err != nil {
		t.Fatalf("after %s: %v", after, err)
	}
	check(t, o.open().CheckLedger(t.Context(), o.options.Series)) // as another cluster sees it
	if listed := o.restoreAll(after); listed != 1 {
		t.Errorf("after %s, %d backups are listed instead of the new one", after, listed)
	}
	sure(next.prune(everything))(t)
	o.wantEmpty()
}
