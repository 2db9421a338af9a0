// Package archive is the format of backups. It needs only a target and a key, and knows nothing about a cluster.
// docs/backup-format.md describes the bytes.
//
// A series is the backups of one VM or volume. A backup is a manifest, which lists runs for each disk. A run is a sorted
// index of blocks, and newer runs hide older ones. Blocks and indexes are frames, which are compressed and encrypted one by
// one and stored in packs.
//
//	key, names, manifest, index   the format
//	writer, runwriter, packer     a new backup
//	reader, catalog               what is there
//	prune, verify, lock           maintenance
//
// Invariants:
//
//	I1 No object that a backup needs is ever changed.
//	I2 Each reference has the hash of what it refers to, beginning with the name of the manifest. So not even somebody who
//	   has the key can change what a backup restores.
//	I3 A backup needs only what it has written itself, the bases that it has announced, and what its parent needs.
//	I4 A writer stores a pack, then confirms that its parent exists, and then stores its manifest. A pruner deletes
//	   manifests, then lists packs, and then lists manifests. So at least one of them notices the other, and they need no lock.
//
// Concurrency: Archive and Reader are safe for concurrent use. A Writer is not.
package archive

import (
	"context"
	"crypto/rand"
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
	requestsAtOnce = 16 // small ones, of one call
)

// Archive is the backups at one target.
type Archive struct {
	store   target.Store
	keys    keys
	uploads chan struct{}

	pages   *lru.Cache[Ref, []entry]
	frames  *lru.Cache[Ref, []byte]
	flights singleflight.Group

	lockedBases *lru.Cache[Ref, time.Time] // by their runs, so that not every clone renews the same locks
}

// Open returns an archive without contacting its target.
func Open(store target.Store, key Key) *Archive {
	a := &Archive{store: store, keys: key.derive(), uploads: make(chan struct{}, MaxUploads)}
	a.pages, _ = lru.New[Ref, []entry](MaxCachedPages) // the sizes are positive
	a.frames, _ = lru.New[Ref, []byte](MaxCachedFrames)
	a.lockedBases, _ = lru.New[Ref, time.Time](maxLockedBases)
	return a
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

// ErrEmpty says that a target has no archive.
var ErrEmpty = scstore.Hint(fmt.Errorf("the target is empty or not mounted, since its object %s%s-* is missing: %w", formatFolder, formatVersion, scstore.ErrUnreachable),
	"check that the folder is mounted at this host; if the target was emptied, remove it and add it again")

// Check returns nil if the target has an archive of this version and key. Errors: ErrEmpty, ErrVersion; ErrDenied for another key.
func (a *Archive) Check(ctx context.Context) error {
	list, err := a.store.List(ctx, formatFolder)
	if err != nil {
		return err
	}
	err = ErrEmpty
	for _, o := range list {
		switch parts := formatPattern.FindStringSubmatch(o.Name); {
		case o.Name == a.formatName():
			return nil
		case parts == nil:
		case parts[1] != formatVersion:
			err = fmt.Errorf("its backups have format %s: %w", parts[1], scstore.ErrVersion)
		default:
			err = scstore.Hint(fmt.Errorf("wrong key: the target was made with key %s, and this is key %s: %w", parts[2], a.keys.id(), scstore.ErrDenied),
				"use the key file with which the target was first added")
		}
	}
	return err
}

// Create begins an archive at a target for which Check has returned ErrEmpty. If only the object that names the key was
// lost, a manifest proves whether this is that key. Errors: ErrDenied.
func (a *Archive) Create(ctx context.Context) error {
	all, err := a.AllSeries(ctx)
	if err != nil {
		return err
	}
	var unreadable error
	for _, series := range all {
		list, err := a.Backups(ctx, series)
		if err != nil {
			return err
		} else if len(list) == 0 {
			continue
		}
		if _, unreadable = a.Manifest(ctx, list[0]); unreadable == nil {
			break
		}
	}
	if errors.Is(unreadable, scstore.ErrCorrupt) {
		return fmt.Errorf("wrong key: it opens none of the backups that are there: %w", scstore.ErrDenied)
	} else if unreadable != nil {
		return unreadable
	}
	return a.store.Put(ctx, a.formatName(), nil, time.Time{})
}

// Probe writes an object, finds it, reads a part of it and deletes it.
func (a *Archive) Probe(ctx context.Context) error {
	name := probeFolder + rand.Text()
	if err := a.store.Put(ctx, name, []byte(name), time.Time{}); err != nil {
		return fmt.Errorf("write an object: %w", err)
	}
	list, err := a.store.List(ctx, name)
	if err != nil {
		return fmt.Errorf("list objects: %w", err)
	} else if len(list) == 0 {
		return fmt.Errorf("a new object is not listed at once, so old backups could not be deleted safely: %w", scstore.ErrInvalid)
	}
	if got, err := a.store.Get(ctx, list[0], 1, int64(len(name))); err != nil {
		return fmt.Errorf("read an object: %w", err)
	} else if string(got) != name[1:] {
		return &DamageError{Object: name}
	}
	if _, err := a.store.Remove(ctx, list); err != nil {
		return fmt.Errorf("delete an object: %w", err)
	}
	return nil
}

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
	if damage.Missing { // a folder that is not mounted has lost nothing
		if err := a.Check(ctx); err != nil {
			return nil, err
		}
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
