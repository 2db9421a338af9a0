package target

import (
	"cmp"
	"context"
	"errors"
	"time"

	"scstore"
	"scstore/internal/base/retry"
)

const (
	shortPatience = 5 * time.Second
	longPatience  = 2 * time.Minute
	firstPause    = 200 * time.Millisecond
	longestPause  = 10 * time.Second
)

type patientKey struct{}

// Patient returns a context for requests in the middle of long work. They outlast a longer failure of the server.
func Patient(ctx context.Context) context.Context { return context.WithValue(ctx, patientKey{}, true) }

// repeat makes a call until it succeeds, is refused, or has failed for too long. It does not wait for a folder that is
// not mounted, because that takes a person.
func repeat(ctx context.Context, call func() error) error {
	patience := shortPatience
	if ctx.Value(patientKey{}) != nil {
		patience = longPatience
	}
	var since time.Time
	for failures := 1; ; failures++ {
		err := call()
		if ctx.Err() != nil { // the S3 client then ends a listing without an error (I2)
			return context.Cause(ctx)
		}
		since = cmp.Or(since, time.Now())
		if !errors.Is(err, scstore.ErrUnreachable) || errors.Is(err, ErrAway) || time.Since(since) > patience {
			return err
		}
		select {
		case <-time.After(retry.Delay(firstPause, longestPause, failures)):
		case <-ctx.Done():
		}
	}
}
