package peers_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"

	"scstore"
	"scstore/internal/api/caller"
	"scstore/internal/base/retry"
	"scstore/internal/cluster/peers"
)

func TestAtOwner_TriesAgainOnlyWhereThatIsSafe(t *testing.T) {
	fenced, open, busy := scstore.ErrFenced, scstore.ErrIndeterminate, scstore.ErrBusy
	for name, c := range map[string]struct {
		owners               string  // that the tries find: h for this host, t for another
		answers              []error // to the tries; nil after them
		passedOn, repeatable bool
		giveUp               error
		steps                string
		want                 error
	}{
		"this host owns it":        {owners: "h", steps: "here"},
		"another host owns it":     {owners: "t", steps: "there"},
		"it has moved":             {owners: "tth", answers: []error{fenced, fenced}, steps: "there learn there learn here"},
		"it moves on and on":       {owners: "ht", answers: []error{fenced, fenced}, giveUp: busy, steps: "here learn there", want: busy},
		"it was passed on":         {owners: "t", answers: []error{fenced}, passedOn: true, steps: "here", want: fenced},
		"the outcome is not known": {owners: "t", answers: []error{open}, steps: "there", want: open},
		"it can be repeated":       {owners: "tt", answers: []error{open}, repeatable: true, steps: "there learn there"},
		"the owner refuses":        {owners: "t", answers: []error{busy}, repeatable: true, steps: "there", want: busy},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var steps []string
				tries := 0
				answer := func(where string) (string, error) {
					steps = append(steps, where)
					if tries++; tries <= len(c.answers) {
						return "", c.answers[tries-1]
					}
					return "done", nil
				}
				ctx := t.Context()
				if c.passedOn {
					ctx = caller.Via(ctx, scstore.StoreID{1})
				}
				out, err := peers.AtOwner(ctx, peers.Call[string]{
					Find: func(_ context.Context, outdated bool) (there func() (string, error), err error) {
						if outdated {
							steps = append(steps, "learn")
						}
						if c.owners[tries] == 't' {
							there = func() (string, error) { return answer("there") }
						}
						return there, nil
					},
					Here:       func(context.Context) (string, error) { return answer("here") },
					Repeatable: c.repeatable, Wait: retry.Host("a"), GiveUp: c.giveUp,
				})
				if got := strings.Join(steps, " "); got != c.steps || !errors.Is(err, c.want) || (out == "done") != (c.want == nil) {
					t.Errorf("got %q, %v after %q; want %v after %q", out, err, got, c.want, c.steps)
				}
			})
		})
	}
}
