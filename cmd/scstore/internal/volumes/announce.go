package volumes

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"scstore/cmd/scstore/internal/cli"
	"scstore/cmd/scstore/internal/show"
	"scstore/internal/api"
)

// announce is volume move --on-write.
func announce(ctx context.Context, e *cli.Env, c *api.Client, req api.Announce) error {
	p := show.NewProgress(e, "move "+req.Volumes[0], 0)
	a, err := c.Announce(ctx, req, p.Set)
	p.End()
	if err != nil {
		return err
	}
	e.Message("the exports at %s are writable now; %s stays the owner until the first write there", a.To, a.From)
	if a.Interrupted != "" {
		e.Message("warning: that write will interrupt %s", a.Interrupted)
	}
	return e.Print(a, func(w io.Writer) {
		printAnnouncement(func(key, format string, args ...any) { fmt.Fprintf(w, key+"\t"+format+"\n", args...) }, a)
	})
}

// cancelAnnouncements is volume move --cancel.
func cancelAnnouncements(ctx context.Context, e *cli.Env, c *api.Client, names []string) error {
	var ended []api.Announcement
	for _, name := range names {
		if slices.ContainsFunc(ended, func(a api.Announcement) bool { return slices.Contains(a.Volumes, name) }) {
			continue
		}
		a, err := c.CancelAnnouncement(ctx, name)
		if err != nil {
			return err
		}
		e.Message("the move to %s is cancelled: %s keeps %s", a.To, a.From, strings.Join(a.Volumes, ", "))
		ended = append(ended, a)
	}
	return e.Print(struct {
		Cancelled []api.Announcement `json:"cancelled"`
	}{ended}, nil)
}

func printAnnouncement(line func(key, format string, args ...any), a api.Announcement) {
	line("announced", "the first write at %s moves %s there", a.To, strings.Join(a.Volumes, ", "))
	line("expires", "after %v without a client at %s", time.Duration(a.ExpiresMs)*time.Millisecond, a.To)
}
