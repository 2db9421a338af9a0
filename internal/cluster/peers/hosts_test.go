package peers_test

import (
	"context"
	"fmt"
	"math"
	"testing"
	"time"

	"scstore/consensus/meta"
	"scstore/internal/base/retry"
	"scstore/internal/cluster/peers"
	"scstore/internal/host"
)

// TestSeeToo_EndsAtTheLimitOfTheCommand: this host does not get the changes of the other one.
func TestSeeToo_EndsAtTheLimitOfTheCommand(t *testing.T) {
	h, err := host.Open(t.Context(), host.Options{Dir: t.TempDir()})
	if err != nil {
		t.Fatal(err)
	}
	defer func() {
		if err := h.Close(); err != nil {
			t.Error(err)
		}
	}()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	peers.SeeToo(h.Hosts, retry.Begin(ctx, time.Millisecond, nil), meta.GroupNamespace, fmt.Sprintf("%d:%d", meta.GroupNamespace, uint64(math.MaxUint64)))
	if ctx.Err() != nil {
		t.Error("a command waits for ever")
	}
}
