package charts

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path"
	"slices"
	"sync"
	"time"

	"scstore"
	"scstore/internal/api"
	"scstore/internal/api/caller"
	"scstore/internal/base/wallclock"
)

// askTimeout is how long a chart waits for another host.
const askTimeout = 3 * time.Second

// Service is an api.Charting.
type Service struct {
	Recorder *Recorder
	Here     string // this host as SITE/HOST
	Others   func() []api.Other
	// IDOf finds a VM. Series go by id, so a new VM does not inherit the chart of a removed one with its name.
	IDOf func(name string) (ID, error)
}

// VMChart is that of api.Charting.
func (s *Service) VMChart(ctx context.Context, name string, span api.Span) (api.Chart, error) {
	id, err := s.IDOf(name)
	if err != nil {
		return api.Chart{}, err
	}
	return s.gather(ctx, span, &id, s.Others(), func(ctx context.Context, c *api.Client) (api.Chart, error) { return c.VMChart(ctx, name, span) })
}

// HostChart is that of api.Charting.
func (s *Service) HostChart(ctx context.Context, name string, span api.Span) (api.Chart, error) {
	named := func(place string) bool { return name == place || name == path.Base(place) }
	if named(s.Here) {
		return s.gather(ctx, span, &ID{}, nil, nil)
	}
	others := slices.DeleteFunc(s.Others(), func(o api.Other) bool { return !named(o.Name) })
	if len(others) == 0 {
		return api.Chart{}, scstore.Hint(fmt.Errorf("host %q: %w", name, scstore.ErrNotFound), "list the hosts with scstore host ls")
	}
	return s.gather(ctx, span, nil, others, func(ctx context.Context, c *api.Client) (api.Chart, error) { return c.HostChart(ctx, name, span) })
}

// gather joins a series of this host, unless own is nil, with the answers of other hosts.
func (s *Service) gather(ctx context.Context, span api.Span, own *ID, others []api.Other, ask func(context.Context, *api.Client) (api.Chart, error)) (api.Chart, error) {
	r, known := rings[cmp.Or(span, api.SpanHour)]
	if !known {
		return api.Chart{}, fmt.Errorf("the span %q is not hour, day or week: %w", span, scstore.ErrInvalid)
	}
	if _, passedOn := caller.Host(ctx); passedOn {
		others = nil
	}
	now, joined := wallclock.Now(), &series{}
	if own != nil {
		joined.join(r, now, s.Recorder.store.points(*own, r, now))
	}
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	var mu sync.Mutex
	var silent []string
	var asking sync.WaitGroup
	for _, other := range others {
		asking.Go(func() {
			var part api.Chart
			c, err := other.API(ctx)
			if err == nil {
				part, err = ask(ctx, c)
			}
			mu.Lock()
			defer mu.Unlock()
			joined.join(r, now, part.Points)
			if err != nil && !errors.Is(err, scstore.ErrNotFound) { // a host of an earlier release has recorded nothing
				silent = append(silent, other.Name)
			}
		})
	}
	asking.Wait()
	out := joined.chart(r, now)
	out.Silent = slices.Sorted(slices.Values(silent))
	return out, nil
}
