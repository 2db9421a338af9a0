package audit

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/api/caller"
	"scstore/internal/base/plural"
	"scstore/internal/base/wallclock"
)

const (
	// MaxPending is how many events of a host wait for the log. Later ones are lost, and all readers are told.
	MaxPending = 4096
	// MaxBatch is how many events one note has.
	MaxBatch    = 99
	noteNumbers = MaxBatch + 1 // the last one is for a gap

	pendingName = "pending"
	maxText     = 256              // bytes of each text in an event that is too long
	proposeTry  = 10 * time.Second // for the answer to a proposal
	retryPause  = time.Second
)

// pending are the events of this host that are not known to be in the log.
type pending struct {
	mu   sync.Mutex
	list []record
	lost int      // events since the last one of list
	seq  uint64   // of the latest event
	file *os.File // has list
	wake chan struct{}
}

// open reads what the last process left. seq is that of the latest event in the audit log.
func (p *pending) open(path string, seq uint64) (err error) {
	p.wake = make(chan struct{}, 1)
	if p.file, err = os.OpenFile(path, os.O_RDWR|os.O_CREATE|os.O_APPEND, 0o600); err != nil {
		return err
	}
	text, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	p.seq = max(seq, uint64(wallclock.Now().UnixMicro())) // higher than all before, even if the audit log was lost
	for line := range bytes.Lines(text) {
		if r, err := parseLine(line); err == nil && len(p.list) < MaxPending {
			p.list, p.seq = append(p.list, r), max(p.seq, r.Seq)
		}
	}
	p.ring()
	return nil
}

func (p *pending) close() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.file == nil {
		return nil
	}
	return p.file.Close()
}

func (p *pending) ring() {
	select {
	case p.wake <- struct{}{}:
	default:
	}
}

// Tell records an event of this host, and does not wait. It sets the time, the host, and who asked unless By
// is set.
func (t *Store) Tell(ctx context.Context, e api.Event) {
	e.At, e.Host, e.By = wallclock.Now().UTC(), t.o.Host, cmp.Or(e.By, caller.Of(ctx))
	if text, err := json.Marshal(e); err != nil || len(text) > api.MaxEventBytes { // it may have the output of another program
		e.Subject, e.Text, e.Fields = shorten(e.Subject), shorten(e.Text), nil
	}
	t.o.Logger.Debug("event", "text", e.Text, "by", e.By)
	if err := t.pending.add(e); err != nil {
		t.o.Logger.Warn("an event would be lost if this process were killed now", "err", err)
	}
}

func shorten(text string) string {
	return strings.ToValidUTF8(text[:min(len(text), maxText)], "")
}

func (p *pending) add(e api.Event) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.list) >= MaxPending {
		p.lost++
		return nil
	}
	from := len(p.list)
	if p.lost > 0 {
		text := fmt.Sprintf("host %s has lost %s, because there was no quorum for too long", e.Host, plural.Count(p.lost, "event"))
		p.put(api.Event{At: e.At, Host: e.Host, Kind: api.EventGap, Text: text})
		p.lost = 0
	}
	p.put(e)
	p.ring()
	return p.write(p.list[from:])
}

// put numbers an event. Precondition: mu is held.
func (p *pending) put(e api.Event) {
	p.seq++
	p.list = append(p.list, record{Event: e, Seq: p.seq})
}

// write appends events to the file. Precondition: mu is held.
func (p *pending) write(list []record) error {
	var b []byte
	for _, r := range list {
		b = r.appendTo(b)
	}
	_, err := p.file.Write(b)
	return err
}

// batch returns the first events and a note with them.
func (p *pending) batch() (n int, note string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	text := []byte("[")
	for _, r := range p.list[:min(len(p.list), MaxBatch)] {
		one, err := json.Marshal(r)
		if err != nil || n > 0 && len(text)+len(one)+1 > meta.MaxNoteBytes {
			break
		}
		if n > 0 {
			text = append(text, ',')
		}
		n, text = n+1, append(text, one...)
	}
	return n, string(append(text, ']'))
}

// done removes the first n events, which are in the log.
func (p *pending) done(n int) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.list = slices.Clone(p.list[n:])
	if err := p.file.Truncate(0); err != nil {
		return err
	}
	return p.write(p.list)
}

// send proposes the events of this host until ctx ends.
func (t *Store) send(ctx context.Context) {
	for {
		n, note := t.pending.batch()
		if n == 0 {
			select {
			case <-t.pending.wake:
				continue
			case <-ctx.Done():
				return
			}
		}
		try, cancel := context.WithTimeout(ctx, proposeTry)
		_, err := t.o.Log.ProposeAll(try, meta.GroupNamespace, []meta.Op{meta.Note(note)})
		cancel()
		if err == nil {
			err = t.pending.done(n)
		}
		if err == nil {
			continue
		}
		t.o.Logger.Debug("events wait", "err", err)
		select {
		case <-time.After(retryPause):
		case <-ctx.Done():
			return
		}
	}
}
