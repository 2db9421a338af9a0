package lifecycle

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"strings"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/api/caller"
	"scstore/internal/base/plural"
	"scstore/internal/base/retry"
	"scstore/internal/base/shell"
	"scstore/internal/base/wallclock"
	"scstore/internal/compute/seed"
	"scstore/vmm"
)

// making is a VM that is being created.
type making struct {
	draft
	req *api.CreateVM
}

// CreateVM creates a VM. Its disks come first, then its record, then its name.
func (m *Manager) CreateVM(ctx context.Context, req api.CreateVM) (out api.VM, err error) {
	if req.At != "" {
		return m.createAt(retry.Ensure(ctx), req)
	}
	if _, passedOn := caller.Host(ctx); len(req.Volumes) > 0 && !passedOn {
		ctx := retry.Ensure(ctx)
		if v, g, err := m.Volumes.Find(ctx, req.Volumes[0]); err == nil && v.Holder != "" && v.Holder != m.Self.Disk {
			err = m.Hosts.AskOwner(ctx, v.Holder, v.ID, g, func(owner api.VMHost) (err error) {
				out, err = owner.CreateVM(ctx, req)
				return err
			})
			return out, err
		}
	}
	vm := &making{Manager: m, req: &req}
	if err := vm.create(retry.Ensure(ctx)); err != nil {
		vm.undo(ctx)
		return api.VM{}, fmt.Errorf("create virtual machine %q: %w", req.Name, err)
	}
	if req.DryRun {
		return api.VM{Name: req.Name, State: api.VMStopped, Restart: restarts[vm.vm.Restart], CPUs: int(vm.vm.CPUs), CPUModel: vm.vm.CPUModel, MemoryBytes: vm.vm.MemoryBytes, VMSettings: m.settingsOf(&vm.vm)}, nil
	}
	m.Logger.Info("virtual machine created", "vm", req.Name)
	if err := vm.protect(retry.Ensure(ctx)); err != nil {
		return api.VM{}, fmt.Errorf("create virtual machine %q: %w", req.Name, err)
	}
	return vm.report(ctx, req.Name)
}

func (m *making) create(ctx context.Context) error {
	source, err := m.inherit(ctx)
	if err == nil {
		err = m.define(ctx, source)
	}
	if err == nil {
		err = m.checkName(ctx)
	}
	if err == nil {
		err = m.checkCards(ctx, m.req.Networks...)
	}
	if err != nil {
		return err
	}
	end, err := m.Placer.BeginCreation(m.Self.Disk, m.req.Name, source.policy.Sites, true)
	if err != nil {
		return err
	}
	defer end()
	for _, name := range m.req.Volumes {
		// An import checks its VM before it has created the volumes, so only those that exist count here.
		if _, err := m.free(ctx, name); errors.Is(err, scstore.ErrBusy) {
			return err
		}
	}
	if m.req.DryRun || len(m.req.Volumes) > 0 { // otherwise its new disks may first make room
		if err := m.Log.CheckSpace(); err != nil {
			return err
		}
	}
	content, err := seed.New(m.req, m.vm.ID)
	if err != nil || m.req.DryRun {
		return err
	}
	if m.req.ConfigDrive != nil { // earlier releases could not revise it
		if _, err := m.Log.Raise(ctx, meta.GroupNamespace, meta.LevelScopes); err != nil {
			return err
		}
	}
	if err := m.checkBoot(ctx); err != nil {
		return err
	}
	return m.build(ctx, source, content)
}

// build creates the parts of a VM that was checked, and then the VM.
func (m *making) build(ctx context.Context, source origin, content seed.Content) error {
	ended, err := m.occupy(m.vm.ID)
	if err != nil {
		return err
	}
	defer ended()
	if len(m.req.Volumes) > 0 {
		err = m.useVolumes(ctx)
	} else {
		err = m.makeDisks(ctx)
	}
	for i, network := range m.req.Networks {
		if err == nil {
			err = m.addCard(ctx, network, m.addressIn(i))
		}
	}
	if err == nil {
		err = m.orderCards()
	}
	if err == nil {
		err = m.inheritRules(ctx, source.ports)
	}
	if err == nil {
		err = m.addVariables(ctx, source.variables)
	}
	if err != nil {
		return err
	}
	if err := m.seed(ctx, content); err != nil {
		return fmt.Errorf("its seed: %w", err)
	}
	if err := m.record(ctx, source); err != nil {
		return err
	}
	if err := m.name(ctx); err != nil {
		return err
	}
	if err := m.noteForeignPorts(ctx, m.vm.Volumes()); err != nil {
		return err
	}
	return m.inheritSites(ctx, source.policy)
}

// addressIn returns the address that the request names for one of its networks, or "".
func (m *making) addressIn(network int) string {
	if network >= len(m.req.IPs) || word(m.req.IPs[network]) == "auto" {
		return ""
	}
	return m.req.IPs[network]
}

// chooseID gives the record the id of the request, or a random one. Errors: ErrInvalid, ErrExists.
func (m *making) chooseID(ctx context.Context) error {
	if m.req.UUID == "" {
		rand.Read(m.vm.ID[:])
		return nil
	}
	id, err := hex.DecodeString(strings.NewReplacer("-", "", " ", "", "{", "", "}", "").Replace(m.req.UUID))
	if copy(m.vm.ID[:], id); err != nil || len(id) != len(m.vm.ID) || m.vm.ID == (meta.VMID{}) {
		return fmt.Errorf("UUID %q, want 32 hexadecimal digits: %w", m.req.UUID, scstore.ErrInvalid)
	}
	_, taken, err := m.find(m.vm.ID, func(g meta.GroupID, f func(*meta.State)) error { return m.Log.Read(ctx, g, f) })
	if taken {
		return scstore.Hint(fmt.Errorf("another VM has UUID %s: %w", m.req.UUID, scstore.ErrExists), "choose another UUID, or get a random one: run scstore vm create (or import) with --uuid ''")
	}
	return err
}

// checkName returns an error if a VM has the name. Errors: ErrExists.
func (m *making) checkName(ctx context.Context) error {
	if err := m.Log.Read(ctx, meta.GroupNamespace, func(*meta.State) {}); err != nil { // others may have created it a moment ago
		return err
	}
	if vm, err := m.named(m.req.Name); err == nil {
		return scstore.Hint(fmt.Errorf("a VM with this name and %s: %w", plural.Count(len(vm.Disks), "disk"), scstore.ErrExists),
			"choose another name, or remove the existing VM first: scstore vm rm %s", shell.Operand(m.req.Name))
	}
	return nil
}

// record puts the VM into the log. Settings are a second entry, which earlier releases do not know.
func (m *making) record(ctx context.Context, source origin) error {
	plain := m.vm
	plain.Settings = meta.VMSettings{}
	if m.vm.Restart == meta.RestartAnywhere || !m.vm.Default() {
		if _, err := m.Log.Raise(ctx, m.group, m.level()); err != nil {
			return err
		}
	}
	if err := m.keepPlacements(ctx); err != nil {
		return err
	}
	err := m.propose(ctx, m.group, meta.CreateVM{VM: plain})
	if err == nil && !m.vm.Default() {
		err = m.propose(ctx, m.group, meta.ChangeVM{VM: m.vm})
	}
	if err == nil {
		m.vm.Layout.SeedCD = m.req.SeedCD
		m.planSerials(nil, m.req.UUIDSerials)
		err = m.recordIdentity(ctx, source.serials)
	}
	if err == nil {
		err = m.recordLayout(ctx, meta.VMLayout{})
	}
	if err != nil {
		return err
	}
	return m.inheritPlacement(ctx)
}

// define checks the request, and makes the record without the disks. Errors: ErrInvalid,
// ErrNoSpace, ErrVersion.
func (m *making) define(ctx context.Context, source origin) error {
	req := m.req
	switch {
	case len(req.Volumes) > 0 && (req.Image != "" || req.SizeBytes != 0 || len(req.MoreImages) > 0):
		return scstore.Hint(fmt.Errorf("existing volumes cannot be combined with an image or a size: %w", scstore.ErrInvalid), "use either scstore vm create VM --volume VOLUME, or scstore vm create VM --image IMAGE --size SIZE")
	case len(req.Volumes) == 0 && req.Image == "" && req.SizeBytes == 0:
		return scstore.Hint(fmt.Errorf("no disk: %w", scstore.ErrInvalid), "choose a disk: run scstore vm create with --image, with --volume, or with --size for an empty one")
	case req.Image == "" && req.SizeBytes != 0 && len(req.Kernel) == 0 && req.CDROM == "":
		return scstore.Hint(fmt.Errorf("the disk is empty, so the VM has nothing to boot: %w", scstore.ErrInvalid), "choose an image, an installer CD or a kernel: run scstore vm create with --image, --cdrom or --kernel")
	case len(req.Kernel) == 0 && (len(req.Initrd) > 0 || req.Arguments != ""):
		return scstore.Hint(fmt.Errorf("an initrd or kernel arguments require a kernel: %w", scstore.ErrInvalid), "add a kernel: scstore vm create VM --kernel FILE")
	case len(req.IPs) > len(req.Networks):
		addresses, networks := plural.Phrase(len(req.IPs), "address", "addresses"), plural.Count(len(req.Networks), "network")
		return scstore.Hint(fmt.Errorf("%s for %s: %w", addresses, networks, scstore.ErrInvalid),
			"give one network for each address: scstore vm create VM --net NETWORK --ip ADDRESS")
	}
	m.vm = meta.VM{
		Name: req.Name, CPUModel: source.model, Kernel: len(req.Kernel) > 0, Arguments: req.Arguments,
		Restart: meta.RestartNo, CreatedAtMs: wallclock.Now().UnixMilli(), Wanted: meta.VMStopped,
	}
	if err := m.chooseID(ctx); err != nil {
		return err
	}
	m.vm.Cards = source.cards
	change := req.Change()
	change.CPUs, change.MemoryBytes, change.Restart, change.NewHardware = req.CPUs, req.MemoryBytes, req.Restart, source.model == ""
	if err := m.apply(ctx, &change); err != nil {
		return err
	}
	if err := m.fits(req.MemoryBytes, m.vm.ID); err != nil {
		return err
	}
	cards := len(req.Networks)
	if seed.Needed(req) {
		cards++
	}
	return m.check(max(1+len(req.MoreImages), len(req.Volumes)), cards)
}

// checkBoot refuses an image that the VM could not boot. Errors: ErrInvalid.
func (m *making) checkBoot(ctx context.Context) error {
	if m.req.Image == "" || len(m.req.Kernel) > 0 || m.vm.Firmware == meta.VMUEFI || m.req.CDROM != "" || m.req.From != "" {
		return nil
	}
	x, err := m.Disks.Open(ctx, m.req.Image)
	if err != nil {
		return nil //nolint:nilerr // creating the disk reports the error
	}
	defer func() { _ = x.Close() }() // it was only read
	start := make([]byte, scstore.BlockSize)
	if _, err := x.File(ctx).ReadAt(start, 0); err != nil || vmm.Bootable(start) {
		return err
	}
	return scstore.Hint(fmt.Errorf("image %q has no boot loader for a BIOS: %w", m.req.Image, scstore.ErrInvalid),
		"run scstore vm create with --firmware uefi or --kernel FILE; if the disk will be filled later, run scstore volume create %s --from %s, and create the VM from that volume", shell.Operand(m.req.Name), shell.Quote(m.req.Image))
}

// makeDisks creates the VM's disks. The first one is a volume of its name.
func (m *making) makeDisks(ctx context.Context) error {
	v, err := m.make(ctx, api.CreateVolume{Name: m.req.Name, SizeBytes: m.req.SizeBytes, From: m.req.Image})
	if errors.Is(err, scstore.ErrExists) {
		return scstore.Hint(err, "to use the existing volume as the VM's disk: scstore vm create VM --volume %s", shell.Quote(m.req.Name))
	}
	for i := 0; err == nil; i++ {
		if m.vm.Disks = append(m.vm.Disks, meta.VMDisk{Volume: v, Made: true}); i == len(m.req.MoreImages) {
			break
		}
		v, err = m.make(ctx, api.CreateVolume{Name: fmt.Sprintf("%s.disk%d", m.req.Name, i+2), From: m.req.MoreImages[i]})
	}
	return err
}

// useVolumes makes existing volumes the VM's disks. Errors: ErrNotFound, ErrBusy,
// ErrInvalid.
func (m *making) useVolumes(ctx context.Context) (err error) {
	var disks []meta.VMDisk
	for _, name := range m.req.Volumes {
		id, err := m.free(ctx, name)
		if err != nil {
			return err
		}
		disks = append(disks, meta.VMDisk{Volume: id})
	}
	if m.group, m.notes, err = m.Volumes.Gather(ctx, m.req.Volumes); err == nil {
		m.vm.Disks = disks
	}
	return err
}

// name gives the VM its name. If the name belongs to a removed VM, the new one takes it
// over.
func (m *making) name(ctx context.Context) error {
	name := meta.VMName{Name: m.req.Name, ID: m.vm.ID, Group: m.group}
	err := m.propose(ctx, meta.GroupNamespace, meta.NameVM{VMName: name})
	if !errors.Is(err, scstore.ErrExists) {
		return err
	}
	var old meta.VMName
	if viewed := m.Log.View(meta.GroupNamespace, func(s *meta.State) { old, _ = s.VMName(m.req.Name) }); viewed != nil || old.Group == 0 {
		return errors.Join(err, viewed)
	}
	used := true
	if read := m.Log.Read(ctx, old.Group, func(s *meta.State) { _, used = s.VM(old.ID) }); read != nil || used {
		return errors.Join(err, read)
	}
	if err := m.propose(ctx, meta.GroupNamespace, meta.UnnameVM{Name: old.Name, ID: old.ID}); err != nil {
		return err
	}
	return m.propose(ctx, meta.GroupNamespace, meta.NameVM{VMName: name})
}

// undo removes what was created. If that fails, the volumes stay under their names, and the
// record is removed later.
func (m *making) undo(ctx context.Context) {
	ctx = retry.Anew(ctx)
	if len(m.made) == 0 && len(m.vm.Disks) == 0 {
		return
	}
	err := m.propose(ctx, m.group, meta.RemoveVM{ID: m.vm.ID})
	if errors.Is(err, scstore.ErrNotFound) {
		err = nil
	}
	if err = errors.Join(err, m.discard(ctx)); err != nil {
		m.Logger.Warn("a virtual machine was not created, and not everything is undone", "vm", m.req.Name, "err", err)
	}
}
