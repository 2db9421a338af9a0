package host

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/api/audit"
	"scstore/internal/api/job"
	"scstore/internal/api/openstack/compute"
	"scstore/internal/base/retry"
	"scstore/internal/cluster"
	"scstore/internal/cluster/account"
	"scstore/internal/cluster/health"
	"scstore/internal/cluster/ids"
	"scstore/internal/cluster/members"
	"scstore/internal/cluster/peers"
	"scstore/internal/compute/dependents"
	"scstore/internal/compute/lifecycle"
	"scstore/internal/compute/scheduler"
	"scstore/internal/compute/undelete"
	"scstore/internal/network"
	"scstore/internal/storage/mount"
	"scstore/internal/storage/replica"
	"scstore/internal/storage/replica/core"
	"scstore/internal/storage/scrub"
	"scstore/internal/storage/volumes"
	"scstore/vmm/qemu"
)

// openServices connects the services. Volumes and their users need each other, so the volumes reach the services
// that are made after them through h.
func (h *Host) openServices() {
	h.Hosts, h.Resolver = peers.NewHosts(h.cluster, h.log), &ids.Resolver{View: h.cluster.View}
	protector := h.openProtection()
	h.protecting, h.steward = protector.Calls, protector.Steward
	h.openLimits()
	h.Volumes = volumes.New(volumes.Options{
		History: h.past, Throttles: h.enforcer, Moved: h.tellOfMove,
		Here: h.disk(), Site: h.cluster.Site(), Dir: h.o.Dir, NBDAddr: h.o.nbdAddr, NBDTLS: h.o.nbdTLS.Address,
		Log: h.cluster, Tree: h.names, Replicas: h.replicas, Blocks: h.blocks, Hosts: h.Hosts, Placer: h.placer, Protection: protector, Machines: h, Mount: h, NameOf: h.NameOf, Logger: h.log,
	})
	h.Resolver.Volumes = h.Names
	h.machines = h.openMachines()
	h.Point = mount.New(mount.Options{
		Dir: h.o.Dir, Namespace: h.o.MountNamespace, Tree: h.names, Volumes: h.FileVolumes, Machines: h.machines, Users: h.FileUsers, Here: h.disk(),
		Restrictions: compute.NewRestrictions(h.cluster), Logger: h.log,
	})
	h.jobList = job.NewRegistry(filepath.Join(h.o.Dir, jobsName), h.log)
	h.finder = &dependents.Finder{Here: h.disk(), Log: h.cluster, Client: h.Client, Names: h.Census.NamesByID, NATVia: h.NATVia, Work: h.work, Silent: h.Silent}
	h.Members = &members.Members{Log: h.cluster, Finder: h.finder, Logger: h.log}
	h.Accounts = account.New(h.cluster, h.cluster.Net())
	h.Scrubber = scrub.New(scrub.Options{
		Dir:    h.o.Dir,
		Blocks: h.blocks, Replicas: h.replicas, Names: h.Census.NamesByID, HostName: h.cluster.HostName, Tell: h.audit.Tell, Logger: h.log,
	})
}

// measure is that of placement.Placer.
func (h *Host) measure(ctx context.Context, host meta.HostID) (api.Measurements, error) {
	if host == h.disk() {
		return h.Measure(ctx, true)
	}
	there, err := h.Client(ctx, host)
	if err != nil {
		return api.Measurements{}, err
	}
	return there.Measure(ctx, true)
}

// AttachPort attaches a port. One at the disk of a VM comes after the cards that the VM has.
func (h *Host) AttachPort(ctx context.Context, name, port string, req api.AttachPort) (api.Port, error) {
	if req.Disk != "" {
		if err := h.KeepCardOrder(ctx, req.Disk, name); err != nil {
			return api.Port{}, fmt.Errorf("attach port %q: keep the order of the VM's cards: %w", port, err)
		}
		if err := h.NoteForeignPort(ctx, req.Disk, name, port); err != nil {
			return api.Port{}, fmt.Errorf("attach port %q: %w", port, err)
		}
	}
	return h.networks.AttachPort(ctx, name, port, req)
}

// vmsName is the folder with the processes of virtual machines.
const vmsName = "vms"

// machines gives the embedded field of Host a name of its own.
type machines = lifecycle.Manager

// openMachines returns the virtual machines of this host.
func (h *Host) openMachines() *machines {
	hypervisor := h.o.hypervisor
	if hypervisor == nil {
		hypervisor = qemu.New(qemu.Options{Dir: filepath.Join(h.o.Dir, vmsName), ServeDisks: h.serveGuest, OpenDisk: h.openGuestDisk, Logger: h.log})
	}
	trash := &undelete.Service{Log: h.cluster, Sweeper: h.past.Sweeper, Volumes: h.Trash, Networks: h.networks}
	h.Undeleting = trash
	return lifecycle.New(lifecycle.Options{
		History: h.past, Trash: trash,
		Self: core.Self{Disk: h.disk(), Boot: h.cluster.Boot()}, Log: h.cluster, Volumes: h.Disks, Snapshots: h.Disks, Disks: h.Disks,
		Placer: h.placer, Replicas: h.replicas, Hosts: hostsOfMachines{h.Hosts, h.Owners}, Net: h.cluster.Net(), Networks: h.networks, Hypervisor: hypervisor, Reported: h.tellOfRun, Logger: h.log,
		MovedByHand: func(ctx context.Context, name string, to meta.HostID) { h.MovedByHand(ctx, name, to) }, WaiveLimits: h.enforcer.Waive, Registerer: h.registry,
	})
}

// hostsOfMachines is what VMs need of other hosts.
type hostsOfMachines struct {
	*peers.Hosts
	*volumes.Owners
}

// At is that of lifecycle.Hosts.
func (o hostsOfMachines) At(ctx context.Context, host meta.HostID) (api.VMHost, error) {
	return o.Hosts.At(ctx, host)
}

// scheduling gives the embedded field of Host a name of its own.
type scheduling = scheduler.Scheduler

// openScheduler returns this host's part of the scheduler. What it changes is told as events.
func (h *Host) openScheduler(told scheduler.Prepared) *scheduling {
	return scheduler.New(scheduler.Options{
		Prepared: told, Placer: h.placer, Finder: h.finder, Fetch: h.replicas.Acquire, Here: h.disk(), Log: h.cluster, Hosts: h.Hosts, Service: audit.Record(h, h.audit.Tell), Machines: h.machines, Networks: h.networks,
		Names: h.Census.NamesByID, DataBytes: h.Disks.DataBytes, FreeBytes: h.freeBytes, CanDecide: func() bool { return cluster.HasSpaceToLeave(h.cluster) },
		OlderBytes: h.Meter.OlderBytes, CheckLeaving: func(id scstore.VolumeID) error { return replica.CheckLeaving(h.replicas, id) },
		Tell: h.audit.Tell, Logger: h.log, Registerer: h.registry,
		RunJob: func(ctx context.Context, kind, about string, work func(context.Context, func(done, total int64)) (api.Result, error)) error {
			return h.api.RunJob(ctx, kind, about, work)
		},
	})
}

// condition gives the embedded field of Host a name of its own.
type condition = health.Health

// openHealth returns what answers questions about the state of the host.
func (h *Host) openHealth() *condition {
	return health.New(health.Options{
		About: api.Status{Version: h.o.Version, PID: os.Getpid(), StartedAt: h.started.UTC(), Dir: h.o.Dir, API: h.o.apiAddr.String(), NBD: h.o.nbdAddr.String(), APITLS: h.o.apiTLS.String(), NBDTLS: h.o.nbdTLS.String()},
		Conns: h.Conns, Entrances: h.entrances, Store: h.folder.Examined(h.blocks), Cluster: h.cluster, Volumes: h.Census, Machines: h.guestFindings, Prices: func() []api.Finding { return h.PriceFindings() },
		Alerts: func() []api.Finding { return slices.Concat(h.fullFindings(), h.NoticeFindings(), h.o.Settings()) }, Losses: &h.lost, Logger: h.log,
		Shortfalls: func() []api.Finding {
			return slices.Concat(h.Surveyor.Findings(), h.past.Steward.Findings(), h.backups.Findings())
		},
		Drains: h.drains, Traffic: h.traffic, NameOf: func(id string) string { name, _ := h.Names.NameHere(id); return cmp.Or(name, id) },
	})
}

func (h *Host) traffic() (list []api.VolumeTraffic) {
	for _, t := range h.replicas.Traffic() {
		list = append(list, api.VolumeTraffic{
			Volume: t.ID.String(), ReadBytes: t.ReadBytes, WrittenBytes: t.WrittenBytes, LagSeconds: t.Lag.Seconds(), Degraded: t.Degraded, Stalled: t.Stalled,
		})
	}
	return list
}

// networks gives the embedded field of Host a name of its own.
type networks = network.Networks

// openNetworks returns the networks without devices.
func (h *Host) openNetworks() *networks {
	return network.New(network.Options{
		Cluster: clusterOfNetworks{h.cluster, h}, Groups: cluster.VolumeGroupIDs(), Here: h.cluster.Disk(), Name: h.cluster.Host(), Site: h.cluster.Site(),
		Dir: h.o.Dir, Net: h.cluster.Net(), Logger: h.log, Registerer: h.registry,
	})
}

// clusterOfNetworks is what the networks need of the cluster.
type clusterOfNetworks struct {
	*cluster.Cluster
	h *Host
}

// Propose is that of network.Cluster.
func (c clusterOfNetworks) Propose(ctx context.Context, g meta.GroupID, op meta.Op) (meta.Result, error) {
	return c.Cluster.Propose(retry.Ensure(ctx), g, op)
}

// Raise is that of network.Cluster.
func (c clusterOfNetworks) Raise(ctx context.Context, g meta.GroupID, level meta.Level) (bool, error) {
	return c.Cluster.Raise(retry.Ensure(ctx), g, level)
}

// Silent is that of network.Cluster.
func (c clusterOfNetworks) Silent() map[meta.HostID]bool { return c.h.Silent() }

// Ready is that of network.Cluster.
func (c clusterOfNetworks) Ready(ctx context.Context) (context.Context, error) {
	return c.h.Names.Ready(ctx, "")
}

// Outdated is that of network.Cluster.
func (c clusterOfNetworks) Outdated(ctx context.Context, g meta.GroupID) string {
	return c.h.Names.Outdated(ctx, g)
}

// RoomForCard is that of network.Cluster.
func (c clusterOfNetworks) RoomForCard(disk scstore.VolumeID, g meta.GroupID) error {
	return c.h.RoomForCard(disk, g)
}

// Disk is that of network.Cluster.
func (c clusterOfNetworks) Disk(ctx context.Context, name string) (scstore.VolumeID, meta.GroupID, error) {
	v, g, err := c.h.Disks.Find(ctx, name)
	return v.ID, g, err
}
