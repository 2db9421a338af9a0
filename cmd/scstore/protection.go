package main

import (
	"context"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"scstore/internal/api"
)

// printIfLost prints the verdicts on the loss of an owner. Its host gets a line of its own if that differs from its site.
func printIfLost(line func(key, format string, args ...any), v *api.IfLost) {
	switch {
	case v == nil:
		return
	case v.Host.Text == v.Site.Text:
		line("if lost now", "%s", v.Site.Text)
	default:
		line("if lost now", "with site %s: %s", v.Site.Lost, v.Site.Text)
		line("if lost now", "host %s alone: %s", v.Host.Lost, v.Host.Text)
	}
	if v.Shortfall != "" {
		line("problem", "it is not as safe as its placement says: %s", v.Shortfall)
	}
}

// printSafety prints the volumes without a copy, those whose owner is silent, and the hosts under maintenance.
func printSafety(w io.Writer, s *api.Safety) {
	if s == nil {
		return
	}
	if s.Undecided > 0 {
		fmt.Fprintf(w, "no copy\t%s no second copy; to give them one: %s (--copies 1 accepts it)\n", counted(s.Undecided, "volume has", "volumes have"), s.Advice)
	}
	for _, v := range s.Down[:min(len(s.Down), maxDownShown)] {
		fmt.Fprintf(w, "down\t%s, because %s does not answer; if it stays so, %s\n", oneLine(v.Name), v.Owner, oneLine(v.Text))
	}
	if more := s.DownCount - maxDownShown; more > 0 {
		fmt.Fprintf(w, "down\tand %d more: scstore status --if-lost %s\n", more, s.Down[0].Owner)
	}
	for _, m := range s.Maintenance {
		fmt.Fprintf(w, "maintenance\tno host takes over from %s until %s\n", m.Host, m.Until.Local().Format(time.RFC3339))
	}
}

// maxDownShown keeps a status on one screen.
const maxDownShown = 3

func counted(n int, one, many string) string {
	if n == 1 {
		return "1 " + one
	}
	return fmt.Sprint(n, " ", many)
}

// printWhatIf prints the verdicts on the loss of a site or a host.
func printWhatIf(ctx context.Context, e *environ, c *api.Client, place string) error {
	list, err := c.WhatIf(ctx, place)
	if err != nil {
		return err
	}
	if len(list) == 0 {
		e.message("the loss of %s would stop no volume and no VM", place)
	}
	return e.print(list, func(w io.Writer) {
		fmt.Fprintln(w, "NAME\tKIND\tOWNER\tIF LOST NOW")
		for _, v := range list {
			fmt.Fprintf(w, "%s\t%s\t%s\t%s\n", oneLine(v.Name), map[bool]string{false: "volume", true: "vm"}[v.VM], v.Owner, oneLine(v.Text))
		}
	})
}

func newHostMaintain(e *environ) *cobra.Command {
	var duration time.Duration
	end := false
	cmd := &cobra.Command{
		Use:   "maintain HOST (--for DURATION | --end)",
		Short: "suspend automatic failover while a host is down for maintenance",
		Long: `Suspend automatic failover for a host, for up to 24 hours. Its volumes and VMs wait for the
host to return even if their leases expire, and its copies are not rebuilt on other hosts.
Use this before a reboot or an upgrade that may take longer than a lease. Automatic failover
resumes when the time is up.

Run the command before you stop the host. To keep its VMs running instead, use scstore host
drain. scstore volume promote still works during maintenance.`,
		Args: exactArgs("HOST"),
		RunE: func(cmd *cobra.Command, args []string) error {
			if end == (duration >= time.Millisecond) {
				return usageError(cmd, "either --for DURATION or --end is needed")
			}
			return e.withClient(func(c *api.Client) error {
				m, err := c.Maintain(cmd.Context(), args[0], api.Maintain{ForMs: duration.Milliseconds()})
				switch {
				case err != nil:
					return err
				case m.Until == nil:
					e.message("other hosts take over from %s again", m.Host)
				default:
					e.message("no host takes over from %s until %s", m.Host, m.Until.Local().Format(time.RFC3339))
				}
				return e.print(m, nil)
			})
		},
	}
	durationFlag(cmd.Flags(), &duration, "for", "duration of the maintenance, starting now")
	cmd.Flags().BoolVar(&end, "end", false, "end the maintenance now")
	return cmd
}

// printProtection prints the in-sync set of a volume and its last takeover.
func printProtection(line func(key, format string, args ...any), p *api.Protection) {
	if p == nil {
		return
	}
	if p.Since != nil {
		sites := "no site"
		if len(p.InSync) > 0 {
			sites = strings.Join(p.InSync, ", ")
		}
		line("in sync", "%s, since %s", sites, p.Since.Local().Format(time.RFC3339))
	}
	if t := p.Takeover; t != nil {
		line("takeover", "%s from %s to %s at %s; %s", t.TakenAt.Local().Format(time.RFC3339), t.From, t.To, t.Position, t.Loss())
	}
}

// printTakeover prints the timeline of a VM's takeover.
func printTakeover(w io.Writer, t *api.Takeover) {
	fmt.Fprintf(w, "%s\ttaken over from %s by %s; %s\n", t.TakenAt.Local().Format(time.RFC3339), t.From, t.To, t.Loss())
	for _, step := range []struct {
		name string
		at   *time.Time
	}{{"last answer", &t.LastAnswerAt}, {"lease over", &t.LeaseOverAt}, {"disks taken", &t.TakenAt}, {"booted", t.BootedAt}, {"answers again", t.AnswersAt}} {
		if step.at != nil {
			fmt.Fprintf(w, "  %s\t%s, after %s\n", step.name, step.at.Local().Format(time.TimeOnly), milliseconds(step.at.Sub(t.LastAnswerAt).Milliseconds()))
		}
	}
}
