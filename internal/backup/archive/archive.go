// Package archive is the format of backups. It needs only a target and a key, and knows nothing about a cluster.
// docs/backup-format.md describes the bytes.
//
// A series is the backups of one VM or volume. A backup is a manifest, which lists runs for each disk. A run is a sorted
// index of blocks, and newer runs hide older ones. Blocks and indexes are frames, which are compressed and encrypted one by
// one and stored in packs.
//
//	key, names, manifest, index          the format of what a restore needs
//	register, ledger, markers, hold      what says, without a listing, which backups exist and which are needed
//	writer, runwriter, packer, commit    a new backup
//	draft, resume                        one that is interrupted
//	reader, download, catalog, lineage   what is there
//	survey, plan, prune, prunebase       deleting
//	strikes                              deleting at a target that is full
//	verify, expect, lock, probe          maintenance
//
// Invariants:
//
//	I1 No object that a backup needs is ever changed.
//	I2 Each reference has the hash of what it refers to, beginning with the name of the manifest. So not even somebody who
//	   has the key can change what a backup restores.
//	I3 A backup needs only what it has written itself, the bases that it has announced, and what its parent needs.
//	I4 A writer enters its backup in the journal, and then reads that its parent exists and that its attempt is not
//	   abandoned. A pruner deletes manifests and abandons attempts, and then reads the journal before it deletes a pack. So
//	   at least one of them notices the other, and they need no lock.
//	I5 Nothing is deleted because of what a listing leaves out, of a name that the key does not vouch for, or of a time
//	   by another clock than this process's own.
//
// Concurrency: Archive and Reader are safe for concurrent use. A Writer is not.
package archive

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	lru "github.com/hashicorp/golang-lru/v2"
	"golang.org/x/sync/errgroup"
	"golang.org/x/sync/singleflight"

	"scstore"
	"scstore/internal/backup/target"
)

// The limits of the memory and the requests for one target.
const (
	MaxUploads      = 10 // packs on their way
	MaxCachedPages  = 96 // of indexes: 14 MiB
	MaxCachedFrames = 32 // of blocks: 32 MiB

	maxLockedBases = 1024
	maxLastPages   = 1 << 14
	requestsAtOnce = 16 // small ones, of one call
)

// Options are the options of Open. All of them may be zero.
type Options struct {
	// Identity is the one with which Identify was called. Without it, any archive with the key counts as this one.
	Identity string
	// Claim waits until no other caller in the cluster has claimed a name, and claims it.
	Claim func(ctx context.Context, name string) (release func(), err error)
	// Strikes lets pruners delete at a target that is full.
	Strikes Strikes
	Plant   Plant
	// EagerDrafts makes writers store a draft after each frame, so that tests need no large disks.
	EagerDrafts bool
}

// Archive is the backups at one target.
type Archive struct {
	store   target.Store
	keys    keys
	o       Options
	uploads chan struct{}

	pages   *lru.Cache[Ref, []entry]
	frames  *lru.Cache[Ref, []byte]
	flights singleflight.Group

	lockedBases *lru.Cache[Ref, time.Time]   // by their runs, so that not every clone renews the same locks
	lastPages   *lru.Cache[SeriesID, uint32] // of the journals

	watch, partialRegisters watch
}

// Open returns an archive without contacting its target.
func Open(store target.Store, key Key, o Options) *Archive {
	if o.Strikes == nil {
		o.Strikes = noStrikes{}
	}
	a := &Archive{store: store, keys: key.derive(), o: o, uploads: make(chan struct{}, MaxUploads)}
	a.pages, _ = lru.New[Ref, []entry](MaxCachedPages) // the sizes are positive
	a.frames, _ = lru.New[Ref, []byte](MaxCachedFrames)
	a.lockedBases, _ = lru.New[Ref, time.Time](maxLockedBases)
	a.lastPages, _ = lru.New[SeriesID, uint32](maxLastPages)
	a.watch.series, a.partialRegisters.series = map[SeriesID]map[string]sighting{}, map[SeriesID]map[string]sighting{}
	return a
}

func (a *Archive) claim(ctx context.Context, name string) (release func(), err error) {
	if a.o.Claim == nil {
		return func() {}, nil
	}
	return a.o.Claim(ctx, name)
}

// DropCaches frees the memory of what was read, so that the next reads go to the target.
func (a *Archive) DropCaches() {
	a.pages.Purge()
	a.frames.Purge()
}

// DamageError names an object that is missing, or is not what was written. It wraps ErrCorrupt.
type DamageError struct {
	Object  string
	Missing bool
}

func (e *DamageError) Error() string {
	if e.Missing {
		return fmt.Sprintf("object %s is missing", e.Object)
	}
	return fmt.Sprintf("object %s is damaged", e.Object)
}

// Unwrap returns ErrCorrupt.
func (*DamageError) Unwrap() error { return scstore.ErrCorrupt }

// fetch reads a part of an object whose hash is known. If the current version is missing or differs, it looks for an
// earlier one that matches, since Object Lock protects only versions. Errors: a *DamageError; those of the store.
func (a *Archive) fetch(ctx context.Context, name string, offset, length int64, want Sum) ([]byte, error) {
	damage := &DamageError{Object: name, Missing: true}
	candidates := []target.Object{{Name: name}}
	for i := 0; i < len(candidates); i++ {
		content, err := a.store.Get(ctx, candidates[i], offset, length)
		switch {
		case err == nil && sumOf(content) == want:
			return content, nil
		case err == nil:
			damage.Missing = false
		case !errors.Is(err, scstore.ErrNotFound):
			return nil, err
		}
		if i == 0 {
			versions, err := a.store.List(ctx, name)
			if err != nil {
				return nil, err
			}
			slices.SortStableFunc(versions, func(x, y target.Object) int { return x.Modified.Compare(y.Modified) })
			candidates = append(candidates, slices.DeleteFunc(versions, func(o target.Object) bool { return o.Version == "" })...)
		}
	}
	// A target that is away has lost nothing. It may have returned before the check, so the request is repeated.
	if err := a.Check(ctx); err != nil {
		return nil, err
	}
	content, err := a.store.Get(ctx, target.Object{Name: name}, offset, length)
	if err == nil && sumOf(content) == want {
		return content, nil
	} else if err != nil && !errors.Is(err, scstore.ErrNotFound) {
		return nil, err
	}
	return nil, damage
}

// frame reads and decodes one frame. Errors: those of fetch.
func (a *Archive) frame(ctx context.Context, series SeriesID, ref Ref) ([]byte, error) {
	sealed, err := a.fetch(ctx, ref.Pack.name(series), int64(ref.Offset), int64(ref.Length), ref.Sum)
	if err != nil {
		return nil, err
	}
	plain, ok := a.keys.open(sealed, "")
	if !ok {
		return nil, ref.damage(series)
	}
	return plain, nil
}

// inParallel calls f for each element of a list, and stops at the first error.
func inParallel[T any](ctx context.Context, limit int, list []T, f func(context.Context, T) error) error {
	calls, running := errgroup.WithContext(ctx)
	calls.SetLimit(limit)
	for _, each := range list {
		if running.Err() == nil {
			calls.Go(func() error { return f(running, each) })
		}
	}
	if err := calls.Wait(); err != nil {
		return err
	}
	return context.Cause(ctx)
}

// together makes some calls at the same time, and stops at the first error.
func together(ctx context.Context, calls ...func(context.Context) error) error {
	return inParallel(ctx, len(calls), calls, func(ctx context.Context, call func(context.Context) error) error { return call(ctx) })
}
