package lifecycle

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/base/retry"
	"scstore/internal/base/shell"
	"scstore/internal/network"
	"scstore/vmm"
)

// ChangeVM changes the record of a VM, and its process as far as that is possible while it runs.
func (m *Manager) ChangeVM(ctx context.Context, name string, req api.ChangeVM) (api.VM, error) {
	return atOwner(ctx, m, "change", name, true, func(ctx context.Context, vm *record) (api.VM, error) {
		c := &changing{Manager: m, vm: vm.Clone(), group: vm.group, was: vm, req: &req}
		if err := c.run(ctx); err != nil {
			return api.VM{}, err
		} else if req.DryRun {
			return c.report(ctx, name)
		}
		m.Logger.Info("virtual machine changed", "vm", name)
		if err := c.protect(ctx); err != nil {
			return api.VM{}, err
		}
		return c.report(ctx, name)
	}, func(there api.VMHost) (api.VM, error) { return there.ChangeVM(ctx, name, req) })
}

// changing is a VM that is being changed, at the host that owns its disks.
type changing struct {
	draft
	was      *record
	req      *api.ChangeVM
	joining  []string       // volumes that become disks
	cards    []network.Card // that it will have
	leaving  []network.Card // that it has no more
	recorded bool           // the log may have the change: its new parts must stay
}

func (c *changing) run(ctx context.Context) error {
	if c.was.Moving || stateOf(&c.was.PlacedVM) == api.VMMoving {
		return meta.Result{Code: meta.CodeMoving}.Err()
	}
	ended, err := c.claim(c.was)
	if err != nil {
		return err
	}
	defer ended()
	if err := c.plan(ctx); err != nil {
		return err
	}
	if err := c.checkGuest(ctx); err != nil {
		return err
	}
	if c.req.DryRun {
		c.notes, err = c.Volumes.PlanJoin(ctx, c.joining, c.group)
		return err
	}
	if _, err := c.Log.Raise(ctx, c.group, c.level()); err != nil {
		return err
	}
	if err := c.join(ctx, c.joining...); err != nil { // this may copy whole disks, so the VM is not held up meanwhile
		return err
	}
	err = c.alone(ctx, c.vm.ID, func() error { return c.carryOut(ctx) })
	if err != nil && !c.recorded {
		err = errors.Join(err, c.discard(retry.Anew(ctx)))
	}
	return err
}

// plan makes the new record, and checks it. It changes nothing.
func (c *changing) plan(ctx context.Context) error {
	err := c.apply(ctx, c.req)
	if err == nil {
		err = c.planDisks(ctx)
	}
	if err == nil {
		err = c.planCards()
	}
	if err == nil {
		err = c.checkCards(ctx, c.newNetworks()...)
	}
	if err == nil && c.vm.MemoryBytes > c.was.MemoryBytes {
		err = c.fits(c.vm.MemoryBytes, c.vm.ID)
	}
	for _, name := range c.req.RemoveNetworks { // a name that is mistyped must not pass for one that is done
		if err == nil {
			_, _, err = c.Networks.Port(ctx, name, "")
		}
	}
	if err != nil {
		return err
	}
	c.planSerials(c.was.Volumes(), c.req.UUIDSerials)
	others := len(c.cards) + len(c.newNetworks())
	if others > 0 || !c.vm.Seed.IsZero() || c.vm.Keys != "" {
		others++ // a seed
	}
	return c.check(len(c.vm.Disks), others)
}

// checkGuest returns why a running guest cannot give up the disks that leave. It comes before anything is flattened for others.
func (c *changing) checkGuest(ctx context.Context) error {
	leaves := func(d meta.VMDisk) bool { return !slices.Contains(c.vm.Volumes(), d.Volume) }
	if c.was.Bus != meta.VMSATA || c.vm.Bus != meta.VMSATA || !slices.ContainsFunc(c.was.Disks, leaves) {
		return nil
	}
	p, err := c.Hypervisor.Process(ctx, c.vm.ID)
	if err != nil || p.Phase == vmm.Absent {
		return err
	}
	now, err := c.running(ctx, c.was)
	if err != nil {
		return err
	}
	want, err := c.specWith(&record{VM: c.vm, group: c.group}, c.cards)
	if _, ok := now.Without(want); err == nil && !ok {
		return c.errSATA()
	}
	return nil
}

func (c *changing) errSATA() error {
	err := fmt.Errorf("a SATA disk cannot be detached while the VM is running: %w", scstore.ErrBusy)
	return scstore.Hint(err, "stop the VM first: scstore vm stop %s", shell.Operand(c.vm.Name))
}

// planDisks removes and adds disks. Those that are as wanted already are no error, so that a request can be repeated.
func (c *changing) planDisks(ctx context.Context) error {
	for _, name := range c.req.Detach {
		v, _, err := c.Volumes.Find(ctx, name)
		if err != nil {
			return err
		}
		if v.ID == c.vm.Seed || v.ID == c.vm.Variables {
			return fmt.Errorf("volume %q is a part of the VM: %w", name, scstore.ErrInvalid)
		}
		c.vm.Disks = slices.DeleteFunc(c.vm.Disks, func(d meta.VMDisk) bool { return d.Volume == v.ID })
	}
	if len(c.vm.Disks) == 0 {
		return scstore.Hint(fmt.Errorf("the VM would have no disk: %w", scstore.ErrInvalid), "attach another disk first: scstore vm attach %s VOLUME", shell.Operand(c.vm.Name))
	}
	for _, name := range c.req.Attach {
		id, err := c.free(ctx, name)
		if err != nil {
			return err
		}
		if !slices.Contains(c.vm.Volumes(), id) {
			c.vm.Disks, c.joining = append(c.vm.Disks, meta.VMDisk{Volume: id}), append(c.joining, name)
		}
	}
	return nil
}

// planCards divides the cards into those that stay and those that leave.
func (c *changing) planCards() error {
	all, err := c.Networks.Cards(slices.Concat(c.was.Volumes(), c.vm.Volumes())...)
	c.cards, c.leaving = nil, nil
	for _, card := range all {
		switch {
		case c.leavesWithItsDisk(card) && !slices.Contains(c.req.RemoveNetworks, card.Network.Name):
		case !slices.Contains(c.req.RemoveNetworks, card.Network.Name):
			c.cards = append(c.cards, card)
		case card.Exposed:
			return exposed(card)
		default:
			c.leaving = append(c.leaving, card)
		}
	}
	return err
}

// leavesWithItsDisk reports whether a port belongs to a disk that is detached. Those at the first disk are the VM's
// connections, which stay when that disk is replaced.
func (c *changing) leavesWithItsDisk(card network.Card) bool {
	disk := card.Port.Volume
	return !slices.Contains(c.vm.Volumes(), disk) && disk != c.was.Disks[0].Volume && !c.hasCreated(c.vm.Name, card)
}

// exposed returns the error for a card that cannot be removed.
func exposed(c network.Card) error {
	return fmt.Errorf("its port %q in network %q: %w", c.Port.Name, c.Network.Name, meta.Result{Code: meta.CodeExposed}.Err())
}

// newNetworks returns those in which it needs a port.
func (c *changing) newNetworks() []string {
	has := networksOf(c.cards)
	return slices.DeleteFunc(distinct(c.req.AddNetworks), func(name string) bool { return slices.Contains(has, name) })
}

// prepare creates the new parts, which nothing uses yet.
func (c *changing) prepare(ctx context.Context) error {
	_, c.vm.Cards = vmm.NumberCards(c.vm.Cards, networksOf(slices.SortedStableFunc(slices.Values(slices.Concat(c.cards, c.leaving)), byNetwork))) // as so far
	for _, name := range c.newNetworks() {
		if err := c.addCard(ctx, name, ""); err != nil {
			return err
		}
	}
	if err := c.planCards(); err != nil {
		return err
	}
	_, c.vm.Cards = vmm.NumberCards(c.vm.Cards, asRequested(c.cards, c.req.AddNetworks))
	if err := c.recordLayout(ctx, c.was.Layout); err != nil {
		return err
	}
	return c.addVariables(ctx, "")
}

func byNetwork(a, b network.Card) int { return strings.Compare(a.Network.Name, b.Network.Name) }

// carryOut takes the three steps of package vmm. Precondition: nothing else acts on the VM.
func (c *changing) carryOut(ctx context.Context) error {
	p, err := c.Hypervisor.Process(ctx, c.vm.ID)
	if err != nil {
		return err
	}
	if p.Phase == vmm.Absent {
		if err := c.prepare(ctx); err != nil {
			return err
		}
		return c.record(ctx)
	}
	now, err := c.running(ctx, c.was)
	if err == nil {
		err = c.checkWriters(ctx, &record{VM: c.vm})
	}
	if err == nil {
		err = c.prepare(ctx)
	}
	if err != nil {
		return err
	}
	if err = c.plug(ctx, p, now); err != nil {
		if later := c.putBack(retry.Anew(ctx), c.vm.ID); later != nil {
			c.Logger.Warn("a guest gets its devices back later", "vm", c.vm.Name, "err", later)
		}
	}
	return err
}

// plug changes the record between the removal and the addition of devices.
func (c *changing) plug(ctx context.Context, p vmm.Process, now vmm.Spec) error {
	next := &record{VM: c.vm, group: c.group}
	want, err := c.specWith(next, c.cards)
	if err == nil {
		err = c.fetchCD(ctx, want.CD)
	}
	if err != nil {
		return err
	}
	rest, ok := now.Without(want)
	if !ok {
		return c.errSATA()
	}
	if err := checkAnswers(c.was, p); err != nil && losesDevices(&now, &rest) {
		return err
	}
	defer c.WaiveLimits(&c.was.VM)()
	now = now.Asking(rest)
	rest.Asked = now.Asked // until the record has the change
	if err := c.Hypervisor.Change(ctx, now, rest); err != nil {
		return err
	}
	ctx = retry.Anew(ctx) // the rest is completed, whether the client waits or not
	if err := c.record(ctx); err != nil {
		return err
	}
	if err = c.checkWriters(ctx, next); err == nil { // one may have been faster than the record
		err = c.Hypervisor.Change(ctx, rest, rest.Restored(want).With(want))
	}
	if err != nil {
		return fmt.Errorf("it is changed, but its guest does not have all of that yet: %w", err)
	}
	return nil
}

// record puts the change into the log. The VM's ports at disks that leave go to the first one before.
func (c *changing) record(ctx context.Context) error {
	joined := slices.DeleteFunc(c.vm.Volumes(), func(id scstore.VolumeID) bool { return slices.Contains(c.was.Volumes(), id) })
	if err := c.noteForeignPorts(ctx, joined); err != nil {
		return err
	}
	for _, card := range slices.Concat(c.cards, c.leaving) {
		if slices.Contains(c.vm.Volumes(), card.Port.Volume) {
			continue
		}
		if _, err := c.Networks.AttachPort(ctx, card.Network.Name, card.Port.Name, api.AttachPort{Disk: c.nameOf(c.vm.Disks[0].Volume), Move: true}); err != nil {
			return err
		}
	}
	if len(c.joining) > 0 || c.vm.Disks[0] != c.was.Disks[0] {
		if err := c.keepPlacements(ctx); err != nil {
			return err
		}
	}
	err := c.propose(ctx, c.group, meta.ChangeVM{VM: c.vm})
	c.recorded = err == nil || errors.Is(err, scstore.ErrIndeterminate)
	if err == nil {
		err = c.inheritPlacement(ctx)
	}
	for _, card := range c.leaving {
		if err == nil {
			err = c.Networks.DetachPort(ctx, card.Network.Name, card.Port.Name)
		}
	}
	return err
}
