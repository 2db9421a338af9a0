package nbd

import (
	"bufio"
	"context"
	"fmt"
	"os"

	"scstore"
)

// Negotiated is a connection after its handshake, for a client that takes over its descriptor, such as the kernel.
type Negotiated struct {
	File  *os.File // the caller closes it
	Size  int64
	Flags TransmissionFlags
}

// Negotiate opens an export with simple replies. Errors: those of Dial.
func Negotiate(ctx context.Context, url string) (n Negotiated, err error) {
	nc, a, err := connect(ctx, url, &DialOptions{})
	if err != nil {
		return n, err
	}
	defer func() { _ = nc.Close() }() // File is a duplicate
	defer context.AfterFunc(ctx, func() { _ = nc.Close() })()
	socket, ok := nc.(interface{ File() (*os.File, error) })
	if !ok {
		return n, fmt.Errorf("dial %s: it is not a plain socket: %w", url, scstore.ErrInvalid)
	}
	h := &clientHandshake{nc: nc, br: bufio.NewReader(nc)} // a server sends nothing unasked, so nothing stays in the buffer
	info, err := h.open(a.Export, false)
	if err != nil {
		return n, fmt.Errorf("dial %s: %w", url, err)
	}
	file, err := socket.File()
	return Negotiated{file, info.size, info.flags}, err
}
