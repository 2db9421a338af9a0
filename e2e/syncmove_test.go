package e2e_test

import (
	"bytes"
	"context"
	"slices"
	"sync"
	"testing"
	"time"

	"scstore/e2e"
	"scstore/internal/api"
	"scstore/nbd"
)

// committer writes its own part of the volume "disk" and flushes, again and again. It follows the volume between the
// sites a and b, and repeats a request that was not answered.
type committer struct {
	urls   []string // the owner's first
	offset int64
	to     *nbd.Client
	last   []byte // that was acknowledged

	mu      sync.Mutex
	slowest [2]time.Duration // write and flush, since takeSlowest
}

// request runs a request until a host answers it, and records how long that took.
func (c *committer) request(ctx context.Context, kind int, do func() error) error {
	began := time.Now()
	for c.to == nil || do() != nil {
		if c.to != nil {
			_ = c.to.Close() // it has failed already
			slices.Reverse(c.urls)
		}
		var err error
		if c.to, err = nbd.Dial(ctx, c.urls[0], nbd.DialOptions{}); err != nil {
			return err
		}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.slowest[kind] = max(c.slowest[kind], time.Since(began))
	return nil
}

func (c *committer) run(ctx context.Context, size int, stop <-chan struct{}) error {
	for n := uint64(c.offset); ; n++ {
		p := random(size, n)
		if err := c.request(ctx, 0, func() error { return c.to.WriteAt(ctx, p, c.offset, 0) }); err != nil {
			return err
		}
		c.last = p
		if err := c.request(ctx, 1, func() error { return c.to.Flush(ctx) }); err != nil {
			return err
		}
		select {
		case <-stop:
			return c.to.Close()
		default:
		}
	}
}

func (c *committer) takeSlowest() (write, flush time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	write, flush = c.slowest[0], c.slowest[1]
	c.slowest = [2]time.Duration{}
	return write, flush
}

// syncMoves moves a volume of mode sync back and forth under some committers. Each move must succeed and leave the
// in-sync set as it was.
type syncMoves struct {
	clients, size, moves int
	rest                 time.Duration // after each move
}

// feltMove is what the clients have felt of a move and of the rest after it.
type feltMove struct{ write, flush, reported time.Duration }

func (m syncMoves) run(t *testing.T, s *e2e.Sites) (felt []feltMove) {
	t.Helper()
	at(t, s, "a", "volume", "create", "disk", "--size", "16M")
	at(t, s, "a", "placement", "set", "disk", "--replicas", "a,b", "--mode", "sync", "--degrade-after", "never")
	before := waitVolume(t, s, "a", "disk", inSyncAtTwoSites)
	stop := make(chan struct{})
	var running sync.WaitGroup
	end := sync.OnceFunc(func() {
		close(stop)
		running.Wait()
	})
	defer end()
	var clients []*committer
	for i := range m.clients {
		c := &committer{urls: []string{s.Host("a").URL("disk"), s.Host("b").URL("disk")}, offset: int64(i) * 4 * mib}
		clients = append(clients, c)
		running.Go(func() {
			if err := c.run(t.Context(), m.size, stop); err != nil {
				t.Error(err)
			}
		})
	}
	from, to := "a", "b"
	for range m.moves {
		report := move(t, s, from, "disk", to)
		stayedInSync(t, before, waitVolume(t, s, to, "disk", func(api.Where) bool { return true }))
		time.Sleep(m.rest)
		f := feltMove{reported: time.Duration(report.PauseMs * float64(time.Millisecond))}
		for _, c := range clients {
			write, flush := c.takeSlowest()
			f.write, f.flush = max(f.write, write), max(f.flush, flush)
		}
		felt = append(felt, f)
		from, to = to, from
	}
	end()
	owner := dial(t, s.Host(from).URL("disk"))
	for _, c := range clients {
		got := make([]byte, len(c.last))
		check(t, owner.ReadAt(t.Context(), got, c.offset))
		if !bytes.Equal(got, c.last) {
			t.Errorf("the last write at %d is lost", c.offset)
		}
	}
	return felt
}

func inSyncAtTwoSites(w api.Where) bool {
	return w.Protection != nil && len(w.Protection.InSync) == 2 && w.Protection.Lossless
}

// stayedInSync fails if a site of the in-sync set is not in it right after a move.
func stayedInSync(t *testing.T, before, after api.Where) {
	t.Helper()
	was, is := before.Protection, after.Protection
	if is == nil || !slices.Equal(is.InSync, was.InSync) || !is.Lossless {
		t.Errorf("a move has changed the in-sync set from %+v to %+v", was, is)
	}
}

// Epochs of 4 MiB are too large for a push, so the target has to fetch them during the hand-off.
//
//test:slow
func TestSync_MovesUnderLargeFlushes(t *testing.T) {
	t.Parallel()
	felt := syncMoves{clients: 2, size: 4 * mib, moves: 4}.run(t, startSites(t, 40*time.Millisecond, 0))
	t.Logf("%+v", felt)
}
