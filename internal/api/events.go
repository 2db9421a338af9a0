package api

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"net/http"
	"reflect"
	"strconv"
	"strings"
	"sync"
	"time"

	"scstore"
)

const (
	// MaxFollowers is how many requests read events at once; beyond it ErrBusy.
	MaxFollowers = 64
	// MaxEventBytes is the longest event as JSON.
	MaxEventBytes = 4 << 10
	// LatestEvent as EventFilter.After leaves out all past events.
	LatestEvent = math.MaxUint64

	eventTimeout = 30 * time.Second // in which a reader must take an event
	lastEvent    = "Last-Event-ID"  // the header with which a reader resumes
)

// The kinds of events, besides KindVolume, KindImage, KindSnapshot and KindFolder.
const (
	EventVM      = "machine" // released, also as the first word of the text
	EventNetwork = "network"
	EventPort    = "port"         // of a network
	EventExposed = "exposed-port" // reachable from outside
	EventAddress = "address"      // a public one
	EventMount   = "mount"        // of the tree of names
	EventHost    = "host"
	EventSite    = "site"
	EventAlert   = "alert"
	EventJob     = "job"
	EventAccount = "account"
	EventProject = "project"
	EventCloud   = "openstack" // an object that only the OpenStack API has
	EventGap     = "gap"       // events are missing here

	EventBackup       = "backup" // its subject is a VM, a volume or a folder
	EventBackupTarget = "backup-target"
)

// eventKinds has all of them.
var eventKinds = []string{
	string(KindVolume), string(KindImage), string(KindSnapshot), string(KindFolder), EventVM, EventNetwork, EventPort, EventExposed, EventAddress, EventMount,
	EventHost, EventSite, EventAlert, EventJob, EventAccount, EventProject, EventCloud, EventGap, EventBackup, EventBackupTarget,
}

// Event is a change that people want to know of.
type Event struct {
	Number  uint64            `json:"number"` // ascending, and the same at every host
	At      time.Time         `json:"at"`     // by the clock of Host
	Host    string            `json:"host"`   // that reports it
	By      string            `json:"by,omitempty"`
	Kind    string            `json:"kind"`
	Subject string            `json:"subject,omitempty"` // name of the changed object
	Text    string            `json:"text"`              // one sentence
	Fields  map[string]string `json:"fields,omitempty"`  // its parts, for programs
}

// EventFilter selects events. Gaps are always included.
type EventFilter struct {
	After   uint64    // number of the last event that the reader has; 0: none
	Since   time.Time // zero: as long as events are kept
	Kind    string    // empty: all
	Subject string    // the subject, or a folder that contains it; empty: all
	Follow  bool      // continue with future events
}

// Matches reports whether the filter selects an event, whatever its number.
func (f EventFilter) Matches(e Event) bool {
	rest, inside := strings.CutPrefix(e.Subject, strings.TrimSuffix(f.Subject, "/"))
	switch {
	case e.Kind == EventGap:
		return true
	case f.Kind != "" && f.Kind != e.Kind, e.At.Before(f.Since):
		return false
	}
	return f.Subject == "" || inside && (rest == "" || rest[0] == '/' || rest[0] == '@')
}

// AuditLog has the events of the cluster.
type AuditLog interface {
	// Events calls f with the events that a filter selects, in order. It ends with the error of f, or
	// with ctx.
	Events(ctx context.Context, which EventFilter, f func(Event) error) error
}

// query encodes a filter.
func (f EventFilter) query() selecting {
	q := selecting{Kind: f.Kind, Subject: f.Subject, After: strconv.FormatUint(f.After, 10)}
	if !f.Since.IsZero() {
		q.Since = f.Since.Format(time.RFC3339Nano)
	}
	if !f.Follow {
		q.Follow = "0"
	}
	return q
}

// parseFilter reads a filter from a request. The header of a reader that resumes comes first.
func parseFilter(r *http.Request, q selecting) (f EventFilter, err error) {
	f = EventFilter{Kind: q.Kind, Subject: q.Subject, Follow: true}
	if f.Kind == "vm" { // the word of commands and routes
		f.Kind = EventVM
	}
	if err = oneOf("kind", f.Kind, eventKinds); err == nil && q.Follow != "" {
		err = parseParam(reflect.ValueOf(&f.Follow).Elem(), "follow", q.Follow)
	}
	if err != nil {
		return f, err
	}
	after := cmp.Or(r.Header.Get(lastEvent), q.After)
	switch after {
	case "":
	case "latest":
		f.After = LatestEvent
	default:
		f.After, err = strconv.ParseUint(after, 10, 64)
	}
	if q.Since != "" && err == nil {
		f.Since, err = time.Parse(time.RFC3339, q.Since)
	}
	if err != nil {
		return f, scstore.Hint(fmt.Errorf("read the request: %v: %w", err, scstore.ErrInvalid), "the parameter after takes an event number or the word latest, and since takes a time such as 2026-01-31T12:00:00Z")
	}
	return f, nil
}

// events sends server-sent events, whose id is the event's number.
func (s *Server) events(w http.ResponseWriter, r *http.Request, q selecting) {
	which, err := parseFilter(r, q)
	if err != nil {
		s.fail(w, r, err)
		return
	}
	release, ok := s.followers.Take(tenantOf(r.Context()))
	if !ok {
		s.fail(w, r, fmt.Errorf("too many requests read events: a host takes %d, and keeps some for other users: %w", MaxFollowers, scstore.ErrBusy))
		return
	}
	defer release()
	ctx, cancel := context.WithCancel(r.Context())
	defer cancel()
	defer context.AfterFunc(s.stopping, cancel)()
	w.Header().Set("Content-Type", readEvents.content)
	w.Header().Set("Cache-Control", "no-store")
	out := &eventWriter{w: w}
	defer out.end()
	if out.write(":\n\n") != nil {
		return
	}
	inLines(w, func(string) { _ = out.write(":\n\n") }) // a reader that is gone ends the request
	err = s.service.Events(ctx, which, func(e Event) error {
		text, err := json.Marshal(e)
		if err != nil {
			return fmt.Errorf("encode event %d: %w", e.Number, err)
		}
		return out.write(fmt.Sprintf("id: %d\ndata: %s\n\n", e.Number, text))
	})
	if err != nil && ctx.Err() == nil {
		e, _ := NewError(err)
		text, _ := json.Marshal(e)
		_ = out.write(fmt.Sprintf("event: error\ndata: %s\n\n", text))
	}
}

// eventWriter writes a response of events, from several goroutines.
type eventWriter struct {
	w     http.ResponseWriter
	mu    sync.Mutex
	ended bool
}

// write sends a text. A reader that does not take it in time loses its connection.
func (o *eventWriter) write(text string) error {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.ended {
		return scstore.ErrClosed
	}
	c := http.NewResponseController(o.w)
	err := c.SetWriteDeadline(time.Now().Add(eventTimeout))
	if err == nil {
		_, err = io.WriteString(o.w, text)
	}
	if err == nil {
		err = c.Flush()
	}
	return err
}

func (o *eventWriter) end() {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.ended = true
	_ = http.NewResponseController(o.w).SetWriteDeadline(time.Time{}) // for the connection's next request
}

// Events calls f with the events that a filter selects, in order. With Follow it ends with the error of f,
// with ctx, or with ErrUnreachable when the connection is lost; continue then after the last event.
func (c *Client) Events(ctx context.Context, which EventFilter, f func(Event) error) error {
	t, err := readEvents.target(which.query())
	if err != nil {
		return err
	}
	ctx, life := c.listen(ctx)
	defer life.end()
	resp, err := c.sendWith(ctx, life, t.method, t.path, nil)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	lines, failed := bufio.NewScanner(resp.Body), false
	lines.Buffer(nil, 4*MaxEventBytes)
	for lines.Scan() {
		life.sign("")
		data, ok := bytes.CutPrefix(lines.Bytes(), []byte("data: "))
		switch {
		case !ok:
			failed = failed || lines.Text() == "event: error"
			continue
		case failed:
			var e Error
			if err := json.Unmarshal(data, &e); err != nil {
				return c.broken(ctx, err)
			}
			return e.Err()
		}
		var e Event
		if err := json.Unmarshal(data, &e); err != nil {
			return c.broken(ctx, err)
		}
		if err := f(e); err != nil {
			return err
		}
	}
	if err := lines.Err(); err != nil || which.Follow {
		return c.broken(ctx, errors.Join(err, io.ErrUnexpectedEOF))
	}
	return nil
}
