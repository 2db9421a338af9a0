package monitor

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/spf13/cobra"

	"scstore"
	"scstore/cmd/scstore/internal/cli"
	"scstore/cmd/scstore/internal/flags"
	"scstore/internal/api"
)

// NewEvents returns the command "scstore events".
func NewEvents(e *cli.Env) *cobra.Command {
	var which api.EventFilter
	since := ""
	cmd := &cobra.Command{
		Use:   "events",
		Short: "show the audit log: who changed what",
		Long: `Show the cluster's audit log, oldest event first. It records changes to volumes, snapshots,
images, VMs, networks, ports, sites and hosts, who requested each change, and when problems
began and ended. Every host shows the same log.

--follow prints new events as they happen. Add --since to include earlier ones. --since
takes a time such as 2026-01-31T12:00:00Z, a duration such as 2h or 7d, or the number of the
last event that you have seen.

With --json, each event is one line, so the output can be kept as a record.`,
		Args: cli.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if since != "" {
				if err := parseSince(since, &which); err != nil {
					return err
				}
			} else if which.Follow {
				which.After = api.LatestEvent
			}
			return e.WithClient(func(c *api.Client) error { return printEvents(cmd.Context(), e, c, which) })
		},
	}
	f := cmd.Flags()
	f.BoolVarP(&which.Follow, "follow", "f", false, "keep running, and print new events as they happen")
	f.StringVar(&since, "since", "", "show events since this time, for this duration, or after this event number")
	f.StringVar(&which.Kind, "kind", "", "only events of one kind, such as volume or alert")
	f.StringVar(&which.Subject, "subject", "", "only events about this name, or a folder's contents")
	return cmd
}

// parseSince reads the value of --since.
func parseSince(text string, which *api.EventFilter) (err error) {
	which.After, err = strconv.ParseUint(text, 10, 64)
	if err == nil {
		return nil
	}
	which.Since, err = time.Parse(time.RFC3339, text)
	if err == nil {
		return nil
	}
	var ago flags.Duration
	if ago.Set(text) != nil {
		return scstore.Hint(fmt.Errorf("--since %q: %w", text, scstore.ErrInvalid),
			"write a time such as 2026-01-31T12:00:00Z, a duration such as 2h, or the number of an event")
	}
	which.Since = time.Now().Add(-time.Duration(ago))
	return nil
}

// printEvents prints events. If it follows and loses the host, it continues when that is back.
func printEvents(ctx context.Context, e *cli.Env, c *api.Client, which api.EventFilter) error {
	begun := time.Now()
	if which.Follow { // a host that is not there now may have another address
		if _, err := c.Cluster(ctx); err != nil {
			return err
		}
	}
	for lost := false; ; lost = true {
		err := c.Events(ctx, which, func(v api.Event) error {
			which.After, lost = v.Number, false
			return printEvent(e, v)
		})
		if !which.Follow || !errors.Is(err, scstore.ErrUnreachable) {
			return err
		}
		if which.After == api.LatestEvent {
			which.After, which.Since = 0, begun
		}
		if !lost {
			e.Message("the host does not answer; waiting for it")
		}
		select {
		case <-time.After(watchInterval):
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

func printEvent(e *cli.Env, v api.Event) error {
	if e.JSON {
		return json.NewEncoder(e.Stdout).Encode(v)
	}
	_, err := fmt.Fprintf(e.Stdout, "%s  %s  %s\n", v.At.Local().Format(time.DateTime), cmp.Or(v.By, v.Host), cli.OneLine(v.Text))
	return err
}
