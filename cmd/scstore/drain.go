package main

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

	"scstore/internal/api"
)

func newHostDrain(e *environ) *cobra.Command {
	return drainCommand(e, "drain", "move everything away from a host before it is switched off or taken")
}

func newHostLeaving(e *environ) *cobra.Command {
	return drainCommand(e, "leaving", "the same as host drain")
}

func drainCommand(e *environ, verb, short string) *cobra.Command {
	var req api.DrainHost
	by := ""
	cmd := &cobra.Command{
		Use:   verb + " [HOST] [--by TIME] [--cancel] [--dry-run]",
		Short: short,
		Long: `Move everything away from a host, by default the one that is asked. It takes no new VMs or
volumes, and passes its vote on. Its VMs go, the most important first (vm set --priority). Those
whose memory fits into the time move live. The others are shut down and boot at their new host;
a guest that takes too long loses its power. Other volumes are handed over, and other hosts fetch
the images and snapshots that only this one has.

Exit code 0 means that the host can be switched off. Otherwise the command names what still
depends on it, such as a public address. It waits for the host's imports and other jobs, for
programs that have a volume open there, and for the NAT connections that moved guests still
have through it: until TIME, and for its own work a minute longer.

The host stays a member, and keeps itself empty until --cancel, or until it is started after TIME.
serve --notices does all this when the provider announces the end.`,
		Args: optionalArg("HOST"),
		RunE: e.calling(func(cmd *cobra.Command, c *api.Client, args []string) error {
			if cmd.Flags().Changed("by") {
				left, err := timeLeft(by, time.Now())
				if req.Cancel {
					err = errors.New("--cancel takes no time")
				}
				if err != nil {
					return usageError(cmd, fmt.Sprintf("--by %q: %v", by, err))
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
			return e.leave(cmd.Context(), c, args[0], req)
		}),
	}
	f := cmd.Flags()
	f.StringVar(&by, "by", "", "when it will be gone: 2m, 17:30 or 2027-01-05T17:30:00Z (default: in an hour)")
	f.BoolVar(&req.Cancel, "cancel", false, "end the drain: the host accepts VMs again")
	f.BoolVar(&req.DryRun, "dry-run", false, "show the plan, and move nothing")
	return cmd
}

// timeLeft returns the time from now until a duration has passed, or until a time of the local clock.
func timeLeft(text string, now time.Time) (time.Duration, error) {
	text = strings.TrimPrefix(strings.TrimPrefix(strings.TrimSpace(text), "in "), "+")
	var left duration
	known := left.Set(text) == nil
	for _, layout := range []string{time.RFC3339, time.DateTime, "2006-01-02 15:04", "2006-01-02T15:04:05", "2006-01-02T15:04", time.RFC1123, time.TimeOnly, "15:04"} {
		at, err := time.ParseInLocation(layout, text, now.Location())
		if err != nil {
			continue
		}
		if at.Year() == 0 { // the next time that the clock shows this
			if at = time.Date(now.Year(), now.Month(), now.Day(), at.Hour(), at.Minute(), at.Second(), 0, now.Location()); at.Before(now) {
				at = at.AddDate(0, 0, 1)
			}
		}
		left, known = duration(at.Sub(now)), true
	}
	switch {
	case !known:
		return 0, errors.New("write a time with its unit, such as 120s, or one of the clock, such as 17:30 or 2027-01-05T17:30:00Z")
	case time.Duration(left) < time.Second:
		return 0, errors.New("that is not in the future")
	}
	return time.Duration(left), nil
}

// leave prints what became of a host's machines. Errors: what still depends on it.
func (e *environ) leave(ctx context.Context, c *api.Client, host string, req api.DrainHost) error {
	d, err := c.DrainHost(ctx, host, req)
	if err != nil {
		return err
	}
	for _, vm := range d.VMs {
		e.warnAffinity(vm.Warnings)
	}
	for _, s := range d.Weakened {
		e.message("warning: while the host is off, %s", s.Text)
	}
	if err := cmp.Or(e.print(d, func(w io.Writer) { printDeparted(w, d.VMs); printDependents(w, d.Dependents) }), d.Err()); err != nil {
		return err
	}
	switch {
	case req.DryRun && req.Cancel:
		e.message("host %s would stay", d.Host)
	case req.Cancel:
		e.message("host %s stays, and takes VMs again", d.Host)
	case req.DryRun:
		e.message("host %s would also hand over %d volumes; it can send %s a second", d.Host, d.Volumes, humanSize(d.BytesPerSecond))
	default:
		e.message("host %s has handed over %d VMs and %d other volumes in %.1f s: nothing depends on it", d.Host, len(d.VMs), d.Volumes, d.TotalMs/1000)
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
			pause = pauseText(vm.PauseMs)
		}
		if vm.DoneMs > 0 {
			done = strconv.FormatFloat(vm.DoneMs/1000, 'f', 1, 64) + " s"
		}
		fmt.Fprintf(w, "%s\t%d\t%s\t%s\t%s\t%s\t%s\n", vm.VM, vm.Priority, vm.Way, orDash(vm.To), pause, done, oneLine(vm.Reason))
	}
}

// printDependents lists what keeps a host from being switched off. VMs have their own table.
func printDependents(w io.Writer, list []api.Dependent) {
	for _, d := range list {
		if d.Kind != api.DependsVM {
			fmt.Fprintf(w, "stays: %s\n", oneLine(d.String()))
		}
	}
}

// warnAffinity reports the rules that had to give way for a move.
func (e *environ) warnAffinity(list []string) {
	for _, text := range list {
		e.message("a rule does not hold at the new host: %s", text)
	}
}
