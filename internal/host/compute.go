package host

import (
	"context"
	"fmt"
	"path/filepath"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/cluster"
	"scstore/internal/cluster/peers"
	"scstore/internal/compute/drill"
	"scstore/internal/compute/lifecycle"
	"scstore/internal/compute/scheduler"
	"scstore/internal/compute/undelete"
	"scstore/internal/frontend/audit"
	"scstore/internal/storage/replica"
	"scstore/internal/storage/replica/core"
	"scstore/internal/storage/volumes"
	"scstore/vmm/qemu"
)

// openCompute opens the VMs, the scheduler and the drills, and attaches them to the volumes and the networks.
func (h *Host) openCompute(networkCluster *clusterOfNetworks) {
	h.machines = h.openMachines()
	h.scheduling = h.openScheduler()
	h.drills = drill.New(drill.Options{
		Here: h.disk(), Log: h.cluster, Host: h, Hosts: h.Hosts, Networks: h.networks, Recorder: h.past.Recorder,
		Backups: h.backups.Restorer, Answers: h.guestAnswers, Tell: h.audit.Tell, Logger: h.log,
	})
	h.Drilling = h.drills
	h.AttachMachines(h.machines)
	h.AttachScheduler(h.MovedByHand)
	networkCluster.machines = h.machines
}

// serveCompute begins the work of the VMs in the background, if the host has any.
func (h *Host) serveCompute() {
	if h.machines == nil || h.o.Setup {
		return
	}
	h.background(h.machines.Serve)
	h.background(h.Autostart)
	h.background(h.CompletePlacements)
}

// stopCompute lets the VMs leave or shut down before the host stops, as far as that is due.
func (h *Host) stopCompute() {
	if h.machines != nil {
		h.AwaitDeparture()
		h.shutDownGuests()
	}
}

// guestAnswers is drill.Options.Answers.
func (h *Host) guestAnswers(ctx context.Context, id meta.VMID) bool {
	who, err := h.Hypervisor.Identity(ctx, id)
	return err == nil || who.Name != ""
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
		hypervisor = qemu.New(qemu.Options{
			Dir:        filepath.Join(h.o.Dir, vmsName),
			ServeDisks: h.serveGuest, OpenDisk: h.openGuestDisk, Logger: h.log,
		})
	}
	trash := &undelete.Service{
		Log: h.cluster, Sweeper: h.past.Sweeper, Volumes: h.Trash, Networks: h.networks, KeepPlacements: h.Disks.KeepPlacements,
	}
	h.Undeleting = trash
	return lifecycle.New(lifecycle.Options{
		History: h.past, Trash: trash,
		Self: core.Self{Disk: h.disk(), Boot: h.cluster.Boot()}, Log: h.cluster, Volumes: h.Disks, Snapshots: h.Disks, Disks: h.Disks,
		Placer: h.placer, Replicas: h.replicas, Hosts: hostsOfMachines{h.Hosts, h.Owners}, Net: h.cluster.Net(),
		Networks: h.networks, Hypervisor: hypervisor, Reported: h.tellOfRun,
		PausedForSpace: h.tellOfPause, Logger: h.log,
		WaiveLimits: h.enforcer.Waive, Registerer: h.registry,
	})
}

// hostsOfMachines is what VMs need of other hosts.
type hostsOfMachines struct {
	*peers.Hosts
	*volumes.Owners
}

// At is that of lifecycle.Hosts.
func (o hostsOfMachines) At(ctx context.Context, host meta.HostID) (api.VMHost, error) {
	if err := o.Greet(ctx, host); err != nil {
		return nil, err
	}
	return o.Hosts.At(ctx, host)
}

// scheduling gives the embedded field of Host a name of its own.
type scheduling = scheduler.Scheduler

// openScheduler returns this host's part of the scheduler. What it changes is told as events.
func (h *Host) openScheduler() *scheduling {
	return scheduler.New(scheduler.Options{
		Prepared: h.prepared, Placer: h.placer, Finder: h.finder, Fetch: h.replicas.Acquire,
		Here: h.disk(), Log: h.cluster, Hosts: h.Hosts,
		Service: audit.Record(h, h.audit.Tell), Machines: h.machines, Networks: h.networks,
		Names: h.Census.NamesByID, DataBytes: h.Disks.DataBytes, FreeBytes: h.freeBytes,
		CanDecide:  func() bool { return cluster.HasSpaceToLeave(h.cluster) },
		OlderBytes: h.Meter.OlderBytes, CheckLeaving: func(id scstore.VolumeID) error { return replica.CheckLeaving(h.replicas, id) },
		Tell: h.audit.Tell, Logger: h.log, Registerer: h.registry,
		RunJob: h.runJob,
	})
}

// jobWork is the work of a job, which reports its progress.
type jobWork = func(ctx context.Context, progress func(done, total int64)) (api.Result, error)

// runJob starts a job as a client of the API would. The scheduler begins its work only after the API's server is open.
func (h *Host) runJob(ctx context.Context, kind, about string, work jobWork) error {
	return h.api.RunJob(ctx, kind, about, work)
}
