package replica

import (
	"context"
	"fmt"
	"io"
	"slices"
	"sync"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/propagate"
	"scstore/propagate/quicnet"
)

type (
	answerFunc = func(ctx context.Context, from meta.DiskID, request []byte) ([]byte, error)
	streamFunc = func(ctx context.Context, from meta.DiskID, class quicnet.Class, s propagate.Stream) error
)

// testNet is one host's end of the network.
type testNet struct {
	h *testHost

	mu       sync.Mutex
	answers  map[quicnet.Kind]answerFunc
	handlers map[quicnet.Kind]streamFunc
}

func newTestNet(h *testHost) *testNet {
	return &testNet{h: h, answers: map[quicnet.Kind]answerFunc{}, handlers: map[quicnet.Kind]streamFunc{}}
}

// passes takes the time of a message between this host and another, and reports whether it arrives.
func (n *testNet) passes(to meta.DiskID, kind quicnet.Kind) bool {
	w := n.h.w
	w.hooks.Lock()
	lost := w.lose != nil && w.lose(n.h.disk, to, kind) || w.isCut(n.h.disk, to)
	w.hooks.Unlock()
	time.Sleep(w.pace.delay)
	return !lost
}

// reach enters another host, and returns its end of the network.
func (n *testNet) reach(to meta.DiskID, kind quicnet.Kind) (other *testNet, life context.Context, leave func(), err error) {
	if h := n.h.w.hosts[to]; n.passes(to, kind) && h != nil {
		if life, leave, up := h.enter(); up {
			return h.net, life, leave, nil
		}
	}
	return nil, nil, nil, fmt.Errorf("host %s: %w", to, scstore.ErrUnreachable)
}

func (n *testNet) serves(kind quicnet.Kind) (answerFunc, streamFunc) {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.answers[kind], n.handlers[kind]
}

func (n *testNet) Request(ctx context.Context, to meta.DiskID, _ quicnet.Class, kind quicnet.Kind, payload []byte) ([]byte, error) {
	other, life, leave, err := n.reach(to, kind)
	if err != nil {
		return nil, err
	}
	defer leave()
	f, _ := other.serves(kind)
	if f == nil {
		return nil, scstore.ErrVersion
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(life, cancel)()
	answer, err := f(ctx, n.h.disk, slices.Clone(payload))
	if !n.passes(to, kind) {
		return nil, fmt.Errorf("host %s: %w", to, scstore.ErrIndeterminate)
	}
	return answer, err
}

func (n *testNet) OpenStream(_ context.Context, to meta.DiskID, class quicnet.Class, kind quicnet.Kind) (propagate.Stream, error) {
	mine := n.h.living()
	if mine == nil {
		return nil, errCut
	}
	other, life, leave, err := n.reach(to, kind)
	if err != nil {
		return nil, err
	}
	_, f := other.serves(kind)
	if f == nil {
		leave()
		return nil, scstore.ErrVersion
	}
	w := n.h.w
	upR, upW := io.Pipe()
	downR, downW := io.Pipe()
	near := &testStream{w: w, r: downR, wr: upW, link: [2]meta.DiskID{n.h.disk, to}}
	far := &testStream{w: w, r: upR, wr: downW, link: [2]meta.DiskID{to, n.h.disk}}
	w.mu.Lock()
	w.streams[far] = true
	w.opened[near.link]++
	w.mu.Unlock()
	go func() {
		defer leave()
		ctx, cancel := context.WithCancel(life)
		defer cancel()
		defer context.AfterFunc(life, far.sever)()
		defer context.AfterFunc(mine, far.sever)()
		_ = downW.CloseWithError(f(ctx, n.h.disk, class, far))
		_ = far.Close()
	}()
	return near, nil
}

func (n *testNet) Version(meta.DiskID) uint16 { return quicnet.WireMax }

// RTT is never 0, which would say that it is not known.
func (n *testNet) RTT(meta.DiskID) time.Duration { return max(2*n.h.w.pace.delay, time.Millisecond) }

func (n *testNet) Answer(kind quicnet.Kind, f answerFunc) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.answers[kind] = f
}

func (n *testNet) Handle(kind quicnet.Kind, f streamFunc) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.handlers[kind] = f
}

// testStream is one end of a stream.
type testStream struct {
	w    *world
	r    *io.PipeReader
	wr   *io.PipeWriter
	link [2]meta.DiskID // this end's host, the other's
}

var errCut = fmt.Errorf("the link is cut: %w", scstore.ErrUnreachable)

func (s *testStream) Read(p []byte) (int, error) { return s.r.Read(p) }

func (s *testStream) Write(p []byte) (int, error) {
	if !s.w.carry(s.link, len(p)) {
		return 0, errCut
	}
	return s.wr.Write(p)
}

func (s *testStream) CloseWrite() error { return s.wr.Close() }

func (s *testStream) Close() error {
	s.w.mu.Lock()
	delete(s.w.streams, s)
	s.w.mu.Unlock()
	_ = s.r.CloseWithError(io.ErrClosedPipe)
	return s.wr.Close()
}

// sever ends the stream with an error for both ends.
func (s *testStream) sever() {
	_ = s.r.CloseWithError(errCut)
	_ = s.wr.CloseWithError(errCut)
}

// carry counts bytes and reports whether the link still takes them. At the limit it cuts the link in the same step:
// the test may heal it at once.
func (w *world) carry(link [2]meta.DiskID, n int) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.cuts[link] { // The stream was being opened while the link was cut.
		return false
	}
	w.bytes[link] += int64(n)
	limit, limited := w.limits[link]
	if !limited || w.bytes[link] <= limit {
		return true
	}
	w.cutLocked(link[0], link[1])
	return false
}

// cut cuts the link between two hosts, in both directions, and ends its streams.
func (w *world) cut(a, b meta.DiskID) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.cutLocked(a, b)
}

func (w *world) cutLocked(a, b meta.DiskID) {
	w.cuts[[2]meta.DiskID{a, b}], w.cuts[[2]meta.DiskID{b, a}] = true, true
	for s := range w.streams {
		if s.link == [2]meta.DiskID{a, b} || s.link == [2]meta.DiskID{b, a} {
			s.sever()
		}
	}
}

// heal mends a link, and forgets its limits.
func (w *world) heal(a, b meta.DiskID) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, link := range [][2]meta.DiskID{{a, b}, {b, a}} {
		delete(w.cuts, link)
		delete(w.limits, link)
	}
}

func (w *world) isCut(a, b meta.DiskID) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.cuts[[2]meta.DiskID{a, b}]
}

// sent returns how many bytes a host has sent to another.
func (w *world) sent(from, to meta.DiskID) int64 {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.bytes[[2]meta.DiskID{from, to}]
}

// limit cuts the link between two hosts after so many more bytes from one to the other.
func (w *world) limit(from, to meta.DiskID, bytes int64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	link := [2]meta.DiskID{from, to}
	w.limits[link] = w.bytes[link] + bytes
}

// isolate cuts a host off from all others and from the log, or mends that.
func (w *world) isolate(h *testHost, off bool) {
	for _, o := range w.all {
		switch {
		case o == h:
		case off:
			w.cut(h.disk, o.disk)
		default:
			w.heal(h.disk, o.disk)
		}
	}
	h.log.disconnect(off)
}

// losing sets which messages are lost.
func (w *world) losing(f func(from, to meta.DiskID, kind quicnet.Kind) bool) {
	w.hooks.Lock()
	defer w.hooks.Unlock()
	w.lose = f
}
