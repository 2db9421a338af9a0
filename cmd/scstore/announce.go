package main

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"scstore/internal/api"
)

// announce is volume move --on-write.
func announce(ctx context.Context, e *environ, c *api.Client, req api.Announce) error {
	p := newProgress(e, "move "+req.Volumes[0], 0)
	a, err := c.Announce(ctx, req, p.set)
	p.end()
	if err != nil {
		return err
	}
	e.message("the exports at %s are writable now; %s stays the owner until the first write there", a.To, a.From)
	if a.Interrupted != "" {
		e.message("warning: that write will interrupt %s", a.Interrupted)
	}
	return e.print(a, func(w io.Writer) {
		printAnnouncement(func(key, format string, args ...any) { fmt.Fprintf(w, key+"\t"+format+"\n", args...) }, a)
	})
}

// cancelAnnouncements is volume move --cancel.
func cancelAnnouncements(ctx context.Context, e *environ, c *api.Client, names []string) error {
	var ended []api.Announcement
	for _, name := range names {
		if slices.ContainsFunc(ended, func(a api.Announcement) bool { return slices.Contains(a.Volumes, name) }) {
			continue
		}
		a, err := c.CancelAnnouncement(ctx, name)
		if err != nil {
			return err
		}
		e.message("the move to %s is cancelled: %s keeps %s", a.To, a.From, strings.Join(a.Volumes, ", "))
		ended = append(ended, a)
	}
	return e.print(struct {
		Cancelled []api.Announcement `json:"cancelled"`
	}{ended}, nil)
}

func printAnnouncement(line func(key, format string, args ...any), a api.Announcement) {
	line("announced", "the first write at %s moves %s there", a.To, strings.Join(a.Volumes, ", "))
	line("expires", "after %v without a client at %s", time.Duration(a.ExpiresMs)*time.Millisecond, a.To)
}
