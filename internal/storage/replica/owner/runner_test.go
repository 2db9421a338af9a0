package owner

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/storage/replica/core"
	"scstore/internal/storage/replica/message"
	"scstore/internal/storage/replica/protocol"
	"scstore/propagate/quicnet"
)

const roundTrip = 20 * time.Millisecond

func at(e scstore.Epoch) scstore.Position { return scstore.Position{Fence: 1, Epoch: e} }

// surroundings are a volume whose every seal makes an epoch that the log commits at once, and a copy that answers after a round trip.
type surroundings struct {
	*Runner
	close func()

	sealing sync.Mutex // It is held while the disk is busy.
	head    scstore.Epoch
	stored  atomic.Uint64 // The copy has this epoch.
	silent  atomic.Bool   // The copy does not answer.
	noSlot  atomic.Bool   // Too many pushes are in flight.

	streams bool         // The copy is a member that follows the stream.
	lanes   atomic.Int64 // So many lanes were opened.
	breaks  atomic.Bool  // The lane breaks at its next message.
}

func surround(t *testing.T) *surroundings {
	ctx, cancel := context.WithCancel(t.Context())
	var tasks sync.WaitGroup
	s, began := &surroundings{head: 1, close: cancel}, time.Now()
	t.Cleanup(tasks.Wait)
	now := func() time.Duration { return time.Since(began) }
	spawn := func(f func(context.Context)) bool {
		tasks.Go(func() { f(ctx) })
		return true
	}
	s.Runner = New(&Host{
		Peers: protocol.Peers{
			RoundTrip: func(meta.DiskID) time.Duration { return roundTrip },
			Hears:     func(meta.DiskID) bool { return true },
		},
		Sender: Sender{Net: s, Sent: func(int) {}}, Logger: slog.New(slog.DiscardHandler), Now: now, LeaseClock: now, Closed: ctx.Done(),
		Spawn: spawn, SpawnPush: func(f func(context.Context)) bool { return !s.noSlot.Load() && spawn(f) },
		Propose: func(protocol.Propose) bool { return true },
	}, scstore.VolumeID{1}, s)
	s.PushFrom(s)
	return s
}

// state returns the owner's state. sealing is held.
func (s *surroundings) state() protocol.OwnerState {
	v := &core.View{
		Disk: "a", Site: "a", Live: true,
		Record: meta.Record{Head: at(s.head)}, Tenure: meta.Tenure{Holder: "a", Fence: 1},
		Placement: meta.Placement{Mode: meta.ModeSync, Sites: []meta.SiteID{"b"}}, InSync: []meta.SiteID{"b"},
		Replicas: []meta.Replica{{Disk: "b", Site: "b", Complete: at(1), Synced: s.streams}}, Streams: s.streams,
	}
	for e := range s.head {
		v.History = append(v.History, meta.Point{Position: at(e + 1)})
	}
	here := core.Here{Facts: &core.Facts{Fence: 1, Head: at(s.head), Waits: true}, Role: core.Owner}
	return protocol.OwnerState{View: v, Here: here, Serving: true, HasDevice: true, SizeBytes: scstore.BlockSize}
}

func (s *surroundings) review() {
	s.sealing.Lock()
	defer s.sealing.Unlock()
	s.Step(protocol.Reviewed{OwnerState: s.state()})
}

func (s *surroundings) Seal(_ context.Context, a protocol.Seal) {
	s.sealing.Lock()
	defer s.sealing.Unlock()
	s.head++
	s.Step(protocol.Sealed{Seal: a, Fence: 1, At: at(s.head), OwnerState: s.state()})
}

func (s *surroundings) HoldSeals(ctx context.Context) { <-ctx.Done() }

func (s *surroundings) ScheduleReview() { s.host.Spawn(func(context.Context) { s.review() }) }

func (s *surroundings) Pack(context.Context, scstore.Position, scstore.Position) ([]message.Run, error) {
	return nil, nil
}

func (s *surroundings) Marked(scstore.Position) bool { return true }

func (s *surroundings) Version(meta.DiskID) uint16 { return quicnet.WireMoves }

func (s *surroundings) Request(ctx context.Context, _ meta.DiskID, _ quicnet.Class, _ quicnet.Kind, request []byte) ([]byte, error) {
	push, err := message.ParsePush(request)
	if err != nil {
		return nil, err
	}
	if s.silent.Load() {
		<-ctx.Done()
		return nil, scstore.ErrUnreachable
	}
	time.Sleep(roundTrip)
	s.stored.Store(max(s.stored.Load(), uint64(push.To.Epoch)))
	return message.Pushed{Has: push.To}.AppendTo(nil), nil
}

func (s *surroundings) flushInBackground(ctx context.Context) <-chan error {
	done := make(chan error, 1)
	go func() { done <- s.Commit(ctx) }()
	synctest.Wait()
	return done
}

func TestFlush_EndsWithTheCopysAnswerAlthoughTheDiskIsBusy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, began := surround(t), time.Now()
		done := s.flushInBackground(t.Context())
		s.sealing.Lock()
		defer s.sealing.Unlock()
		if err := <-done; err != nil || s.stored.Load() != 2 || time.Since(began) != roundTrip {
			t.Errorf("the flush has ended after %v with %v, and the copy has epoch %d", time.Since(began), err, s.stored.Load())
		}
	})
}

func TestFlush_IsPushedWithALaterReviewIfTooManyPushesAreInFlight(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := surround(t)
		s.noSlot.Store(true)
		done := s.flushInBackground(t.Context())
		time.Sleep(time.Second)
		if _, pushing := s.Copies(); len(done)+len(pushing) > 0 {
			t.Fatalf("without a push, %d flushes are answered, and %v are kept for pushes", len(done), pushing)
		}
		s.noSlot.Store(false)
		s.review()
		if err := <-done; err != nil || s.stored.Load() != 2 {
			t.Errorf("the flush has ended with %v, and the copy has epoch %d", err, s.stored.Load())
		}
	})
}

func TestFlush_EndsWithItsCallerItsTenureOrItsHost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := surround(t)
		s.silent.Store(true)
		ctx, giveUp := context.WithCancel(t.Context())
		abandoned, fenced := s.flushInBackground(ctx), s.flushInBackground(t.Context())
		giveUp()
		if err := <-abandoned; !errors.Is(err, context.Canceled) || len(fenced) > 0 || len(s.waiting) != 1 {
			t.Errorf("the abandoned flush has ended with %v, and %d flushes wait", err, len(s.waiting))
		}
		s.Step(protocol.TenureEnded{})
		if err := <-fenced; !errors.Is(err, scstore.ErrFenced) {
			t.Errorf("after the tenure, the flush has ended with %v", err)
		}
		closed := s.flushInBackground(t.Context())
		s.close()
		if err := <-closed; !errors.Is(err, scstore.ErrClosed) {
			t.Errorf("after the host, the flush has ended with %v", err)
		}
	})
}

func TestLease_HoldsOnlyFromARenewalToItsEnd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := surround(t)
		for _, c := range []struct {
			story string
			obey  protocol.Obey
			after time.Duration
			holds bool
		}{
			{"after a start, before any renewal", protocol.Obey{Leased: true}, 0, false},
			{"after a renewal", protocol.Obey{Leased: true, Until: 2 * time.Second}, time.Second, true},
			{"after a review without one", protocol.Obey{Leased: true}, 0, true},
			{"at its end", protocol.Obey{Leased: true}, time.Second, false},
			{"without automatic failover", protocol.Obey{}, time.Hour, true},
		} {
			s.Obey(c.obey)
			time.Sleep(c.after)
			if got := s.LeaseHolds(); got != c.holds {
				t.Errorf("%s: the lease holds: %v, want %v", c.story, got, c.holds)
			}
		}
	})
}
