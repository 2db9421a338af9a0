package api

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"

	"scstore"
)

// Hosts of a cluster ask each other by this API, too: the owner of a volume carries out what somebody
// asked at another host. Such a request says who asked, and may have only some routes (Rule.Hosts).

const (
	// MaxHostRequests is how many requests of other hosts are carried out at once; beyond it ErrBusy.
	// They are counted apart from those of users, so that two busy hosts do not wait for each other.
	MaxHostRequests = 64

	callerHeader = "Scstore-Asker" // in a request of a host: who asked there
	logHeader    = "Scstore-Log"   // in the trailer of the answer: see Hosts.LogEnds

	// ofHost is the network in a client's address if it uses the connection of this host with another one.
	ofHost = "host"
)

// Hosts is what only other hosts ask for.
type Hosts interface {
	Files
	// LogEnds returns how much of the cluster's log this host has applied: for each group its number
	// and that of its commands, as in "1:20 2:5". A host that applies as much sees what an answer
	// tells.
	LogEnds() string
}

// Published says whether a file has content.
type Published struct {
	Content bool `json:"content"`
}

// NewHostClient returns a client for another host of the cluster. Each request has a connection of its
// own, which dial opens; its errors are returned as they are. If the host ends before it has answered,
// the error is ErrIndeterminate, or ErrBusy if that of the connection is: then the host did nothing.
// Answered tells these from errors in the host's answer.
func NewHostClient(host string, dial func(context.Context) (net.Conn, error)) *Client {
	c := newClient(Addr{Network: ofHost, Address: host})
	c.http = &http.Client{Transport: &http.Transport{
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			conn, err := dial(ctx)
			if err != nil {
				return nil, &dialError{err}
			}
			return conn, nil
		},
		DisableKeepAlives:  true,
		DisableCompression: true,
	}}
	return c
}

// dialError is the reason why a host could not be asked: nothing was done there.
type dialError struct{ err error }

// Error returns the reason's text.
func (e *dialError) Error() string { return e.err.Error() }

// Unwrap returns the reason.
func (e *dialError) Unwrap() error { return e.err }

// brokenHost returns the reason why another host gave no answer.
func brokenHost(ctx context.Context, err error) error {
	if unsent, ok := errors.AsType[*dialError](err); ok {
		return unsent.err
	}
	if ctx.Err() != nil {
		return fmt.Errorf("%w: %w", context.Cause(ctx), scstore.ErrIndeterminate)
	}
	if errors.Is(err, scstore.ErrBusy) {
		return fmt.Errorf("not asked: %v: %w", err, scstore.ErrBusy)
	}
	return fmt.Errorf("no answer: %v: %w", err, scstore.ErrIndeterminate)
}

// logged reads the trailer of an answer when it is closed.
type logged struct {
	io.ReadCloser
	trailer func() http.Header
	seen    func(ends string)
}

// Close closes an answer that was read to its end.
func (l *logged) Close() error {
	if ends := l.trailer().Get(logHeader); ends != "" {
		l.seen(ends)
	}
	return l.ReadCloser.Close()
}

// Answered reports whether an error of a Client was in the answer of the host.
func Answered(err error) bool {
	_, yes := errors.AsType[*remoteError](err)
	return yes
}
