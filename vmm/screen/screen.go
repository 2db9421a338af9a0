// Package screen keeps the connection of a VNC viewer open while the server behind it is replaced, as when a
// VM moves. The viewer only gets whole messages, and each new server is told what the viewer has told
// the first one. Neither end is asked for a password: the caller has admitted the viewer.
//
// Sources: RFC 6143; https://github.com/rfbproto/rfbproto for Tight and QEMU's key events.
package screen

import (
	"bufio"
	"context"
	"errors"
	"io"
	"slices"
	"sync"
	"sync/atomic"

	"scstore"
)

// Follow serves a viewer from the server first, and then from those that next returns. It ends with the viewer or
// ctx, or when next fails, and closes all connections. Errors: ErrInvalid for what is not VNC; those of next.
func Follow(ctx context.Context, viewer, first io.ReadWriteCloser, next func(context.Context) (io.ReadWriteCloser, error)) error {
	ctx, end := context.WithCancelCause(ctx)
	r := &relay{viewer: viewer, end: end}
	context.AfterFunc(ctx, func() { _ = viewer.Close() }) // it ends the reader
	for server := first; ; {
		err := r.serve(ctx, server)
		if ctx.Err() == nil && !errors.Is(err, scstore.ErrInvalid) {
			if server, err = next(ctx); err == nil {
				continue
			}
		}
		end(err)
		r.reader.Wait()
		return context.Cause(ctx)
	}
}

// relay is the connection of one viewer.
type relay struct {
	viewer io.ReadWriter
	end    context.CancelCauseFunc
	reader sync.WaitGroup
	size   [4]byte                     // width and height, as the viewer knows them
	pixels atomic.Pointer[pixelFormat] // nil before the viewer's handshake

	mu        sync.Mutex // held while the server is written to
	server    io.Writer
	encodings []byte // the viewer's latest message about them
}

// serve passes on what one server sends.
func (r *relay) serve(ctx context.Context, server io.ReadWriteCloser) error {
	defer server.Close()
	defer context.AfterFunc(ctx, func() { _ = server.Close() })() // it ends a read
	in := &updates{from: bufio.NewReader(server), pixels: &r.pixels}
	about, err := greetServer(in.from, server)
	if err != nil {
		return err
	}
	in.size = [4]byte(about)
	if r.pixels.Load() == nil {
		r.begin(server, about)
	} else {
		r.resume(server, in.size)
	}
	for {
		r.size = in.size
		whole, err := in.next()
		if err != nil {
			return err
		}
		r.show(whole)
	}
}

func (r *relay) show(message []byte) {
	if _, err := r.viewer.Write(message); err != nil {
		r.end(err)
	}
}

// begin connects the viewer with its first server.
func (r *relay) begin(server io.Writer, about []byte) {
	r.server = server
	r.pixels.Store(new(pixelFormat(about[4:])))
	if err := greetViewer(r.viewer, about); err != nil {
		r.end(err)
		return
	}
	r.reader.Go(func() { r.end(r.listen()) })
}

// resume connects it with a later one, and asks for the whole picture.
func (r *relay) resume(server io.Writer, size [4]byte) {
	if size != r.size {
		r.show(resized(size))
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.server = server
	_, _ = server.Write(slices.Concat([]byte{setPixelFormat, 0, 0, 0}, r.pixels.Load()[:], r.encodings, []byte{updateRequest, 0, 0, 0, 0, 0}, size[:])) // its reader notices
}

// listen passes on what the viewer sends. Keys between two servers are lost.
func (r *relay) listen() error {
	for in := bufio.NewReader(r.viewer); ; {
		request, err := readRequest(in)
		if err != nil {
			return err
		}
		r.mu.Lock()
		switch request[0] {
		case setPixelFormat:
			r.pixels.Store(new(pixelFormat(request[4:])))
		case setEncodings:
			r.encodings = request
		}
		_, _ = r.server.Write(request) // its reader notices
		r.mu.Unlock()
	}
}
