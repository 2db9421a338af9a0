package archive

import (
	"context"
	"errors"
	"testing"
	"time"

	"scstore"
	"scstore/internal/backup/target"
)

// reordering loses the second of two uploads of one name, as often as it is told to.
type reordering struct {
	target.Store
	seen   map[string]bool
	losses int
}

func (r *reordering) Put(ctx context.Context, name string, content []byte, lockedUntil time.Time) error {
	if r.seen[name] && r.losses > 0 {
		r.losses--
		return nil
	}
	r.seen[name] = true
	return r.Store.Put(ctx, name, content, lockedUntil)
}

func TestProbe_TellsUploadsInAnotherOrderFromACache(t *testing.T) {
	t.Parallel()
	for losses, want := range []error{nil, nil, scstore.ErrInvalid} {
		store := &reordering{newFolder(t), map[string]bool{}, losses}
		if _, err := Open(store, Key{9}, Options{}).Probe(t.Context()); !errors.Is(err, want) {
			t.Errorf("with %d lost uploads: %v, want %v", losses, err, want)
		}
	}
}
