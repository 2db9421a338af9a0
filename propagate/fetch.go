package propagate

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"scstore"
	"scstore/internal/base/retry"
	"scstore/propagate/wire"
)

// The limits of a fetch.
const (
	// DefaultStreams is how many requests one source answers at a time: one on each
	// connection of a lossy path.
	DefaultStreams = 32
	// MaxFailures is how many requests in a row may fail before a source is dropped. Those that were under way together count
	// once, because one broken connection ends them all.
	MaxFailures = 5
	// DefaultFirstSpans is how many digests the first manifest has: those of 256 MiB. Each
	// further one has manifestGrowth times as many, up to wire.MaxManifestSpans. Ranges
	// without data need no digests, so one manifest may cover a whole volume.
	DefaultFirstSpans = 256

	manifestGrowth = 4
	maxWindows     = 2 // with a manifest, at a time

	retryMin = 100 * time.Millisecond
	retryMax = 2 * time.Second
)

// Stream is one request and its answer.
type Stream interface {
	io.ReadWriter
	// CloseWrite ends the request.
	CloseWrite() error
	// Close ends the stream, even if not everything was read. Waiting reads and writes
	// fail.
	Close() error
}

// Source is a host that has a volume, or parts of it.
type Source interface {
	// Open opens a stream to the host. The stream ends when ctx does.
	Open(ctx context.Context) (Stream, error)
}

// FetchOptions are the options of Fetch.
type FetchOptions struct {
	// Jump says what to fetch. Its window is fetched in parts, each covered by one
	// manifest.
	Jump    JumpOptions
	Sources []Source // best first; at most MaxSources
	Stage   Stage    // safe for concurrent use
	Base    Reader   // the local replica at Jump.From, safe for concurrent use; nil: none
	// Digest reads a span back from the stage and returns its digest. changed lists the
	// blocks that the jump changes in it. If Digest is called again for the same span, any
	// of its blocks may have changed. Safe for concurrent use.
	Digest func(number uint64, changed []scstore.Extent) (scstore.Digest, error)
	// Staged returns the blocks of a window that are staged already; nil: none.
	Staged func(window scstore.Extent) ([]scstore.Extent, error)
	// Hole is the digest of a span of zeros. Such spans are staged without a request. The
	// zero value disables that.
	Hole       scstore.Digest
	FirstSpans int            // digests of the first manifest; default DefaultFirstSpans
	Streams    int            // for each source; default DefaultStreams
	Progress   func(Progress) // called after each answer, never concurrently; may be nil
	Shortcut   Shortcut       // may be nil
	Tally      *Tally         // may be nil
}

// fetch is the state of one Fetch. mu guards the fields below it. The jumps are called
// through the wrappers below, which take mu.
type fetch struct {
	o FetchOptions

	mu     sync.Mutex
	cond   sync.Cond
	jumps  []*Jump  // of the current windows, in order; they have their manifests
	whole  bool     // these are the last windows
	ended  bool     // all of them are stuck
	past   Progress // of the completed windows
	health []health // one for each source
}

// Fetch fetches everything that a jump needs, stages it and verifies it. It requests from
// all sources at once, and continues with the others when one fails. After an error, the
// next Fetch of the same jump reuses what was staged.
//
// A source hashes everything that a manifest covers before it answers. With one manifest
// for the whole volume, the first block would have to wait for all of that. So Fetch works
// window by window: while the blocks of one arrive, it requests the manifest of the next.
// The windows grow, so the first one is quick and there are few of them.
//
// Errors: ErrNotFound if the sources together lack a part; ErrCorrupt if their data does
// not verify; the last source's error when all have failed; those of the stage; ctx's.
func Fetch(ctx context.Context, o FetchOptions) (Progress, error) {
	if len(o.Sources) == 0 || len(o.Sources) > MaxSources {
		return Progress{}, fmt.Errorf("fetch %s at %s: %d sources: %w", o.Jump.Volume, o.Jump.To, len(o.Sources), scstore.ErrNotFound)
	}
	if o.Streams == 0 {
		o.Streams = DefaultStreams
	}
	if o.FirstSpans == 0 {
		o.FirstSpans = DefaultFirstSpans
	}
	f := &fetch{o: o, health: make([]health, len(o.Sources))}
	f.cond.L = &f.mu
	err := f.run(ctx)
	f.mu.Lock()
	defer f.mu.Unlock()
	if err == nil && !f.done() {
		err = f.stuck()
	}
	return f.progress(), err
}

// progress returns the sum over all windows. f.mu is held.
func (f *fetch) progress() Progress {
	p := f.past
	for _, j := range f.jumps {
		p = p.plus(j.Progress())
	}
	return p
}

// stuck says why no source can deliver the rest. f.mu is held.
func (f *fetch) stuck() error {
	var errs []error
	for _, h := range f.health {
		errs = append(errs, h.err)
	}
	if err := errors.Join(errs...); err != nil {
		return fmt.Errorf("fetch %s at %s: %w", f.o.Jump.Volume, f.o.Jump.To, err)
	}
	return fmt.Errorf("fetch %s at %s: no source has all blocks: %w", f.o.Jump.Volume, f.o.Jump.To, scstore.ErrNotFound)
}

// ask opens a stream, sends a request and calls answer to read the reply.
func ask(ctx context.Context, s Source, request []byte, answer func(io.Reader) error) error {
	stream, err := s.Open(ctx)
	if err != nil {
		return err
	}
	defer context.AfterFunc(ctx, func() { _ = stream.Close() })()
	_, err = stream.Write(request)
	if err == nil {
		err = stream.CloseWrite()
	}
	if err == nil {
		err = answer(stream)
	}
	return errors.Join(err, stream.Close())
}

// manifests starts one window after the other, each while the previous one is being
// fetched.
func (f *fetch) manifests(ctx context.Context) error {
	rest := f.o.Jump.Window
	for spans := f.o.FirstSpans; rest.Count > 0; spans = min(manifestGrowth*spans, wire.MaxManifestSpans) {
		f.mu.Lock()
		for len(f.jumps) >= maxWindows && !f.over(ctx) {
			f.cond.Wait()
		}
		over := f.over(ctx)
		f.mu.Unlock()
		if over {
			return nil
		}
		j, err := f.manifest(ctx, rest, spans)
		if err == nil {
			err = f.prepare(ctx, j)
		}
		if err != nil {
			if ctx.Err() != nil {
				return nil // another goroutine has ended the fetch
			}
			return err
		}
		if p := j.Progress(); f.o.Shortcut != nil {
			f.o.Shortcut.Prepare(ctx, p.Blocks-p.Staged)
		}
		f.begin(j)
		rest = scstore.Extent{First: j.Window().End(), Count: uint64(rest.End() - j.Window().End())}
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.whole = true
	f.cond.Broadcast()
	return nil
}

// prepare tells a jump what it need not request: zeros, and blocks that are staged or here already.
func (f *fetch) prepare(ctx context.Context, j *Jump) error {
	zeros := j.Zeros(f.o.Hole)
	for _, e := range zeros {
		if err := f.o.Stage.ZeroBlocks(e); err != nil {
			return err
		}
	}
	j.Have(zeros)
	f.o.Tally.Add(Savings{Holes: scstore.CountBlocks(zeros) * scstore.BlockSize})
	if f.o.Staged != nil {
		staged, err := f.o.Staged(j.Window())
		if j.Have(staged); err != nil {
			return err
		}
	}
	if f.o.Base == nil {
		return nil
	}
	same, err := j.Unchanged(func(number uint64, changed []scstore.Extent) (scstore.Digest, error) {
		if err := context.Cause(ctx); err != nil {
			return scstore.Digest{}, err
		}
		return f.o.Digest(number, changed)
	})
	j.Have(same)
	f.o.Tally.Add(Savings{Lineage: scstore.CountBlocks(same) * scstore.BlockSize})
	return err
}

// manifest requests the manifest of a window from one source after the other. After an
// incomplete manifest it starts over with a new Jump.
func (f *fetch) manifest(ctx context.Context, window scstore.Extent, spans int) (*Jump, error) {
	o := f.o.Jump
	o.Window, o.Spans = window, spans
	var errs []error
	for _, s := range f.o.Sources {
		j, err := NewJump(o)
		if err != nil {
			return nil, err
		}
		v := &Receiver{Jump: j}
		if err = ask(ctx, s, j.ManifestRequest().AppendTo(nil), v.Manifest); err == nil {
			return j, nil
		}
		errs = append(errs, err)
		if ctx.Err() != nil {
			break
		}
	}
	return nil, fmt.Errorf("fetch manifest of %s at %s: %w", o.Volume, o.To, errors.Join(errs...))
}

// begin starts fetching the blocks of a window.
func (f *fetch) begin(j *Jump) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for i, h := range f.health {
		if h.gone {
			j.Drop(i)
		}
	}
	f.jumps = append(f.jumps, j)
	f.retire()
	f.cond.Broadcast()
}

// retire removes the completed windows. f.mu is held.
func (f *fetch) retire() {
	f.jumps = slices.DeleteFunc(f.jumps, func(j *Jump) bool {
		if !j.Done() {
			return false
		}
		f.past = f.past.plus(j.Progress())
		return true
	})
}

// run runs until the fetch is done, stuck or has failed.
func (f *fetch) run(ctx context.Context) error {
	g, running := errgroup.WithContext(ctx)
	running, stop := context.WithCancel(running) // ends pauses between retries
	defer stop()
	defer context.AfterFunc(running, func() {
		f.mu.Lock() // no goroutine is between checking running and waiting
		defer f.mu.Unlock()
		f.cond.Broadcast()
	})()
	g.Go(func() error { return f.manifests(running) })
	for i, s := range f.o.Sources {
		for range f.o.Streams {
			g.Go(func() error { return f.stream(running, i, s) })
		}
	}
	for range 2 {
		g.Go(func() error {
			defer stop()
			return f.verify(running)
		})
	}
	return errors.Join(g.Wait(), context.Cause(ctx))
}

// done reports whether everything is staged and verified. f.mu is held.
func (f *fetch) done() bool { return f.whole && len(f.jumps) == 0 }

// over reports whether nothing is left to do, or nothing can be done. A stuck window does
// not stop the others. Once true it stays true, even if another manifest arrives: the
// streams have ended. f.mu is held.
func (f *fetch) over(ctx context.Context) bool {
	if len(f.jumps) > 0 && !slices.ContainsFunc(f.jumps, func(j *Jump) bool { return !j.Stuck(len(f.o.Sources)) }) {
		f.ended = true
	}
	return f.ended || f.done() || ctx.Err() != nil
}

// next returns the next request for a source, from the first window that needs one. f.mu is
// held.
func (f *fetch) next(source int) (*Jump, RequestID, wire.BlocksRequest, bool) {
	for _, j := range f.jumps {
		if id, m, ok := j.Next(source); ok {
			return j, id, m, true
		}
	}
	return nil, 0, wire.BlocksRequest{}, false
}

// unverified returns a span that needs to be verified. f.mu is held.
func (f *fetch) unverified() (*Jump, uint64, bool) {
	for _, j := range f.jumps {
		if number, ok := j.Verify(); ok {
			return j, number, true
		}
	}
	return nil, 0, false
}

// health is the record of one source; guarded by fetch.mu.
type health struct {
	failures int // in a row
	gone     bool
	err      error
}

// stream sends one request after the other to a source.
func (f *fetch) stream(ctx context.Context, source int, s Source) error {
	var v *Receiver
	for {
		f.mu.Lock()
		j, id, m, ok := f.next(source)
		for ; !ok && !f.over(ctx) && !f.health[source].gone; j, id, m, ok = f.next(source) {
			f.cond.Wait()
		}
		failuresBefore := f.health[source].failures
		f.mu.Unlock()
		if !ok {
			return nil
		}
		if v == nil { // allocated only when there is something to do
			v = &Receiver{Stage: f.o.Stage, Base: f.o.Base, Shortcut: f.o.Shortcut, Tally: f.o.Tally}
		}
		v.Jump = shared{f, j}
		err := v.Get(ctx, s, id, m)
		if _, ok := errors.AsType[*stageError](err); ok {
			return err
		}
		if wait := f.judge(source, failuresBefore, err); wait > 0 {
			select {
			case <-time.After(wait):
			case <-ctx.Done():
			}
		}
	}
}

// judge records the outcome of a request and returns how long to pause before the next one. failuresBefore is the source's
// count when the request began.
func (f *fetch) judge(source, failuresBefore int, err error) time.Duration {
	f.mu.Lock()
	defer f.mu.Unlock()
	defer f.cond.Broadcast()
	if f.o.Progress != nil {
		f.o.Progress(f.progress())
	}
	h := &f.health[source]
	if h.gone { // a request that was still under way must not hide why the source was dropped
		return 0
	}
	if h.err = err; err == nil {
		h.failures = 0
		return 0
	}
	if h.failures <= failuresBefore {
		h.failures++
	}
	if h.failures == MaxFailures {
		h.gone = true
		for _, j := range f.jumps {
			j.Drop(source)
		}
	}
	return retry.Delay(retryMin, retryMax, h.failures)
}

// verify reads completed spans back and verifies them.
func (f *fetch) verify(ctx context.Context) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	for {
		j, number, ok := f.unverified()
		for ; !ok; j, number, ok = f.unverified() {
			if f.over(ctx) {
				return nil
			}
			f.cond.Wait()
		}
		changed := j.ChangedIn(number)
		f.mu.Unlock()
		d, err := f.o.Digest(number, changed)
		f.mu.Lock()
		if err == nil {
			err = j.Verified(number, d)
		}
		f.retire()
		f.cond.Broadcast()
		if err != nil {
			return err
		}
	}
}

// shared gives several receivers access to one of a fetch's jumps.
type shared struct {
	f *fetch
	j *Jump
}

func (s shared) lock() *Jump {
	s.f.mu.Lock()
	return s.j
}

func (s shared) unlock() {
	s.f.cond.Broadcast()
	s.f.mu.Unlock()
}

func (s shared) Manifest(m wire.Manifest) error {
	defer s.unlock()
	return s.lock().Manifest(m)
}

func (s shared) ZeroRuns(list []scstore.Extent) error {
	defer s.unlock()
	return s.lock().ZeroRuns(list)
}

func (s shared) Extents(list []scstore.Extent) error {
	defer s.unlock()
	return s.lock().Extents(list)
}

func (s shared) Spans(m wire.Spans) error {
	defer s.unlock()
	return s.lock().Spans(m)
}

func (s shared) ManifestEnd() error {
	defer s.unlock()
	return s.lock().ManifestEnd()
}

func (s shared) Run(id RequestID, m wire.Run) (bool, error) {
	defer s.unlock()
	return s.lock().Run(id, m)
}

func (s shared) Staged(id RequestID, m wire.Run) {
	defer s.unlock()
	s.lock().Staged(id, m)
}

func (s shared) BadBase(m wire.Run) {
	defer s.unlock()
	s.lock().BadBase(m)
}

func (s shared) Absent(id RequestID, list []scstore.Extent) {
	defer s.unlock()
	s.lock().Absent(id, list)
}

func (s shared) Close(id RequestID, answered bool) {
	defer s.unlock()
	s.lock().Close(id, answered)
}
