package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"scstore/cmd/scstore/internal/cli"
	"scstore/cmd/scstore/internal/flags"
	"scstore/cmd/scstore/internal/show"
	"scstore/internal/api"
	"scstore/internal/base/plural"
)

func newHostDrain(e *cli.Env) *cobra.Command {
	return drainCommand(e, "drain", "move all VMs and volumes off a host before it is shut down")
}

func newHostLeaving(e *cli.Env) *cobra.Command {
	return drainCommand(e, "leaving", "the same as host drain")
}

func drainCommand(e *cli.Env, verb, short string) *cobra.Command {
	var req api.DrainHost
	by := ""
	cmd := &cobra.Command{
		Use:   verb + " [HOST] [--by TIME] [--cancel] [--dry-run]",
		Short: short,
		Long: `Move all VMs and volumes off a host, by default the host that receives the command. The host
stops accepting new VMs and volumes, and hands its vote to another host.

VMs move in order of priority (scstore vm set --priority). A VM migrates live if its memory
can be sent before the deadline (--by). Otherwise it is shut down and booted on its new
host; a guest that shuts down too slowly is powered off. The remaining volumes are handed
over, and other hosts fetch the images and snapshots that exist only on the drained host.

Exit code 0 means that the host can be switched off. Otherwise the command lists everything
that still depends on the host, such as a public address. The command waits until the
deadline for the host's imports and other jobs, for programs that have its volumes open, and
for the NAT connections that migrated guests still have through it. Running moves get one
extra minute.

The host remains a cluster member. It stays empty until you use --cancel, or until it is
started after the deadline. A host with the notices setting (see scstore serve --help)
drains itself when its cloud provider announces its termination.`,
		Args: cli.OptionalArg("HOST"),
		RunE: e.Calling(func(cmd *cobra.Command, c *api.Client, args []string) error {
			if cmd.Flags().Changed("by") {
				left, err := timeLeft(by, time.Now())
				if req.Cancel {
					err = errors.New("a deadline cannot be combined with --cancel")
				}
				if err != nil {
					return cli.UsageError(cmd, fmt.Sprintf("--by %q: %v", by, err))
				}
				req.WithinMs = left.Milliseconds()
			}
			if len(args) == 0 {
				here, err := c.Cluster(cmd.Context())
				if err != nil {
					return err
				}
				args = []string{here.Host}
			}
			return drainHost(cmd.Context(), e, c, args[0], req)
		}),
	}
	f := cmd.Flags()
	f.StringVar(&by, "by", "", "deadline for the drain, such as 2m, 17:30 or 2027-01-05T17:30:00Z (default: in an hour)")
	f.BoolVar(&req.Cancel, "cancel", false, "end the drain: the host accepts VMs again")
	f.BoolVar(&req.DryRun, "dry-run", false, "show the plan, and move nothing")
	return cmd
}

// timeLeft returns the time from now until a duration has passed, or until a time of the local clock.
func timeLeft(text string, now time.Time) (time.Duration, error) {
	text = strings.TrimPrefix(strings.TrimPrefix(strings.TrimSpace(text), "in "), "+")
	var left flags.Duration
	known := left.Set(text) == nil
	for _, layout := range []string{
		time.RFC3339, time.DateTime, "2006-01-02 15:04", "2006-01-02T15:04:05", "2006-01-02T15:04", time.RFC1123, time.TimeOnly, "15:04",
	} {
		at, err := time.ParseInLocation(layout, text, now.Location())
		if err != nil {
			continue
		}
		if at.Year() == 0 { // the next time that the clock shows this
			at = time.Date(now.Year(), now.Month(), now.Day(), at.Hour(), at.Minute(), at.Second(), 0, now.Location())
			if at.Before(now) {
				at = at.AddDate(0, 0, 1)
			}
		}
		left, known = flags.Duration(at.Sub(now)), true
	}
	switch {
	case !known:
		return 0, errors.New("write a duration such as 120s, or a time such as 17:30 or 2027-01-05T17:30:00Z")
	case time.Duration(left) < time.Second:
		return 0, errors.New("the time is not in the future")
	}
	return time.Duration(left), nil
}

// drainHost prints what became of a host's machines. Errors: what still depends on it.
func drainHost(ctx context.Context, e *cli.Env, c *api.Client, host string, req api.DrainHost) error {
	d, err := c.DrainHost(ctx, host, req)
	if err != nil {
		return err
	}
	for _, vm := range d.VMs {
		show.WarnAffinity(e, vm.Warnings)
		show.WarnInterrupted(e, vm.Interrupted, d.DryRun)
	}
	for _, users := range d.Interrupted {
		show.WarnInterrupted(e, users, false)
	}
	for _, awaited := range d.Awaited {
		e.Message("warning: the drain would wait for %s; %s", awaited, awaited.Hint)
	}
	for _, s := range d.Weakened {
		e.Message("warning: while the host is off, %s", s.Text)
	}
	if err := cmp.Or(e.Print(d, func(w io.Writer) { printDeparted(w, d.VMs); printDependents(w, d.Dependents) }), d.Err()); err != nil {
		return err
	}
	switch {
	case req.DryRun && req.Cancel:
		e.Message("host %s would stay", d.Host)
	case req.Cancel:
		e.Message("host %s stays, and takes VMs again", d.Host)
	case req.DryRun:
		e.Message("host %s would also hand over %s; it can send %s a second",
			d.Host, plural.Count(d.Volumes, "volume"), show.Size(d.BytesPerSecond))
	default:
		e.Message("host %s has handed over %s and %s in %.1f s: nothing depends on it",
			d.Host, plural.Count(len(d.VMs), "VM"), plural.Count(d.Volumes, "other volume"), d.TotalMs/1000)
	}
	return nil
}

func printDeparted(w io.Writer, list []api.DrainedVM) {
	if len(list) > 0 {
		fmt.Fprintln(w, "VM\tPRIORITY\tWAY\tTO\tPAUSE\tDONE AFTER\tREASON")
	}
	for _, vm := range list {
		pause, done := "-", "-"
		if vm.PauseMs > 0 {
			pause = show.Pause(vm.PauseMs)
		}
		if vm.DoneMs > 0 {
			done = strconv.FormatFloat(vm.DoneMs/1000, 'f', 1, 64) + " s"
		}
		fmt.Fprintf(w, "%s\t%d\t%s\t%s\t%s\t%s\t%s\n", vm.VM, vm.Priority, vm.Way, show.OrDash(vm.To), pause, done, cli.OneLine(vm.Reason))
	}
}

// printDependents lists what keeps a host from being switched off. VMs have their own table.
func printDependents(w io.Writer, list []api.Dependent) {
	for _, d := range list {
		if d.Kind != api.DependsVM {
			fmt.Fprintf(w, "stays: %s\n", cli.OneLine(d.String()))
		}
	}
}
