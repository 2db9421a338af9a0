package logclient

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/base/retry"
)

// fakeLog is a group's log as a client sees it.
type fakeLog struct {
	state *meta.State
	lose  int // answers that are lost, the commands being applied
	drop  int // later commands that are lost unnoticed
	seen  []meta.CommandID
}

func (l *fakeLog) propose(_ context.Context, _ scstore.GroupID, c meta.Command) (meta.Result, error) {
	l.seen = append(l.seen, c.ID)
	switch {
	case l.lose > 0:
		l.lose--
		l.state.Apply(c)
		return meta.Result{}, scstore.ErrIndeterminate
	case l.drop > 0:
		l.drop--
		return meta.Result{}, scstore.ErrNoMajority
	}
	r := l.state.Apply(c)
	return r, r.Err()
}

// sameLeader never elects another leader. Its other methods are not called, because the tests send through a fakeLog.
type sameLeader struct{ Raft }

func (sameLeader) UntilNewLeader(ctx context.Context, _ meta.GroupID) (context.Context, context.CancelFunc) {
	return context.WithCancel(ctx)
}

func newFake() (*Client, *session, *fakeLog) {
	c := New(context.Background(), "", sameLeader{}, nil)
	l := &fakeLog{state: meta.NewGroup(2)}
	s := c.sessions[2].main
	s.replace(meta.ClientID{}, meta.ClientID{1})
	l.state.Apply(meta.Command{ID: meta.CommandID{Client: meta.ClientID{1}}, Op: meta.OpenSession{}})
	return c, s, l
}

func TestPropose_OnceWhateverIsLost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, _, l := newFake()
		if _, err := c.propose(t.Context(), 2, createVolume(1), l.propose); err != nil {
			t.Fatal(err)
		}
		l.lose, l.drop = 2, 2
		r, err := c.propose(t.Context(), 2, meta.OpenFence{ID: volumeID(1), Holder: "d"}, l.propose)
		if err != nil || r.Fence != 1 {
			t.Errorf("fence %d, %v: applied more than once, or not", r.Fence, err)
		}
		if len(l.seen) != 6 || l.seen[1] != l.seen[5] || l.seen[0] == l.seen[1] {
			t.Errorf("ids %v", l.seen)
		}
		// What never left is not tried again; what may have is not called refused.
		l.seen, l.drop = nil, 1
		_, err = c.propose(t.Context(), 2, meta.OpenFence{ID: volumeID(1), Holder: "d"}, l.propose)
		if !errors.Is(err, scstore.ErrNoMajority) || len(l.seen) != 1 {
			t.Errorf("dropped: %v after %d tries", err, len(l.seen))
		}
		l.seen, l.lose, l.drop = nil, 1, 1000
		_, err = c.propose(within(t, time.Second), 2, meta.OpenFence{ID: volumeID(1), Holder: "d"}, l.propose)
		if !errors.Is(err, scstore.ErrIndeterminate) || len(l.seen) < 5 {
			t.Errorf("lost: %v after %d tries", err, len(l.seen))
		}
		// A command that may be applied twice is proposed once, without a session.
		l.seen, l.lose, l.drop = nil, 1, 0
		_, err = c.propose(t.Context(), 2, meta.Resize{ID: volumeID(1), SizeBytes: 16 * scstore.BlockSize}, l.propose)
		if !errors.Is(err, scstore.ErrIndeterminate) || len(l.seen) != 1 || !l.seen[0].IsZero() {
			t.Errorf("repeatable: %v, ids %v", err, l.seen)
		}
	})
}

func TestPropose_SessionThatExpired(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, s, l := newFake()
		s.replace(meta.ClientID{1}, meta.ClientID{2}) // one that the state does not know
		if _, err := c.propose(t.Context(), 2, createVolume(1), l.propose); err != nil {
			t.Errorf("its first command: %v", err)
		}
		if len(l.seen) != 3 || l.seen[1].Seq != 0 || l.seen[2].Client != l.seen[1].Client {
			t.Errorf("ids %v", l.seen)
		}
		// A command that may be applied already is not proposed under another id.
		l.seen, l.lose = nil, 1
		evict := func(ctx context.Context, g scstore.GroupID, command meta.Command) (meta.Result, error) {
			r, err := l.propose(ctx, g, command)
			if l.lose == 0 {
				l.state = meta.NewGroup(2)
			}
			return r, err
		}
		_, err := c.propose(t.Context(), 2, createVolume(2), evict)
		if !errors.Is(err, scstore.ErrIndeterminate) || len(l.seen) != 2 {
			t.Errorf("lost, and the session with it: %v, ids %v", err, l.seen)
		}
		if _, err := c.propose(t.Context(), 2, createVolume(3), l.propose); err != nil {
			t.Errorf("the next command: %v", err)
		}
	})
}

func TestSession_KeepsNoMoreInFlightThanIsRemembered(t *testing.T) {
	s := newSession("")
	if _, wait, ok := s.take(); ok || wait != nil {
		t.Error("an id without a session")
	}
	s.replace(meta.ClientID{}, meta.ClientID{1})
	first, _, _ := s.take()
	for n := 1; n < meta.MaxSessionResults; n++ {
		id, _, ok := s.take()
		if !ok || id.Seq != uint64(n+1) {
			t.Fatalf("command %d: %v, %v", n, id, ok)
		}
		s.done(id)
	}
	_, wait, ok := s.take()
	if ok {
		t.Fatal("the first result may be forgotten, and a retry applied again")
	}
	s.done(first)
	<-wait
	if _, _, ok := s.take(); !ok {
		t.Error("nothing is in flight, and one must wait")
	}
	s.replace(meta.ClientID{2}, meta.ClientID{}) // another's
	if _, _, ok := s.take(); !ok {
		t.Error("the session is gone")
	}
	s.replace(meta.ClientID{1}, meta.ClientID{})
	s.done(first)
	if _, wait, ok := s.take(); ok || wait != nil {
		t.Error("an id of a session that expired")
	}
}

// TestShared_ManyAreInFlight: new files are not limited to one session, and leave that of the users free.
func TestShared_ManyAreInFlight(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const most = sharedSessions * meta.MaxSessionResults
		c, _, l := newFake()
		var flying atomic.Int64
		var mu sync.Mutex
		answer := make(chan struct{})
		slow := func(ctx context.Context, g scstore.GroupID, command meta.Command) (meta.Result, error) {
			if command.ID.Seq > 0 {
				flying.Add(1)
				<-answer
			}
			mu.Lock()
			defer mu.Unlock()
			return l.propose(ctx, g, command)
		}
		var files sync.WaitGroup
		for n := range most + 100 {
			files.Go(func() {
				op := meta.CreateVolume{ID: scstore.VolumeID{0: 0xc1, 14: byte(n >> 8), 15: byte(n)}, SizeBytes: scstore.BlockSize}
				if _, err := c.propose(retry.Share(t.Context()), 2, op, slow); err != nil {
					t.Errorf("volume %d: %v", n, err)
				}
			})
		}
		synctest.Wait()
		if n := flying.Load(); n != most {
			t.Errorf("%d commands are in flight, want %d", n, most)
		}
		if _, err := c.propose(within(t, time.Second), 2, createVolume(1), l.propose); err != nil {
			t.Errorf("a user's command: %v", err)
		}
		close(answer)
		files.Wait()
	})
}

// leaderless has no leader, and counts the reads. Its other methods are not called.
type leaderless struct {
	Raft
	reads int
}

func (l *leaderless) Read(context.Context, meta.GroupID, func(*meta.State)) error {
	l.reads++
	return scstore.ErrNoMajority
}

func TestRead_WaitsOnlyWithinACommand(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		command := func() context.Context { return retry.Begin(t.Context(), time.Minute, nil) }
		for what, row := range map[string]struct {
			ctx         context.Context
			lost, waits bool
		}{
			"no command":                {t.Context(), false, false},
			"a command":                 {command(), true, true},
			"a look during an election": {retry.Look(command()), false, true},
			"a look without a majority": {retry.Look(command()), true, false},
		} {
			raft := &leaderless{}
			err := New(t.Context(), "", raft, func(meta.GroupID) bool { return row.lost }).Read(row.ctx, 2, nil)
			if !errors.Is(err, scstore.ErrNoMajority) || (raft.reads > 1) != row.waits {
				t.Errorf("%s: %v after %d reads", what, err, raft.reads)
			}
		}
	})
}

func volumeID(n int) scstore.VolumeID { return scstore.VolumeID{0: 0xc0, 15: byte(n)} }

func createVolume(n int) meta.Op {
	return meta.CreateVolume{ID: volumeID(n), SizeBytes: 8 * scstore.BlockSize}
}

func within(t *testing.T, d time.Duration) context.Context {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), d)
	t.Cleanup(cancel)
	return ctx
}
