package transfer

import (
	"context"
	"slices"
	"testing"
	"time"

	"scstore"
)

// stepped is a Fetcher whose jobs run when the test says so.
type stepped struct {
	*Fetcher
	now     time.Duration
	started []func(context.Context)
	ran     []byte
}

func newStepped() *stepped {
	s := &stepped{}
	s.Fetcher = NewFetcher(Options{Now: func() time.Duration { return s.now }, Ended: func() {}, Spawn: func(f func(context.Context)) bool {
		s.started = append(s.started, f)
		return true
	}})
	return s
}

func (s *stepped) submit(volume byte, kind Kind, priority int) {
	s.now += time.Millisecond
	s.Submit(Job{Volume: scstore.VolumeID{volume}, Kind: kind, Priority: priority, Run: func(context.Context) { s.ran = append(s.ran, volume) }})
}

func TestQueue_RunsByPriorityAndLetsNoJobWaitForEver(t *testing.T) {
	s := newStepped()
	s.submit('a', KindBackfill, 0)
	s.submit('b', KindBackfill, 0)
	s.submit('a', KindBackfill, 4) // it is running
	s.submit('o', KindBackfill, 0)
	s.now += time.Minute
	s.submit('l', KindBackfill, 0)
	s.submit('r', KindBackfill, 0)
	s.submit('h', KindBackfill, 3)
	s.submit('r', KindBackfill, 4) // its priority has risen
	s.submit('j', KindJump, 0)
	if len(s.started) != MaxBackfills+1 || !s.Waits(scstore.VolumeID{'l'}) || s.Waits(scstore.VolumeID{'j'}) {
		t.Fatalf("%d jobs have started, want %d backfills and the jump", len(s.started), MaxBackfills)
	}
	for i := 0; i < len(s.started); i++ {
		s.started[i](t.Context())
	}
	if want := []byte("abjorhl"); !slices.Equal(s.ran, want) {
		t.Errorf("the jobs ran in the order %s, want %s", s.ran, want)
	}
}

func TestQueue_RebuildsTheVolumesMostAtRiskFirst(t *testing.T) {
	s := newStepped()
	for _, volume := range []byte("1234") {
		s.submit(volume, KindRebuild, 0)
	}
	s.submit('s', KindRebuild, 0)
	s.now += time.Hour
	s.submit('r', KindRebuild, 1)
	s.submit('j', KindJump, 0)
	if running, waiting := s.Jobs(KindRebuild); len(running) != MaxRebuilds || waiting != 2 {
		t.Fatalf("%d rebuilds run and %d wait", len(running), waiting)
	}
	for i := 0; i < len(s.started); i++ {
		s.started[i](t.Context())
	}
	if want := []byte("1234jrs"); !slices.Equal(s.ran, want) {
		t.Errorf("the jobs ran in the order %s, want %s", s.ran, want)
	}
}
