package owner

import (
	"context"
	"errors"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/storage/replica/message"
	"scstore/internal/storage/replica/protocol"
	"scstore/propagate"
	"scstore/propagate/quicnet"
)

type pipe struct{ net.Conn }

func (p pipe) CloseWrite() error { return p.Close() }

// OpenStream returns a lane to a copy that confirms each message after a round trip.
func (s *surroundings) OpenStream(context.Context, meta.DiskID, quicnet.Class, quicnet.Kind) (propagate.Stream, error) {
	here, there := net.Pipe()
	s.lanes.Add(1)
	s.host.Spawn(func(context.Context) {
		defer func() { _ = there.Close() }()
		for frames := message.NewFrames(there); ; {
			frame, err := frames.Next()
			if err != nil || s.breaks.Swap(false) {
				return
			}
			m, err := message.ParseAppend(frame)
			if err != nil {
				return
			}
			answer := message.Appended{Boot: 1, Taken: m.From, Has: at(1), Sync: m.Sync}
			for _, change := range m.Changes {
				answer.Taken += change.Bytes()
			}
			time.Sleep(roundTrip)
			if _, err := there.Write(answer.AppendTo(nil)); err != nil {
				return
			}
		}
	})
	return pipe{here}, nil
}

// streaming returns surroundings in which the copy follows the stream, and takes no pushes.
func streaming(t *testing.T) *surroundings {
	s := surround(t)
	s.streams = true
	s.noSlot.Store(true)
	s.review()
	s.Step(protocol.ChangesFollow{Fence: 1, After: at(1)})
	s.review()
	time.Sleep(time.Second)
	return s
}

// writeAndFlush returns how long that has taken. The sync at the owner takes half a round trip.
func (s *surroundings) writeAndFlush(ctx context.Context, syncErr error) (time.Duration, error) {
	change := protocol.Change{Extent: scstore.Extent{Count: 1}, Data: make([]byte, scstore.BlockSize)}
	s.Step(protocol.Changed{Fence: 1, Change: change, SizeBytes: scstore.BlockSize})
	began := time.Now()
	err := s.Flush(ctx, func() error {
		time.Sleep(roundTrip / 2)
		return syncErr
	})
	return time.Since(began), err
}

func TestLane_AFlushTakesTheRoundTripDuringWhichTheOwnerSyncs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := streaming(t)
		if took, err := s.writeAndFlush(t.Context(), nil); err != nil || took != roundTrip {
			t.Errorf("the flush has ended after %v with %v", took, err)
		}
		if _, err := s.writeAndFlush(t.Context(), scstore.ErrPoisoned); !errors.Is(err, scstore.ErrPoisoned) {
			t.Errorf("a flush that the owner could not sync has ended with %v", err)
		}
	})
}

func TestLane_IsOpenedAgainAfterAPauseOrAFailure(t *testing.T) {
	for name, meanwhile := range map[string]func(*surroundings){
		"a pause":   func(*surroundings) { time.Sleep(2 * laneTimeout) },
		"a failure": func(s *surroundings) { s.breaks.Store(true) },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := streaming(t)
				before := s.lanes.Load()
				meanwhile(s)
				if _, err := s.writeAndFlush(t.Context(), nil); err != nil || s.lanes.Load() != before+1 {
					t.Errorf("the flush has ended with %v, after %d new lanes", err, s.lanes.Load()-before)
				}
			})
		})
	}
}
