//go:build soak

package e2e_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"scstore/e2e"
)

// kvmInit boots an emulated guest that has KVM, and runs /test in its Debian. The kernel's arguments name its address.
const kvmInit = `#!/bin/sh
mount -t devtmpfs dev /dev; exec </dev/ttyS0 >/dev/ttyS0 2>&1
for module in /modules/*; do insmod "$module"; done
until [ -b /dev/vda ]; do sleep 0.1; done
ip link set lo up; ip link set eth0 up mtu 1350; ip addr add $address/24 dev eth0
mount -t ext4 /dev/vda /disk; mount --move /dev /disk/dev; mount -t proc proc /disk/proc; mount -t sysfs sys /disk/sys
exec switch_root /disk /bin/sh -c 'bash -ex /test; echo "@result $?"; sleep 9999'
`

// kvmTest runs a host in each of two such guests. The inner guest gets a disk and a processor while it runs on KVM, and moves.
const kvmTest = `export PATH=/usr/bin:/usr/sbin HOME=/root
: "${feature:?}"
a() { scstore --host unix:/a/api.sock "$@"; }
until_() { for _ in $(seq 60); do eval "$1" && return; sleep 2; done; false; }
say() { echo "$1" | timeout 15 scstore --host unix:/a/api.sock vm console inner >>/said 2>&1 || true; grep -a "$2" /said; }
[ $site = a ] || { read -r token; exec scstore serve --dir /b --name b --listen $address:7400 --join "$token"; }
scstore serve --dir /a --site a --name a --listen $address:7400 &
until_ 'a status --wait'
echo "@token $(a host token --site b)"
trap 'tail -n 20 /said' EXIT
a vm create inner --size 16M --memory 192M --kernel /kernel --initrd /initrd --append 'console=ttyS0 quiet'
a vm start inner
a vm info inner | tee /info
grep 'kvm: a test guest ran' /info
grep -qs '^Uid:.[12][0-9]\{9\}' /proc/[0-9]*/status
until_ 'say "" @ready'
a volume create data --size 8M
a vm attach inner data
a vm set inner --cpus 2
until_ 'say "plugged test -b /dev/vdc -a -e /sys/devices/system/cpu/cpu1 && echo kept >/dev/vdc && sync" "@plugged 0"'
a vm migrate inner --to b
until_ 'a vm info inner | grep "kvm: a test guest ran"'
until_ 'say "moved grep -q kept /dev/vdc && grep -qw $feature /proc/cpuinfo && dmesg | grep -q KVM" "@moved 0"'
`

// An emulated processor has AMD's virtualization, so KVM works in a guest on any machine. With two of them it crashes.
func TestKVM_AGuestRunsOnItChangesAndMoves(t *testing.T) {
	files := t.TempDir()
	root, disk, initramfs := filepath.Join(files, "root"), filepath.Join(files, "disk.raw"), filepath.Join(files, "initramfs")
	kernel, err := e2e.FetchKernel(t.Context(), kernelCache)
	check(t, err)
	check(t, kernel.MakeInitramfs(t.Context(), initramfs, kvmInit, "virtio_pci", "virtio_blk", "virtio_net", "kvm_amd"))
	inner, err := shellFiles()
	check(t, err)
	unpackDebian(t, root)
	check(t, os.WriteFile(filepath.Join(root, "test"), []byte(kvmTest), 0o600))
	tool(t, "sh", "-ec", `install $2 $0/usr/bin/scstore; cp $3 $0/kernel; cp $4 $0/initrd; mke2fs -q -t ext4 -d $0 $1 6G`, root, disk, program, inner[1], inner[3])

	dir := t.TempDir()
	s := serve(t, dir)
	t.Cleanup(func() { check(t, e2e.KillMachines(dir)) })
	run(t, s, "image", "import", disk, "debian")
	run(t, s, "net", "create", "lab", "--subnet", "10.9.0.0/24")
	feature := "avx2" // of x86-64-v3
	if strings.Contains(tool(t, "qemu-system-x86_64", "--version"), "version 7.2.") {
		feature = "bmi2" // in its emulation KVM reports a wrong size for XSAVE, so Linux turns AVX off
	}
	start := func(site, address string) *vmConsole {
		run(t, s, "vm", "create", site, "--image", "debian", "--cpu", "host", "--memory", "2G", "--net", "lab", "--ip", address,
			"--kernel", kernel.Path, "--initrd", initramfs, "--append", "console=ttyS0 quiet feature="+feature+" site="+site+" address="+address)
		run(t, s, "vm", "start", site)
		return attachConsole(t, dir, site)
	}
	a, b, begun := start("a", "10.9.0.11"), start("b", "10.9.0.12"), time.Now()
	for timeout := time.After(45 * time.Minute); ; {
		var line spoken
		var open bool
		select {
		case line, open = <-a.lines:
		case line, open = <-b.lines:
			line.text = "b: " + line.text
		case <-timeout:
			t.Fatal("the test in the guest has not ended")
		}
		t.Logf("%4.0f s  %s", time.Since(begun).Seconds(), line.text)
		switch word, rest, _ := strings.Cut(line.text, " "); {
		case word == "@token":
			b.say(rest)
		case line.text == "@result 0":
			return
		case word == "@result", strings.HasPrefix(rest, "@result"), !open:
			t.Fatal(run(t, s, "vm", "info", "a"), run(t, s, "vm", "info", "b"))
		}
	}
}
