package guard

import (
	"context"

	"scstore/internal/api"
	"scstore/internal/api/caller"
)

// LogEnds needs no role: only hosts get its answer.
func (g Guard) LogEnds() string { return g.s.LogEnds() }

// Events leaves out the events of hidden records.
func (g Guard) Events(ctx context.Context, which api.EventFilter, f func(api.Event) error) error {
	if err := caller.NeedSomewhere(ctx, reader); err != nil {
		return err
	}
	redactor := g.redactor(ctx)
	return g.s.Events(ctx, which, func(e api.Event) error {
		if !redactor.event(&e) {
			return nil
		}
		return f(e)
	})
}
