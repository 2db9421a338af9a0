package host

import (
	"context"
	"errors"
	"path/filepath"
	"time"

	"scstore/consensus"
	"scstore/consensus/meta"
	"scstore/fs/block"
	"scstore/internal/base/retry"
	"scstore/internal/cluster"
	"scstore/internal/cluster/peers"
	"scstore/internal/compute/lifecycle"
	"scstore/internal/compute/placement"
	"scstore/internal/network"
	"scstore/internal/storage/catalog"
	"scstore/internal/storage/folder"
	"scstore/internal/storage/replica"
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
	return cluster.Open(ctx, o)
}

// openCluster opens this host's replicas and accepts other hosts' requests.
func (h *Host) openCluster(ctx context.Context, log *cluster.Cluster) (err error) {
	h.cluster, h.names = log, catalog.New(log, h.log)
	h.journal.NameWith(cluster.LogNames{Cluster: log}.Of)
	h.log.Info("the host starts", "host", log.Disk(), "version", h.o.Version, "after_unclean_stop", h.folder.Used() && !h.folder.ClosedWell(h.blocks))
	h.networks = h.openNetworks()
	h.Outside = network.NewOutside(h.networks)
	h.parts = append(h.parts, part{close: log.Close}, part{close: h.networks.Close}, part{close: h.closeVolumes}) // volumes close first, because they still need the network
	if err := h.openEvents(); err != nil {
		return err
	}
	h.openHistory()
	h.placer = &placement.Placer{Log: log, Measure: h.measure, Offers: h.offers}
	h.openBackups()
	h.replicas, err = replica.Open(ctx, replica.Options{
		Disk: log.Disk(), Site: log.Site(), Boot: log.Boot(), Dir: filepath.Join(h.o.Dir, folder.Replicas), FilesEqual: h.folder.ClosedWell(h.blocks), Groups: cluster.VolumeGroupIDs(),
		Blocks: h.blocks, Log: replicaLog{log}, Net: replicaNet{log.Net()}, HostName: log.HostName, Audience: audience{h},
		Holders: append(h.past.Holders(), h.backups.Holder()), Backups: h.backups.Sources, Projects: &projects{view: log.View}, TraceDir: filepath.Join(h.o.Dir, folder.Traces),
		Successors: h.placer.Successors, Hears: log.Hears, Raise: log.Raise, Wanted: lifecycle.InDrive(log, log.Disk()),
		Recoveries: log.Incarnation() - 1, Witness: log.Witness(), Logger: h.log, Registerer: h.registry,
	})
	if err != nil {
		return err
	}
	h.openServices()
	if h.folder.Used() { // before anybody writes what an older copy of the segments lacks
		if err := h.folder.Opened(h.blocks.Stats().Incarnation); err != nil {
			return err
		}
	}
	log.Net().Handle(quicnet.KindAPI, h.peers.Handle)
	peers.AnswerOlder(log.Net(), h, h.Hypervisor.Console, h.log)
	log.Net().Handle(quicnet.KindMemory, h.Receive)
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
	h.background(h.enforcer.Serve)
	h.background(h.Cleaner.DropContent)
	h.background(h.networks.Serve)
	if !h.o.Setup {
		h.background(h.machines.Serve)
		h.background(h.Autostart)
		h.background(h.CompletePlacements)
		h.background(h.rescue)
		h.background(h.steward.Serve)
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
