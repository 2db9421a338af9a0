package charts

import (
	"context"
	"errors"
	"io/fs"
	"log/slog"
	"time"

	"scstore/fs/block/disk"
	"scstore/internal/base/wallclock"
)

// SaveInterval is how much of the charts a crash can lose.
const SaveInterval = 15 * time.Minute

// Recorder samples a host, and keeps the result in a file.
type Recorder struct {
	path   string
	store  *store
	logger *slog.Logger
}

// Open reads the file at a path. If it is unreadable, the charts begin empty: they are no reason to keep a host from starting.
func Open(path string, logger *slog.Logger) *Recorder {
	r := &Recorder{path: path, logger: logger}
	file, err := disk.ReadPath(path, maxFileBytes)
	if err == nil {
		r.store, err = decode(file)
	}
	if err != nil {
		if r.store = newStore(); !errors.Is(err, fs.ErrNotExist) {
			logger.Warn("the saved charts cannot be read, so they begin empty", "path", path, "err", err)
		}
	}
	return r
}

// Serve records the results of measure until ctx ends.
func (r *Recorder) Serve(ctx context.Context, measure func(context.Context) map[ID]Reading) {
	before, measured := measure(ctx), time.Now()
	var unsaved time.Duration
	for ctx.Err() == nil {
		// Samples are taken in the middle of a step, so a small delay neither skips a step nor fills one twice.
		now := wallclock.Now()
		due := now.Add(Interval * 3 / 4).Truncate(Interval).Add(Interval / 2)
		select {
		case <-ctx.Done():
		case <-time.After(due.Sub(now)):
			readings := measure(ctx)
			r.store.add(due, samplesBetween(before, readings, time.Since(measured)))
			before, measured, unsaved = readings, time.Now(), unsaved+Interval
		}
		if unsaved >= SaveInterval || unsaved > 0 && ctx.Err() != nil {
			r.save(before[ID{}].AvailableBytes)
			unsaved = 0
		}
	}
}

// save leaves the last free space of a host to its guests.
func (r *Recorder) save(availableBytes *int64) {
	if availableBytes != nil && *availableBytes < maxFileBytes {
		return
	}
	if err := disk.ReplacePath(r.path, r.store.encode()); err != nil {
		r.logger.Warn("the charts were not saved", "path", r.path, "err", err)
	}
}
