package vms

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"

	"github.com/spf13/cobra"

	"scstore"
	"scstore/cmd/scstore/internal/cli"
	"scstore/internal/api"
	"scstore/internal/base/shell"
)

// maxViewers limits the viewers of one command. Further ones wait.
const maxViewers = 16

// screenOptions are the flags of "vm console" for the screen.
type screenOptions struct {
	graphical, ticket bool
	listen            string
}

// showScreen offers a VM's screen until the command ends.
func showScreen(e *cli.Env, cmd *cobra.Command, c *api.Client, name string, o screenOptions) error {
	ctx := cmd.Context()
	port := strings.TrimPrefix(strings.TrimPrefix(o.listen, "127.0.0.1:"), "localhost:")
	if _, err := strconv.ParseUint(port, 10, 16); o.listen != "" && (err != nil || o.ticket) {
		return cli.UsageError(cmd, fmt.Sprintf("--listen %q: want a port such as 5900, and no --ticket", o.listen))
	}
	if o.ticket {
		return printTicket(ctx, e, c, name)
	}
	tried, err := c.Screen(ctx, name)
	if err != nil {
		return err
	}
	_ = tried.Close() // nothing was written
	dir, err := os.MkdirTemp("", "scstore-screen-")
	if err != nil {
		return fmt.Errorf("make a directory for the socket: %w", err)
	}
	defer func() { _ = os.RemoveAll(dir) }() // a temporary folder that stays does no harm
	network, address := "unix", filepath.Join(dir, "vnc.sock")
	if o.listen != "" {
		network, address = "tcp", "127.0.0.1:"+port
	}
	l, err := new(net.ListenConfig).Listen(ctx, network, address)
	if err != nil {
		return scstore.Hint(fmt.Errorf("%v: %w", err, scstore.ErrBusy),
			"choose another port with --listen, or use --listen 0 for any free port")
	}
	defer l.Close()
	if err := printScreen(e, name, l.Addr()); err != nil {
		return err
	}
	return serveViewers(ctx, e, l, func() (io.ReadWriteCloser, error) { return c.Screen(ctx, name) })
}

// printScreen says how to open a screen.
func printScreen(e *cli.Env, name string, at net.Addr) error {
	url, viewer := "vnc://"+at.String(), strings.Replace(at.String(), ":", "::", 1)
	if at.Network() == "unix" {
		url, viewer = "vnc+unix://"+at.String(), at.String()
	}
	e.Message("screen of %q, until Ctrl-C; open it with: vncviewer %s", name, shell.Quote(viewer))
	return e.Print(struct {
		URL string `json:"url"`
	}{url}, func(w io.Writer) { fmt.Fprintln(w, url) })
}

// serveViewers connects each viewer with a screen, until ctx ends.
func serveViewers(ctx context.Context, e *cli.Env, l net.Listener, open func() (io.ReadWriteCloser, error)) error {
	var viewers sync.WaitGroup
	defer viewers.Wait()
	defer context.AfterFunc(ctx, func() { _ = l.Close() })() // it ends Accept
	for places := make(chan struct{}, maxViewers); ; {
		places <- struct{}{}
		viewer, err := l.Accept()
		if err != nil {
			return errors.Join(context.Cause(ctx), ignoreClosed(err))
		}
		viewers.Go(func() {
			defer func() { <-places }()
			defer viewer.Close()
			screen, err := open()
			if err != nil {
				e.Message("a viewer is refused: %v", err)
				return
			}
			end := sync.OnceFunc(func() { _, _ = viewer.Close(), screen.Close() })
			defer context.AfterFunc(ctx, end)()
			viewers.Go(func() {
				_, _ = io.Copy(screen, viewer) // either end may go away at any time
				end()
			})
			_, _ = io.Copy(viewer, screen) // as above
			end()
		})
	}
}

func ignoreClosed(err error) error {
	if errors.Is(err, net.ErrClosed) {
		return nil
	}
	return err
}

// printTicket prints the address of a WebSocket with the screen.
func printTicket(ctx context.Context, e *cli.Env, c *api.Client, name string) error {
	t, err := c.Ticket(ctx, name)
	if err != nil {
		return err
	}
	url := t.Path
	if at := c.Addr(); at.Network != "unix" {
		url = map[bool]string{true: "ws://", false: "wss://"}[at.Scheme == ""] + at.Address + t.Path
	} else {
		e.Message("to use this path in a web page, append it to the host's HTTPS API address, https://HOST:PORT")
	}
	return e.Print(struct {
		api.Ticket
		URL string `json:"url"`
	}{t, url}, func(w io.Writer) { fmt.Fprintln(w, url) })
}
