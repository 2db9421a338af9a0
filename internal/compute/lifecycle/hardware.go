package lifecycle

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/base/shell"
	"scstore/vmm"
)

// Words of the API for parts of vmm.Hardware.
const autoCPU, pc, q35, linux, windows = "auto", "pc", "q35", "linux", "windows"

// Offers describes the hypervisor of this host. Without one it has no parts.
func (m *Manager) Offers(ctx context.Context) (api.Offers, error) {
	accel, err := m.Hypervisor.Check(ctx)
	if errors.Is(err, scstore.ErrNotFound) {
		err = nil
	}
	return api.Offers{Accel: accel.Name, Parts: append([]string{}, accel.Offers()...)}, err
}

// describeHardware adds the parts of a VM's hardware to its settings.
func describeHardware(s *api.VMSettings, h vmm.Hardware) {
	s.CPU, s.Machine, s.OS, s.SecureBoot, s.TPM = h.CPU, pc, linux, h.Has(vmm.SecureBoot), h.Has(vmm.TPM)
	if h.IsQ35() {
		s.Machine = q35
	}
	if h.Has(vmm.Windows) {
		s.OS = windows
	}
}

// askedHardware applies a request to hardware, except for its processor. Errors: ErrInvalid.
func askedHardware(h vmm.Hardware, req *api.ChangeVM) (vmm.Hardware, error) {
	for option, on := range map[string]*bool{vmm.SecureBoot: req.SecureBoot, vmm.TPM: req.TPM} {
		if on != nil {
			h = h.With(option, *on)
		}
	}
	switch word(req.OS) {
	case "":
	case linux, windows:
		h = h.With(vmm.Windows, word(req.OS) == windows)
	default:
		return h, fmt.Errorf("operating system %q, want linux or windows: %w", req.OS, scstore.ErrInvalid)
	}
	switch machine := word(req.Machine); {
	case machine == q35, machine == "" && h.Has(vmm.SecureBoot):
		h = h.WithChipset(true)
	case machine == pc && h.Has(vmm.SecureBoot):
		return h, scstore.Hint(fmt.Errorf("the machine type must be q35 for Secure Boot: %w", scstore.ErrInvalid), "run scstore vm create (or set) with --machine q35, or with --secure-boot=false")
	case machine == pc:
		h = h.WithChipset(false)
	case machine != "":
		return h, fmt.Errorf("machine type %q, want pc or q35: %w", req.Machine, scstore.ErrInvalid)
	}
	return h, nil
}

func word(given string) string { return strings.ToLower(strings.TrimSpace(given)) }

// chooseHardware gives the record the hardware that a request asks for, or that its devices need. A VM keeps all else.
func (d *draft) chooseHardware(ctx context.Context, req *api.ChangeVM) error {
	was := vmm.HardwareOf(d.vm.CPUModel)
	h, err := askedHardware(was, req)
	if err == nil {
		err = d.chooseFirmware(was, h, req)
	}
	cpu := strings.TrimSpace(req.CPU)
	special := cpu != "" && cpu != autoCPU && (cpu != was.CPU || d.vm.CPUModel == "") || h.Machine != was.Machine || !slices.Equal(h.Options, was.Options)
	newest := req.NewHardware && was.Revision < vmm.Modular || cpu == autoCPU
	if req.NewHardware && cpu == "" && !newest && vmm.LevelOf(was.CPU) >= 0 && !was.Has(vmm.Family25) {
		cpu, special = was.CPU, true // it keeps its level, and gets the options anew
	}
	renews := req.NewHardware || d.vm.CPUModel == "" // a guest may have to be activated again on another machine type
	special = special || req.NewHardware && was.Revision >= vmm.Modular
	equipped := d.vm.Firmware+d.vm.Bus+d.vm.NIC+d.vm.Boot != "" || !d.vm.CD.IsZero()
	if err != nil || !special && !newest && (!equipped || vmm.Equipped(d.vm.CPUModel)) {
		return err
	}
	here, err := d.Hypervisor.Check(ctx)
	if err != nil {
		return err
	}
	if !special && !newest {
		return d.chooseFixed(here.Models, equipped)
	}
	var wanted []string
	if d.vm.CPUModel != "" { // this change may follow an upgrade at once
		wanted = []string{vmm.Family25, h.WithNewestMachine(here.Parts).Machine}
	}
	others := d.Placer.OffersFor(ctx, d.vm.Name, here.Name, wanted)
	if all := vmm.Shared(here.Offers(), others...); !special && was.Revision < vmm.Modular && !vmm.HasMachine(all) {
		return d.chooseFixed(slices.Concat(vmm.Shared(here.Models, others...), here.Models), equipped) // some hosts have an earlier release
	}
	others = slices.DeleteFunc(others, func(offers []string) bool { return !vmm.HasMachine(offers) })
	if renews && slices.Contains(here.Parts, h.Machine) {
		h = h.WithNewestMachine(vmm.Shared(here.Offers(), others...))
	} else if renews { // this host's QEMU has dropped it
		h = h.WithNewestMachine(here.Parts)
	}
	switch h.Revision = vmm.Modular; {
	case cpu == autoCPU, cpu == "" && newest:
		h = h.WithCPU("", vmm.Shared(here.Offers(), others...))
	case cpu != "":
		cpu = cpuNamed(cpu, here.Parts)
		others = slices.DeleteFunc(others, func(offers []string) bool { return !slices.Contains(offers, cpu) })
		h = h.WithCPU(cpu, vmm.Shared(here.Offers(), others...))
	}
	d.vm.CPUModel = h.String()
	return checkHardware(h, here)
}

// cpuNamed returns a processor as a host spells it.
func cpuNamed(name string, parts []string) string {
	if i := slices.IndexFunc(parts, func(part string) bool { return strings.EqualFold(part, strings.ReplaceAll(name, "x86_64", "x86-64")) }); i >= 0 {
		return parts[i]
	}
	return name
}

// checkHardware returns an error unless a host has all of some hardware. Errors: ErrVersion, ErrInvalid.
func checkHardware(h vmm.Hardware, here vmm.Accel) error {
	if !vmm.IsCPU(h.CPU) || !slices.Contains(here.Parts, h.CPU) {
		return scstore.Hint(fmt.Errorf("this host cannot give a guest the processor %q: %w", h.CPU, scstore.ErrInvalid),
			"choose auto, or one of %s", strings.Join(slices.DeleteFunc(slices.Clone(here.Parts), func(part string) bool { return !vmm.IsCPU(part) }), ", "))
	}
	return vmm.Guest{Model: h.String()}.Fits(here)
}

// chooseFixed gives the record the first of some fixed models. Errors: ErrVersion.
func (d *draft) chooseFixed(models []string, equipped bool) error {
	i := slices.IndexFunc(models, func(model string) bool { return !equipped || vmm.Equipped(model) })
	switch {
	case len(models) == 0:
		return fmt.Errorf("scstore knows no machine type of this host's QEMU: %w", scstore.ErrVersion)
	case i < 0:
		return scstore.Hint(fmt.Errorf("this host's QEMU is too old for these devices: %w", scstore.ErrVersion), "install QEMU 7.2 or later")
	}
	d.vm.CPUModel = models[i]
	return nil
}

// chooseFirmware gives UEFI to hardware that needs it. Errors: ErrInvalid, ErrBusy.
func (d *draft) chooseFirmware(was, h vmm.Hardware, req *api.ChangeVM) error {
	gains := func(option string) bool { return h.Has(option) && !was.Has(option) }
	switch {
	case !h.Has(vmm.SecureBoot) && !h.Has(vmm.TPM):
		return nil
	case word(req.Firmware) == bios, d.vm.Firmware == "" && d.vm.CPUModel != "": // a system that a BIOS has booted would not boot any more
		return scstore.Hint(fmt.Errorf("Secure Boot and a TPM need UEFI: %w", scstore.ErrInvalid), "run scstore vm create (or set) with --firmware uefi, or with --secure-boot=false --tpm=false") //nolint:staticcheck // a name
	case gains(vmm.SecureBoot) && !d.vm.Variables.IsZero():
		return scstore.Hint(fmt.Errorf("the VM's UEFI variables were created without Secure Boot keys: %w", scstore.ErrInvalid),
			"clone a snapshot of its disk into a new VM: scstore vm create NEW --image %s@SNAPSHOT --secure-boot", shell.Operand(d.nameOf(d.vm.Disks[0].Volume)))
	case gains(vmm.TPM) && !d.vm.Variables.IsZero() && d.vm.Active():
		return scstore.Hint(fmt.Errorf("a TPM cannot be added while the VM is running: %w", scstore.ErrBusy), "stop the VM first: scstore vm stop %s", shell.Operand(d.vm.Name))
	}
	d.vm.Firmware = cmp.Or(d.vm.Firmware, meta.VMUEFI)
	return nil
}

// newVariables returns new variables of UEFI for some hardware, of a certain size unless that is 0.
func (r records) newVariables(h vmm.Hardware, sizeBytes int64) ([]byte, error) {
	if !h.Has(vmm.SecureBoot) {
		return r.Hypervisor.Variables(sizeBytes)
	}
	if secure, can := r.Hypervisor.(vmm.SecureBooter); can {
		return secure.SecureVariables(sizeBytes)
	}
	return nil, fmt.Errorf("this host has no Secure Boot: %w", scstore.ErrVersion)
}

// addVariables creates the variables of a VM with UEFI, unless it has them: as a clone of from, or new. With a TPM
// their volume is larger.
func (d *draft) addVariables(ctx context.Context, from string) (err error) {
	h := vmm.HardwareOf(d.vm.CPUModel)
	switch {
	case d.vm.Firmware != meta.VMUEFI:
		return nil
	case !d.vm.Variables.IsZero():
	case from != "":
		d.vm.Variables, err = d.make(ctx, api.CreateVolume{Name: d.vm.Name + variablesSuffix, From: from})
	default:
		var content []byte
		if content, err = d.newVariables(h, 0); err == nil {
			d.vm.Variables, err = d.fill(ctx, d.vm.Name+variablesSuffix, int64(len(content)), bytes.NewReader(content))
		}
	}
	if err != nil || !h.Has(vmm.TPM) {
		return err
	}
	name := d.nameOf(d.vm.Variables)
	v, _, err := d.Volumes.Find(ctx, name)
	if err != nil {
		return err
	}
	return d.Volumes.Grow(ctx, name, v.SizeBytes%vmm.TPMBytes+vmm.TPMBytes)
}
