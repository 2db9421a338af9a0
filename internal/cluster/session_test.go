package cluster

import (
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/base/retry"
)

// TestShared_WhileTheLeaderChanges: a leader that resigns drops what others send to it, without notice. The steps that
// give a new file its volume are applied all the same, and once.
func TestShared_WhileTheLeaderChanges(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		a, b, c := w.three()
		time.Sleep(30 * time.Second) // until the preferred leaders lead
		g := VolumeGroupIDs()[0]
		var over atomic.Bool
		var files sync.WaitGroup
		files.Go(func() {
			defer over.Store(true)
			for i := range 6 {
				_ = a.c.Lead(within(t, time.Minute), g, []*host{b, a}[i%2].id()) // or not yet
				time.Sleep(200 * time.Millisecond)
			}
		})
		for n := 0; !over.Load(); n++ {
			files.Go(func() {
				ctx := retry.Share(retry.Begin(t.Context(), time.Minute, nil))
				id := scstore.VolumeID{0: 0xc0, 14: byte(n >> 8), 15: byte(n)}
				if _, err := c.c.Propose(ctx, g, meta.CreateVolume{ID: id, SizeBytes: scstore.BlockSize}); err != nil {
					t.Errorf("volume %d: %v", n, err)
				} else if r, err := c.c.Propose(ctx, g, meta.OpenFence{ID: id, Holder: c.c.disk}); err != nil || r.Fence != 1 {
					t.Errorf("volume %d: fence %d, %v", n, r.Fence, err)
				}
			})
			time.Sleep(20 * time.Millisecond)
		}
		files.Wait()
	})
}

// TestShared_IsSentAgainToTheNewLeader: commands and reads that meet a lost leader end right after the election, and
// not when a timer expires. The time is virtual.
func TestShared_IsSentAgainToTheNewLeader(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		a, b, c := w.three()
		time.Sleep(30 * time.Second) // until the preferred leaders lead
		g := VolumeGroupIDs()[0]
		old, err := a.c.raft.Leader(g)
		if err != nil {
			t.Fatal(err)
		}
		hosts := []*host{a, b, c}
		lost := slices.IndexFunc(hosts, func(h *host) bool { return h.disk() == old.Disk })
		here := hosts[(lost+1)%len(hosts)].c
		w.wan.setCut(true, hosts[lost])
		var calls sync.WaitGroup
		n := 0
		w.eventually("there is a new leader", func() bool {
			n++
			ctx, op := retry.Share(retry.Begin(t.Context(), time.Minute, nil)), createVolume(n)
			calls.Go(func() {
				_, err := here.Propose(ctx, g, op)
				wantErr(t, "propose", err, nil)
			})
			calls.Go(func() { wantErr(t, "read", here.Read(ctx, g, func(*meta.State) {}), nil) })
			now, _ := here.raft.Leader(g)
			return now.Known() && now.Disk != old.Disk
		})
		elected := time.Now()
		calls.Wait()
		if late := time.Since(elected); late > time.Second {
			t.Errorf("the last call ended %v after the election", late)
		}
	})
}
