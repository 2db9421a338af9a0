package api

import (
	"context"
	"io"
	"strconv"

	"scstore/internal/base/retry"
)

// VMService runs virtual machines.
type VMService interface {
	VMHost
	// Evacuation chooses new hosts for the VMs at a place, and moves none. from and to are
	// SITE or SITE/HOST; to may be empty. Errors: ErrNotFound.
	Evacuation(ctx context.Context, from, to string) (Evacuation, error)
	// PlaceVM chooses hosts for a VM, and changes nothing. Errors, with the reason for each host: ErrInvalid for a
	// rule, ErrNoSpace, ErrUnreachable; ErrNotFound if there is no such host.
	PlaceVM(ctx context.Context, req PlaceVM) (Places, error)
	// PauseVM stops the processors of a guest, until StartVM. It keeps its memory. Errors: ErrNotFound, ErrBusy.
	PauseVM(ctx context.Context, name string) (VM, error)
	// Offers describes the hypervisor of this host.
	Offers(ctx context.Context) (Offers, error)
}

// VMHost has the calls that hosts pass on to each other: those for a VM are carried out by the host
// that owns its disks.
type VMHost interface {
	// CreateVM creates a VM, stopped, and its disks. Errors: ErrExists, ErrNotFound (an
	// image or a volume), ErrBusy (a volume of another VM), ErrNoSpace (memory),
	// ErrInvalid. Then nothing is left. With Volumes, their owner creates it.
	CreateVM(ctx context.Context, req CreateVM) (VM, error)
	// VMs lists the VMs by name.
	VMs(ctx context.Context) ([]VM, error)
	// VM describes one. Errors: ErrNotFound.
	VM(ctx context.Context, name string) (VM, error)
	// VMHistory returns the latest moves of a VM. Errors: ErrNotFound.
	VMHistory(ctx context.Context, name string) (VMHistory, error)
	// StartVM returns once the guest boots; a VM that runs stays as it is. Errors:
	// ErrNotFound, ErrNoSpace (memory), ErrInvalid with what the hypervisor said.
	StartVM(ctx context.Context, name string) (VM, error)
	// StopVM asks the guest to shut down and returns once it has; with force it cuts the power.
	// Errors: ErrNotFound, ErrBusy if the guest does not shut down.
	StopVM(ctx context.Context, name string, force bool) (VM, error)
	// RemoveVM removes a stopped VM, with the disks that were created with it. With Force
	// it is stopped first. Errors: ErrNotFound, ErrBusy.
	RemoveVM(ctx context.Context, name string, o RemoveOptions) (VMRemoval, error)
	// MigrateVM moves a VM with its disks to another host. progress is in bytes.
	// Errors: ErrNotFound, ErrBusy, ErrNoSpace, ErrExists if it is there. Then it runs where it
	// was.
	MigrateVM(ctx context.Context, name string, req Migrate, progress func(done, total int64)) (Migration, error)
	// Console attaches to the serial console. Errors: ErrNotFound, ErrBusy.
	Console(ctx context.Context, name string) (io.ReadWriteCloser, error)
	// Screen connects to the VM's screen by VNC, without a password. The connection follows the VM when
	// it moves or starts again, and ends with ctx. Errors: ErrNotFound; ErrVersion if its hardware has none.
	Screen(ctx context.Context, name string) (io.ReadWriteCloser, error)
	// ChangeVM changes a VM. VM.Pending names the parts that wait for its next start. It can be repeated.
	// Errors: as CreateVM; ErrBusy while it moves, or if its guest keeps a device.
	ChangeVM(ctx context.Context, name string, req ChangeVM) (VM, error)
	// SnapshotVM creates a snapshot of each disk, all of one instant. Errors: ErrNotFound, ErrExists, ErrBusy;
	// ErrUnreachable if Quiesce finds no agent. Then no snapshot is left.
	SnapshotVM(ctx context.Context, name string, req SnapshotVM) (VMSnapshot, error)
	// RollbackVM returns the disks of a stopped VM to a snapshot. If it is interrupted, some may have
	// returned: repeat it. Errors: ErrNotFound, ErrBusy.
	RollbackVM(ctx context.Context, name string, req RollbackVM) (VMRollback, error)
	// VMUsage measures the VMs that run, for a second. Those of hosts that do not answer are missing.
	VMUsage(ctx context.Context) ([]VMUsage, error)
	// FitVM returns an error if a VM could not run at this host now. Errors: ErrVersion,
	// ErrNoSpace, ErrNotFound (QEMU).
	FitVM(ctx context.Context, needs VMNeeds) error
}

type stopping struct {
	Name  string `path:"name"`
	Force bool   `query:"force" doc:"cut the power"`
}

var createVM = declare(op[with[CreateVM], VM]{
	id: "CreateVM", route: "POST /v1/vms", rule: need(operator, InAny).orHost(), created: true, maxBody: maxBootBody,
	serve:      func(ctx context.Context, s Service, in with[CreateVM]) (VM, error) { return s.CreateVM(ctx, in.Body) },
	rearranges: func(in with[CreateVM]) Rearrangement { return rearrangedByDisks(in.Body.Name, in.Body.Volumes, nil) },
	audit: func(in with[CreateVM], _ VM) Change {
		req := in.Body
		return changed(EventVM, req.Name, "was created", "image", req.Image, "volumes", commas(req.Volumes), "from", req.From, "snapshot", req.Snapshot).unless(req.DryRun)
	},
})

// CreateVM creates a VM, stopped, and its disks.
func (c Calls) CreateVM(ctx context.Context, req CreateVM) (VM, error) {
	return createVM.call(ctx, c, with[CreateVM]{req})
}

var listVMs = declare(op[none, VMList]{
	id: "VMs", route: "GET /v1/vms", rule: need(reader, InAny).orHost(),
	serve: func(ctx context.Context, s Service, _ none) (VMList, error) {
		v, err := s.VMs(ctx)
		if v == nil {
			v = []VM{}
		}
		return VMList{VMs: v}, err
	},
})

// VMs lists the VMs by name.
func (c Calls) VMs(ctx context.Context) ([]VM, error) {
	list, err := listVMs.call(ctx, c, none{})
	return list.VMs, err
}

var getVM = declare(op[named, VM]{
	id: "VM", route: "GET /v1/vms/{name}", rule: need(reader, InName).orHost(),
	serve: func(ctx context.Context, s Service, in named) (VM, error) { return s.VM(ctx, in.Name) },
})

// VM describes a VM.
func (c Calls) VM(ctx context.Context, name string) (VM, error) {
	return getVM.call(ctx, c, named{name})
}

var getVMHistory = declare(op[named, VMHistory]{
	id: "VMHistory", route: "GET /v1/vms/{name}/history", rule: need(reader, InName).orHost(),
	serve: func(ctx context.Context, s Service, in named) (VMHistory, error) { return s.VMHistory(ctx, in.Name) },
})

// VMHistory returns the latest moves of a VM.
func (c Calls) VMHistory(ctx context.Context, name string) (VMHistory, error) {
	return getVMHistory.call(ctx, c, named{name})
}

var startVM = declare(op[named, VM]{
	id: "StartVM", route: "POST /v1/vms/{name}/start", rule: need(operator, InName).orHost(),
	serve: func(ctx context.Context, s Service, in named) (VM, error) { return s.StartVM(ctx, in.Name) },
	audit: func(in named, v VM) Change {
		return changed(EventVM, in.Name, "was started at "+v.Host, "host", v.Host)
	},
})

// StartVM starts a VM, or resumes a paused one.
func (c Calls) StartVM(ctx context.Context, name string) (VM, error) {
	return startVM.call(ctx, c, named{name})
}

var pauseVM = declare(op[named, VM]{
	id: "PauseVM", route: "POST /v1/vms/{name}/pause", rule: need(operator, InName),
	serve: func(ctx context.Context, s Service, in named) (VM, error) { return s.PauseVM(ctx, in.Name) },
	audit: func(in named, _ VM) Change { return changed(EventVM, in.Name, "was paused") },
})

// PauseVM stops the processors of a guest.
func (c Calls) PauseVM(ctx context.Context, name string) (VM, error) {
	return pauseVM.call(ctx, c, named{name})
}

var stopVM = declare(op[stopping, VM]{
	id: "StopVM", route: "POST /v1/vms/{name}/stop", rule: need(operator, InName).orHost(),
	serve: func(ctx context.Context, s Service, in stopping) (VM, error) { return s.StopVM(ctx, in.Name, in.Force) },
	audit: func(in stopping, _ VM) Change {
		return changed(EventVM, in.Name, "was stopped", "force", strconv.FormatBool(in.Force))
	},
})

// StopVM shuts a VM down, or cuts its power.
func (c Calls) StopVM(ctx context.Context, name string, force bool) (VM, error) {
	return stopVM.call(ctx, c, stopping{name, force})
}

var restartVM = declare(op[stopping, VM]{
	id: "RestartVM", route: "POST /v1/vms/{name}/restart", rule: need(operator, InName).orHost(),
	serve: func(ctx context.Context, s Service, in stopping) (VM, error) {
		ctx = retry.Anew(ctx) // a caller that leaves does not leave it stopped
		if v, err := s.StopVM(ctx, in.Name, in.Force); err != nil {
			return v, err
		}
		return s.StartVM(retry.Anew(ctx), in.Name)
	},
	unaudited: "its two steps are",
})

// RestartVM stops a VM and starts it.
func (c *Client) RestartVM(ctx context.Context, name string, force bool) (VM, error) {
	return restartVM.call(ctx, c.Calls, stopping{name, force})
}

var removeVM = declare(op[removal, VMRemoval]{
	id: "RemoveVM", route: "DELETE /v1/vms/{name}", rule: need(operator, InName).orHost(),
	serve: func(ctx context.Context, s Service, in removal) (VMRemoval, error) {
		return s.RemoveVM(ctx, in.Name, in.RemoveOptions)
	},
	rearranges: func(in removal) Rearrangement { return Rearrangement{Subject: in.Name, VM: in.Name, RemovesVM: true} },
	audit: func(in removal, v VMRemoval) Change {
		return changed(EventVM, in.Name, "was removed", "volumes", commas(v.Removed)).unless(in.DryRun)
	},
})

// RemoveVM removes a VM, with the disks that were created with it.
func (c Calls) RemoveVM(ctx context.Context, name string, o RemoveOptions) (VMRemoval, error) {
	return removeVM.call(ctx, c, removal{name, o})
}

var migrateVM = declare(op[namedWith[Migrate], Migration]{
	id: "MigrateVM", route: "POST /v1/vms/{name}/migrate", rule: need(operator, InName).orHost(), job: JobMigrate,
	work: func(ctx context.Context, s Service, in namedWith[Migrate], progress progress) (Migration, error) {
		return s.MigrateVM(ctx, in.Name, in.Body, progress)
	},
	audit: func(in namedWith[Migrate], v Migration) Change {
		return changed(EventVM, in.Name, "was moved to "+v.To, "from", v.From, "to", v.To).unless(in.Body.DryRun)
	},
})

// MigrateVM moves a VM with its disks to another host. progress, in bytes, may be nil.
func (c Calls) MigrateVM(ctx context.Context, name string, req Migrate, progress func(done, total int64)) (Migration, error) {
	return migrateVM.follow(ctx, c, namedWith[Migrate]{name, req}, progress)
}

var changeVM = declare(op[namedWith[ChangeVM], VM]{
	id: "ChangeVM", route: "POST /v1/vms/{name}/change", rule: need(operator, InName).orHost(),
	serve: func(ctx context.Context, s Service, in namedWith[ChangeVM]) (VM, error) {
		return s.ChangeVM(ctx, in.Name, in.Body)
	},
	rearranges: func(in namedWith[ChangeVM]) Rearrangement {
		return rearrangedByDisks(in.Name, in.Body.Attach, in.Body.Detach)
	},
	audit: func(in namedWith[ChangeVM], v VM) Change {
		return changed(EventVM, in.Name, "was changed", "cpus", number(v.CPUs), "memory_bytes", number(v.MemoryBytes),
			"attached", commas(in.Body.Attach), "detached", commas(in.Body.Detach), "pending", commas(v.Pending)).unless(in.Body.DryRun)
	},
})

// ChangeVM changes the settings, disks and networks of a VM.
func (c Calls) ChangeVM(ctx context.Context, name string, req ChangeVM) (VM, error) {
	return changeVM.call(ctx, c, namedWith[ChangeVM]{name, req})
}

var snapshotVM = declare(op[namedWith[SnapshotVM], VMSnapshot]{
	id: "SnapshotVM", route: "POST /v1/vms/{name}/snapshot", rule: need(operator, InName).orHost(), job: "snapshot", despiteLock: true,
	serve: func(ctx context.Context, s Service, in namedWith[SnapshotVM]) (VMSnapshot, error) {
		return s.SnapshotVM(ctx, in.Name, in.Body)
	},
	audit: func(in namedWith[SnapshotVM], _ VMSnapshot) Change {
		return changed(EventVM, in.Name, "has the snapshot "+in.Body.Snapshot, "snapshot", in.Body.Snapshot)
	},
})

// SnapshotVM creates a snapshot of all disks of a VM.
func (c Calls) SnapshotVM(ctx context.Context, name string, req SnapshotVM) (VMSnapshot, error) {
	return snapshotVM.call(ctx, c, namedWith[SnapshotVM]{name, req})
}

var rollbackVM = declare(op[namedWith[RollbackVM], VMRollback]{
	id: "RollbackVM", route: "POST /v1/vms/{name}/rollback", rule: need(operator, InName).orHost(), job: "rollback",
	serve: func(ctx context.Context, s Service, in namedWith[RollbackVM]) (VMRollback, error) {
		return s.RollbackVM(ctx, in.Name, in.Body)
	},
	audit: func(in namedWith[RollbackVM], v VMRollback) Change {
		return changed(EventVM, in.Name, "was rolled back to "+in.Body.Snapshot, "snapshot", in.Body.Snapshot, "undo", v.Undo).unless(in.Body.DryRun)
	},
})

// RollbackVM returns the disks of a stopped VM to a snapshot.
func (c Calls) RollbackVM(ctx context.Context, name string, req RollbackVM) (VMRollback, error) {
	return rollbackVM.call(ctx, c, namedWith[RollbackVM]{name, req})
}

var getUsage = declare(op[none, []VMUsage]{
	id: "VMUsage", route: "GET /v1/usage", rule: need(reader, InAny).orHost(),
	serve: func(ctx context.Context, s Service, _ none) ([]VMUsage, error) { return s.VMUsage(ctx) },
})

// VMUsage measures the VMs that run.
func (c Calls) VMUsage(ctx context.Context) ([]VMUsage, error) {
	return getUsage.call(ctx, c, none{})
}

var getOffers = declare(op[none, Offers]{
	id: "Offers", route: "GET /v1/offers", rule: need(reader, InCluster).orHost(),
	serve: func(ctx context.Context, s Service, _ none) (Offers, error) { return s.Offers(ctx) },
})

// Offers describes the hypervisor of the host.
func (c Calls) Offers(ctx context.Context) (Offers, error) {
	return getOffers.call(ctx, c, none{})
}

var fitVM = declare(op[with[VMNeeds], none]{
	id: "FitVM", route: "POST /v1/fit", rule: need(reader, InCluster).orHost(),
	serve: func(ctx context.Context, s Service, in with[VMNeeds]) (none, error) {
		return none{}, s.FitVM(ctx, in.Body)
	},
	unaudited: "it changes nothing",
})

// FitVM returns an error if a VM could not run at the host.
func (c Calls) FitVM(ctx context.Context, needs VMNeeds) error {
	return fitVM.do(ctx, c, with[VMNeeds]{needs})
}

var evacuateVMs = declare(op[with[Evacuate], Evacuation]{
	id: "Evacuate", route: "POST /v1/evacuate", rule: need(operator, InCluster), job: "evacuate",
	work:      evacuate,
	unaudited: "each move is",
})

// Evacuate moves the VMs away from a site or a host. Those that stay are in the result, and are no error of the
// call. progress, in bytes, may be nil.
func (c *Client) Evacuate(ctx context.Context, req Evacuate, progress func(done, total int64)) (Evacuation, error) {
	return evacuateVMs.follow(ctx, c.Calls, with[Evacuate]{req}, progress)
}
