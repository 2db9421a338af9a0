package vms

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"sync"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/term"

	"scstore"
	"scstore/cmd/scstore/internal/cli"
	"scstore/internal/api"
)

const (
	// consoleEscape is Ctrl+], which leaves a console.
	consoleEscape = 0x1d
	// consolePeriod is the time between two attempts to attach again.
	consolePeriod = 200 * time.Millisecond
	// maxConsoleTries limits those for a VM that runs.
	maxConsoleTries = 100
)

func newVMConsole(e *cli.Env) *cobra.Command {
	var screen screenOptions
	cmd := &cobra.Command{
		Use:   "console VM [--graphical]",
		Short: "attach to the serial console of a virtual machine, or to its screen",
		Long: `Attach to the serial console of a running virtual machine, starting with its recent output.
Press Ctrl+] to detach; the VM keeps running. All other keys go to the guest. The console
reconnects if the VM moves or restarts. The guest must use its serial port (console=ttyS0
for Linux).

Without a terminal, standard input goes to the guest, and the output continues until the
VM stops or the command is interrupted.

With --graphical, the command serves the VM's screen over VNC until you interrupt it, and
prints how to connect. The screen also follows the VM when it moves. There is no VNC
password: only you can open the default socket, but any user of this computer can connect to
a --listen port.

With --ticket, the command prints an address for a browser-based viewer (noVNC) instead. The
address can be used once, within a minute.`,
		Args: cli.ExactArgs("VM"),
		RunE: e.Calling(func(cmd *cobra.Command, c *api.Client, args []string) error {
			if screen != (screenOptions{}) {
				return showScreen(e, cmd, c, args[0], screen)
			}
			console, err := c.Console(cmd.Context(), args[0])
			if err != nil {
				return err
			}
			e.Message("console of %q; leave it with Ctrl+]", args[0])
			return attachConsole(cmd.Context(), e, c, args[0], console)
		}),
	}
	cmd.Flags().BoolVar(&screen.graphical, "graphical", false, "serve the VM's screen over VNC")
	cmd.Flags().StringVar(&screen.listen, "listen", "", "serve VNC on this port of 127.0.0.1 instead of a unix socket; 0 picks a free port")
	cmd.Flags().BoolVar(&screen.ticket, "ticket", false, "print a single-use address for a browser-based VNC viewer")
	return cmd
}

// attachConsole connects standard input and output with a VM's console, until the user leaves it or the
// VM has stopped. If the VM moves or starts again, its new console follows.
func attachConsole(ctx context.Context, e *cli.Env, c *api.Client, name string, console io.ReadWriteCloser) error {
	if f, ok := e.Stdin.(*os.File); ok && term.IsTerminal(int(f.Fd())) {
		before, err := term.MakeRaw(int(f.Fd()))
		if err != nil {
			return fmt.Errorf("prepare the terminal: %w", err)
		}
		defer func() {
			_ = term.Restore(int(f.Fd()), before) // it worked before
			fmt.Fprintln(e.Stderr)
		}()
	}
	left := make(chan struct{})
	keys := &consoleKeys{to: console}
	go func() { // ends with the process, if nothing is typed any more
		if typeInto(keys, e.Stdin) {
			close(left)
		}
	}()
	for {
		ended := make(chan struct{})
		go func() {
			defer close(ended)
			_, _ = io.Copy(e.Stdout, console) // as said below
		}()
		select {
		case <-left:
			return console.Close()
		case <-ctx.Done():
			return errors.Join(context.Cause(ctx), console.Close())
		case <-ended: // the VM's state says what follows
		}
		next, err := nextConsole(ctx, e, c, name)
		err = errors.Join(err, console.Close())
		if err != nil || next == nil {
			return err
		}
		console = next
		keys.set(next)
	}
}

// nextConsole attaches to the console of a VM again after it has ended. It returns nil if the
// VM has stopped.
func nextConsole(ctx context.Context, e *cli.Env, c *api.Client, name string) (io.ReadWriteCloser, error) {
	again := time.NewTicker(consolePeriod)
	defer again.Stop()
	for tries := 0; ; {
		vm, err := c.VM(ctx, name)
		switch {
		case errors.Is(err, scstore.ErrNotFound):
			return nil, nil // it was removed
		case err != nil:
			return nil, fmt.Errorf("the console has ended: %w", err)
		case vm.State == api.VMStopped, vm.State == api.VMFailed:
			e.Message("virtual machine %q is %s", name, vm.State)
			return nil, nil
		case vm.State != api.VMMoving && vm.State != api.VMStarting:
			next, err := c.Console(ctx, name)
			if err == nil {
				e.Message("virtual machine %q is at %s", name, vm.Host)
				return next, nil
			}
			tries++
			if tries == maxConsoleTries {
				return nil, err
			}
		}
		select {
		case <-again.C:
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		}
	}
}

// consoleKeys passes on what is typed to the VM's present console. Keys between two of them are
// lost.
type consoleKeys struct {
	mu sync.Mutex
	to io.Writer
}

func (k *consoleKeys) set(to io.Writer) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.to = to
}

// Write never fails.
func (k *consoleKeys) Write(p []byte) (int, error) {
	k.mu.Lock()
	to := k.to
	k.mu.Unlock()
	_, _ = to.Write(p) // as said above
	return len(p), nil
}

// typeInto copies what is typed until the escape, and reports whether that came.
func typeInto(console io.Writer, keys io.Reader) bool {
	buffer := make([]byte, 1<<10)
	for {
		n, err := keys.Read(buffer)
		typed, _, escaped := bytes.Cut(buffer[:n], []byte{consoleEscape})
		if _, failed := console.Write(typed); escaped || failed != nil {
			return escaped
		}
		if err != nil {
			return false
		}
	}
}
