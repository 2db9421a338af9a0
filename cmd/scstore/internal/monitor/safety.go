package monitor

import (
	"context"
	"fmt"
	"io"
	"time"

	"scstore/cmd/scstore/internal/cli"
	"scstore/internal/api"
	"scstore/internal/base/plural"
)

// printSafety prints the volumes without a copy, those whose owner is silent, and the hosts under maintenance.
func printSafety(w io.Writer, s *api.Safety) {
	if s == nil {
		return
	}
	if s.Undecided > 0 {
		fmt.Fprintf(w, "no copy\t%s no second copy; to give them one: %s (--copies 1 accepts it)\n",
			plural.Phrase(s.Undecided, "volume has", "volumes have"), s.Advice)
	}
	for _, v := range s.Down[:min(len(s.Down), maxDownShown)] {
		fmt.Fprintf(w, "down\t%s, because %s does not answer; if it stays so, %s\n", cli.OneLine(v.Name), v.Owner, cli.OneLine(v.Text))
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

// printWhatIf prints the verdicts on the loss of a site or a host.
func printWhatIf(ctx context.Context, e *cli.Env, c *api.Client, place string) error {
	list, err := c.WhatIf(ctx, place)
	if err != nil {
		return err
	}
	if len(list) == 0 {
		e.Message("the loss of %s would stop no volume and no VM", place)
	}
	return e.Print(list, func(w io.Writer) {
		fmt.Fprintln(w, "NAME\tKIND\tOWNER\tIF LOST NOW")
		for _, v := range list {
			fmt.Fprintf(w, "%s\t%s\t%s\t%s\n", cli.OneLine(v.Name),
				map[bool]string{false: "volume", true: "vm"}[v.VM], v.Owner, cli.OneLine(v.Text))
		}
	})
}
