package qemu

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"scstore"
	"scstore/vmm"
)

const (
	kvmDevice = "/dev/kvm"
	emulation = "tcg" // the accelerator without one
	// probeTimeout is a hundred times what a processor with virtualization needs.
	probeTimeout = 5 * time.Second
	// probeExit is QEMU's exit code after the probe has written 0x10 to the exit device.
	probeExit = 0x10<<1 | 1
)

// probe is the boot sector of a guest that counts 200 million steps down and ends QEMU. Some
// machines have a /dev/kvm that opens and starts guests, but emulates each of their steps.
var probe = []byte{
	0x66, 0xb9, 0x00, 0xc2, 0xeb, 0x0b, // mov ecx, 200000000
	0x66, 0x49, // again: dec ecx
	0x75, 0xfc, // jnz again
	0xb0, 0x10, // mov al, 0x10
	0xe6, 0xf4, // out 0xf4, al
	0xf4, // hlt
}

// chooseAccel returns KVM if a guest really runs on it, and emulation otherwise.
func chooseAccel(ctx context.Context, dir string) vmm.Accel {
	if _, err := os.Stat(kvmDevice); err != nil {
		return vmm.Accel{Name: emulation, Why: "this machine has no " + kvmDevice}
	}
	if err := runProbe(ctx, dir, vmm.KVM, probeTimeout); err != nil {
		return vmm.Accel{Name: emulation, Why: fmt.Sprintf("a test guest did not run on %s: %v", kvmDevice, err)}
	}
	return vmm.Accel{Name: vmm.KVM, Why: "a test guest ran on " + kvmDevice}
}

// runProbe runs the probe, at most for limit. dir is for its disk.
func runProbe(ctx context.Context, dir, accel string, limit time.Duration) error {
	sector := make([]byte, 1<<20)
	copy(sector, probe)
	sector[510], sector[511] = 0x55, 0xaa
	disk := filepath.Join(dir, "probe")
	if err := os.WriteFile(disk, sector, 0o600); err != nil {
		return fmt.Errorf("write its disk: %w", err)
	}
	defer func() { _ = os.Remove(disk) }() // the next probe replaces it
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	args := append(common(accel, "pc", models[0].cpu), "-m", "16", "-no-reboot",
		"-drive", "if=ide,format=raw,file="+escape(disk), "-device", "isa-debug-exit,iobase=0xf4,iosize=0x04")
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.WaitDelay = time.Second
	out, err := cmd.CombinedOutput()
	exit, ended := errors.AsType[*exec.ExitError](err)
	switch {
	case ctx.Err() != nil:
		return fmt.Errorf("it was not done after %v: %w", limit, scstore.ErrInvalid)
	case ended && exit.ExitCode() == probeExit:
		return nil
	case err == nil:
		return fmt.Errorf("it ended early: %w", scstore.ErrInvalid)
	}
	first, _, _ := strings.Cut(strings.ToValidUTF8(string(out), ""), "\n") // the most specific line, which may be a warning
	return fmt.Errorf("%s: %w", cmp.Or(strings.TrimPrefix(strings.TrimPrefix(first, program+": "), warning), err.Error()), scstore.ErrInvalid)
}
