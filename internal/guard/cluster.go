package guard

import (
	"context"

	"scstore/internal/api"
	"scstore/internal/asker"
)

func (g Guard) LogEnds() string { return g.s.LogEnds() }

func (g Guard) Events(ctx context.Context, which api.EventFilter, f func(api.Event) error) error {
	if err := asker.NeedSomewhere(ctx, reader); err != nil {
		return err
	}
	sight := g.sight(ctx)
	return g.s.Events(ctx, which, func(e api.Event) error {
		if !sight.event(&e) {
			return nil
		}
		return f(e)
	})
}
