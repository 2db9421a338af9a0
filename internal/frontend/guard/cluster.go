package guard

import (
	"context"
	"strings"

	"scstore/internal/api"
	"scstore/internal/api/caller"
)

// LogEnds needs no role: only hosts get its answer.
func (g Guard) LogEnds() string { return g.s.LogEnds() }

// Events leaves out the events of hidden records, and those of an earlier project with the name of the caller's.
func (g Guard) Events(ctx context.Context, which api.EventFilter, f func(api.Event) error) error {
	if err := caller.NeedSomewhere(ctx, reader); err != nil {
		return err
	}
	redactor := g.redactor(ctx)
	removedAt := map[string]uint64{} // by project, the number of that event
	if !redactor.SeesAll() {
		if err := g.s.Events(ctx, api.EventFilter{After: which.After, Since: which.Since, Kind: api.EventProject}, func(e api.Event) error {
			if strings.HasSuffix(e.Text, " was removed") {
				removedAt[e.Subject] = e.Number
			}
			return nil
		}); err != nil {
			return err
		}
	}
	return g.s.Events(ctx, which, func(e api.Event) error {
		if e.Number < removedAt[caller.ProjectOf(e.Subject)] || !redactor.event(&e) {
			return nil
		}
		return f(e)
	})
}
