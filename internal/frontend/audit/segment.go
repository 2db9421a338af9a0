package audit

import (
	"bufio"
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"time"

	"scstore"
	"scstore/internal/api"
	"scstore/internal/base/wallclock"
)

const (
	// SegmentEvents is how many events a segment has, or fewer after segmentTime.
	SegmentEvents = 5000
	segmentTime   = 24 * time.Hour
	segmentSuffix = ".events"
	sumBytes      = 9 // of a checksum with its space
	maxLineBytes  = 2 * api.MaxEventBytes
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// record is an event as it is stored and sent.
type record struct {
	api.Event
	Seq uint64 `json:"seq,omitempty"` // ascending among the events of a host
}

// appendTo appends the event's line.
func (r record) appendTo(b []byte) []byte {
	text, err := json.Marshal(r)
	if err != nil { // only for a time after the year 9999
		return b
	}
	return fmt.Appendf(b, "%08x %s\n", crc32.Checksum(text, castagnoli), text)
}

// parseLine reads a line, with or without its end. Errors: ErrCorrupt.
func parseLine(line []byte) (r record, err error) {
	line = bytes.TrimSuffix(line, []byte("\n"))
	if len(line) <= sumBytes || line[sumBytes-1] != ' ' {
		return r, fmt.Errorf("an event of %d bytes: %w", len(line), scstore.ErrCorrupt)
	}
	sum, err := strconv.ParseUint(string(line[:sumBytes-1]), 16, 32)
	text := line[sumBytes:]
	if err != nil || uint32(sum) != crc32.Checksum(text, castagnoli) {
		return r, fmt.Errorf("an event fails its checksum: %w", scstore.ErrCorrupt)
	}
	if err := json.Unmarshal(text, &r); err != nil {
		return r, fmt.Errorf("an event: %v: %w", err, scstore.ErrCorrupt)
	}
	return r, nil
}

// segment is a file of the audit log. Its name has after and before.
type segment struct {
	after  uint64 // number of the last event before it
	before uint64 // how many events were recorded before it
	bytes  int64
	begun  time.Time // of its first event; zero: it has none
	newest time.Time // when it was written last
}

func (t *Store) path(s segment) string {
	return filepath.Join(t.o.Dir, fmt.Sprintf("%020d-%020d%s", s.after, s.before, segmentSuffix))
}

// load reads the end of the audit log, and cuts off what a crash left incomplete.
func (t *Store) load() error {
	entries, err := os.ReadDir(t.o.Dir) // in the order of their names
	if err != nil {
		return err
	}
	for _, e := range entries {
		var s segment
		if _, err := fmt.Sscanf(e.Name(), "%d-%d", &s.after, &s.before); err != nil || t.path(s) != filepath.Join(t.o.Dir, e.Name()) {
			continue // another file
		}
		info, err := e.Info()
		if err != nil {
			return err
		}
		s.bytes, s.newest = info.Size(), info.ModTime()
		t.segments = append(t.segments, s)
	}
	for i := max(0, len(t.segments)-2); i < len(t.segments); i++ { // one of two has the latest event of each host
		if err := t.scan(&t.segments[i]); err != nil {
			return err
		}
	}
	if len(t.segments) == 0 {
		return nil
	}
	last := t.segments[len(t.segments)-1]
	t.number = max(t.number, last.after)
	if t.file, err = os.OpenFile(t.path(last), os.O_WRONLY, 0); err != nil {
		return err
	}
	return t.file.Truncate(last.bytes)
}

// scan reads a segment up to its last whole line.
func (t *Store) scan(s *segment) error {
	f, err := os.Open(t.path(*s))
	if err != nil {
		return err
	}
	defer f.Close()
	s.bytes, t.count = 0, s.before
	lines := bufio.NewReaderSize(f, maxLineBytes)
	for off := int64(0); ; {
		line, err := lines.ReadSlice('\n')
		off += int64(len(line))
		switch {
		case errors.Is(err, io.EOF):
			return nil
		case err != nil && !errors.Is(err, bufio.ErrBufferFull):
			return err
		}
		r, err := parseLine(line)
		if err != nil {
			continue // readers are told
		}
		if s.begun.IsZero() {
			s.begun = r.At
		}
		s.bytes, t.count = off, t.count+1
		t.number = max(t.number, r.Number)
		t.seqs[r.Host] = max(t.seqs[r.Host], r.Seq)
	}
}

// write appends n events to the last segment, or to a new one. Precondition: mu is held.
func (t *Store) write(b []byte, n int) error {
	if t.file == nil || t.isFull(t.segments[len(t.segments)-1]) {
		if err := t.roll(); err != nil {
			return err
		}
	}
	s := &t.segments[len(t.segments)-1]
	if _, err := t.file.WriteAt(b, s.bytes); err != nil {
		return errors.Join(err, t.file.Truncate(s.bytes))
	}
	s.bytes, s.newest, t.count = s.bytes+int64(len(b)), wallclock.Now(), t.count+uint64(n)
	if s.begun.IsZero() {
		s.begun = s.newest
	}
	return nil
}

func (t *Store) isFull(last segment) bool {
	return t.count-last.before >= SegmentEvents || !last.begun.IsZero() && wallclock.Now().Sub(last.begun) > segmentTime
}

// roll begins a segment, and deletes those that are not needed any more. Precondition: mu is held.
func (t *Store) roll() error {
	next := segment{after: t.number, before: t.count}
	f, err := os.OpenFile(t.path(next), os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	if t.file != nil {
		err = errors.Join(t.file.Sync(), t.file.Close())
	}
	t.file, t.segments = f, append(t.segments, next)
	for len(t.segments) > 1 && (t.count-t.segments[1].before >= uint64(t.o.Max) || wallclock.Now().Sub(t.segments[0].newest) > t.o.Keep) {
		if gone := os.Remove(t.path(t.segments[0])); gone != nil && !errors.Is(gone, fs.ErrNotExist) {
			return errors.Join(err, gone)
		}
		t.segments = t.segments[1:]
	}
	return err
}
