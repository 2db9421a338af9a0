package host

import (
	"context"
	"fmt"
	"path/filepath"

	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/events"
)

// eventsName is the folder with the events of the cluster.
const eventsName = "events"

// openEvents opens the trail of the cluster's changes.
func (h *Host) openEvents() (err error) {
	h.trail, err = events.Open(events.Options{
		Dir: filepath.Join(h.o.Dir, eventsName), Host: h.cluster.Host(), Log: h.cluster, Notes: h.cluster.Notes(),
		Keep: h.o.KeepEvents, Max: h.o.MaxEvents, Logger: h.log,
	})
	return err
}

// Events calls f with the events of the cluster.
func (h *Host) Events(ctx context.Context, which api.EventFilter, f func(api.Event) error) error {
	return h.trail.Events(ctx, which, f)
}

// tellOfHost tells that this host has started, and then of its problems, until ctx ends.
func (h *Host) tellOfHost(ctx context.Context) {
	name, site := h.cluster.Host(), string(h.cluster.Site())
	h.trail.Tell(ctx, api.Event{
		Kind: api.EventHost, Subject: name, Text: fmt.Sprintf("host %s of site %s has started", name, site), Fields: map[string]string{"site": site, "version": h.o.Version},
	})
	h.Alert(ctx, h.trail.Tell)
}

// tellOfRun tells of a machine that has ended although it should run.
func (h *Host) tellOfRun(ctx context.Context, vm meta.VM, r meta.VMReport) {
	what := "has failed: " + r.Detail
	switch {
	case r.State == meta.VMStopped && vm.Wanted == meta.VMRunning:
		what = "has shut itself down"
	case r.State != meta.VMFailed:
		return
	}
	h.trail.Tell(ctx, api.Event{Kind: api.EventMachine, Subject: vm.Name, Text: fmt.Sprintf("machine %s %s", vm.Name, what)})
}
