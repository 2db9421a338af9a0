package transfer

import (
	"context"
	"errors"
	"testing"

	"scstore"
)

func TestFlights_EachFetchIsMadeOnceUnlessItIsIdle(t *testing.T) {
	flights := Flights{Spawn: func(f func(context.Context)) bool {
		go f(context.Background())
		return true
	}}
	key, release, ended := Key{MiB: 3}, make(chan struct{}), errors.New("ended")
	fetch := func(context.Context) error {
		<-release
		return ended
	}
	idle := flights.Join(key, true, fetch)
	first := flights.Join(key, false, fetch)
	if idle == first {
		t.Error("a caller that waits has joined an idle fetch")
	}
	if again := flights.Join(key, false, func(context.Context) error { panic("a second fetch") }); again != first || flights.Find(key) != first || flights.Len() != 1 {
		t.Error("the fetch under way was not joined")
	}
	gone, cancel := context.WithCancel(t.Context())
	cancel()
	if err := first.Wait(gone); !errors.Is(err, context.Canceled) {
		t.Errorf("a caller that went away got %v", err)
	}
	close(release)
	for _, f := range []*Flight{idle, first} {
		if err := f.Wait(t.Context()); !errors.Is(err, ended) {
			t.Errorf("got %v, want the error of the fetch", err)
		}
	}
	if flights.Find(key) != nil || flights.Len() != 0 {
		t.Error("a fetch that has ended is still there")
	}
	flights.Spawn = func(func(context.Context)) bool { return false }
	if err := flights.Join(key, false, fetch).Wait(t.Context()); !errors.Is(err, scstore.ErrClosed) {
		t.Errorf("got %v, want ErrClosed", err)
	}
}
