package lifecycle

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/api/caller"
	"scstore/internal/cluster"
	"scstore/internal/network"
	"scstore/vmm"
)

// The log says which VMs run. What their guests do is known to their hosts only, which are asked
// when it is shown.

// askTimeout limits the wait for other hosts when VMs are described.
const askTimeout = 2 * time.Second

// VMs lists the VMs.
func (m *Manager) VMs(ctx context.Context) ([]api.VM, error) {
	list, err := m.all()
	if _, passedOn := caller.Host(ctx); passedOn { // for the states of those that are here
		list = slices.DeleteFunc(list, func(vm record) bool { return !m.here(&vm) })
	}
	var out []api.VM
	if err == nil {
		out, err = m.describe(ctx, list)
	}
	if err != nil {
		return nil, fmt.Errorf("list virtual machines: %w", err)
	}
	for i := range out { // a host with one VM was asked for all about it
		out[i].Pending, out[i].Guest, out[i].WaitedMs, out[i].IfLost = nil, nil, 0, nil
	}
	return out, nil
}

// VM describes a VM.
func (m *Manager) VM(ctx context.Context, name string) (api.VM, error) {
	vm, err := m.newest(ctx, name)
	if err != nil {
		return api.VM{}, err
	}
	list, err := m.describe(ctx, []record{vm})
	if err != nil {
		return api.VM{}, err
	}
	out := list[0]
	out.IfLost = m.Volumes.IfLost(ctx, vm.Disks[0].Volume, vm.group)
	if m.addSnapshots(&vm, &out); m.here(&vm) && out.State == api.VMRunning {
		m.addDetails(ctx, &vm, &out)
	}
	return out, err
}

// addDetails adds what only the description of a single VM has, if its process tells it soon.
func (m *Manager) addDetails(ctx context.Context, vm *record, out *api.VM) {
	ctx, cancel := context.WithTimeout(ctx, askTimeout/2) // another host may be waiting
	defer cancel()
	for _, d := range out.Disks {
		out.WaitedMs += m.Disks.Waited(d.ID).Milliseconds()
	}
	now, err := m.running(ctx, vm)
	if want, failed := m.spec(vm); err == nil && failed == nil {
		out.Pending = now.Pending(want)
	}
	if who, err := m.Hypervisor.Identity(ctx, vm.ID); err == nil {
		out.Guest = &api.VMGuest{Name: who.Name, Addresses: append([]string{}, who.Addresses...)}
	}
}

// describe describes VMs, by name.
func (m *Manager) describe(ctx context.Context, list []record) ([]api.VM, error) {
	slices.SortFunc(list, func(a, b record) int { return strings.Compare(a.Name, b.Name) })
	hosts, out := m.hosts(), make([]api.VM, len(list))
	for i := range list {
		var err error
		if out[i], err = m.recorded(&list[i], hosts); err != nil {
			return nil, err
		}
	}
	if err := m.addCards(list, out); err != nil {
		return nil, err
	}
	m.addGuests(ctx, list, out)
	return out, nil
}

// recorded describes a VM as the log does.
func (r records) recorded(vm *record, hosts cluster.Hosts) (api.VM, error) {
	out := api.VM{
		Name: vm.Name, ID: vm.ID.String(), CPUs: int(vm.CPUs), CPUModel: vm.CPUModel, MemoryBytes: vm.MemoryBytes,
		State: stateOf(&vm.PlacedVM), Restart: restarts[vm.Restart], Restarts: int(vm.Restarts), Detail: vm.Report.Detail, VMSettings: r.settingsOf(&vm.VM),
		Schedule: r.rulesOf(vm.Name).Mode.String(),
	}
	if vm.Host() != "" {
		out.Host = hosts.Place(vm.Host())
	}
	if vm.CreatedAtMs > 0 {
		out.CreatedAt = new(time.UnixMilli(vm.CreatedAtMs).UTC())
	}
	for i, d := range vm.Disks {
		out.Disks = append(out.Disks, api.VMDisk{ID: d.Volume, Made: d.Made, Serial: serialOf(&vm.VM, d.Volume)})
		if namesFollowRecord(vm) {
			out.Disks[i].Device = vmm.DeviceName(vm.Bus, i)
		}
	}
	if !vm.Seed.IsZero() {
		out.Disks = append(out.Disks, api.VMDisk{ID: vm.Seed, Made: true, Seed: true})
	}
	if !vm.Variables.IsZero() {
		out.Disks = append(out.Disks, api.VMDisk{ID: vm.Variables, Made: true, Variables: true})
	}
	return out, errors.Join(r.Log.View(meta.GroupNamespace, func(s *meta.State) {
		for i := range out.Disks {
			out.Disks[i].Volume, _ = s.Path(out.Disks[i].ID)
		}
	}), r.Log.View(vm.group, func(s *meta.State) {
		for i := range out.Disks {
			volume, _ := s.Get(out.Disks[i].ID)
			out.Disks[i].SizeBytes = volume.SizeBytes
		}
	}))
}

// stateOf returns the state of a VM, as far as the log knows it.
func stateOf(vm *meta.PlacedVM) api.VMState {
	runs := vm.Report.State == meta.VMRunning
	switch {
	case vm.Wanted == meta.VMMoving, vm.Wanted == meta.VMMigrating:
		return api.VMMoving
	case vm.Wanted == meta.VMRunning && runs && vm.Report.Run == vm.Run:
		return api.VMRunning
	case vm.Wanted == meta.VMRunning:
		return api.VMStarting
	case runs:
		return api.VMStopping
	case vm.Report.State == meta.VMFailed:
		return api.VMFailed
	}
	return api.VMStopped
}

// addCards adds the network cards to the descriptions of VMs.
func (m *Manager) addCards(records []record, list []api.VM) error {
	byDisk := map[scstore.VolumeID]int{}
	for i := range list {
		for _, d := range list[i].Disks {
			byDisk[d.ID] = i
		}
	}
	cards, err := m.Networks.Cards(slices.Collect(maps.Keys(byDisk))...)
	byVM := map[int][]network.Card{}
	for _, c := range cards {
		i := byDisk[c.Port.Volume]
		byVM[i] = append(byVM[i], c)
	}
	for i, cards := range byVM {
		for _, c := range inGuestOrder(&records[i].VM, cards) {
			card := api.VMNet{Network: c.Network.Name, Port: c.Port.Name, Address: c.Network.Addr(c.Port).String()}
			if c.Public.IsValid() {
				card.Public = c.Public.String()
			}
			if m.here(&records[i]) && vmm.UsesDisks(&records[i].PlacedVM) {
				card.Exit = c.Exit
			}
			list[i].Nets = append(list[i].Nets, card)
		}
	}
	return err
}

// addGuests adds to the descriptions what the hosts of the VMs know. Each host is asked once.
func (m *Manager) addGuests(ctx context.Context, list []record, out []api.VM) {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	var asking sync.WaitGroup
	defer asking.Wait()
	_, passedOn := caller.Host(ctx)
	elsewhere := map[meta.HostID][]*api.VM{}
	for i := range list {
		switch vm := &list[i]; {
		case !vmm.UsesDisks(&vm.PlacedVM), vm.Host() == "":
		case m.stalled(vm) && out[i].State == api.VMRunning:
			out[i].State, out[i].Detail = api.VMPaused, "the guest is paused until its host has renewed the lease on its disks"
		case m.here(vm):
			asking.Go(func() {
				m.addGuest(ctx, vm, &out[i])
				m.addDevices(ctx, vm, out[i].Disks)
			})
		case !passedOn:
			elsewhere[vm.Host()] = append(elsewhere[vm.Host()], &out[i])
		}
	}
	for host, vms := range elsewhere {
		asking.Go(func() { m.askGuests(ctx, host, vms) })
	}
}

// addGuest adds how the guest of a VM is that runs here.
func (m *Manager) addGuest(ctx context.Context, vm *record, out *api.VM) {
	accel := m.Hypervisor.Accel(vm.ID)
	out.Accel, out.AccelWhy = accel.Name, accel.Why
	p, err := m.Hypervisor.Process(ctx, vm.ID)
	switch {
	case err != nil || out.State != api.VMRunning:
	case p.Phase == vmm.Held && vm.Paused():
		out.State, out.Detail = api.VMPaused, pausedDetail
	case p.Phase == vmm.Waiting:
		out.State, out.Detail = api.VMPaused, p.Detail
	case p.Asleep:
		out.State, out.Detail = api.VMAsleep, "the guest has suspended itself: scstore vm start wakes it"
	}
}

// askGuests adds what another host knows of its VMs.
func (m *Manager) askGuests(ctx context.Context, host meta.HostID, vms []*api.VM) {
	var there []api.VM
	at, err := m.Hosts.At(ctx, host)
	switch {
	case err != nil:
	case len(vms) == 1:
		there = make([]api.VM, 1)
		there[0], err = at.VM(ctx, vms[0].Name)
	default:
		there, err = at.VMs(ctx)
	}
	index := map[string]int{}
	for i := range there {
		index[there[i].ID] = i
	}
	for _, vm := range vms {
		i, found := index[vm.ID]
		if !found {
			if err != nil && !errors.Is(err, scstore.ErrVersion) && vm.State == api.VMRunning {
				vm.Detail = "its host does not answer: this is its last known state"
			}
			continue
		}
		vm.Accel, vm.AccelWhy, vm.Detail = there[i].Accel, there[i].AccelWhy, cmp.Or(there[i].Detail, vm.Detail)
		for _, disk := range there[i].Disks {
			if at := slices.IndexFunc(vm.Disks, func(d api.VMDisk) bool { return d.ID == disk.ID }); at >= 0 && disk.Device != "" {
				vm.Disks[at].Device = disk.Device
			}
		}
		for _, card := range there[i].Nets {
			if at := slices.IndexFunc(vm.Nets, func(n api.VMNet) bool { return n.Network == card.Network && n.Port == card.Port }); at >= 0 {
				vm.Nets[at].Exit = card.Exit
			}
		}
		if vm.State == api.VMRunning {
			vm.State, vm.Pending, vm.Guest, vm.WaitedMs = there[i].State, there[i].Pending, there[i].Guest, there[i].WaitedMs
		}
	}
}
