package cli

import (
	"errors"
	"fmt"
	"io"
	"log/slog"
	"time"

	"github.com/spf13/cobra"

	"scstore"
	"scstore/internal/api"
	"scstore/internal/base/retry"
)

// DefaultDir is the default folder of a store.
const DefaultDir = "/var/lib/scstore"

// APISocket is the name of the API's socket in the folder of a store.
const APISocket = "api.sock"

// minTimeout is the shortest --timeout, so that a host has time to answer.
const minTimeout = 100 * time.Millisecond

// Env is the environment of a command, so that tests can replace it.
type Env struct {
	Stdin  io.Reader
	Stdout *Output
	Stderr io.Writer
	Getenv func(string) string

	Version string // of this program, for display and comparison

	// The global flags.
	Host    string
	JSON    bool
	Quiet   bool
	Timeout time.Duration

	LogLevel slog.LevelVar // of the log of a host
}

// client returns a client for the host that the user has chosen.
func (e *Env) client() (*api.Client, error) {
	addr, token, err := e.Target()
	if err != nil {
		return nil, err
	}
	if e.Timeout < minTimeout || e.Timeout > retry.MaxLimit {
		return nil, fmt.Errorf("--timeout %v, want %v to %v: %w", e.Timeout, minTimeout, retry.MaxLimit, scstore.ErrInvalid)
	}
	c := api.NewClient(addr)
	c.Limit, c.Token = e.Timeout, token
	c.Waiting = func(what string) { e.Message("waiting for %s", what) }
	return c, nil
}

// WithClient runs f with a client.
func (e *Env) WithClient(f func(c *api.Client) error) error {
	c, err := e.client()
	if err != nil {
		return err
	}
	defer c.Close()
	return f(c)
}

// Calling returns the function of a command that needs a client.
func (e *Env) Calling(f func(cmd *cobra.Command, c *api.Client, args []string) error) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, args []string) error {
		return e.WithClient(func(c *api.Client) error { return f(cmd, c, args) })
	}
}

// IsUnknownCall reports whether a call that names nothing has failed because the host has an earlier release.
func IsUnknownCall(err error) bool {
	return errors.Is(err, scstore.ErrNotFound) || errors.Is(err, scstore.ErrVersion)
}
