package control

import (
	"context"
	"fmt"

	"scstore/internal/api"
	"scstore/internal/control/problem"
)

// EventReader reads the recorded events in their order.
type EventReader func(ctx context.Context, which api.EventFilter, each func(api.Event) error) error

// EndFormerAlerts returns the task that announces the end of the problems that have ended while a host was restarting.
func EndFormerAlerts(problems *problem.Board, host string, events EventReader) Task[Single] {
	waited := false
	reconcile := func(ctx context.Context, _ Single) (Result, error) {
		if !waited {
			waited = true
			return Result{Again: problem.Rediscovery}, nil
		}
		unended := problem.NewUnended(host)
		err := events(ctx, api.EventFilter{Kind: api.EventAlert}, func(e api.Event) error {
			unended.Add(e)
			return nil
		})
		if err != nil {
			return Result{}, fmt.Errorf("read the earlier alerts: %w", err)
		}
		problems.EndFormer(ctx, unended)
		return Result{}, nil
	}
	return Task[Single]{Name: "former alerts", Keys: SingleKey, Reconcile: reconcile, NeedsCurrentState: true}
}
