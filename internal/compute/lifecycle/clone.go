package lifecycle

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"scstore"
	"scstore/consensus/meta"
	"scstore/consensus/meta/schedules"
	"scstore/internal/network"
	"scstore/vmm"
)

// origin is what a clone gets from its source beside the fields of a request. It is zero for other VMs.
type origin struct {
	model     string         // meta.VM.CPUModel, so that the guest finds its devices under their names
	cards     []string       // meta.VMSettings.Cards, for the same reason
	variables string         // the snapshot of those of UEFI
	serials   []serial       // of its disks, so that the guest finds them in /dev/disk/by-id
	ports     []network.Card // with their firewall rules
	policy    schedules.Policy
}

// serial is the volume whose id is a serial number, and whether that has dashes.
type serial struct {
	of   scstore.VolumeID
	uuid bool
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
	s, err := m.snapshotNamed(&from, req.Snapshot)
	if err != nil {
		return o, err
	}
	if lost := m.lostParts(s); len(lost) > 0 {
		return o, m.incomplete(&from, s.Name, lost, "clone")
	}
	setHardware(&from.VM, s.Hardware)
	if then, isPoint := machineAt(m.Log, &from, req.Snapshot); isPoint {
		from.CPUs, from.MemoryBytes, from.Variables = then.CPUs, then.MemoryBytes, then.Variables
	}
	for _, d := range s.Disks {
		if d.Volume != from.Variables && vmm.Equipped(from.CPUModel) {
			o.serials = append(o.serials, serial{from.Identity.SerialOf(d.Volume), slices.Contains(from.Layout.UUIDSerials, d.Volume)})
		}
		switch name := m.nameOf(d.Volume) + "@" + req.Snapshot; {
		case d.Volume == from.Variables:
			o.variables = name
		case req.Image == "":
			req.Image = name
		default:
			req.MoreImages = append(req.MoreImages, name)
		}
	}
	o.model = from.CPUModel
	if o.ports, err = m.cardsOf(&from.PlacedVM); err != nil {
		return o, err
	}
	if len(req.Networks) == 0 {
		o.cards, req.Networks = from.Cards, distinct(networksOf(inGuestOrder(&from.VM, o.ports)))
	}
	if err := m.Log.View(meta.GroupNamespace, func(s *meta.State) { o.policy = s.Schedules().Policy(from.Name) }); err != nil {
		return o, err
	}
	return o, m.inheritSettings(ctx, &from)
}

// inheritSettings fills the empty fields of the request. A clone has no CD, and does not start by itself.
func (m *making) inheritSettings(ctx context.Context, from *record) error {
	req := m.req
	req.CPUs, req.MemoryBytes, req.Arguments = cmp.Or(req.CPUs, int(from.CPUs)), cmp.Or(req.MemoryBytes, from.MemoryBytes), from.Arguments
	req.Firmware, req.DiskBus, req.NIC = cmp.Or(req.Firmware, from.Firmware), cmp.Or(req.DiskBus, from.Bus), cmp.Or(req.NIC, from.NIC)
	req.Description, req.Tags, req.SSHKeys = cmp.Or(req.Description, from.Description), union(req.Tags, from.Tags), union(req.SSHKeys, keysOf(&from.VM))
	req.Restart = cmp.Or(req.Restart, restarts[from.Restart])
	if from.Seed.IsZero() {
		return nil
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

// inheritRules gives each port of a clone the firewall rules of its source's port in that network, or else of the
// first one. It comes before the record, so the clone never runs without them.
func (m *making) inheritRules(ctx context.Context, from []network.Card) (err error) {
	for i := 0; i < len(m.attached) && len(from) > 0 && err == nil; i++ {
		source := from[max(0, slices.Index(networksOf(from), m.attached[i]))]
		err = m.Networks.CopyRules(ctx, source, m.attached[i], portName(m.vm.Name))
	}
	return err
}

// inheritSites keeps a clone, which has the data of its source, at the sites to which that is confined.
func (m *making) inheritSites(ctx context.Context, from schedules.Policy) error {
	op := schedules.SetPolicy{Name: m.vm.Name, Sites: from.Sites, By: schedules.Ranks{Sites: from.By.Sites}}
	switch {
	case len(from.Sites) == 0:
		return nil
	case from.By.Sites == scstore.RankUnknown:
		return m.propose(ctx, meta.GroupNamespace, op)
	}
	return m.propose(ctx, meta.GroupNamespace, schedules.SetPolicyBy{SetPolicy: op})
}

// recordIdentity gives the disks of a clone the serial numbers of their sources, once all hosts know how. A promote
// changes the generation of a VM from the same level on, which Windows relies on.
func (m *making) recordIdentity(ctx context.Context, serials []serial) error {
	needed := len(serials) > 0 || vmm.HardwareOf(m.vm.CPUModel).Has(vmm.Windows)
	if !needed || !m.Log.TryRaise(ctx, m.group, meta.LevelIdentity) {
		return nil
	}
	for i, s := range serials {
		disk := m.vm.Disks[i].Volume
		if m.vm.Identity.Serials = append(m.vm.Identity.Serials, meta.VMSerial{Disk: disk, Of: s.of}); s.uuid && !m.req.UUIDSerials {
			m.vm.Layout.UUIDSerials = append(m.vm.Layout.UUIDSerials, disk)
		}
	}
	return m.propose(ctx, m.group, meta.SetVMIdentity{ID: m.vm.ID, Identity: m.vm.Identity})
}
