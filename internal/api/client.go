package api

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"reflect"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"scstore"
	"scstore/internal/api/caller"
	"scstore/internal/api/job"
	"scstore/internal/base/shell"
)

const (
	// abortGrace is how long an interrupted import waits for the host to confirm that it
	// has removed the data.
	abortGrace = 10 * time.Second
	// maxErrorBytes bounds the body of an error response.
	maxErrorBytes = 1 << 20
)

// Client is the typed client. Its errors wrap the same sentinels as the host's errors and
// have their hints. If the host does not answer, the error is ErrUnreachable. Safe for
// concurrent use.
type Client struct {
	Calls

	// Limit bounds how long a command waits for others, and for any sign of life from the
	// host; 0 means retry.DefaultLimit. Waiting, if not nil, is called with the reason when
	// a command has waited for retry.WordAfter, from any goroutine. Set both before first
	// use.
	Limit   time.Duration
	Waiting func(what string)
	// LogEnds, if not nil, is called before a call of another host returns, with what that host has
	// applied (Hosts.LogEnds).
	LogEnds func(ends string)
	// Token proves the account. It is sent only over TLS.
	Token string

	addr Addr
	http *http.Client
	base string
}

// NewClient returns a client for the host at addr. It connects on first use.
func NewClient(addr Addr) *Client {
	c := newClient(addr)
	if addr.Network == "tcp" {
		c.base = "http://" + addr.Address
	}
	if addr.Scheme != "" {
		c.base = SchemeAPI + "://" + addr.Address
	}
	c.http = &http.Client{Transport: newTransport(addr, nil)}
	return c
}

func newClient(addr Addr) *Client {
	c := &Client{addr: addr, base: "http://scstore"}
	c.remote = c
	return c
}

// Close closes idle connections.
func (c *Client) Close() { c.http.CloseIdleConnections() }

// Addr returns the host's address.
func (c *Client) Addr() Addr { return c.addr }

// lastLine sends a request that is answered in lines, and returns the one with the result.
func (c *Client) lastLine(ctx context.Context, t target, progress progress) (Line, error) {
	r, err := encode(t.body)
	if err != nil {
		return Line{}, err
	}
	ctx, life := c.listen(ctx)
	defer life.end()
	resp, err := c.sendWith(ctx, life, t.method, t.path, r)
	if err != nil {
		return Line{}, err
	}
	defer drainClose(resp.Body)
	for d := json.NewDecoder(resp.Body); ; {
		var l Line
		if err := d.Decode(&l); err != nil {
			return Line{}, c.broken(ctx, err)
		}
		life.sign(l.Waiting)
		passed := job.Of(ctx)
		if passed != nil && passed.ID() == l.Job {
			passed.Elsewhere(true)
		}
		switch {
		case l.Error != nil:
			err := l.Error.Err()
			if passed != nil && errors.Is(err, scstore.ErrFenced) { // the volume has another owner
				passed.Elsewhere(false)
			}
			return Line{}, err
		case l.Result != Result{}:
			return l, nil
		case progress != nil && l.TotalBytes > 0: // else it is only a sign of life
			progress(l.DoneBytes, l.TotalBytes)
		}
	}
}

// streamBody is the body of a request with a stream. The transport would copy it in parts of 32 KiB.
type streamBody struct{ *io.PipeReader }

// WriteTo writes the stream in parts as large as those of the StreamWriter.
func (b streamBody) WriteTo(w io.Writer) (int64, error) {
	return io.CopyBuffer(struct{ io.Writer }{w}, b.PipeReader, make([]byte, streamBuffer))
}

// ImportImage creates an image of sizeBytes from the stream that fill writes. The image is
// durable when this returns nil; after ErrIndeterminate it may exist.
//
// If fill fails or ctx ends, ImportImage waits until the host has removed the data, for at
// most abortGrace. If the host answers before the end, fill's context ends and the stream
// fails; fill must then return soon, with that error. fill is called at most once, and not
// at all if the host does not answer.
func (c *Client) ImportImage(ctx context.Context, name string, sizeBytes int64, fill func(context.Context, *StreamWriter) error) (Volume, error) {
	return c.ImportBeside(ctx, name, "", sizeBytes, fill)
}

// ImportBeside is ImportImage for an image whose clones can be in one VM with those of another one.
func (c *Client) ImportBeside(ctx context.Context, name, beside string, sizeBytes int64, fill func(context.Context, *StreamWriter) error) (Volume, error) {
	t, err := importData.target(importing{name, beside})
	if err != nil {
		return Volume{}, err
	}
	// The request outlives ctx by abortGrace, so that the abort frame gets through.
	reqCtx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	defer cancel()
	pr, pw := io.Pipe()
	type filled struct {
		done bool // the end frame was sent
		err  error
	}
	result := make(chan filled, 1)
	fillCtx, endFill := context.WithCancelCause(ctx)
	defer endFill(nil)
	go func() {
		done, err := writeStream(fillCtx, pw, sizeBytes, fill)
		if err != nil {
			time.AfterFunc(abortGrace, cancel)
		}
		_ = pw.Close() // it never returns an error
		result <- filled{done, err}
	}()
	stop := context.AfterFunc(ctx, func() { time.AfterFunc(abortGrace, cancel) })
	defer stop()
	// Use a separate connection, so that its loss ends the body.
	transport := newTransport(c.addr, func() { _ = pr.CloseWithError(io.ErrClosedPipe) })
	defer transport.CloseIdleConnections()
	own := &Client{Limit: c.Limit, Waiting: c.Waiting, Token: c.Token, addr: c.addr, base: c.base, http: &http.Client{Transport: transport}}
	resp, err := own.send(reqCtx, t.method, t.path, streamBody{pr})
	v, err := decode[Volume](reqCtx, own, resp, err)
	// If the host has answered early, either of these ends fill.
	_ = pr.CloseWithError(io.ErrClosedPipe)
	endFill(io.ErrClosedPipe)
	sent := <-result
	ended := errors.Is(sent.err, io.ErrClosedPipe) || errors.Is(sent.err, context.Canceled) && err != nil
	switch {
	case sent.err != nil && !ended:
		return Volume{}, sent.err
	case err == nil:
		return v, nil
	case ctx.Err() != nil:
		return Volume{}, fmt.Errorf("import %q: %w", name, context.Cause(ctx))
	case sent.done && errors.Is(err, scstore.ErrUnreachable):
		return Volume{}, scstore.Hint(fmt.Errorf("import %q: the connection broke before the answer: %w", name, scstore.ErrIndeterminate),
			"check whether the image exists: scstore image info %s", shell.Operand(name))
	}
	return Volume{}, err
}

// writeStream writes a whole stream to w. If fill fails, it writes an abort frame with the
// reason. done reports that the end frame was written.
func writeStream(ctx context.Context, w io.Writer, sizeBytes int64, fill func(context.Context, *StreamWriter) error) (done bool, err error) {
	s, err := NewStreamWriter(w, sizeBytes)
	if err == nil {
		err = s.w.Flush() // so the host can refuse at once, even if the source is slow
	}
	if err != nil {
		return false, err
	}
	if err := fill(ctx, s); err != nil {
		_ = s.Abort(err) // this fails too if the stream itself has failed
		return false, err
	}
	if ctx.Err() != nil {
		_ = s.Abort(context.Canceled) // as above
		return false, context.Cause(ctx)
	}
	err = s.End()
	return err == nil, err
}

// Export reads a volume or an image. It calls begin once with the size in bytes, then part
// with each part in order of offset; everything else is zeros. An error of either function
// ends the export and is returned.
//
// If since names an older snapshot of the volume, only the parts that may differ from it come,
// those with zeros included. A later part then may replace a part of zeros.
func (c *Client) Export(ctx context.Context, kind Kind, name, since string, begin func(sizeBytes int64) error, part func(Frame) error) error {
	t, err := exportData.target(exporting{kind, name, since})
	if err != nil {
		return err
	}
	reading, cut := context.WithCancel(ctx)
	defer cut()
	resp, err := c.send(reading, t.method, t.path, nil)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	in, err := NewStreamReader(resp.Body)
	if err != nil {
		return c.exportError(ctx, name, err)
	}
	if err := begin(in.Size()); err != nil {
		return err
	}
	parts := readAhead(in)
	defer parts.stop(cut)
	for {
		f, err := parts.next(ctx)
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return c.exportError(ctx, name, err)
		}
		if err := part(f); err != nil {
			return err
		}
	}
}

// exportError returns the reason for an interrupted export.
func (c *Client) exportError(ctx context.Context, name string, err error) error {
	if ctx.Err() != nil {
		return fmt.Errorf("export %q: %w", name, context.Cause(ctx))
	}
	if _, lost := errors.AsType[*net.OpError](err); lost || errors.Is(err, errCut) {
		return scstore.Hint(fmt.Errorf("export %q: the connection to %s has ended early: %w", name, c.addr.Place(), scstore.ErrUnreachable),
			"check that the host is running, then export again")
	}
	return err
}

// call sends a JSON request and reads a JSON answer.
func call[T any](ctx context.Context, c *Client, t target) (T, error) {
	r, err := encode(t.body)
	if err != nil {
		var zero T
		return zero, err
	}
	resp, err := c.send(ctx, t.method, t.path, r)
	return decode[T](ctx, c, resp, err)
}

// encode returns a request's JSON body, or nil if body is nil.
func encode(body any) (io.Reader, error) {
	if body == nil {
		return nil, nil
	}
	if !isText(reflect.ValueOf(body)) {
		return nil, notText()
	}
	text, err := json.Marshal(body)
	if err != nil {
		return nil, fmt.Errorf("encode the request: %w", err)
	}
	return bytes.NewReader(text), nil
}

// isText reports whether all strings in v are valid UTF-8. The JSON encoder would replace
// invalid bytes and so change a name.
func isText(v reflect.Value) bool {
	switch v.Kind() {
	case reflect.String:
		return utf8.ValidString(v.String())
	case reflect.Pointer, reflect.Interface:
		return v.IsNil() || isText(v.Elem())
	case reflect.Struct:
		for _, f := range v.Fields() {
			if !isText(f) {
				return false
			}
		}
	case reflect.Slice, reflect.Array:
		if v.Type().Elem().Kind() == reflect.Uint8 {
			return true // JSON has it in base64
		}
		for i := range v.Len() {
			if !isText(v.Index(i)) {
				return false
			}
		}
	case reflect.Map:
		for key, value := range v.Seq2() {
			if !isText(key) || !isText(value) {
				return false
			}
		}
	default:
	}
	return true
}

// notText returns the error for a name that JSON cannot represent.
func notText() error {
	return scstore.Hint(fmt.Errorf("a name is not valid UTF-8: %w", scstore.ErrInvalid), "write names in UTF-8; the locale of the terminal may be another one")
}

// decode reads a JSON answer.
func decode[T any](ctx context.Context, c *Client, resp *http.Response, err error) (T, error) {
	var v T
	if err != nil {
		return v, err
	}
	defer drainClose(resp.Body)
	if err := json.NewDecoder(resp.Body).Decode(&v); err != nil {
		return v, c.broken(ctx, err)
	}
	return v, nil
}

// send sends a request. It returns an error response as its error.
func (c *Client) send(ctx context.Context, method, path string, body io.Reader) (*http.Response, error) {
	ctx, life := c.listen(ctx)
	resp, err := c.sendWith(ctx, life, method, path, body)
	if err != nil {
		life.end()
		return nil, err
	}
	life.pause()
	resp.Body = &livingBody{resp.Body, life}
	return resp, nil
}

// sendWith is send for a request whose signs of life are already monitored.
func (c *Client) sendWith(ctx context.Context, life *life, method, path string, body io.Reader) (*http.Response, error) {
	req, err := http.NewRequestWithContext(ctx, method, c.base+path, body)
	if err != nil {
		return nil, fmt.Errorf("make the request: %v: %w", err, scstore.ErrInvalid)
	}
	req.Header.Set("Accept", "*/*") // see needsAbsentFigures
	req.Header.Set(limitHeader, max(c.Limit, 0).String())
	if id, begins := ctx.Value(jobKey{}).(string); begins {
		req.Header.Set(jobHeader, id)
	}
	if bytes := ImportDataBytes(ctx); bytes > 0 {
		req.Header.Set(dataHeader, strconv.FormatInt(bytes, 10))
	}
	if c.addr.Network == ofHost {
		req.Header.Set(callerHeader, caller.Of(ctx))
	}
	if c.Token != "" && c.addr.Scheme != "" {
		req.Header.Set("Authorization", "Bearer "+c.Token)
	}
	resp, err := c.http.Do(req)
	if err != nil && method == http.MethodGet && c.addr.Network == ofHost && errors.Is(c.broken(ctx, err), scstore.ErrIndeterminate) && ctx.Err() == nil {
		resp, err = c.http.Do(req) // the first request to a host that has started again finds its old connection
	}
	if err != nil {
		return nil, c.broken(ctx, err)
	}
	life.sign("")
	if c.LogEnds != nil && resp.StatusCode != http.StatusSwitchingProtocols { // a console changes nothing
		resp.Body = &logged{resp.Body, func() http.Header { return resp.Trailer }, c.LogEnds}
	}
	if resp.StatusCode < 300 {
		return resp, nil
	}
	defer drainClose(resp.Body)
	var e Error
	if err := json.NewDecoder(io.LimitReader(resp.Body, maxErrorBytes)).Decode(&e); err != nil || e.Code == "" {
		return nil, fmt.Errorf("%s answers %s to %s %s: %w", c.addr.Place(), resp.Status, method, path, scstore.ErrInvalid)
	}
	if resp.StatusCode == http.StatusNotFound && strings.HasPrefix(e.Message, method+" ") { // all releases say so of unknown paths
		return nil, scstore.Hint(fmt.Errorf("%s does not know this call: %w", c.addr, scstore.ErrVersion), "the host may run an older release than this command: compare scstore version and scstore status")
	}
	return nil, e.Err()
}

// broken returns the reason why there was no response.
func (c *Client) broken(ctx context.Context, err error) error {
	if c.addr.Network == ofHost {
		return brokenHost(ctx, err)
	}
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	if u, ok := errors.AsType[*url.Error](err); ok {
		err = u.Err
	}
	if errors.Is(err, scstore.ErrInvalid) { // the host's certificate, or the client's own
		return err
	}
	return scstore.Hint(fmt.Errorf("no answer from %s: %v: %w", c.addr.Place(), err, scstore.ErrUnreachable),
		"start the host with %s, or choose another one with --host or SCSTORE_API", shell.Host().Start("DIR"))
}

// drainClose reads the rest of a response, up to a limit, so that its connection can be
// reused.
func drainClose(body io.ReadCloser) {
	_, _ = io.CopyN(io.Discard, body, maxErrorBytes) // only an optimization
	_ = body.Close()                                 // nothing was written
}
