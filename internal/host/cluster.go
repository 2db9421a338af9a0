package host

import (
	"context"
	"errors"
	"time"

	"scstore/consensus"
	"scstore/consensus/meta"
	"scstore/fs/block"
	"scstore/internal/base/retry"
	"scstore/internal/cluster"
	"scstore/internal/cluster/peers"
	"scstore/internal/storage/catalog"
	"scstore/propagate/quicnet"
)

// catchUp is how long a start waits for the cluster's latest decisions. Without a majority
// it continues with the state that it knows.
const catchUp = 3 * time.Second

// Guests' writes stop before the log does, so that commands which free space can still be
// decided.
const _ = uint(block.MinReserveBytes - consensus.DefaultReserveBytes - 1)

// openLog opens this host's membership in its cluster.
func (h *Host) openLog(ctx context.Context) (*cluster.Cluster, error) {
	o := h.o.membership(h.folder.ID)
	o.Member, o.StartBytes, o.Registerer = h.folder.Used(), block.OpenBytes, h.registry
	if h.o.Fatal != nil {
		o.Fatal = func(err error) {
			h.logFailed(err)
			h.o.Fatal(err)
		}
	}
	return cluster.Open(ctx, o)
}

// openCluster opens this host's replicas and accepts other hosts' requests.
func (h *Host) openCluster(ctx context.Context, log *cluster.Cluster) (err error) {
	h.cluster, h.names = log, catalog.New(log, h.log)
	h.journal.NameWith(cluster.LogNames{Cluster: log}.Of)
	h.log.Info("the host starts", "host", log.Disk(), "version", h.o.Version, "after_unclean_stop", h.folder.Used() && !h.folder.ClosedWell(h.blocks))
	// The volumes close first, because they still need the network.
	h.parts = append(h.parts, part{close: log.Close}, part{close: h.closeNetworks}, part{close: h.closeVolumes})
	if err := h.openEvents(); err != nil {
		return err
	}
	if err := h.openServices(ctx); err != nil {
		return err
	}
	if h.folder.Used() { // before anybody writes what an older copy of the segments lacks
		if err := h.folder.Opened(h.blocks.Stats().Incarnation); err != nil {
			return err
		}
	}
	log.Net().Handle(quicnet.KindAPI, h.peers.Handle)
	if h.machines != nil {
		peers.AnswerOlder(log.Net(), h, h.Hypervisor.Console, h.log)
		log.Net().Handle(quicnet.KindMemory, h.Receive)
	}
	if err := log.Start(ctx); err != nil {
		return err
	}
	if err := h.replicas.Start(); err != nil {
		return err
	}
	if err := h.catchUp(ctx); err != nil {
		return err
	}
	h.life, h.stop = context.WithCancel(context.Background())
	h.background(h.audit.Serve)
	h.background(func(ctx context.Context) {
		h.Cleaner.Serve(ctx, func() { h.lost.See(log.Status().Groups, time.Now()) })
	})
	h.background(h.names.Serve)
	h.background(h.names.ServeTouches)
	h.background(h.keepOngoing)
	h.loop.Add(h.enforcer.Task())
	h.background(h.loop.Run)
	h.background(h.Cleaner.DropContent)
	h.background(h.networks.Serve)
	h.serveCompute()
	if !h.o.Setup {
		h.background(h.rescue)
	}
	return nil
}

// catchUp waits until this host has applied all decisions of the cluster so far. Without a
// majority, the host serves the state that it knows. Errors: why this host must not
// continue in its cluster, for example because its history differs.
func (h *Host) catchUp(ctx context.Context) error {
	ctx = retry.Begin(ctx, catchUp, nil)
	for _, g := range append([]meta.GroupID{meta.GroupNamespace}, cluster.VolumeGroupIDs()...) {
		err := h.cluster.Read(ctx, g, func(*meta.State) {})
		if failure := h.cluster.Failure(); failure != nil {
			return failure
		}
		if err != nil {
			h.log.Warn("no leader has answered yet, so this host begins with the state of its last stop", "group", uint64(g), "err", err)
			break
		}
	}
	return h.cluster.Failure()
}

// closeVolumes flushes and closes the volumes of this host.
func (h *Host) closeVolumes() error {
	var early error
	if h.life != nil {
		early = h.endTasks()
		h.backups.Close()
	}
	if h.life != nil && h.machines != nil {
		if err := h.Hypervisor.Close(); err != nil {
			h.log.Warn("cannot detach from the virtual machines", "err", err)
		}
	}
	if h.audit != nil {
		if err := h.audit.Close(); err != nil {
			h.log.Warn("cannot close the events", "err", err)
		}
	}
	if h.replicas == nil {
		return nil
	}
	if err := h.SaveNames(); err != nil {
		h.log.Warn("cannot save the names", "err", err)
	}
	return errors.Join(early, h.replicas.Close())
}
