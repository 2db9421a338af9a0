//go:build soak

package e2e_test

import (
	"fmt"
	"maps"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"testing"

	"scstore/e2e"
)

// fioInit runs fio on two disks in turns, and prints a line of its terse format for each run.
const fioInit = `#!/bin/sh
mount -t devtmpfs dev /dev; mount -t proc proc /proc; mount -t sysfs sys /sys
exec </dev/ttyS0 >/dev/ttyS0 2>&1
for module in /modules/*; do insmod "$module"; done
until [ -b /dev/vdb ]; do sleep 0.1; done
jobs=
for round in 1 2 3 4 5; do for rw in randread randwrite; do for depth in 1 32; do for disk in vda vdb; do
	jobs="$jobs --name=$rw-qd$depth-$(cat /sys/block/$disk/serial) --filename=/dev/$disk --rw=$rw --iodepth=$depth --stonewall"
done; done; done; done
/usr/bin/fio --minimal --thread --direct=1 --ioengine=libaio --time_based --runtime=2 $jobs | cut -d';' -f3,8,49
poweroff -f
`

// TestVM_WithAndWithoutAnIOThread measures, from inside a guest, two disks of which one has an I/O thread in QEMU.
// It uses KVM where the machine has it.
func TestVM_WithAndWithoutAnIOThread(t *testing.T) {
	kernel, err := e2e.FetchKernel(t.Context(), kernelCache)
	check(t, err)
	initramfs := filepath.Join(t.TempDir(), "initramfs")
	tool(t, "sh", "-c", `mkdir "$0" && cp --parents -L /usr/bin/fio $(ldd /usr/bin/fio | grep -o '/[^ ]*') "$0"`, initramfs+".d")
	check(t, kernel.MakeInitramfs(t.Context(), initramfs, fioInit, "virtio_pci", "virtio_blk"))
	s := serve(t, t.TempDir())
	args := []string{
		"qemu-system-x86_64", "-accel", "kvm", "-accel", "tcg",
		"-m", "1G", "-nographic", "-no-reboot", "-nic", "none", "-object", "iothread,id=disks",
		"-kernel", kernel.Path, "-initrd", initramfs, "-append", "console=ttyS0 quiet panic=-1",
	}
	for _, disk := range []struct{ name, option string }{{"without", ""}, {"with", ",iothread=disks"}} {
		run(t, s, "volume", "create", disk.name, "--size", "256M")
		tool(t, "qemu-io", "-f", "raw", "-c", "write 0 256M", s.URL(disk.name))
		args = append(args, "-drive", fmt.Sprintf("if=none,format=raw,id=%s,file=%s", disk.name, s.URL(disk.name)))
		args = append(args, "-device", fmt.Sprintf("virtio-blk-pci,drive=%s,serial=%[1]s%s", disk.name, disk.option))
	}
	console := tool(t, args...)
	rates := map[string][]int{}
	for _, line := range regexp.MustCompile(`(rand[\w-]+);(?:0;)?(\d+)`).FindAllStringSubmatch(console, -1) {
		rate, err := strconv.Atoi(line[2])
		check(t, err)
		rates[line[1]] = append(rates[line[1]], rate)
	}
	if len(rates) != 8 {
		t.Fatalf("the guest has measured %d workloads, want 8:\n%s", len(rates), console)
	}
	for _, name := range slices.Sorted(maps.Keys(rates)) {
		t.Logf("%s: %v requests a second", name, slices.Sorted(slices.Values(rates[name])))
	}
}
