package propagate

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"scstore"
	"scstore/propagate/wire"
)

// sendBufferBytes is the size of the buffer that collects small frames.
const sendBufferBytes = 64 << 10

// Library provides the volumes of a host. Both methods are called concurrently; release is
// called once, after the last use.
type Library interface {
	// Offer answers for a window. Errors: ErrNotFound if this host lacks the volume or one
	// of the positions; ErrBusy; ErrFenced.
	Offer(ctx context.Context, m wire.ManifestRequest) (o Offer, release func(), err error)
	// Open returns a volume at a position. Errors as for Offer.
	Open(ctx context.Context, volume scstore.VolumeID, p scstore.Position) (r Reader, release func(), err error)
}

// Link remembers whether answers to one peer wait for the network or for the processor. The
// zero value is ready for use. Safe for concurrent use.
type Link struct{ slow atomic.Bool }

// Slow reports whether answers wait for the network. They are then compressed as much as
// possible.
func (l *Link) Slow() bool { return l.slow.Load() }

// learn takes the time spent on making an answer and on sending it. Between the two bounds
// nothing changes, because stronger compression itself takes longer.
func (l *Link) learn(making, sending time.Duration) {
	switch {
	case sending > 2*making:
		l.slow.Store(true)
	case sending < making:
		l.slow.Store(false)
	}
}

// timedWriter measures the time spent in writes.
type timedWriter struct {
	w    io.Writer
	took time.Duration
}

func (t *timedWriter) Write(p []byte) (int, error) {
	begin := time.Now()
	n, err := t.w.Write(p)
	t.took += time.Since(begin)
	return n, err
}

// answerers reuses the memory for answers.
var answerers = sync.Pool{New: func() any { return new(Answerer) }}

// Serve reads one request from a stream and answers it. link is the state of the way to the
// requester. The stream stays open. Errors: of the stream; ErrCorrupt for an invalid
// request. If the library refuses the request, Serve answers with the reason and returns
// nil.
func Serve(ctx context.Context, s Stream, l Library, link *Link) error {
	kind, body, err := wire.ReadFrame(s, nil)
	if err != nil {
		return unfinished(err)
	}
	timed := &timedWriter{w: s}
	w := bufio.NewWriterSize(timed, sendBufferBytes)
	switch kind {
	case wire.KindManifestRequest:
		err = serveManifest(ctx, w, body, l)
	case wire.KindSumsRequest:
		err = serveSums(ctx, w, body, l)
	case wire.KindBlocksRequest:
		begin := time.Now()
		var end wire.End
		if end, err = serveBlocks(ctx, w, body, l, link); end.Bytes >= sendBufferBytes { // a shorter answer says nothing about the link
			link.learn(time.Since(begin)-timed.took, timed.took)
		}
	default:
		return fmt.Errorf("serve a request of kind %d: %w", kind, scstore.ErrCorrupt)
	}
	return errors.Join(err, w.Flush())
}

func serveManifest(ctx context.Context, w *bufio.Writer, body []byte, l Library) error {
	m, err := wire.ParseManifestRequest(body)
	if err != nil {
		return err
	}
	o, release, err := l.Offer(ctx, m)
	if err != nil {
		return refuse(w, err)
	}
	defer release()
	list := o.list()
	if made, failed := digests(ctx, o, list.spans); failed != nil {
		err = fmt.Errorf("offer %s at %s: %w", m.Volume, m.To, failed)
	} else {
		_, err = o.write(w, list, made)
	}
	if err != nil && w.Buffered() == 0 {
		return refuse(w, err) // nothing was sent yet, so the reason can be
	}
	return err
}

// digests computes the digests of some spans of an offer on all processors, because the
// requester waits for all of them. It returns a lookup function for these spans only.
// Errors: of Digest; ctx's.
func digests(ctx context.Context, o Offer, numbers []uint64) (func(number uint64) (scstore.Digest, error), error) {
	made := make([]scstore.Digest, len(numbers))
	g, ctx := errgroup.WithContext(ctx)
	var next atomic.Int64
	for range min(runtime.GOMAXPROCS(0), len(numbers)) {
		g.Go(func() error {
			for i := int(next.Add(1)) - 1; i < len(numbers) && ctx.Err() == nil; i = int(next.Add(1)) - 1 {
				d, err := o.Digest(numbers[i])
				if err != nil {
					return err
				}
				made[i] = d
			}
			return context.Cause(ctx)
		})
	}
	return func(number uint64) (scstore.Digest, error) {
		i, _ := slices.BinarySearch(numbers, number)
		return made[i], nil
	}, g.Wait()
}

func serveBlocks(ctx context.Context, w *bufio.Writer, body []byte, l Library, link *Link) (end wire.End, err error) {
	m, err := wire.ParseBlocksRequest(body)
	if err != nil {
		return end, err
	}
	at, release, err := l.Open(ctx, m.Volume, m.Position)
	if err != nil {
		return end, refuse(w, err)
	}
	defer release()
	var base Reader
	if m.Base != (scstore.Position{}) {
		// Without the base the answer is longer, but still right.
		if r, release, err := l.Open(ctx, m.Volume, m.Base); err == nil {
			defer release()
			base = r
		}
	}
	a := answerers.Get().(*Answerer)
	defer answerers.Put(a)
	a.encoder.Slow = link.Slow()
	return a.Answer(w, m, at, base)
}

func serveSums(ctx context.Context, w *bufio.Writer, body []byte, l Library) error {
	m, err := wire.ParseSumsRequest(body)
	if err != nil {
		return err
	}
	at, release, err := l.Open(ctx, m.Volume, m.Position)
	if err != nil {
		return refuse(w, err)
	}
	defer release()
	a := answerers.Get().(*Answerer)
	defer answerers.Put(a)
	sums, err := a.sums(m, at)
	if err != nil {
		return refuse(w, err)
	}
	_, err = w.Write(sums.AppendTo(nil))
	return err
}

// refuse answers with the reason for a refusal.
func refuse(w *bufio.Writer, err error) error {
	m := wire.Refusal{Code: wire.RefusedFailed, Text: err.Error()}
	switch {
	case errors.Is(err, scstore.ErrNotFound):
		m.Code = wire.RefusedPosition
	case errors.Is(err, scstore.ErrBusy):
		m.Code = wire.RefusedBusy
	case errors.Is(err, scstore.ErrFenced):
		m.Code = wire.RefusedFenced
	}
	_, err = w.Write(m.AppendTo(nil))
	return err
}
