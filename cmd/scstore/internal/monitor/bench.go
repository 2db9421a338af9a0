package monitor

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
	"scstore/cmd/scstore/internal/cli"
	"scstore/cmd/scstore/internal/flags"
	"scstore/internal/base/plural"
	"scstore/internal/bench"
)

// bareLoopName is the hidden command that bench starts as the upper limit for its
// comparison.
const bareLoopName = "bench-bare-loop"

func benchHelp() string {
	return `Compare scstore with qemu-nbd, nbdkit and qemu-storage-daemon. Each server runs the same
workloads on the same file system, one at a time. If qemu-img is installed, the workloads
also run through QEMU's own client, which is what a guest gets, and on a local qcow2 file,
a local raw file and a server that stores nothing. Everything written to DIR is removed at
the end.

The metrics that begin with sync- start small clusters, and measure a volume with a
synchronous copy beside QEMU's quorum driver on two nbdkit servers. Those with a distant
site need root.

With --aged, measure them on a disk that is full, overwritten and shared, and compare
each figure with its goal. The disk is an ext4 file system in a loop-mounted file in DIR,
which needs root. Here --metric takes these names:
  ` + strings.Join(bench.AgedMetricNames(), "\n  ") + `

With --kill, kill a host (SIGKILL) under load repeatedly instead, and check that no
acknowledged write is lost.`
}

// NewBench returns the command "scstore bench".
func NewBench(e *cli.Env) *cobra.Command {
	o, aged := bench.Options{QEMU: true}, agedFlags{}
	kill, workingSet := false, ""
	cmd := &cobra.Command{
		Use:   "bench [--dir DIR] [--quick] [--aged]",
		Short: "benchmark scstore against other NBD servers on this machine",
		Long:  benchHelp(),
		Args:  cli.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := aged.check(kill); err != nil {
				return err
			}
			self, err := os.Executable()
			if err != nil {
				return fmt.Errorf("find this program: %w", err)
			}
			o.Binary, o.BareCommand = self, []string{self, bareLoopName}
			if workingSet != "" {
				o.WorkingSetBytes, err = flags.Size(e, "--working-set", workingSet, scstore.BlockSize)
				if err != nil {
					return err
				}
			}
			if o.Dir == "" {
				o.Dir, err = os.MkdirTemp(cli.ScratchFolder(), "scstore-bench-")
				if err != nil {
					return fmt.Errorf("make a directory: %w", err)
				}
				defer func() { _ = os.RemoveAll(o.Dir) }() // the measurement is valid even if its folder stays
			}
			if kill {
				return benchKill(cmd.Context(), e, o)
			}
			if aged.on {
				return benchAged(cmd.Context(), e, o, aged)
			}
			return runBench(cmd.Context(), e, o, aged.plot)
		},
	}
	f := cmd.Flags()
	f.StringVar(&o.Dir, "dir", "", "an existing directory on the file system to measure (default: a new one in TMPDIR or /var/tmp)")
	f.BoolVar(&o.Quick, "quick", false, "take only a few minutes; do not publish these figures")
	f.BoolVar(&kill, "kill", false, "kill a host under load and check for lost writes")
	f.BoolVar(&aged.on, "aged", false, "measure on a full, overwritten and shared disk")
	f.StringVar(&aged.diskSize, "disk-size", "", "with --aged: size of the disk (default 16G, with --quick 2G)")
	f.StringVar(&aged.plot, "plot", "",
		"draw the rates through QEMU's client into this SVG file; with --aged, rate and latency over time")
	f.IntVar(&o.Rounds, "rounds", 0, "number of runs of each workload (default 5), or of kills with --kill (default 10)")
	f.StringSliceVar(&o.Peers, "peer", nil, "compare only with these servers: "+strings.Join(bench.KnownPeers(), ", "))
	f.StringVar(&o.Other, "other", "", "also compare with this scstore binary, such as an earlier release")
	f.StringSliceVar(&o.Metrics, "metric", nil, "measure only these: "+strings.Join(bench.MetricNames(), ", "))
	f.StringVar(&workingSet, "working-set", "", "size of the written data (default 8G, with --quick 1G, with --aged an eighth of the disk)")
	flags.DurationVar(f, &o.WriteTime, "write-time", "duration of the random write test (default 1m, with --quick 5s)")
	f.BoolVar(&o.NoFio, "no-fio", false, "skip the measurements with fio")
	f.Uint64Var(&o.Seed, "seed", 0, "seed of the random choices")
	return cmd
}

// runBench runs the measurements.
func runBench(ctx context.Context, e *cli.Env, o bench.Options, plotPath string) error {
	o.Progress = func(p bench.Progress) { benchProgress(e, p) }
	if err := o.Validate(); err != nil {
		return err
	}
	if plotPath != "" {
		if err := o.CheckPlot(); err != nil {
			return err
		}
	}
	if err := checkPlot(plotPath); err != nil {
		return err
	}
	report, err := bench.Run(ctx, o)
	if err == nil {
		err = writePlot(plotPath, report.WritePlot)
	}
	switch {
	case len(report.Rows) == 0: // nothing was measured before it
	case e.JSON:
		err = errors.Join(err, e.Print(report, nil))
	default:
		err = errors.Join(err, report.WriteText(e.Stdout))
	}
	return err
}

// checkPlot tries the path of --plot before the run, so that a wrong one does not cost an hour. It leaves no trace.
func checkPlot(path string) error {
	if path == "" {
		return nil
	}
	_, absent := os.Lstat(path)
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE, 0o666)
	if err != nil {
		return fmt.Errorf("--plot: %w", err)
	}
	if errors.Is(absent, os.ErrNotExist) {
		err = os.Remove(path)
	}
	return errors.Join(err, f.Close())
}

// writePlot draws into the file of --plot, if there is one.
func writePlot(path string, draw func(io.Writer) error) error {
	if path == "" {
		return nil
	}
	f, err := os.Create(path)
	if err != nil {
		return fmt.Errorf("--plot: %w", err)
	}
	return errors.Join(draw(f), f.Close())
}

func benchProgress(e *cli.Env, p bench.Progress) {
	left := ""
	if p.Remain > 0 {
		left = fmt.Sprintf(", about %s left", p.Remain.Round(time.Second))
	}
	e.Message("bench: %d of %d: %s%s", p.Done, p.Total, p.Step, left)
}

// agedFlags are the flags of bench --aged.
type agedFlags struct {
	on             bool
	diskSize, plot string
}

func (a agedFlags) check(kill bool) error {
	switch {
	case a.on && kill:
		return scstore.Hint(fmt.Errorf("--aged and --kill exclude each other: %w", cli.ErrUsage), "run one after the other")
	case kill && a.plot != "":
		return scstore.Hint(fmt.Errorf("--kill draws no plot: %w", cli.ErrUsage), "leave --plot out")
	case !a.on && a.diskSize != "":
		return scstore.Hint(fmt.Errorf("--disk-size requires --aged: %w", cli.ErrUsage), "add --aged")
	}
	return nil
}

// benchAged runs the measurements on an aged disk.
func benchAged(ctx context.Context, e *cli.Env, common bench.Options, a agedFlags) (err error) {
	o := bench.AgedOptions{Options: common}
	o.Progress = func(p bench.Progress) { benchProgress(e, p) }
	if a.diskSize != "" {
		o.DiskBytes, err = flags.Size(e, "--disk-size", a.diskSize, 1<<20)
		if err != nil {
			return err
		}
	}
	if err := o.Validate(); err != nil {
		return err
	}
	if err := checkPlot(a.plot); err != nil {
		return err
	}
	report, err := bench.Aged(ctx, o)
	if err == nil {
		err = errors.Join(writePlot(a.plot, report.WritePlot), report.StoreFailure())
	}
	switch {
	case len(report.Rows) == 0: // nothing was measured before it
		return err
	case e.JSON:
		return errors.Join(err, e.Print(report, nil))
	}
	return errors.Join(err, report.WriteText(e.Stdout))
}

// benchKill runs the kills.
func benchKill(ctx context.Context, e *cli.Env, o bench.Options) error {
	report, err := bench.Kill(ctx, bench.KillOptions{
		Dir: o.Dir, Binary: o.Binary, Rounds: o.Rounds, SetBytes: o.WorkingSetBytes, Seed: o.Seed,
		Progress: func(r bench.KillRound) { e.Message("bench: kill %d: back after %.2f s", r.Round, r.RestartSeconds) },
	})
	if err != nil {
		return err
	}
	return e.Print(report, func(w io.Writer) {
		fmt.Fprintf(w, "%s, nothing acknowledged was lost\n", plural.Count(len(report.Rounds), "kill"))
	})
}

// NewBareLoop returns the server without a store with which bench compares. It is a command
// because it must not share a process with the load.
func NewBareLoop() *cobra.Command {
	return &cobra.Command{
		Use: bareLoopName + " SOCKET BYTES", Short: "serve memory over NBD", Hidden: true,
		Args: cli.ExactArgs("SOCKET", "BYTES"),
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
