package audit

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"scstore"
	"scstore/consensus"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/base/wallclock"
)

// What is kept by default.
const (
	DefaultKeep = 30 * 24 * time.Hour
	DefaultMax  = 100_000 // events
)

// Appender is the log of the cluster (internal/cluster).
type Appender interface {
	// ProposeAll proposes operations once. Refusals are results.
	ProposeAll(context.Context, scstore.GroupID, []meta.Op) ([]meta.Result, error)
}

// Notes delivers the notes of the log, from the start of this process on.
type Notes interface {
	Next(context.Context) (consensus.Event, error)
}

// Options are the options of Open.
type Options struct {
	Dir    string // created if it is missing
	Host   string // this host's name
	Log    Appender
	Notes  Notes
	Keep   time.Duration // how long events are kept; 0: DefaultKeep
	Max    int           // how many of these; 0: DefaultMax
	Logger *slog.Logger
}

// Store has the events of the cluster on this host's disk.
type Store struct {
	o       Options
	pending pending

	mu       sync.Mutex
	segments []segment         // the oldest first; the last one is written
	file     *os.File          // of the last one; nil if there is none
	number   uint64            // of the latest event
	count    uint64            // of events ever recorded
	lost     bool              // an event after the latest one could not be written
	seqs     map[string]uint64 // by host, of its latest event
	changed  chan struct{}     // closed and replaced when there are new events
}

// Open opens the events in a folder. Errors: ErrInvalid, and those of the file system.
func Open(o Options) (*Store, error) {
	if o.Keep < 0 || o.Max < 0 {
		return nil, fmt.Errorf("keep %d events for %v: %w", o.Max, o.Keep, scstore.ErrInvalid)
	}
	o.Keep, o.Max = cmp.Or(o.Keep, DefaultKeep), cmp.Or(o.Max, DefaultMax)
	t := &Store{o: o, seqs: map[string]uint64{}, changed: make(chan struct{})}
	err := os.MkdirAll(o.Dir, 0o700)
	if err == nil {
		err = t.load()
	}
	if err == nil {
		err = t.pending.open(filepath.Join(o.Dir, pendingName), t.seqs[o.Host])
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("open the events: %w", err), t.Close())
	}
	return t, nil
}

// Serve sends the events of this host, and records those of all hosts, until ctx ends.
func (t *Store) Serve(ctx context.Context) {
	var sending sync.WaitGroup
	defer sending.Wait()
	sending.Go(func() { t.send(ctx) })
	for {
		e, err := t.o.Notes.Next(ctx)
		if err != nil {
			return
		}
		if err := t.add(e); err != nil {
			t.o.Logger.Warn("an event is lost at this host", "err", err)
		}
	}
}

// Close closes the files, after Serve has ended.
func (t *Store) Close() error {
	err := t.pending.close()
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.file != nil {
		err = errors.Join(err, t.file.Sync(), t.file.Close())
		t.file = nil
	}
	return err
}

// add records the events of a note.
func (t *Store) add(note consensus.Event) error {
	first := note.Applied * noteNumbers
	if note.Gap {
		return t.append([]record{t.gap(first+MaxBatch, "this host got the state of the cluster from another host, without the events since its last one")})
	}
	text, _ := meta.NoteOf(note.Command.Op)
	var list []record
	if err := json.Unmarshal([]byte(text), &list); err != nil || len(list) > MaxBatch {
		return fmt.Errorf("read note %d: %v: %w", note.Applied, err, scstore.ErrCorrupt)
	}
	for i := range list {
		list[i].Number = first + uint64(i)
	}
	return t.append(list)
}

// gap returns an event that tells of missing ones.
func (t *Store) gap(number uint64, text string) record {
	return record{Number: number, At: wallclock.Now(), Host: t.o.Host, Kind: api.EventGap, Text: text}
}

// append records the events that this host does not have yet.
func (t *Store) append(list []record) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	list = slices.DeleteFunc(list, func(r record) bool { return r.Number <= t.number || r.Seq > 0 && r.Seq <= t.seqs[r.Host] })
	if len(list) == 0 {
		return nil
	}
	if t.lost {
		list = slices.Insert(list, 0, t.gap(list[0].Number-1, "this host could not write events to its disk"))
	}
	var b []byte
	for _, r := range list {
		b = r.appendTo(b)
	}
	err := t.write(b, len(list))
	if t.lost = err != nil; t.lost {
		return fmt.Errorf("record events: %w", err)
	}
	for _, r := range list {
		t.number, t.seqs[r.Host] = r.Number, max(t.seqs[r.Host], r.Seq)
	}
	close(t.changed)
	t.changed = make(chan struct{})
	return nil
}
