package host

import (
	"context"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api/guard"
	"scstore/internal/api/openstack/compute"
	"scstore/internal/compute/drill"
	"scstore/internal/storage/history"
	"scstore/internal/storage/replica"
)

// openHistory opens what keeps the past. The replicas need it, so it reaches them and the volumes through h.
func (h *Host) openHistory() {
	h.past = history.New(history.Options{
		Here: h.disk(), Log: h.cluster, Watch: h.cluster.Watch, Blocks: h.blocks, MakeFolder: h.makeFolder, Tell: h.audit.Tell, Logger: h.log,
		Replicas: func() replica.Recorder { return replica.Recorder{Set: h.replicas} },
		StoredBytes: func(ctx context.Context, id scstore.VolumeID, g meta.GroupID) (int64, error) {
			return h.Meter.HistoryBytes(ctx, id, g)
		},
	})
	h.Histories = h.past.Calls
}

// serveHistory begins the work in the background. Scheduled snapshots count against quotas, and are no events.
func (h *Host) serveHistory() {
	drills := drill.New(drill.Options{
		Here: h.disk(), Log: h.cluster, Host: h, Hosts: h.Hosts, Networks: h.networks, Recorder: h.past.Recorder, Backups: h.backups.Restorer, Tell: h.audit.Tell, Logger: h.log,
		Answers: func(ctx context.Context, id meta.VMID) bool {
			who, err := h.Hypervisor.Identity(ctx, id)
			return err == nil || who.Name != ""
		},
	})
	if h.Drilling = drills; h.o.Setup {
		return
	}
	commands := guard.New(h, h.Accounts, locks{compute.NewRestrictions(h.cluster), h})
	h.registry.MustRegister(h.past.Steward.Collector())
	h.background(func(ctx context.Context) { h.past.Steward.Serve(ctx, commands) })
	h.background(h.past.Recorder.Serve)
	h.background(h.past.Sweeper.Serve)
	h.background(drills.Serve)
}
