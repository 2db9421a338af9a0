package machine

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/shell"
)

// origin is what a clone gets from its source beside the fields of a request. It is zero for other machines.
type origin struct {
	model     string   // meta.VM.CPUModel, so that the guest finds its devices under their names
	cards     []string // meta.VMSettings.Cards, for the same reason
	variables string   // the snapshot of those of UEFI
}

// inherit completes the request for a clone. Errors: ErrNotFound, ErrInvalid.
func (m *making) inherit(ctx context.Context) (o origin, err error) {
	req := m.req
	if req.From == "" && req.Snapshot == "" {
		return o, nil
	}
	if req.Image != "" || len(req.Volumes)+len(req.MoreImages)+len(req.Kernel)+len(req.Initrd)+len(req.UserData) > 0 || req.SizeBytes != 0 {
		return o, fmt.Errorf("a clone has the disks, the kernel and the user data of its source: %w", scstore.ErrInvalid)
	}
	from, err := m.latest(ctx, req.From)
	if err != nil {
		return o, err
	}
	with, _, err := m.disksAt(&from, req.Snapshot)
	if err != nil {
		return o, err
	}
	for _, id := range with {
		switch name := m.nameOf(id) + "@" + req.Snapshot; {
		case id == from.Variables:
			o.variables = name
		case req.Image == "":
			req.Image = name
		default:
			req.MoreImages = append(req.MoreImages, name)
		}
	}
	o.model, o.cards = from.CPUModel, from.Cards
	return o, m.inheritSettings(ctx, &from)
}

// inheritSettings fills the empty fields of the request. A clone has no CD, and does not start by itself.
func (m *making) inheritSettings(ctx context.Context, from *record) error {
	req := m.req
	req.CPUs, req.MemoryBytes, req.Arguments = cmp.Or(req.CPUs, int(from.CPUs)), cmp.Or(req.MemoryBytes, from.MemoryBytes), from.Arguments
	req.Firmware, req.DiskBus, req.NIC = cmp.Or(req.Firmware, from.Firmware), cmp.Or(req.DiskBus, from.Bus), cmp.Or(req.NIC, from.NIC)
	req.Description, req.Tags, req.SSHKeys = cmp.Or(req.Description, from.Description), union(req.Tags, from.Tags), union(req.SSHKeys, keysOf(&from.VM))
	req.Restart = cmp.Or(req.Restart, restarts[from.Restart])
	cards, err := m.cardsOf(&from.PlacedVM)
	if len(req.Networks) == 0 {
		req.Networks = slices.Compact(networksOf(cards))
	}
	if err != nil || from.Seed.IsZero() {
		return err
	}
	stored, done, err := m.openSeed(ctx, from.Seed)
	if err != nil {
		return err
	}
	defer done()
	return stored.Repeat(req)
}

// writtenBy returns the volumes that a guest writes, its first disk first.
func writtenBy(vm *meta.VM) (list []scstore.VolumeID) {
	for _, d := range vm.Disks {
		list = append(list, d.Volume)
	}
	if !vm.Variables.IsZero() {
		list = append(list, vm.Variables)
	}
	return list
}

// disksAt divides those into the ones that have a snapshot, and the ones that came later. Errors: ErrNotFound
// if the first disk lacks it.
func (r records) disksAt(vm *record, snapshot string) (with, without []scstore.VolumeID, err error) {
	for i, id := range writtenBy(&vm.VM) {
		names, err := r.snapshotsOf(id, vm.group)
		switch {
		case err != nil:
			return nil, nil, err
		case slices.Contains(names, snapshot):
			with = append(with, id)
		case i == 0:
			return nil, nil, scstore.Hint(fmt.Errorf("snapshot %q: %w", vm.Name+"@"+snapshot, scstore.ErrNotFound), "list them with scstore vm info %s", shell.Operand(vm.Name))
		default:
			without = append(without, id)
		}
	}
	return with, without, nil
}
