package qemu

import (
	"bytes"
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
	"scstore/internal/base/confine"
	"scstore/vmm"
)

const (
	kvmDevice = "/dev/kvm"
	emulation = vmm.Emulation
	// probeTimeout is a hundred times what a processor with virtualization needs.
	probeTimeout = 5 * time.Second
	// probeAttempts is how often a probe runs that was too slow while it got little of a processor.
	probeAttempts = 4
	// probeExit is QEMU's exit code after the probe has written 0x10 to the exit device.
	probeExit = 0x10<<1 | 1
)

// probeSector is the boot sector of a guest that counts 200 million steps down and ends QEMU. Some
// VMs have a /dev/kvm that opens and starts guests, but emulates each of their steps.
var probeSector = []byte{
	0x66, 0xb9, 0x00, 0xc2, 0xeb, 0x0b, // mov ecx, 200000000
	0x66, 0x49, // again: dec ecx
	0x75, 0xfc, // jnz again
	0xb0, 0x10, // mov al, 0x10
	0xe6, 0xf4, // out 0xf4, al
	0xf4, // hlt
}

// errStarved says that a probe ran out of time, and has spent most of it waiting: for a busy host, or a cold disk.
var errStarved = fmt.Errorf("the host was too busy: %w", scstore.ErrBusy)

// errSlow says that a probe ran out of time although it had a processor.
var errSlow = fmt.Errorf("emulation is faster: %w", scstore.ErrInvalid)

func hasKVM() bool {
	_, err := os.Stat(kvmDevice)
	return err == nil
}

// chooseAccel returns KVM if a guest really runs on it, and emulation otherwise.
func (c confinement) chooseAccel(ctx context.Context, dir string) vmm.Accel {
	if !hasKVM() {
		return vmm.Accel{Name: emulation, Why: "this machine has no " + kvmDevice}
	}
	probe := func(accel string, limit time.Duration) error { return c.runProbe(ctx, dir, accel, limit) }
	if err := patiently(func(limit time.Duration) error { return compared(probe, limit) }); err != nil {
		return vmm.Accel{Name: emulation, Why: fmt.Sprintf("a test guest did not run on %s: %v", kvmDevice, err)}
	}
	return vmm.Accel{Name: vmm.KVM, Why: "a test guest ran on " + kvmDevice}
}

// compared probes KVM. If that is slow, and emulation too, the host is: its processor may be a guest's, or throttled.
func compared(probe func(accel string, limit time.Duration) error, limit time.Duration) error {
	err := probe(vmm.KVM, limit)
	if errors.Is(err, errSlow) && probe(emulation, limit/2) != nil {
		return fmt.Errorf("it was not done after %v: %w", limit, errStarved)
	}
	return err
}

// patiently repeats a probe that was starved, each time with twice the limit.
func patiently(probe func(limit time.Duration) error) error {
	err := errStarved
	for attempt := 0; attempt < probeAttempts && errors.Is(err, errStarved); attempt++ {
		err = probe(probeTimeout << attempt)
	}
	return err
}

// runProbe runs the probe, at most for limit. Its folder is in parent.
func (c confinement) runProbe(ctx context.Context, parent, accel string, limit time.Duration) error {
	dir, policy := confine.Folder(filepath.Join(parent, "probe")), c.trial()
	defer func() { _ = os.RemoveAll(string(dir)) }() // else the next probe does it
	sector := make([]byte, 1<<20)
	copy(sector, probeSector)
	sector[510], sector[511] = 0x55, 0xaa
	err := errors.Join(os.RemoveAll(string(dir)), os.Mkdir(string(dir), 0o700), (&machine{dir: dir}).write("disk", bytes.NewReader(sector)))
	if err == nil && c.users {
		err = dir.Share(policy.User)
	}
	if err != nil {
		return fmt.Errorf("write its disk: %w", err)
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	cmd := exec.CommandContext(ctx, program, append(c.common(accel, "pc", cpuOf(vmm.HardwareOf(vmm.CPUModel), accel)), "-m", "16", "-no-reboot",
		"-drive", "if=virtio,format=raw,readonly=on,file=disk", "-device", "isa-debug-exit,iobase=0xf4,iosize=0x04")...)
	cmd.Dir, policy.Sockets = string(dir), string(dir)
	out, err := c.output(cmd, policy)
	exit, ended := errors.AsType[*exec.ExitError](err)
	switch {
	case ended && exit.ExitCode() == probeExit:
		return nil
	case ctx.Err() != nil && (!ended || exit.UserTime()+exit.SystemTime() < probeTimeout*4/5):
		return fmt.Errorf("it was not done after %v: %w", limit, errStarved)
	case ctx.Err() != nil:
		return fmt.Errorf("it was not done after %v: %w", limit, errSlow)
	case err == nil:
		return fmt.Errorf("it ended early: %w", scstore.ErrInvalid)
	}
	first, _, _ := strings.Cut(strings.ToValidUTF8(string(out), ""), "\n") // the most specific line, which may be a warning
	return fmt.Errorf("%s: %w", cmp.Or(strings.TrimPrefix(strings.TrimPrefix(first, program+": "), warning), err.Error()), scstore.ErrInvalid)
}
