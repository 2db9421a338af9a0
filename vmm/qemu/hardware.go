package qemu

import (
	"slices"
	"strings"

	"scstore/vmm"
)

// What the parts of vmm.Hardware are in QEMU. None of this may change: running guests depend on it.

// fixedModels are the names before vmm.Modular, the newest first.
var fixedModels = []string{vmm.EquippedModel, vmm.PlainModel, vmm.CPUModel}

// hyperV are the enlightenments that every processor has, and that survive a migration.
//
// Source: https://www.qemu.org/docs/master/system/i386/hyperv.html
const hyperV = "hv-relaxed,hv-vapic,hv-spinlocks=0x1fff,hv-vpindex,hv-runtime,hv-time,hv-synic,hv-stimer,hv-reset,hv-tlbflush,hv-ipi"

// family25 is the signature of QEMU's model EPYC-Milan. With that of family 23, Linux would also apply the costly
// workarounds for the first Zen processors, and write registers that only those have.
//
// Source: cpu_vuln_whitelist and cpu_vuln_blacklist in arch/x86/kernel/cpu/common.c of Linux.
const family25 = "family=25,model=1,stepping=1"

// machineOf returns QEMU's machine type. QEMU drops each after some years.
func machineOf(h vmm.Hardware) string {
	switch {
	case h.Revision == 0:
		return "pc-i440fx-6.2"
	case h.IsQ35():
		return "pc-" + h.Machine
	}
	return "pc-i440fx-" + strings.TrimPrefix(h.Machine, "pc")
}

// oddBytes is added to the memory. It makes QEMU before 9.0 look for changed pages one by one, which is right when it
// emulates, and slow: see once.go.
func oddBytes(h vmm.Hardware) int64 {
	if h.Revision == 0 {
		return 8 << 10
	}
	return 0
}

// cpuOf returns QEMU's processor. With enforce, QEMU refuses to start if anything of it is missing here.
func cpuOf(h vmm.Hardware, accel string) string { return cpuAt(h, accel, vendor()) }

// cpuAt is cpuOf for a host with the processor of a vendor.
func cpuAt(h vmm.Hardware, accel, hostVendor string) string {
	parts := []string{h.CPU}
	if level := vmm.LevelOf(h.CPU); level >= 0 {
		parts[0] = "qemu64"
		for _, l := range vmm.Levels[:level+1] {
			parts = append(parts, "+"+strings.Join(l.Features, ",+"))
		}
	} else if h.CPU == vmm.HostCPU && accel != vmm.KVM {
		parts[0] = "max"
	}
	for _, option := range h.Options {
		if slices.Contains(vmm.CPUOptions, option) {
			parts = append(parts, "+"+option)
		}
	}
	if h.Has(vmm.Family25) && vmm.VendorOf(h.String(), accel, hostVendor) == vmm.AMD { // Linux exempts no processor of Intel's family 15
		parts = append(parts, family25)
	}
	if h.Has(vmm.Windows) && accel == vmm.KVM { // an emulating QEMU refuses them
		parts = append(parts, hyperV)
	}
	return strings.Join(append(parts, "enforce"), ",")
}
