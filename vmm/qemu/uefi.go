package qemu

import (
	"context"
	"fmt"
	"os"

	"scstore"
	"scstore/vmm"
)

// variablesNode names the variables of UEFI in QEMU.
const variablesNode = "variables"

// ovmf is a build of the firmware OVMF.
type ovmf struct{ code, variables string }

var (
	plainOVMF = []ovmf{
		{"/usr/share/OVMF/OVMF_CODE_4M.fd", "/usr/share/OVMF/OVMF_VARS_4M.fd"},         // Debian, Ubuntu
		{"/usr/share/edk2/x64/OVMF_CODE.4m.fd", "/usr/share/edk2/x64/OVMF_VARS.4m.fd"}, // Arch
		{"/usr/share/qemu/edk2-x86_64-code.fd", "/usr/share/qemu/edk2-i386-vars.fd"},   // QEMU's own
		{"/usr/share/OVMF/OVMF_CODE.fd", "/usr/share/OVMF/OVMF_VARS.fd"},               // Fedora
	}
	// secureOVMF enforce Secure Boot, with the keys of Microsoft and of the distribution.
	secureOVMF = []ovmf{
		{"/usr/share/OVMF/OVMF_CODE_4M.secboot.fd", "/usr/share/OVMF/OVMF_VARS_4M.ms.fd"}, // Debian, Ubuntu
		{"/usr/share/OVMF/OVMF_CODE.secboot.fd", "/usr/share/OVMF/OVMF_VARS.secboot.fd"},  // Fedora
	}
)

// findOVMF returns a build whose variables have a certain size, unless that is 0. Errors: ErrNotFound.
func findOVMF(sizeBytes int64, secure bool) (ovmf, error) {
	for _, f := range map[bool][]ovmf{false: plainOVMF, true: secureOVMF}[secure] {
		_, missing := os.Stat(f.code)
		if info, err := os.Stat(f.variables); err == nil && missing == nil && (sizeBytes == 0 || info.Size() == sizeBytes) {
			return f, nil
		}
	}
	return ovmf{}, scstore.Hint(fmt.Errorf("this host has no suitable UEFI firmware: %w", scstore.ErrNotFound), "install the same OVMF on all hosts; Debian's package is ovmf")
}

// Variables returns new variables for UEFI.
func (*Hypervisor) Variables(sizeBytes int64) ([]byte, error) { return variables(sizeBytes, false) }

// SecureVariables is that of vmm.SecureBooter.
func (*Hypervisor) SecureVariables(sizeBytes int64) ([]byte, error) {
	return variables(sizeBytes, true)
}

func variables(sizeBytes int64, secure bool) ([]byte, error) {
	f, err := findOVMF(sizeBytes, secure)
	if err != nil {
		return nil, err
	}
	content, err := os.ReadFile(f.variables)
	if err == nil {
		addLoaders(content)
	}
	return content, err
}

// firmware returns the arguments for UEFI, if the VM has it. QEMU reads the variables when it starts, which a
// VM that arrives cannot do yet. That one reads zeros: the real ones come with its memory.
func (h *Hypervisor) firmware(s *vmm.Spec) ([]string, error) {
	if s.Variables == "" {
		return nil, nil
	}
	secure := s.Hardware().Has(vmm.SecureBoot)
	f, err := findOVMF(s.VariablesBytes, secure)
	args := []string{
		"-blockdev", options{"driver": "file", "node-name": "firmware", "filename": f.code, "read-only": true}.String(),
		"-blockdev", options{"driver": "raw", "node-name": variablesNode, "size": s.VariablesBytes, "file": h.export("flash", s.Variables, false)}.String(), // a TPM may follow
	}
	if secure { // only the firmware may write the variables
		args = append(args, "-M", "smm=on", "-global", "driver=cfi.pflash01,property=secure,value=on", "-global", "ICH9-LPC.disable_s3=1")
	}
	first := variablesNode
	if s.Arriving {
		first = "zeros"
		args = append(args, "-blockdev", options{"driver": "null-co", "node-name": first, "size": s.VariablesBytes, "read-zeroes": true}.String())
	}
	return append(args, "-M", "pflash0=firmware,pflash1="+first), err
}

// useVariables makes a VM that arrives write its variables to their volume.
func (m *machine) useVariables(ctx context.Context) error {
	return m.command(ctx, "qom-set", options{"path": "/machine/system.flash1", "property": "drive", "value": variablesNode}, nil)
}
