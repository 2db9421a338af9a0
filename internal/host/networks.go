package host

import (
	"context"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/base/retry"
	"scstore/internal/cluster"
	"scstore/internal/cluster/peers"
	"scstore/internal/network"
	"scstore/internal/storage/volumes"
)

// networks gives the embedded field of Host a name of its own.
type networks = network.Networks

// openNetworks opens the networks, without devices. It returns their view of the cluster, to which the VMs are attached.
func (h *Host) openNetworks() *clusterOfNetworks {
	view := &clusterOfNetworks{Cluster: h.cluster, hosts: h.Hosts, volumes: h.Volumes}
	h.networks = network.New(network.Options{
		Cluster: view, Groups: cluster.VolumeGroupIDs(), Here: h.cluster.Disk(), Name: h.cluster.Host(), Site: h.cluster.Site(),
		Dir: h.o.Dir, Net: h.cluster.Net(), Logger: h.log, Registerer: h.registry,
	})
	h.Outside = network.NewOutside(h.networks)
	return view
}

func (h *Host) closeNetworks() error {
	if h.networks == nil { // the host has failed to open
		return nil
	}
	return h.networks.Close()
}

// clusterOfNetworks is what the networks need of the cluster.
type clusterOfNetworks struct {
	*cluster.Cluster
	hosts    *peers.Hosts
	volumes  *volumes.Volumes
	machines *machines // nil on a host without them
}

// Propose is that of network.Cluster.
func (c *clusterOfNetworks) Propose(ctx context.Context, g meta.GroupID, op meta.Op) (meta.Result, error) {
	return c.Cluster.Propose(retry.Ensure(ctx), g, op)
}

// Raise is that of network.Cluster.
func (c *clusterOfNetworks) Raise(ctx context.Context, g meta.GroupID, level meta.Level) (bool, error) {
	return c.Cluster.Raise(retry.Ensure(ctx), g, level)
}

// Silent is that of network.Cluster.
func (c *clusterOfNetworks) Silent() map[meta.HostID]bool { return c.hosts.Silent() }

// Ready is that of network.Cluster.
func (c *clusterOfNetworks) Ready(ctx context.Context) (context.Context, error) {
	return c.volumes.Names.Ready(ctx, "")
}

// Outdated is that of network.Cluster.
func (c *clusterOfNetworks) Outdated(ctx context.Context, g meta.GroupID) string {
	return c.volumes.Names.Outdated(ctx, g)
}

// RoomForCard is that of network.Cluster.
func (c *clusterOfNetworks) RoomForCard(disk scstore.VolumeID, g meta.GroupID) error {
	if c.machines == nil {
		return nil
	}
	return c.machines.RoomForCard(disk, g)
}

// Disk is that of network.Cluster.
func (c *clusterOfNetworks) Disk(ctx context.Context, name string) (scstore.VolumeID, meta.GroupID, error) {
	v, g, err := c.volumes.Disks.Find(ctx, name)
	return v.ID, g, err
}
