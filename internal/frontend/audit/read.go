package audit

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"time"

	"scstore/internal/api"
)

// clockSlack is how far the clocks of hosts may differ when old segments are skipped.
const clockSlack = time.Hour

// reader is the place of one reader in the audit log.
type reader struct {
	which  api.EventFilter
	give   func(api.Event) error
	number uint64 // of the latest event that was read
	file   *os.File
	after  uint64 // identifies the segment
	off    int64
	lines  *bufio.Reader
	broken bool // the line before was damaged
}

// Events calls f with the events that a filter selects, in order. Errors: that of f, ctx's cause, and those of
// the file system.
func (t *Store) Events(ctx context.Context, which api.EventFilter, f func(api.Event) error) error {
	r := &reader{which: which, give: f, number: which.After, lines: bufio.NewReaderSize(nil, maxLineBytes)}
	if which.After == api.LatestEvent {
		t.mu.Lock()
		r.number = t.number
		t.mu.Unlock()
	}
	defer r.close()
	for ctx.Err() == nil {
		s, next, changed := t.find(r.number)
		more, err := r.read(ctx, t, s, next)
		switch {
		case err != nil:
			return err
		case more:
			continue
		case !which.Follow:
			return nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
		}
	}
	return context.Cause(ctx)
}

// find returns the segment with the events that follow a number, and the number with which the next segment
// begins, or 0. changed is closed when there is more.
func (t *Store) find(number uint64) (s segment, next uint64, changed <-chan struct{}) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for i, each := range t.segments {
		if i > 0 && each.after > number {
			return s, each.after, t.changed
		}
		s = each
	}
	return s, 0, t.changed
}

// read reads what a segment has by now. It returns false if there is nothing new.
func (r *reader) read(ctx context.Context, t *Store, s segment, next uint64) (more bool, err error) {
	if r.number > 0 && r.number < s.after {
		r.number = s.after
		return true, r.give(t.gap(s.after, "the events before this are not kept any more").Event)
	}
	if next > 0 && s.newest.Add(clockSlack).Before(r.which.Since) {
		r.number = next
		return true, nil
	}
	if s.bytes == 0 && next == 0 {
		return false, nil
	}
	if r.file == nil || r.after != s.after {
		r.close()
		r.after, r.off = s.after, 0
		if r.file, err = os.Open(t.path(s)); errors.Is(err, os.ErrNotExist) {
			return true, nil // it was deleted meanwhile
		} else if err != nil {
			return false, fmt.Errorf("read events: %w", err)
		}
	}
	more = r.off < s.bytes
	r.lines.Reset(io.NewSectionReader(r.file, r.off, s.bytes-r.off))
	for r.off < s.bytes && ctx.Err() == nil {
		line, err := r.lines.ReadSlice('\n')
		r.off += int64(len(line))
		if len(line) == 0 {
			return false, fmt.Errorf("read events: %w", err)
		}
		if err := r.take(t, line); err != nil {
			return false, err
		}
	}
	if next > 0 && ctx.Err() == nil {
		r.number, more = next, true
	}
	return more, nil
}

// take passes the event of a line on.
func (r *reader) take(t *Store, line []byte) error {
	e, err := parseLine(line)
	told := r.broken
	r.broken = err != nil
	switch {
	case err != nil && !told:
		return r.give(t.gap(r.number, "events are damaged on the disk of this host").Event)
	case err != nil, e.Number <= r.number:
		return nil
	}
	r.number = e.Number
	if !r.which.Matches(e.Event) {
		return nil
	}
	return r.give(e.Event)
}

func (r *reader) close() {
	if r.file != nil {
		_ = r.file.Close() // it was only read
		r.file = nil
	}
}
