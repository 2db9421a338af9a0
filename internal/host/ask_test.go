package host

import (
	"context"
	"sync/atomic"
	"testing"

	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/cluster"
	"scstore/internal/cluster/peers"
	"scstore/internal/storage/volumes"
	"scstore/internal/testkit"
)

// readCounter counts linearizable reads.
type readCounter struct {
	*cluster.Cluster
	reads atomic.Int64
}

func (c *readCounter) Read(ctx context.Context, g meta.GroupID, f func(*meta.State)) error {
	c.reads.Add(1)
	return c.Cluster.Read(ctx, g, f)
}

// Only the owner waits for the latest decisions: of the names, and of the volume's group.
func TestMove_StartedElsewhereAddsNoLinearizableRead(t *testing.T) {
	t.Parallel()
	a, ctx := serveHost(t, Options{Site: "ams", Name: "a"}), t.Context()
	token, err := a.NewToken(ctx, api.NewToken{Site: "fra"})
	if err != nil {
		t.Fatal(err)
	}
	b := serveHost(t, Options{Name: "b", Join: token.Text})
	if _, err := a.CreateVolume(ctx, api.CreateVolume{Name: "v", SizeBytes: 1 << 20}); err != nil {
		t.Fatal(err)
	}
	testkit.Eventually(t, "b is active", func() bool {
		var known meta.Host
		err := a.cluster.View(meta.GroupNamespace, func(s *meta.State) { known, _ = s.Host(b.disk()) })
		return err == nil && known.State == meta.HostActive
	})
	log, o := &readCounter{Cluster: a.cluster}, a.Mover.Options
	o.Log, o.Hosts = log, peers.NewHosts(log, a.log)
	for _, move := range []struct {
		to    string
		reads int64
	}{{"fra", 2}, {"ams", 0}} {
		a.mustGet(t, "v")
		_, err := volumes.New(o).Move(ctx, "v", api.Move{To: move.to}, nil)
		if got := log.reads.Swap(0); err != nil || got != move.reads {
			t.Errorf("to %s: %d reads at host a, %v; want %d", move.to, got, err, move.reads)
		}
	}
}
