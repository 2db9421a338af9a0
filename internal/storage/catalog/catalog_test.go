package catalog_test

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"scstore"
	"scstore/consensus"
	"scstore/consensus/meta"
	"scstore/internal/base/receipt"
	"scstore/internal/storage/catalog"
)

// oneHost is the log of a host that is alone: it decides at once.
type oneHost struct {
	mu      sync.Mutex
	state   *meta.State
	entries atomic.Int64 // of ProposeAll
}

func (l *oneHost) View(_ scstore.GroupID, f func(*meta.State)) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	f(l.state)
	return nil
}

func (l *oneHost) Read(_ context.Context, g scstore.GroupID, f func(*meta.State)) error {
	return l.View(g, f)
}

func (l *oneHost) Propose(_ context.Context, _ scstore.GroupID, op meta.Op) (meta.Result, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	r := l.state.Apply(meta.Command{Op: op})
	return r, r.Err()
}

func (l *oneHost) ProposeSoon(ctx context.Context, g scstore.GroupID, op meta.Op) (meta.Result, error) {
	return l.Propose(ctx, g, op)
}

func (l *oneHost) Redeem(context.Context, receipt.Receipt) (receipt.Outcome, error) {
	return receipt.Unknown, scstore.ErrIndeterminate // it has no sessions
}

func (l *oneHost) Raise(ctx context.Context, g scstore.GroupID, level meta.Level) (bool, error) {
	_, err := l.Propose(ctx, g, meta.SetLevel{Level: level})
	return err == nil, err
}

func (l *oneHost) ProposeAll(ctx context.Context, g scstore.GroupID, ops []meta.Op) (results []meta.Result, err error) {
	l.entries.Add(1)
	for _, op := range ops {
		r, _ := l.Propose(ctx, g, op) // refusals are results
		results = append(results, r)
	}
	return results, nil
}

func (l *oneHost) Watch(scstore.GroupID) (*consensus.Watcher, error) { return nil, scstore.ErrClosed }

func newCatalog() *catalog.Catalog {
	return catalog.New(&oneHost{state: meta.NewGroup(meta.GroupNamespace)}, slog.New(slog.DiscardHandler))
}

func makeFile(t *testing.T, c *catalog.Catalog, name string) scstore.Inode {
	t.Helper()
	inode, err := c.Make(t.Context(), scstore.RootFolder, name, scstore.Inode{Type: scstore.FileRegular, Mode: 0o644})
	if err != nil {
		t.Fatal(err)
	}
	return inode
}

func TestMakeFolders_MakesWhatIsMissing(t *testing.T) {
	c := newCatalog()
	for range 2 {
		folder, name, err := c.MakeFolders(t.Context(), "a/b/c", scstore.Inode{UID: 7})
		if err != nil || name != "c" {
			t.Fatalf("got %q, %v", name, err)
		}
		if inode, err := c.Resolve("a/b"); err != nil || inode.ID != folder || inode.UID != 7 {
			t.Errorf("the folder is %+v, %v", inode, err)
		}
	}
	makeFile(t, c, "f")
	if _, _, err := c.MakeFolders(t.Context(), "f/x", scstore.Inode{}); !errors.Is(err, syscall.ENOTDIR) {
		t.Errorf("a file in the place of a folder: %v, want ENOTDIR", err)
	}
}

// TestOpen_AFileOutlivesItsName: it exists until its last use ends, and a moment longer.
func TestOpen_AFileOutlivesItsName(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCatalog()
		ctx, stop := context.WithCancel(t.Context())
		defer stop()
		go c.Serve(ctx)
		inode := makeFile(t, c, "f")
		var uses []func()
		for range 2 {
			closed, err := c.Open(inode.ID)
			if err != nil {
				t.Fatal(err)
			}
			uses = append(uses, closed)
		}
		if err := c.Unlink(t.Context(), scstore.RootFolder, "f", false); err != nil {
			t.Fatal(err)
		}
		for i, want := range []error{nil, nil, scstore.ErrNotFound} {
			time.Sleep(time.Minute)
			synctest.Wait()
			if _, err := c.Inode(inode.ID); !errors.Is(err, want) {
				t.Errorf("after %d of 2 uses: %v, want %v", i, err, want)
			}
			if i < len(uses) {
				uses[i]()
				uses[i]() // has no effect
			}
		}
	})
}
