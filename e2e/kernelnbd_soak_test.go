//go:build soak

package e2e_test

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"scstore/e2e"
)

// The machine of the tests may have no NBD driver, so the kernel's client runs in a guest, together with two hosts.
func TestKernelNBD_Ext4ThroughRestartsAndAMove(t *testing.T) {
	tool(t, "nbd-client", "--version")
	passesInGuest(t, "testdata/kernel-nbd", "nbd", "/usr/sbin/nbd-client", "/usr/sbin/mke2fs", "/usr/sbin/e2fsck")
}

// passesInGuest boots Debian's kernel with a module, scstore and further programs, and a script as its init.
func passesInGuest(t *testing.T, init, module string, programs ...string) {
	kernel, err := e2e.FetchKernel(t.Context(), kernelCache)
	check(t, err)
	script, err := os.ReadFile(init)
	check(t, err)
	dir := t.TempDir()
	initrd, disk := filepath.Join(dir, "initrd"), filepath.Join(dir, "disk")
	tool(t, "sh", "-ec", `install -D "$1" "$0/usr/sbin/scstore"
		for p in $2; do cp --parents -L $p $(ldd $p | grep -o '/[^ ]*') /etc/mke2fs.conf "$0"; done`,
		initrd+".d", program, strings.Join(programs, " "))
	check(t, kernel.MakeInitramfs(t.Context(), initrd, string(script), "virtio_pci", "virtio_blk", module))
	tool(t, "mke2fs", "-q", "-t", "ext4", disk, "8G")
	ctx, cancel := context.WithTimeout(t.Context(), 9*time.Minute)
	defer cancel()
	said, err := e2e.Output(ctx, "qemu-system-x86_64", "-accel", "tcg", "-cpu", "Westmere", "-smp", "2", "-m", "2G", "-nodefaults", "-display", "none", "-no-reboot",
		"-serial", "stdio", "-kernel", kernel.Path, "-initrd", initrd, "-append", "console=ttyS0 quiet panic=-1", "-drive", "if=virtio,format=raw,file="+disk)
	if t.Log(said); err != nil || !strings.Contains(said, "all steps have passed") {
		t.Errorf("the guest has not passed all steps: %v", err)
	}
}
