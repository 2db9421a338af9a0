package main

import (
	"context"
	"fmt"
	"path/filepath"

	"scstore/e2e"
)

const (
	// diskSize is the size of the guest's disk.
	diskSize = "1G"
	// kernelCache has the unpacked kernel package between runs, below the folder in which
	// the demo runs.
	kernelCache = "build/demo-kernel"
)

// firstInit is the init of the initramfs. It loads the disk's driver and switches to the
// disk.
const firstInit = `#!/bin/sh
mount -t devtmpfs dev /dev
for module in /modules/*; do insmod "$module"; done
until [ -b /dev/vda ]; do sleep 0.1; done
mount -t ext4 /dev/vda /disk && exec switch_root /disk /sbin/init
echo "@error no disk"; exec poweroff -f
`

// echoPort is the TCP port at which the guest returns what it reads, if it has a network.
const echoPort = "7000"

// diskInit is the init on the disk. Lines that begin with @ on the guest's serial line are
// for the demo. "demo" is set on the kernel's command line.
const diskInit = `#!/bin/sh
mount -t devtmpfs dev /dev; mount -t proc proc /proc; mount -t tmpfs run /run
exec </dev/ttyS0 >/dev/ttyS0 2>&1
stty -echo # what is typed is not part of what is said
count() { awk '$0 != "record " NR { exit } { good = NR } END { print good + 0 }' /records; }
echo "@booted $(uname -r)"
if ip link set eth0 up 2>/dev/null; then
	printf '#!/bin/sh\n[ $1 != bound ] || { ip addr add $ip/$mask dev eth0; ip link set eth0 mtu ${mtu:-1350}; }\n' >/run/dhcp
	chmod +x /run/dhcp
	udhcpc -i eth0 -n -q -s /run/dhcp -O mtu 2>/dev/null
	nc -ll -p ` + echoPort + ` -e cat &
	until netstat -ltn 2>/dev/null | grep -q ':` + echoPort + ` '; do sleep 0.1; done
fi
[ -e /records ] || : >/records
n=$(count)
echo "@found $n"
if [ "$demo" = write ]; then
	(read -r anything; : >/run/stop) </dev/ttyS0 &
	until [ -e /run/stop ]; do
		n=$((n + 1))
		if ! { echo "record $n" >>/records && sync /records; }; then echo "@error record $n"; break; fi
		echo "@ack $n"
	done
fi
echo 3 >/proc/sys/vm/drop_caches # what is read now comes from the store
echo "@kept $(count)"
mount -o remount,ro / && echo "@done"
exec poweroff -f
`

// guest is what QEMU boots.
type guest struct {
	kernel, initramfs string
	disk              string // a raw image
	release           string // of the kernel
}

// makeGuest makes a guest in dir.
func makeGuest(ctx context.Context, dir string) (guest, error) {
	kernel, err := e2e.FetchKernel(ctx, kernelCache)
	if err != nil {
		return guest{}, err
	}
	g := guest{kernel: kernel.Path, initramfs: filepath.Join(dir, "initramfs"), disk: filepath.Join(dir, "disk.raw"), release: kernel.Release}
	if err := kernel.MakeInitramfs(ctx, g.initramfs, firstInit, "virtio_pci", "virtio_blk", "virtio_net"); err != nil {
		return guest{}, err
	}
	if err := g.makeDisk(ctx, kernel.Root, filepath.Join(dir, "disk.d")); err != nil {
		return guest{}, fmt.Errorf("make the disk: %w", err)
	}
	return g, nil
}

// makeDisk creates the root file system: busybox, the kernel package and diskInit.
func (g guest) makeDisk(ctx context.Context, root, dir string) error {
	if err := e2e.MakeTree(ctx, dir, "sbin/init", diskInit); err != nil {
		return err
	}
	for _, argv := range [][]string{
		{"cp", "-a", filepath.Join(root, "boot"), filepath.Join(root, "lib"), dir},
		{"mke2fs", "-q", "-t", "ext4", "-L", "demo", "-d", dir, g.disk, diskSize},
		{"rm", "-r", dir},
	} {
		if _, err := e2e.Output(ctx, argv...); err != nil {
			return err
		}
	}
	return nil
}
