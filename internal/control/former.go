package control

import (
	"context"

	"scstore/internal/control/problem"
)

// EndFormerAlerts returns the task that announces the end of the problems that have ended while a host was restarting.
func EndFormerAlerts(problems *problem.Board, host string, events problem.EventReader) Task[Single] {
	waited := false
	reconcile := func(ctx context.Context, _ Single) (Result, error) {
		if !waited {
			waited = true
			return Result{Again: problem.Rediscovery}, nil
		}
		return Result{}, problems.EndFormer(ctx, host, events)
	}
	return Task[Single]{Name: "former alerts", Keys: SingleKey, Reconcile: reconcile, NeedsCurrentState: true}
}
