package vmm

import (
	"fmt"
	"slices"
	"strings"

	"scstore"
)

// Guest is what a VM uses at its host, and needs at the next one. The zero value of a field needs
// nothing: older releases do not send it.
type Guest struct {
	MemoryBytes    int64  // which only the host can judge
	Model          string // Spec.CPUModel
	Cards          bool   // it has network cards
	Accel          string // Accel.Name, if its memory moves
	Vendor         string // of the processor that it sees, if its memory moves: see VendorOf
	PostCopy       bool   // its memory shall follow it
	VariablesBytes int64  // of its UEFI, which only the hypervisor can judge
	CD             string // as in Spec
	Processor      string // Accel.Processor, if its memory moves and it has HostCPU
}

// Fits returns an error if the guest cannot run, or continue, at a host. Errors: ErrVersion.
func (g Guest) Fits(there Accel) error {
	const cold = "choose another host, or shut the VM down for the move: scstore vm migrate VM --to SITE --cold"
	offers, vendor := there.Offers(), VendorOf(g.Model, g.Accel, g.Vendor) // earlier releases send their host's
	if g.Accel == "" {
		offers = there.Bootable()
	}
	switch lacks := HardwareOf(g.Model).Lacks(offers); {
	case slices.Contains(lacks, g.Model) && HardwareOf(g.Model).Revision < Modular:
		return scstore.Hint(fmt.Errorf("it needs processor model %q, and this host offers %q: %w", g.Model, there.Models, scstore.ErrVersion),
			"install the same releases of scstore and QEMU on both hosts")
	case len(lacks) > 0 && len(HardwareOf(g.Model).Lacks(there.Bootable())) == 0:
		return scstore.Hint(fmt.Errorf("the guest uses %s, and this host emulates (%s): %w", strings.Join(lacks, ", "), there.Why, scstore.ErrVersion), cold)
	case len(lacks) > 0:
		return scstore.Hint(fmt.Errorf("it needs %s, which this host lacks: %w", strings.Join(lacks, ", "), scstore.ErrVersion), "%s", Remedy(lacks[0]))
	case g.Processor != "" && g.Processor != there.Processor:
		return scstore.Hint(fmt.Errorf("the guest sees the processor of its host (--cpu host), and this host has another one: %w", scstore.ErrVersion), cold)
	case g.Cards && !there.Cards:
		return scstore.Hint(fmt.Errorf("it has a network card, for which the QEMU of this host is too old: %w", scstore.ErrVersion), "install QEMU 7.2 or later on that host")
	case g.Accel == KVM && there.Name != KVM:
		return scstore.Hint(fmt.Errorf("the guest uses KVM, and this host emulates (%s): %w", there.Why, scstore.ErrVersion), cold)
	case g.Accel == Emulation && there.Name == KVM && HardwareOf(g.Model).CPU == HostCPU: // its host may have found KVM since it started
		return scstore.Hint(fmt.Errorf("the guest sees all that the emulator has (--cpu host), and this host has KVM: %w", scstore.ErrVersion), cold)
	case g.Accel != "" && there.Name == KVM && vendor != "" && there.Vendor != "" && vendor != there.Vendor:
		return scstore.Hint(fmt.Errorf("the guest sees a processor by %s, and this host has one by %s: %w", vendor, there.Vendor, scstore.ErrVersion), cold)
	case g.PostCopy && !there.PostCopy:
		return scstore.Hint(fmt.Errorf("this host can't receive memory while the guest runs: %w", scstore.ErrVersion),
			"run scstore vm migrate without --post-copy, or allow userfaultfd on the destination: sysctl vm.unprivileged_userfaultfd=1")
	}
	return nil
}

// AMD is the vendor in the processors of that maker.
const AMD = "AuthenticAMD"

// emulatedVendors has the vendors of QEMU's models by the beginnings of their names. All other models are Intel's.
var emulatedVendors = map[string]string{
	HostCPU: AMD, "qemu64": AMD, "phenom": AMD, "Opteron": AMD, "EPYC": AMD, "Dhyana": "HygonGenuine", "YongFeng": "CentaurHauls",
}

// VendorOf returns the vendor that a guest with a model sees under an accelerator. KVM shows that of the host. The
// emulator shows that of the model, whatever the host has. A guest chooses its system calls and its protections by
// the vendor when it boots, so it cannot continue with another one.
func VendorOf(model, accel, hostVendor string) string {
	h := HardwareOf(model)
	switch known := h.Revision > 0 || model == CPUModel; {
	case accel != Emulation || !known:
		return hostVendor
	case LevelOf(h.CPU) >= 0:
		return AMD
	}
	for beginning, vendor := range emulatedVendors {
		if strings.HasPrefix(h.CPU, beginning) {
			return vendor
		}
	}
	return "GenuineIntel"
}
