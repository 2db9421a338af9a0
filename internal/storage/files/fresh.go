package files

import (
	"context"
	"errors"
	"fmt"
	"os"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"scstore"
	"scstore/fs/fusefs"
)

// Only the host that made a file may acknowledge bytes that no volume has, and only for a moment: until another host asks for the file,
// or for about settleAfter. Later, and at all other hosts, the first write waits for the volume. So two hosts never both have first
// bytes (I6). If the file is still empty then, the log is told, and other hosts can use it without its maker from then on.

// maxDeclaring limits the empty files that wait for the log at the same time.
const maxDeclaring = 256

// freshFiles are the files that this process has just made. Safe for concurrent use.
type freshFiles struct {
	mu       sync.Mutex
	mayStage map[fusefs.ID]bool
	made     []fusefs.ID // since the last call of takeMade
}

// grant gives the right to stage a file. It comes before the file is in the log, where another host could find it and ask.
// The right ends by itself some time after made is called.
func (f *freshFiles) grant(id fusefs.ID) (made func()) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.mayStage[id] = true
	return func() {
		f.mu.Lock()
		defer f.mu.Unlock()
		f.made = append(f.made, id)
	}
}

func (f *freshFiles) has(id fusefs.ID) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.mayStage[id]
}

// take ends the right to stage a file, and reports whether there was one.
func (f *freshFiles) take(id fusefs.ID) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	defer delete(f.mayStage, id)
	return f.mayStage[id]
}

func (f *freshFiles) takeMade() (made []fusefs.ID) {
	f.mu.Lock()
	defer f.mu.Unlock()
	made, f.made = f.made, nil
	return made
}

// surrender ends the right to stage a file, and returns its content if it has used that right, or else nil.
func (fs *FS) surrender(id fusefs.ID) *content {
	fs.fresh.take(id)
	c := fs.opened(id)
	if c == nil {
		return nil
	}
	c.turn.Lock() // a write that has taken the right begins its stage before it releases this
	defer c.turn.Unlock()
	if c.staging.Load() == nil {
		return nil
	}
	return c
}

// Publish is for another host that is about to use a file. It returns when all that was written here is in the file's volume. Later
// writes wait for that. Errors: ErrNoMajority, ErrBusy.
func (fs *FS) Publish(ctx context.Context, id fusefs.ID) error {
	if c := fs.surrender(id); c != nil {
		return c.wait(ctx)
	}
	if HasFirstBytes(fs.o.Dir, id) {
		return errNotResumed
	}
	return nil
}

var errNotResumed = fmt.Errorf("the host that made the file has yet to go on with its first bytes: %w", scstore.ErrBusy)

// HasFirstBytes reports whether a folder of marks has bytes of a file that are in no volume yet. In doubt it has.
func HasFirstBytes(dir string, id fusefs.ID) bool {
	mark, err := os.Stat(markPath(dir, id))
	return !errors.Is(err, os.ErrNotExist) && (err != nil || mark.Size() > 0)
}

// declareEmpty tells the log that this host has no first bytes of a file that it made, unless it has.
func (fs *FS) declareEmpty(ctx context.Context, id fusefs.ID) error {
	if !fs.o.Volumes.MadeHere(id) || fs.surrender(id) != nil || fs.o.Catalog.IsPublished(id) || HasFirstBytes(fs.o.Dir, id) {
		return nil
	}
	return fs.o.Catalog.DeclareEmpty(ctx, id)
}

// expireFresh does that for each file that was made a while ago, until ctx ends. It begins with the files of earlier processes, and of
// the time when this host was alone.
func (fs *FS) expireFresh(ctx context.Context) {
	var due []fusefs.ID
	for swept := false; ; due = append(due, fs.fresh.takeMade()...) {
		select {
		case <-time.After(settleAfter):
		case <-ctx.Done():
			return
		}
		if fs.o.Catalog.Alone() {
			continue
		}
		if !swept && fs.o.Catalog.CatchUp(ctx) == nil {
			due, swept = append(due, fs.o.Catalog.Unpublished(fs.isOld)...), true
		}
		due = fs.declareAll(ctx, due)
	}
}

func (fs *FS) isOld(id fusefs.ID) bool { return fs.o.Volumes.MadeHere(id) && !fs.fresh.has(id) }

// declareAll returns the files that have to be tried again.
func (fs *FS) declareAll(ctx context.Context, ids []fusefs.ID) (left []fusefs.ID) {
	var mu sync.Mutex
	var all errgroup.Group
	all.SetLimit(maxDeclaring)
	for _, id := range ids {
		all.Go(func() error {
			if err := fs.declareEmpty(ctx, id); err != nil {
				mu.Lock()
				defer mu.Unlock()
				left = append(left, id)
			}
			return nil
		})
	}
	_ = all.Wait() // they return no error
	return left
}
