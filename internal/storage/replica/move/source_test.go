package move

import (
	"context"
	"errors"
	"testing"

	"scstore"
)

// A failure cancels the calls in flight, and their errors come later.
func TestSource_ReportsWhatFailedFirst(t *testing.T) {
	s := &Source{}
	s.early, s.stop = context.WithCancelCause(t.Context())
	s.blame(scstore.ErrUnreachable)
	if got := s.reason(); !errors.Is(got, scstore.ErrUnreachable) {
		t.Errorf("before a failure: got %v, want the last error", got)
	}
	s.fail(scstore.ErrExists)
	s.blame(context.Canceled)
	s.fail(scstore.ErrClosed)
	if got := s.reason(); !errors.Is(got, scstore.ErrExists) {
		t.Errorf("got %v, want the first failure", got)
	}
}
