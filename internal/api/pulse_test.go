package api_test

import (
	"context"
	"errors"
	"net"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"scstore"
	"scstore/internal/api"
	"scstore/internal/base/retry"
)

// leaderless is a service in which nothing is ever decided.
type leaderless struct{ *memory }

func wait(ctx context.Context) error {
	return retry.Do(ctx, retry.Leader(3), retry.Passing, func(context.Context) error { return scstore.ErrNoMajority })
}

func (leaderless) CreateVolume(ctx context.Context, _ api.CreateVolume) (api.Volume, error) {
	return api.Volume{Kind: api.KindVolume}, wait(ctx)
}

func (leaderless) Rollback(ctx context.Context, _ string, _ api.RemoveOptions, progress func(done, total int64)) (api.Rollback, error) {
	progress(1, 2) // the answer has begun
	return api.Rollback{}, wait(ctx)
}

func (leaderless) BeginImport(ctx context.Context, _, _ string, _ int64) (api.Import, error) {
	return nil, wait(ctx)
}

// The client reports what a command waits for after two seconds, for every type of
// response, and ends it at its limit.
func TestClient_HearsWhatACommandWaitsFor(t *testing.T) {
	c, _ := serveService(t, leaderless{newMemory()})
	for what, command := range map[string]func(*api.Client) error{
		"an answer": func(c *api.Client) error {
			_, err := c.CreateVolume(t.Context(), api.CreateVolume{Name: "v"})
			return err
		},
		"lines": func(c *api.Client) error {
			_, err := c.Rollback(t.Context(), "v@s", api.RemoveOptions{}, nil)
			return err
		},
		"an upload": func(c *api.Client) error {
			_, err := c.ImportImage(t.Context(), "i", 4096, func(ctx context.Context, _ *api.StreamWriter) error {
				<-ctx.Done() // an idle source
				return context.Cause(ctx)
			})
			return err
		},
	} {
		t.Run(what, func(t *testing.T) {
			t.Parallel()
			var mu sync.Mutex
			var words []string
			own := api.NewClient(c.Addr())
			defer own.Close()
			own.Limit = 3 * time.Second
			own.Waiting = func(what string) {
				mu.Lock()
				defer mu.Unlock()
				words = append(words, what)
			}
			err := command(own)
			if !errors.Is(err, scstore.ErrNoMajority) || !strings.Contains(err.Error(), "waited 3s for a leader of group 3") {
				t.Errorf("got %v", err)
			}
			mu.Lock()
			defer mu.Unlock()
			if len(words) == 0 || words[len(words)-1] != "a leader of group 3 to answer" {
				t.Errorf("heard %q", words)
			}
		})
	}
}

// A host that accepts a connection and sends nothing counts as not responding.
func TestClient_LeavesAHostThatGivesNoSignOfLife(t *testing.T) {
	socket := filepath.Join(t.TempDir(), "s")
	l, err := net.Listen("unix", socket)
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	c := api.NewClient(api.Addr{Network: "unix", Address: socket})
	defer c.Close()
	c.Limit = 300 * time.Millisecond
	_, err = c.Status(t.Context())
	if !errors.Is(err, scstore.ErrUnreachable) || !strings.Contains(err.Error(), "waited 300ms for host at unix:") {
		t.Errorf("got %v", err)
	}
}
