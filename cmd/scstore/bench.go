package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"scstore"
	"scstore/internal/bench"
)

// bareLoopName is the hidden command that bench starts as the upper limit for its
// comparison.
const bareLoopName = "bench-bare-loop"

func newBench(e *environ) *cobra.Command {
	o := bench.Options{}
	kill, workingSet := false, ""
	cmd := &cobra.Command{
		Use:   "bench [--dir DIR] [--quick]",
		Short: "compare scstore with other servers on this machine",
		Long: `Compare scstore with qemu-nbd, nbdkit and qemu-storage-daemon: the same loads on the
same file system, in turns. Everything written to DIR is removed at the end.

With --kill, kill a host (SIGKILL) under load repeatedly instead, and check that no
acknowledged write is lost.`,
		Args: noArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			self, err := os.Executable()
			if err != nil {
				return fmt.Errorf("find this program: %w", err)
			}
			o.Binary, o.BareCommand = self, []string{self, bareLoopName}
			if workingSet != "" {
				if o.WorkingSetBytes, err = e.size("--working-set", workingSet, scstore.BlockSize); err != nil {
					return err
				}
			}
			if o.Dir == "" {
				if o.Dir, err = os.MkdirTemp("", "scstore-bench-"); err != nil {
					return fmt.Errorf("make a folder: %w", err)
				}
				defer func() { _ = os.RemoveAll(o.Dir) }()
			}
			if kill {
				return e.benchKill(cmd.Context(), o)
			}
			return e.bench(cmd.Context(), o)
		},
	}
	f := cmd.Flags()
	f.StringVar(&o.Dir, "dir", "", "an existing folder on the file system to measure (default: a temporary one)")
	f.BoolVar(&o.Quick, "quick", false, "take only a few minutes; do not publish these figures")
	f.BoolVar(&kill, "kill", false, "kill a host under load and check for lost writes")
	f.IntVar(&o.Rounds, "rounds", 0, "how often each load runs, or how many kills (default: 5, or 10)")
	f.StringSliceVar(&o.Peers, "peer", nil, "compare only with these: "+strings.Join(bench.KnownPeers(), ", "))
	f.StringVar(&o.Other, "other", "", "compare also with this scstore program, such as an earlier release")
	f.StringSliceVar(&o.Metrics, "metric", nil, "measure only these: "+strings.Join(bench.MetricNames(), ", "))
	f.StringVar(&workingSet, "working-set", "", "size of the written data (default 8G, with --quick 1G)")
	durationFlag(f, &o.WriteTime, "write-time", "length of the random writes (default 1m, with --quick 5s)")
	f.BoolVar(&o.NoFio, "no-fio", false, "leave out fio's own figures")
	f.Uint64Var(&o.Seed, "seed", 0, "seed of the random choices")
	return cmd
}

// bench runs the measurements.
func (e *environ) bench(ctx context.Context, o bench.Options) error {
	o.Progress = func(p bench.Progress) {
		left := ""
		if p.Done > 0 {
			left = fmt.Sprintf(", about %s left", p.Remain.Round(time.Second))
		}
		e.message("bench: %d of %d: %s%s", p.Done, p.Total, p.Step, left)
	}
	report, err := bench.Run(ctx, o)
	switch {
	case len(report.Rows) == 0: // nothing was measured before it
	case e.json:
		err = errors.Join(err, e.print(report, nil))
	default:
		err = errors.Join(err, report.WriteText(e.stdout))
	}
	return err
}

// benchKill runs the kills.
func (e *environ) benchKill(ctx context.Context, o bench.Options) error {
	report, err := bench.Kill(ctx, bench.KillOptions{
		Dir: o.Dir, Binary: o.Binary, Rounds: o.Rounds, SetBytes: o.WorkingSetBytes, Seed: o.Seed,
		Progress: func(r bench.KillRound) { e.message("bench: kill %d: back after %.2f s", r.Round, r.RestartSeconds) },
	})
	if err != nil {
		return err
	}
	return e.print(report, func(w io.Writer) { fmt.Fprintf(w, "%d kills, nothing acknowledged was lost\n", len(report.Rounds)) })
}

// newBareLoop returns the server without a store with which bench compares. It is a command
// because it must not share a process with the load.
func newBareLoop() *cobra.Command {
	return &cobra.Command{
		Use: bareLoopName + " SOCKET BYTES", Short: "serve memory over NBD", Hidden: true,
		Args: exactArgs("SOCKET", "BYTES"),
		RunE: func(cmd *cobra.Command, args []string) error {
			size, err := strconv.ParseInt(args[1], 10, 64)
			if err != nil {
				return fmt.Errorf("size %q: %w", args[1], scstore.ErrInvalid)
			}
			l, err := net.Listen("unix", args[0])
			if err != nil {
				return fmt.Errorf("listen: %w", err)
			}
			return bench.ServeBare(cmd.Context(), l, size)
		},
	}
}
