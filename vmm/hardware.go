package vmm

import (
	"regexp"
	"slices"
	"strings"
)

// Hardware is all that a guest sees and that its record names with one word (meta.VM.CPUModel). Both ends of a move
// need the same. So the meaning of a name never changes: a new release adds a revision, and VMs keep theirs.
//
// The first revisions have one fixed name each. From Modular on a name is CPU-MACHINE-r3, and +OPTION for each option:
//
//	x86-64-v3-q35-7.2-r3+pcid+ssbd+tpm
type Hardware struct {
	Revision int
	CPU      string   // one of Levels, HostCPU, or a model of QEMU
	Machine  string   // one of Machines
	Options  []string // ascending: those below, and of CPUOptions
	name     string   // before Modular
}

// Modular is the first revision with a choice. Its guests have a generation id.
const Modular = 3

// Parts of Hardware; stored.
const (
	PC      = "pc7.2"
	Q35     = "q35-7.2"
	PC10    = "pc10.0"
	Q35v10  = "q35-10.0"
	HostCPU = "host"

	SecureBoot = "secure-boot"
	TPM        = "tpm"
	Windows    = "windows" // enlightenments of Hyper-V, and a clock in local time

	// Family25 makes a level of AMD's family 25 wherever the guest sees a processor by AMD. Without it a level is of
	// family 15, which Linux takes to be immune to Speculative Store Bypass, so it leaves the controls of CPUOptions
	// unused. It is an option so that a VM gets it only once all of its hosts know it.
	Family25 = "family-25"

	// EquippedModel is the last fixed name.
	EquippedModel = "x86-64-v2-pc7.2-r2"
)

// Machines are the machine types, the oldest first. QEMU deprecates each after three years, and removes it after six.
var Machines = []string{PC, Q35, PC10, Q35v10}

// IsQ35 reports whether it has that chipset rather than the i440FX.
func (h Hardware) IsQ35() bool { return strings.HasPrefix(h.Machine, "q35") }

// WithChipset returns it with the Q35 or the i440FX, in the same version of QEMU's.
func (h Hardware) WithChipset(q35 bool) Hardware {
	first := slices.Index(Machines, h.Machine) &^ 1 // they come in pairs
	if h.Machine = Machines[max(first, 0)]; q35 {
		h.Machine = Machines[max(first, 0)+1]
	}
	return h
}

// WithNewestMachine returns it with the newest version of its chipset among some offers, unless its own is newer.
func (h Hardware) WithNewestMachine(offers []string) Hardware {
	for _, machine := range Machines[max(slices.Index(Machines, h.Machine), 0):] {
		if slices.Contains(offers, machine) && (Hardware{Machine: machine}).IsQ35() == h.IsQ35() {
			h.Machine = machine
		}
	}
	return h
}

// HasMachine reports whether a host offers any of Machines. Releases before Modular do not.
func HasMachine(offers []string) bool {
	return slices.ContainsFunc(Machines, func(machine string) bool { return slices.Contains(offers, machine) })
}

// Level is a set of processor features, in QEMU's names. Each includes those before.
type Level struct {
	Name     string
	Features []string
}

// Levels follow the x86-64 psABI, 3.1.1. Those from v3 on also have AES and xsaveopt, as all such processors do.
// Without xsaveopt, Linux hangs when QEMU 7.2 emulates xsave.
var Levels = []Level{
	{"x86-64-v2", []string{"cx16", "lahf-lm", "popcnt", "pni", "sse4.1", "sse4.2", "ssse3"}},
	{"x86-64-v2-aes", []string{"aes", "pclmulqdq"}},
	{"x86-64-v3", []string{"avx", "avx2", "bmi1", "bmi2", "f16c", "fma", "abm", "movbe", "xsave", "xsaveopt"}},
	{"x86-64-v4", []string{"avx512f", "avx512bw", "avx512cd", "avx512dq", "avx512vl"}},
}

// CPUOptions are features that belong to no level. A VM with a level gets those that its hosts share: they make page
// tables faster, give random numbers, and let the guest protect itself against Spectre.
var CPUOptions = []string{
	"amd-ssbd", "amd-stibp", "ibpb", "ibrs", "invpcid", "md-clear", "pcid", "pdpe1gb", "rdrand", "spec-ctrl", "ssbd", "stibp", "virt-ssbd",
}

// LevelOf returns the index of a CPU in Levels, or -1.
func LevelOf(cpu string) int {
	return slices.IndexFunc(Levels, func(l Level) bool { return l.Name == cpu })
}

// IsCPU reports whether one of a host's parts is a processor.
func IsCPU(part string) bool {
	return !slices.Contains(slices.Concat(CPUOptions, Machines, []string{SecureBoot, TPM, Windows, Family25}), part)
}

var modularName = regexp.MustCompile(`^([\w.-]+)-(pc7\.2|q35-7\.2|pc10\.0|q35-10\.0)-r3((?:\+[a-z0-9-]+)*)$`)

// HardwareOf returns the parts of a name. For one of a later release, they need that name.
func HardwareOf(name string) Hardware {
	parts := modularName.FindStringSubmatch(name)
	if parts == nil {
		return Hardware{Revision: max(0, slices.Index([]string{CPUModel, PlainModel, EquippedModel}, name)), CPU: Levels[0].Name, Machine: PC, name: name}
	}
	return Hardware{Revision: Modular, CPU: parts[1], Machine: parts[2], Options: strings.Split(parts[3], "+")[1:]}
}

// String returns the name.
func (h Hardware) String() string {
	if h.Revision < Modular {
		return h.name
	}
	return strings.Join(append([]string{h.CPU + "-" + h.Machine + "-r3"}, h.Options...), "+")
}

// Has reports whether it has an option.
func (h Hardware) Has(option string) bool { return slices.Contains(h.Options, option) }

// With returns it with or without an option.
func (h Hardware) With(option string, on bool) Hardware {
	if h.Options = slices.DeleteFunc(slices.Clone(h.Options), func(o string) bool { return o == option }); on {
		h.Options = append(h.Options, option)
		slices.Sort(h.Options)
	}
	return h
}

// Needs returns what a host must offer for it.
func (h Hardware) Needs() []string {
	if h.Revision < Modular {
		return []string{h.name}
	}
	return append([]string{h.CPU, h.Machine}, h.Options...)
}

// Lacks returns those of Needs that are not offered.
func (h Hardware) Lacks(offers []string) []string {
	return slices.DeleteFunc(h.Needs(), func(part string) bool { return slices.Contains(offers, part) })
}

// Offers returns what a host has for Hardware.Needs.
func (a Accel) Offers() []string { return slices.Concat(a.Models, a.Parts) }

// WithCPU returns it with a processor, for hosts that all have certain offers. Without a name that is their best level.
func (h Hardware) WithCPU(name string, shared []string) Hardware {
	h.Revision, h.CPU = Modular, name
	for i, l := range Levels {
		if name == "" && (i == 0 || slices.Contains(shared, l.Name)) {
			h.CPU = l.Name
		}
	}
	for _, option := range append([]string{Family25}, CPUOptions...) {
		h = h.With(option, LevelOf(h.CPU) >= 0 && slices.Contains(shared, option))
	}
	return h
}

// Bootable returns the parts with which a VM can boot at the host. These are its Offers, and at a host that emulates
// also all CPUOptions: they gain an emulated guest nothing, so it boots without those that are missing (BootsAs).
// Releases that do not offer Family25 refuse such a VM.
func (a Accel) Bootable() []string {
	if a.Name == KVM || !slices.Contains(a.Parts, Family25) {
		return a.Offers()
	}
	return slices.Concat(a.Offers(), CPUOptions)
}

// BootsAs returns the name of the hardware that a guest gets when a VM with a model boots at the host.
func (a Accel) BootsAs(model string) string {
	h := HardwareOf(model)
	for _, part := range h.Lacks(a.Offers()) {
		if slices.Contains(a.Bootable(), part) {
			h = h.With(part, false)
		}
	}
	return h.String()
}

// Shared returns the offers that all hosts have.
func Shared(first []string, others ...[]string) []string {
	return slices.DeleteFunc(slices.Clone(first), func(part string) bool {
		return slices.ContainsFunc(others, func(offers []string) bool { return !slices.Contains(offers, part) })
	})
}

// Remedy says what to do about a part that a host lacks.
func Remedy(part string) string {
	switch part {
	case TPM:
		return "install swtpm there"
	case SecureBoot:
		return "install OVMF with the keys for Secure Boot there; Debian's package is ovmf"
	case PC10, Q35v10:
		return "install QEMU 10.0 or later there, and the same release of scstore"
	case PC, Q35, Windows, Family25:
		return "install the same releases of scstore and QEMU on all hosts"
	}
	return "choose another host, or give the VM a processor that its hosts share: scstore vm set VM --cpu auto, then stop and start it"
}

// TPMBytes is the space for the state of a TPM, which follows the variables of UEFI in their volume. It is larger than
// those, so the size of the volume tells both.
const TPMBytes = 4 << 20
