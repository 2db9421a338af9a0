package lifecycle

import (
	"context"
	"slices"
	"strings"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/network"
)

// Every port at a disk is a card of that disk's VM, but only those that the VM has created go with it. They have its name.
// A person may have given a port that name too. The networks of such ports are the VM's setting meta.TagForeignPorts.

func (r records) foreignPorts(vm string) (networks []string) {
	_ = r.Log.View(meta.GroupNamespace, func(s *meta.State) { // the log only fails when the host ends
		networks = strings.Fields(s.Settings().Value(meta.SettingsOfVM(vm), meta.TagForeignPorts))
	})
	return networks
}

// hasCreated reports whether a VM has created the port of one of its cards.
func (r records) hasCreated(vm string, c network.Card) bool {
	return c.Port.Name == portName(vm) && !slices.Contains(r.foreignPorts(vm), c.Network.Name)
}

// markPort records whether the port with a VM's name in a network is somebody else's. While a host runs a release
// before 0.4 that is impossible, and the port counts as the VM's.
func (r records) markPort(ctx context.Context, vm, network string, foreign bool) error {
	list := r.foreignPorts(vm)
	if slices.Contains(list, network) == foreign || !r.Log.TryRaise(ctx, meta.GroupNamespace, meta.LevelPromises) {
		return nil
	}
	list = slices.DeleteFunc(list, func(name string) bool { return name == network })
	if foreign {
		list = append(list, network)
	}
	field := meta.Setting{Tag: meta.TagForeignPorts, Value: strings.Join(list, " ")}
	return r.propose(ctx, meta.GroupNamespace, meta.SetSetting{Of: meta.SettingsOfVM(vm), Field: field})
}

// noteForeignPorts records who has created the ports that this command has added, and those at some volumes that have
// just joined the VM.
func (d *draft) noteForeignPorts(ctx context.Context, joined []scstore.VolumeID) error {
	cards, err := d.Networks.Cards(d.vm.Volumes()...)
	for _, c := range cards {
		created := slices.Contains(d.attached, c.Network.Name)
		if err == nil && c.Port.Name == portName(d.vm.Name) && (created || slices.Contains(joined, c.Port.Volume)) {
			err = d.markPort(ctx, d.vm.Name, c.Network.Name, !created)
		}
	}
	return err
}

// NoteForeignPort is called before a person gives a volume a port.
func (m *Manager) NoteForeignPort(ctx context.Context, disk, network, port string) error {
	v, g, _ := m.Volumes.Find(ctx, disk) // attaching the port reports a wrong name
	vm, has := m.MachineOf(v.ID, g)
	if !has || port != portName(vm.Name) {
		return nil
	}
	cards, err := m.cardsOf(&vm)
	for _, c := range cards {
		if c.Network.Name == network && c.Port.Name == port { // it stays whose it is
			return nil
		}
	}
	if err != nil {
		return err
	}
	return m.markPort(ctx, vm.Name, network, true)
}
