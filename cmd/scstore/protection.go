package main

import (
	"fmt"
	"io"
	"strings"
	"time"

	"scstore/internal/api"
)

// printProtection prints what the loss of a volume's owner would cost, one fact a line.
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
	cost, who := "the writes that only the owner has are lost", "another host takes over"
	if p.Lossless {
		cost = "no flushed write is lost"
	}
	if p.Manual != "" {
		who = "a person has to promote it: " + p.Manual
	}
	line("if lost now", "%s; %s", cost, who)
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
