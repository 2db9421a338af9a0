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

// kvmInit boots the emulated guest that has KVM, and runs /test in its Debian.
const kvmInit = `#!/bin/sh
mount -t devtmpfs dev /dev; exec </dev/ttyS0 >/dev/ttyS0 2>&1
for module in /modules/*; do insmod "$module"; done
until [ -b /dev/vda ]; do sleep 0.1; done
mount -t ext4 /dev/vda /disk; mount --move /dev /disk/dev; mount -t proc proc /disk/proc; mount -t sysfs sys /disk/sys; ip link set lo up
exec switch_root /disk /bin/sh -c 'bash -ex /test; echo "@result $?"; sleep 9999'
`

// kvmTest runs two hosts there. The inner guest gets a disk and a processor while it runs on KVM, and moves. All of them
// share one emulated processor, so connections may time out.
const kvmTest = `export PATH=/usr/bin:/usr/sbin HOME=/root
a() { scstore --host unix:/a/api.sock "$@"; }
b() { scstore --host unix:/b/api.sock "$@"; }
until_() { for _ in $(seq 60); do eval "$1" && return; sleep 2; done; false; }
say() { echo "$2" | timeout 20 scstore --host unix:/$1/api.sock vm console inner >>/said 2>&1 || true; grep -a "$3" /said; }
scstore serve --dir /a --site a --listen 127.0.0.1:7400 2>/a.log &
until_ 'a status --wait'
scstore serve --dir /b --listen 127.0.0.1:7401 --name b --join "$(a host token --site b)" 2>/b.log &
until_ 'b status --wait'
trap 'grep -av stray /a.log /b.log /said | tail -n 120' EXIT
a vm create inner --size 16M --memory 192M --kernel /kernel --initrd /initrd --append 'console=ttyS0 quiet'
a vm start inner
a vm info inner | tee /info
grep 'kvm: a test guest ran' /info
grep -qs '^Uid:.[12][0-9]\{9\}' /proc/[0-9]*/status
until_ 'say a "" @ready'
a volume create data --size 8M
a vm attach inner data
a vm set inner --cpus 2
until_ 'say a "plugged test -b /dev/vdc -a -e /sys/devices/system/cpu/cpu1 && echo kept >/dev/vdc && sync" "@plugged 0"'
for qemu in $(grep -ls '^Uid:.[12][0-9]\{9\}' /proc/[0-9]*/status | cut -d/ -f3); do renice -n 15 -p $(ls /proc/$qemu/task); done
a vm migrate inner --to b || a vm migrate inner --to b
b vm info inner | grep 'kvm: a test guest ran'
until_ 'say b "moved grep -q kept /dev/vdc && grep -qw avx2 /proc/cpuinfo && dmesg | grep -q KVM" "@moved 0"'
`

// An emulated processor has AMD's virtualization, so KVM works in a guest on any machine. With two of them it crashes.
func TestKVM_AGuestRunsOnItChangesAndMoves(t *testing.T) {
	files := t.TempDir()
	root, disk, initramfs := filepath.Join(files, "root"), filepath.Join(files, "disk.raw"), filepath.Join(files, "initramfs")
	kernel, err := e2e.FetchKernel(t.Context(), kernelCache)
	check(t, err)
	check(t, kernel.MakeInitramfs(t.Context(), initramfs, kvmInit, "virtio_pci", "virtio_blk", "kvm_amd"))
	inner, err := shellFiles()
	check(t, err)
	unpackDebian(t, root)
	check(t, os.WriteFile(filepath.Join(root, "test"), []byte(kvmTest), 0o600))
	tool(t, "sh", "-ec", `install $2 $0/usr/bin/scstore; cp $3 $0/kernel; cp $4 $0/initrd; mke2fs -q -t ext4 -d $0 $1 6G`, root, disk, program, inner[1], inner[3])

	dir := t.TempDir()
	s := serve(t, dir)
	t.Cleanup(func() { check(t, e2e.KillMachines(dir)) })
	run(t, s, "image", "import", disk, "debian")
	run(t, s, "vm", "create", "outer", "--image", "debian", "--cpu", "host", "--memory", "3G", "--kernel", kernel.Path, "--initrd", initramfs, "--append", "console=ttyS0 quiet")
	run(t, s, "vm", "start", "outer")
	console, begun := attachConsole(t, dir, "outer"), time.Now()
	for timeout := time.After(45 * time.Minute); ; {
		select {
		case line, open := <-console.lines:
			t.Logf("%4.0f s  %s", line.at.Sub(begun).Seconds(), line.text)
			if result, ends := strings.CutPrefix(line.text, "@result "); ends && result == "0" {
				return
			} else if ends || !open {
				t.Fatalf("the outer guest is:\n%s", run(t, s, "vm", "info", "outer"))
			}
		case <-timeout:
			t.Fatal("the test in the guest has not ended")
		}
	}
}
