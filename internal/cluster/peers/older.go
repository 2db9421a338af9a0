package peers

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"sync"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/api/caller"
	"scstore/internal/base/retry"
	"scstore/propagate/quicnet"
)

// Hosts of release 0.1 have calls of their own for each other, instead of the API: a stream of kind
// quicnet.KindForward. The request is a call in JSON, up to the end of the stream. The answer consists
// of lines as in package api. The last one has a result or an error. This file answers these calls, and
// asks such hosts by them. Both goes when that release is not upgraded from any more.

// Limits of forwarded calls.
const (
	MaxForwardBytes  = 64 << 10         // of a call
	MaxForwardLine   = 1 << 20          // of a line of its answer
	MaxForwards      = 64               // concurrent calls of a host; more are refused with ErrBusy
	forwardTimeout   = 10 * time.Second // for a call to arrive
	forwardLineEvery = 500 * time.Millisecond
)

// The methods of calls.
const (
	methodSnapshot = "snapshot"
	methodRollback = "rollback"
	methodRemove   = "remove"
	methodResize   = "resize"
	methodMove     = "move"
	methodClaim    = "claim"   // hand a volume, named by its id, to the caller if nobody uses it
	methodInfo     = "info"    // facts about a volume that only the owner knows
	methodVM       = "vm"      // see vmCall
	methodPublish  = "publish" // publish the first bytes of a new file, named by its id
)

// call is one call of the API that another host carries out.
type call struct {
	Method string            `json:"method"`
	Kind   api.Kind          `json:"kind,omitempty"`
	Name   string            `json:"name"`
	Remove api.RemoveOptions `json:"remove"`
	Move   api.Move          `json:"move"`
	// SizeBytes is the new size of a volume.
	SizeBytes int64  `json:"size_bytes,omitempty"`
	VM        vmCall `json:"vm"`
	// LimitMs is how long the call may still wait for others.
	LimitMs int64 `json:"limit_ms"`
}

// answer is one line of a call's answer.
type answer struct {
	api.Line
	Removal *api.Removal `json:"removal,omitempty"`
	VM      *vmAnswer    `json:"vm,omitempty"`
	// Published answers methodPublish: whether the file has content.
	Published *bool `json:"published,omitempty"`
}

// last reports whether this is the last line.
func (a *answer) last() bool {
	return a.Error != nil || a.Removal != nil || a.Volume != nil || a.Rollback != nil || a.Move != nil || a.VM != nil || a.Published != nil
}

// parseCall parses a call from another host. Errors: ErrInvalid, ErrVersion for a method
// that this release does not have.
func parseCall(text []byte) (call, error) {
	var c call
	if len(text) > MaxForwardBytes {
		return c, fmt.Errorf("a call of more than %d bytes: %w", MaxForwardBytes, scstore.ErrInvalid)
	}
	d := json.NewDecoder(bytes.NewReader(text))
	if err := d.Decode(&c); err != nil {
		return c, fmt.Errorf("read a call: %v: %w", err, scstore.ErrInvalid)
	}
	if _, err := d.Token(); !errors.Is(err, io.EOF) {
		return c, fmt.Errorf("read a call: more than one: %w", scstore.ErrInvalid)
	}
	switch c.Method {
	case methodSnapshot, methodRollback, methodRemove, methodResize, methodMove, methodClaim, methodInfo, methodVM, methodPublish:
		return c, nil
	}
	return c, fmt.Errorf("call %q: %w", c.Method, scstore.ErrVersion)
}

// readAnswer reads lines up to the last one. Errors: that in the answer; ErrIndeterminate
// if the stream ends before the last line.
func readAnswer(r io.Reader, progress func(done, total int64), waiting func(what string)) (answer, error) {
	lines := bufio.NewScanner(r)
	lines.Buffer(make([]byte, 0, 4<<10), MaxForwardLine)
	for lines.Scan() {
		var a answer
		if err := json.Unmarshal(lines.Bytes(), &a); err != nil {
			return answer{}, fmt.Errorf("read the answer: %v: %w", err, scstore.ErrIndeterminate)
		}
		switch {
		case a.Error != nil:
			err := a.Error.Err()
			return answer{}, &quicnet.RemoteError{Text: err.Error(), Err: err}
		case a.last():
			return a, nil
		case a.Waiting != "":
			if waiting != nil {
				waiting(a.Waiting)
			}
		case progress != nil:
			progress(a.DoneBytes, a.TotalBytes)
		}
	}
	err := lines.Err()
	if err == nil {
		err = io.ErrUnexpectedEOF
	}
	return answer{}, fmt.Errorf("no answer: %v: %w", err, scstore.ErrIndeterminate)
}

// Older is a host of release 0.1.
type Older struct {
	Cluster Cluster
	Disk    meta.DiskID
}

// Get describes a volume or image.
func (o Older) Get(ctx context.Context, _ api.Kind, name string) (api.Volume, error) {
	a, err := o.send(ctx, call{Method: methodInfo, Name: name}, nil)
	return result(a.Volume, err)
}

// CreateSnapshot creates a snapshot.
func (o Older) CreateSnapshot(ctx context.Context, name string, progress func(done, total int64)) (api.Volume, error) {
	a, err := o.send(ctx, call{Method: methodSnapshot, Name: name}, progress)
	return result(a.Volume, err)
}

// Rollback resets a volume.
func (o Older) Rollback(ctx context.Context, name string, with api.RemoveOptions, progress func(done, total int64)) (api.Rollback, error) {
	a, err := o.send(ctx, call{Method: methodRollback, Name: name, Remove: with}, progress)
	return result(a.Rollback, err)
}

// Resize enlarges a volume.
func (o Older) Resize(ctx context.Context, name string, sizeBytes int64) (api.Volume, error) {
	a, err := o.send(ctx, call{Method: methodResize, Name: name, SizeBytes: sizeBytes}, nil)
	return result(a.Volume, err)
}

// Remove removes a volume, an image or a snapshot.
func (o Older) Remove(ctx context.Context, kind api.Kind, name string, with api.RemoveOptions) (api.Removal, error) {
	a, err := o.send(ctx, call{Method: methodRemove, Kind: kind, Name: name, Remove: with}, nil)
	return result(a.Removal, err)
}

// Move hands a volume over.
func (o Older) Move(ctx context.Context, name string, req api.Move, progress func(done, total int64)) (api.MoveReport, error) {
	a, err := o.send(ctx, call{Method: methodMove, Name: name, Move: req}, progress)
	return result(a.Move, err)
}

// Claim makes this host the owner of a file.
func (o Older) Claim(ctx context.Context, id scstore.VolumeID) error {
	_, err := o.send(ctx, call{Method: methodClaim, Name: id.String()}, nil)
	return err
}

// Publish publishes the first bytes of a file, if the host has that call.
func (o Older) Publish(ctx context.Context, id scstore.VolumeID) (api.Published, error) {
	a, err := o.send(ctx, call{Method: methodPublish, Name: id.String()}, nil)
	yes, err := result(a.Published, err)
	return api.Published{Content: yes}, err
}

// result returns the result in an answer.
func result[T any](v *T, err error) (out T, _ error) {
	if err == nil && v == nil {
		err = fmt.Errorf("the host answers something else: %w", scstore.ErrVersion)
	}
	if err != nil {
		return out, err
	}
	return *v, nil
}

// readToo waits until this host has applied the changes in such a host's answer, so that the user's
// next command here sees them.
func (hs *Hosts) readToo(ctx context.Context, g meta.GroupID) {
	for _, id := range []meta.GroupID{meta.GroupNamespace, g} {
		if err := hs.log.Read(ctx, id, func(*meta.State) {}); err != nil {
			hs.logger.Debug("changes by another host may not be visible here yet", "group", uint64(id), "err", err)
		}
	}
}

// send lets the host carry out a call.
func (o Older) send(ctx context.Context, what call, progress func(done, total int64)) (answer, error) {
	if command := retry.Of(ctx); command != nil {
		what.LimitMs = command.Left().Milliseconds()
	}
	text, err := json.Marshal(what)
	if err != nil {
		return answer{}, fmt.Errorf("encode a call: %w", err)
	}
	id, err := o.Disk.Store()
	if err != nil {
		return answer{}, err
	}
	opening, opened := retry.Wait(ctx, retry.Host(o.Cluster.HostName(o.Disk)))
	s, err := o.Cluster.Net().OpenStream(opening, id, quicnet.ClassManifest, quicnet.KindForward)
	opened()
	if err != nil {
		return answer{}, err
	}
	stop := context.AfterFunc(ctx, func() { s.Cancel(scstore.ErrClosed) })
	defer stop()
	_, err = s.Write(text)
	if err == nil {
		err = s.CloseWrite()
	}
	if err != nil {
		s.Cancel(scstore.ErrClosed)
		return answer{}, fmt.Errorf("send the call: %v: %w", err, scstore.ErrIndeterminate)
	}
	silent := time.AfterFunc(retry.WordAfter, func() { retry.Tell(ctx, retry.Host(o.Cluster.HostName(o.Disk)).What) })
	defer silent.Stop()
	a, err := readAnswer(s, progress, func(what string) { retry.Tell(ctx, what) })
	_ = s.Close() // the answer was read, or is known to be missing
	if err != nil && ctx.Err() != nil {
		return answer{}, fmt.Errorf("%w: %w", context.Cause(ctx), scstore.ErrIndeterminate)
	}
	return a, err
}

// olderCalls answers the calls of hosts of release 0.1. Safe for concurrent use.
type olderCalls struct {
	here     Host
	console  func(meta.VMID) (io.ReadWriteCloser, error)
	logger   *slog.Logger
	forwards chan struct{} // one token for each call
}

// AnswerOlder lets this host carry out the calls of hosts of release 0.1. Call it before n is started.
func AnswerOlder(n *quicnet.Net, here Host, console func(meta.VMID) (io.ReadWriteCloser, error), logger *slog.Logger) {
	c := &olderCalls{here, console, logger, make(chan struct{}, MaxForwards)}
	n.Handle(quicnet.KindForward, c.serveForward)
	n.Handle(quicnet.KindConsole, c.serveConsole)
}

// serveForward carries out calls of other hosts.
func (c *olderCalls) serveForward(ctx context.Context, from quicnet.Peer, s *quicnet.Stream) error {
	select {
	case c.forwards <- struct{}{}:
		defer func() { <-c.forwards }()
	default:
		return refuse(s, fmt.Errorf("%d calls of other hosts at once: %w", MaxForwards, scstore.ErrBusy))
	}
	if err := s.SetDeadline(time.Now().Add(forwardTimeout)); err != nil {
		return fmt.Errorf("limit a call's time: %w", err)
	}
	text, err := io.ReadAll(io.LimitReader(s, MaxForwardBytes+1))
	if err != nil {
		return fmt.Errorf("read a call: %w", err)
	}
	if err := s.SetDeadline(time.Time{}); err != nil {
		return fmt.Errorf("limit a call's time: %w", err)
	}
	what, err := parseCall(text)
	if err != nil {
		s.Refuse(err)
		return refuse(s, err)
	}
	c.logger.Debug("call of another host", "peer", from.Host, "method", what.Method, "volume", what.Name)
	return c.answer(caller.Via(ctx, from.Disk), s, what)
}

// answer carries out a call and writes its lines.
func (c *olderCalls) answer(ctx context.Context, w io.Writer, what call) error {
	out := &answerWriter{w: w}
	defer out.end()
	ctx = retry.Begin(ctx, time.Duration(what.LimitMs)*time.Millisecond, func(what string) {
		_ = out.write(answer{Waiting: what}, 0) // ctx ends if the caller is gone
	})
	var a answer
	progress := func(done, total int64) {
		_ = out.write(answer{DoneBytes: done, TotalBytes: total}, forwardLineEvery) // the same
	}
	var err error
	switch what.Method {
	case methodSnapshot:
		var v api.Volume
		v, err = c.here.CreateSnapshot(ctx, what.Name, progress)
		a.Volume = &v
	case methodInfo:
		var v api.Volume
		v, err = c.here.Get(ctx, api.KindVolume, what.Name)
		a.Volume = &v
	case methodRollback:
		var r api.Rollback
		r, err = c.here.Rollback(ctx, what.Name, what.Remove, progress)
		a.Rollback = &r
	case methodRemove:
		var r api.Removal
		r, err = c.here.Remove(ctx, what.Kind, what.Name, what.Remove)
		a.Removal = &r
	case methodResize:
		var v api.Volume
		v, err = c.here.Resize(ctx, what.Name, what.SizeBytes)
		a.Volume = &v
	case methodClaim:
		a.Move = &api.MoveReport{}
		var id scstore.VolumeID
		if err = id.UnmarshalText([]byte(what.Name)); err == nil {
			err = c.here.Claim(ctx, id)
		}
	case methodMove:
		var r api.MoveReport
		r, err = c.here.Move(ctx, what.Name, what.Move, progress)
		a.Move = &r
	case methodVM:
		var r vmAnswer
		r, err = answerVM(ctx, c.here, what, progress)
		a.VM = &r
	case methodPublish:
		var id scstore.VolumeID
		var has api.Published
		if err = id.UnmarshalText([]byte(what.Name)); err == nil {
			has, err = c.here.Publish(ctx, id)
		}
		a.Published = &has.Content
	}
	if errors.Is(err, scstore.ErrFenced) { // what such a host repeats
		err = scstore.Hint(fmt.Errorf("%v: %w", err, scstore.ErrBusy), "try again")
	}
	if err != nil {
		e, _ := api.NewError(err)
		a = answer{Error: &e}
	}
	return out.write(a, 0)
}

// answerWriter writes the lines of an answer. Safe for concurrent use.
type answerWriter struct {
	w     io.Writer
	mu    sync.Mutex
	last  time.Time
	ended bool
}

// write writes a line, unless one was written less than every ago.
func (o *answerWriter) write(a answer, every time.Duration) error {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.ended || every > 0 && time.Since(o.last) < every {
		return nil
	}
	o.last = time.Now()
	return json.NewEncoder(o.w).Encode(a)
}

// end ends the lines; later ones are dropped.
func (o *answerWriter) end() {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.ended = true
}

// refuse answers with an error.
func refuse(w io.Writer, err error) error {
	e, _ := api.NewError(err)
	return json.NewEncoder(w).Encode(answer{Error: &e})
}
