package archive

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"
	"weak"

	"scstore"
	"scstore/internal/backup/target"
)

func TestCommit_ItsManifestKeepsNoEarlierOneAlive(t *testing.T) {
	w := newWorld(t, newFolder(t))
	o, disk := w.owner("v"), make(content, 600)
	var earlier []weak.Pointer[Manifest]
	for range 5 {
		earlier = append(earlier, weak.Make(o.options.Parent))
		disk = disk.scribbled(w.random, 20, 30)
		check(t, o.backUp(disk))
	}
	runtime.GC()
	for i, manifest := range earlier {
		if manifest.Value() != nil {
			t.Errorf("the manifest of backup %d is still in memory", i)
		}
	}
	runtime.KeepAlive(o)
}

// unmounted is the store of a process whose mount goes away just as it stores a manifest, and returns some requests later.
// The process is killed as soon as it has changed a ledger, so it cannot correct that.
type unmounted struct {
	target.Store
	mountPoint target.Store
	requests   int

	mu           sync.Mutex
	away, killed bool
}

// reached returns where a request goes. written is the name that it stores, if any.
func (u *unmounted) reached(written string) target.Store {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.killed {
		return stepped{u.Store, func() error { return errKilled }}
	}
	u.away = u.away || strings.HasPrefix(written, manifestFolder)
	if u.away && u.requests > 0 {
		u.requests--
		return u.mountPoint
	}
	u.killed = u.away && strings.HasPrefix(written, ledgerFolder)
	return u.Store
}

func (u *unmounted) Put(ctx context.Context, name string, content []byte, until time.Time) error {
	return u.reached(name).Put(context.WithoutCancel(ctx), name, content, until)
}

func (u *unmounted) Get(ctx context.Context, o target.Object, offset, length int64) ([]byte, error) {
	return u.reached("").Get(ctx, o, offset, length)
}

func (u *unmounted) List(ctx context.Context, prefix string) ([]target.Object, error) {
	return u.reached("").List(ctx, prefix)
}

func TestCommit_TheLedgerNeverHasABackupWhoseManifestMissedTheTarget(t *testing.T) {
	for requests := 1; requests <= 8; requests++ {
		w := newWorld(t, newFolder(t))
		o, disk := w.owner("v"), make(content, 600).scribbled(w.random, 20, 30)
		check(t, o.backUp(disk))
		o = o.successor(&unmounted{Store: w.store, mountPoint: newFolder(t), requests: requests})
		_ = o.backUp(disk.scribbled(w.random, 20, 30)) // what counts is what the target has afterwards
		if n := w.restoreAll(fmt.Sprint(requests, " requests to an empty mount point")); n != 1 {
			t.Errorf("after %d requests to an empty mount point, the target has %d backups, want 1", requests, n)
		}
	}
}

// strayEntry is a store whose mount is away for the first write to a ledger. Requests that run at the same time may be
// answered in any order, so the mount point also answers the reads of ledgers until somebody checks the target.
type strayEntry struct {
	target.Store
	mountPoint    target.Store
	strayed, away atomic.Bool
}

func (s *strayEntry) Put(ctx context.Context, name string, content []byte, until time.Time) error {
	if strings.HasPrefix(name, ledgerFolder) && !s.strayed.Swap(true) {
		s.away.Store(true)
		return s.mountPoint.Put(ctx, name, content, until)
	}
	return s.Store.Put(ctx, name, content, until)
}

func (s *strayEntry) Get(ctx context.Context, o target.Object, offset, length int64) ([]byte, error) {
	if strings.HasPrefix(o.Name, formatFolder) {
		s.away.Store(false)
	}
	if s.away.Load() && strings.HasPrefix(o.Name, ledgerFolder) {
		return s.mountPoint.Get(ctx, o, offset, length)
	}
	return s.Store.Get(ctx, o, offset, length)
}

func TestCommit_RepeatsAnEntryThatMissedTheTarget(t *testing.T) {
	w := newWorld(t, newFolder(t))
	o, disk := w.owner("v"), make(content, 600).scribbled(w.random, 20, 30)
	check(t, o.backUp(disk))
	o = o.successor(&strayEntry{Store: w.store, mountPoint: newFolder(t)})
	check(t, o.backUp(disk.scribbled(w.random, 20, 30)))
	l := sure(w.open().readLedger(t.Context(), o.options.Series))(t)
	if !slices.Contains(l.backups(), o.options.Parent.Backup) {
		t.Error("the backup is done, but only a listing would lead a restore to it")
	}
}

func TestHold_FailsIfItHasMissedTheTarget(t *testing.T) {
	w := newWorld(t, newFolder(t))
	o := w.owner("v")
	check(t, o.backUp(make(content, 600).scribbled(w.random, 20, 30)))
	restorer := o.successor(&strayEntry{Store: w.store, mountPoint: newFolder(t)}).archive
	if err := restorer.Hold(t.Context(), o.options.Parent.Backup, scstore.VolumeID{1}); !errors.Is(err, scstore.ErrUnreachable) {
		t.Errorf("a hold that no pruner will see gives %v, want ErrUnreachable", err)
	}
}
