package serve

import (
	"context"
	"os"
	"os/signal"
	"syscall"

	"github.com/spf13/cobra"

	"scstore/cmd/scstore/internal/cli"
	"scstore/internal/host"
)

const keepMount = "keep-mount"

// NewKeepMount returns the command that a host starts as the keeper of its mount.
func NewKeepMount() *cobra.Command {
	return &cobra.Command{
		Use: keepMount, Short: "keep a mount while its host restarts", Hidden: true, Args: cli.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			signal.Ignore(syscall.SIGHUP, syscall.SIGUSR2) // they are meant for the host, whose program has the same name
			return host.KeepMount(cmd.Context())
		},
	}
}

// untilRestart returns a context that SIGUSR2 ends with the cause host.ErrRestart.
func untilRestart(parent context.Context) (context.Context, func()) {
	ctx, cancel := context.WithCancelCause(parent)
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, syscall.SIGUSR2)
	go func() {
		defer signal.Stop(signals)
		select {
		case <-signals:
			cancel(host.ErrRestart)
		case <-ctx.Done():
		}
	}()
	return ctx, func() { cancel(nil) }
}
