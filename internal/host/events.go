package host

import (
	"context"
	"fmt"
	"path/filepath"
	"strconv"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/cluster/ids"
	"scstore/internal/frontend/audit"
	"scstore/internal/storage/volumes"
)

// eventsName is the folder with the events of the cluster.
const eventsName = "events"

// openEvents opens the audit log.
func (h *Host) openEvents() (err error) {
	h.audit, err = audit.Open(audit.Options{
		Dir: filepath.Join(h.o.Dir, eventsName), Host: h.cluster.Host(), Log: h.cluster, Notes: h.cluster.Notes(),
		Keep: h.o.KeepEvents, Max: h.o.MaxEvents, Logger: h.log,
	})
	return err
}

// Events calls f with the events of the cluster.
func (h *Host) Events(ctx context.Context, which api.EventFilter, f func(api.Event) error) error {
	return h.audit.Events(ctx, which, f)
}

// tellOfHost tells that this host has started.
func (h *Host) tellOfHost(ctx context.Context) {
	name, site := h.cluster.Host(), string(h.cluster.Site())
	h.audit.Tell(ctx, api.Event{
		Kind: api.EventHost, Subject: name, Text: fmt.Sprintf("host %s of site %s has started", name, site), Fields: map[string]string{"site": site, "version": h.o.Version},
	})
}

// tellOfRun tells of a VM that has ended although it should run.
func (h *Host) tellOfRun(ctx context.Context, vm meta.VM, r meta.VMReport) {
	what := "has failed: " + r.Detail
	switch {
	case r.State == meta.VMStopped && vm.Wanted == meta.VMRunning:
		what = "has shut itself down"
	case r.State != meta.VMFailed:
		return
	}
	h.audit.Tell(ctx, api.Event{Kind: api.EventVM, Subject: vm.Name, Text: fmt.Sprintf("machine %s %s", vm.Name, what)})
}

// tellOfPause tells of a VM that this host has paused for lack of space.
func (h *Host) tellOfPause(ctx context.Context, vm meta.VM) {
	text := fmt.Sprintf("machine %s is paused until host %s has space for its writes", vm.Name, h.cluster.Host())
	h.audit.Tell(ctx, api.Event{Kind: api.EventVM, Subject: vm.Name, Text: text})
}

// audience tells what package replica decides by itself.
type audience struct {
	disks  *volumes.Disks
	names  *ids.Resolver
	events *audit.Store
}

// InSync is that of replica.Audience.
func (a audience) InSync(ctx context.Context, id scstore.VolumeID, site meta.SiteID, is bool) {
	what := "is not in sync at site %s any more: flushes do not wait for it"
	if is {
		what = "is in sync at site %s"
	}
	a.tell(ctx, id, fmt.Sprintf(what, site), map[string]string{"site": string(site), "in_sync": strconv.FormatBool(is)})
}

// TakenOver is that of replica.Audience.
func (a audience) TakenOver(ctx context.Context, id scstore.VolumeID, g meta.GroupID) {
	if t := a.disks.Takeover(id, g); t != nil {
		a.tell(ctx, id, fmt.Sprintf("was taken over by %s, because the lease of %s was over; %s", t.To, t.From, t.Loss()), map[string]string{
			"from": t.From, "to": t.To, "lossless": strconv.FormatBool(t.Lossless), "lost_epochs": fmt.Sprint(t.LostEpochs), "lost_seconds": fmt.Sprint(t.LostSeconds),
		})
	}
	defer a.disks.CorrectLength(ctx, id)
	if a.disks.DegradedDespiteNever(id, g) {
		const what = "is not in sync at all its sites after the takeover: flushes do not wait for them until they have caught up, " +
			"although its placement never degrades"
		a.tell(ctx, id, what, map[string]string{"in_sync": "false"})
	}
}

func (a audience) tell(ctx context.Context, id scstore.VolumeID, what string, fields map[string]string) {
	name := a.names.NameOf(ctx, api.RecordVolume, id.String())
	text := fmt.Sprintf("volume %s %s", name, what)
	a.events.Tell(ctx, api.Event{Kind: string(api.KindVolume), Subject: name, Text: text, Fields: fields})
}
