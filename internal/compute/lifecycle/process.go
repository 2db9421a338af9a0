package lifecycle

import (
	"context"
	"fmt"
	"sync"

	"golang.org/x/sync/singleflight"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/base/retry"
	"scstore/internal/compute/seed"
	"scstore/internal/network"
	"scstore/internal/storage/users"
)

// turns lets one goroutine at a time act on a VM.
type turns struct {
	wake chan struct{} // has a token when a VM may need a step

	mu     sync.Mutex
	allDue bool               // any VM may need a step
	due    map[meta.VMID]bool // these may
	acting map[meta.VMID]bool // VMs on which one acts; true if something has changed meanwhile
	busy   map[meta.VMID]bool // VMs that a command of this host creates, changes or moves
}

func newTurns() *turns {
	return &turns{wake: make(chan struct{}, 1), allDue: true, due: map[meta.VMID]bool{}, acting: map[meta.VMID]bool{}, busy: map[meta.VMID]bool{}}
}

// ring says that any VM may need a step.
func (t *turns) ring() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.allDue = true
	t.signal()
}

// ringFor says that one VM may need a step.
func (t *turns) ringFor(id meta.VMID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.due[id] = true
	t.signal()
}

func (t *turns) signal() {
	select {
	case t.wake <- struct{}{}:
	default:
	}
}

// takeDue returns the VMs that may need a step, and whether all others may too.
func (t *turns) takeDue() (ids map[meta.VMID]bool, all bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	ids, all = t.due, t.allDue
	t.due, t.allDue = map[meta.VMID]bool{}, false
	return ids, all
}

// begin reports whether the caller may act on a VM; then it must call end.
func (t *turns) begin(id meta.VMID) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	_, acting := t.acting[id]
	t.acting[id] = acting
	return !acting
}

// end ends a turn. If another one was refused meanwhile, this machine is due. The others are not: else two VMs
// whose turns overlap would wake each other for ever.
func (t *turns) end(id meta.VMID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.acting[id] {
		t.due[id] = true
		t.signal()
	}
	delete(t.acting, id)
}

// alone calls f while nothing else acts on the VM.
func (t *turns) alone(ctx context.Context, id meta.VMID, f func() error) error {
	if !retry.Until(ctx, doubtLimit, func() bool { return t.begin(id) }) {
		return context.Cause(ctx)
	}
	defer t.end(id)
	return f()
}

// occupy records that a command of this host creates, changes or moves a VM, until ended is
// called.
func (t *turns) occupy(id meta.VMID) (ended func(), err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.busy[id] {
		return nil, scstore.Hint(fmt.Errorf("another command is moving or changing the VM: %w", scstore.ErrBusy), "wait for the other command to finish")
	}
	t.busy[id] = true
	return func() {
		t.mu.Lock()
		defer t.mu.Unlock()
		delete(t.busy, id)
	}, nil
}

func (t *turns) isBusy(id meta.VMID) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.busy[id]
}

// processes are the VMs' processes on this host, and what they need.
type processes struct {
	records
	*turns
	arrivals  arrivals
	measuring singleflight.Group // see usageHere
}

// claim is occupy for a command that relies on a record. Errors: ErrBusy, also if another command has just
// changed the VM.
func (p *processes) claim(vm *record) (ended func(), err error) {
	if ended, err = p.occupy(vm.ID); err != nil {
		return nil, err
	}
	now, _, err := p.find(vm.ID, p.Log.View)
	if err == nil && now.Revision != vm.Revision {
		err = scstore.Hint(fmt.Errorf("another command changed the VM in the meantime: %w", scstore.ErrBusy), "repeat the command")
	}
	if err != nil {
		ended()
		return nil, err
	}
	return ended, nil
}

// here reports whether this host owns the disks of a VM.
func (p *processes) here(vm *record) bool { return vm.Host() == p.Self.Disk }

// start starts a VM's process.
func (p *processes) start(ctx context.Context, vm *record) error {
	if err := p.fits(vm.MemoryBytes, vm.ID); err != nil {
		return err
	}
	if err := p.checkStartable(ctx, vm); err != nil { // who was faster than StartVM
		return err
	}
	spec, err := p.spec(vm)
	if err == nil {
		err = p.fetchCD(ctx, spec.CD)
	}
	if err != nil {
		return err
	}
	var stored *seed.Reader
	if !vm.Seed.IsZero() && (vm.Kernel || vm.Revision > 0) {
		r, done, err := p.openSeed(ctx, vm.Seed)
		if err != nil {
			return err
		}
		defer done()
		stored = r
	}
	if vm.Kernel {
		if spec.Kernel, err = stored.Kernel(vm.Arguments); err != nil {
			return err
		}
	}
	if vm.Revision > 0 { // else its next host may run a release that only knows the stored seed
		f, err := revisedSeed(stored, vm, spec.Nets)
		if err != nil {
			return err
		}
		if f != nil {
			defer f.Close()
			spec = spec.WithSeed(f)
		}
	}
	return p.Hypervisor.Start(ctx, spec)
}

// cardsOf returns the network cards of a VM.
func (p *processes) cardsOf(vm *meta.PlacedVM) ([]network.Card, error) {
	return p.Networks.Cards(vm.Volumes()...)
}

// fits returns an error if this host has no memory for a VM beside the others that
// should run here or are arriving. Errors: ErrNoSpace.
func (p *processes) fits(bytes int64, id meta.VMID) error {
	total, err := memoryBytes()
	if err != nil {
		return err
	}
	list, err := p.active()
	if err != nil {
		return err
	}
	used := int64(0)
	for i := range list {
		if vm := &list[i]; (p.here(vm) || p.arrivals.of(vm.ID.String()) != nil) && vm.ID != id && vm.Wanted != meta.VMStopped {
			_, memory := vm.Uses()
			used += memory
		}
	}
	if used+bytes <= total {
		return nil
	}
	return scstore.Hint(fmt.Errorf("it needs %d MiB of memory; host %s has %d MiB, of which other VMs have %d MiB: %w",
		bytes>>20, p.hosts().Name(p.Self.Disk), total>>20, used>>20, scstore.ErrNoSpace), "stop other VMs, or reduce this VM's memory: scstore vm set VM --memory SIZE")
}

// checkWriters returns an error while others than a VM can write its disks. One that is just closing them
// gets a moment. Errors: ErrBusy.
//
// Once a VM uses its disks, nobody else can open them for writing. Whoever did so before could still write
// then, and destroy the guest's file systems. They are at the same host, because a volume is written at one host.
func (p *processes) checkWriters(ctx context.Context, vm *record) error {
	_, err := p.Disks.CheckUsers(ctx, users.Start, writtenBy(&vm.VM))
	return err
}

// exportOf returns the name of the export by which VMs find a disk, whatever it is called.
func exportOf(id scstore.VolumeID) string { return ByID + id.String() }
