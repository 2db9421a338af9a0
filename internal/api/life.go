package api

import (
	"context"
	"io"
	"net/http/httptrace"
	"net/textproto"
	"sync"
	"time"

	"scstore/internal/base/retry"
)

// life monitors a request's signs of life: interim responses, and the lines of a response.
// It ends the request after the client's limit without any.
type life struct {
	c      *Client
	cancel context.CancelCauseFunc
	silent *time.Timer // ends the request
	word   *time.Timer // reports that the host does not answer

	mu   sync.Mutex
	said string
}

// listen returns the context for a request that ends when the host shows no more signs of
// life.
func (c *Client) listen(ctx context.Context) (context.Context, *life) {
	ctx, cancel := context.WithCancelCause(ctx)
	l := &life{c: c, cancel: cancel}
	host := retry.Host("at " + c.addr.Place())
	if c.addr.Network == ofHost {
		host = retry.Host(c.addr.Address)
	}
	l.silent = time.AfterFunc(l.limit(), func() { cancel(&retry.LimitError{For: host, Limit: l.limit()}) })
	l.word = time.AfterFunc(retry.WordAfter, func() { l.say(host.What) })
	return httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{
		Got1xxResponse: func(_ int, header textproto.MIMEHeader) error {
			l.sign(header.Get(waitingHeader))
			return nil
		},
	}), l
}

func (l *life) limit() time.Duration {
	if l.c.Limit > 0 {
		return l.c.Limit
	}
	return retry.DefaultLimit
}

// sign records a sign of life. The host ends its own waits at the same limit, so it gets
// half as much time again to do that and respond.
func (l *life) sign(waiting string) {
	l.word.Stop()
	l.silent.Reset(l.limit() + l.limit()/2)
	l.say(waiting)
}

// say reports what the request waits for, once.
func (l *life) say(what string) {
	l.mu.Lock()
	again := what == "" || what == l.said
	if !again {
		l.said = what
	}
	l.mu.Unlock()
	if !again && l.c.Waiting != nil {
		l.c.Waiting(what)
	}
}

// pause stops the limit, but not the request.
func (l *life) pause() {
	l.word.Stop()
	l.silent.Stop()
}

// end ends the request.
func (l *life) end() {
	l.pause()
	l.cancel(nil)
}

// livingBody stops the monitoring when the response is closed.
type livingBody struct {
	io.ReadCloser
	life *life
}

// Close closes the response.
func (b *livingBody) Close() error {
	defer b.life.end()
	return b.ReadCloser.Close()
}
