//go:build soak

package e2e_test

import (
	"bytes"
	"fmt"
	"net"
	"os/exec"
	"path/filepath"
	"testing"

	"scstore"
	"scstore/e2e"
	"scstore/internal/testkit"
)

// countingGuest writes each block's number into that block, and prints it once the disk has acknowledged the write. It never
// flushes, because its disk says that it has no cache.
const countingGuest = `#!/bin/sh
mount -t devtmpfs dev /dev
exec </dev/ttyS0 >/dev/ttyS0 2>&1
for module in /modules/*; do insmod "$module"; done
until [ -b /dev/vda ]; do sleep 0.1; done
n=0
while printf '%-4096s' $n >/block; dd if=/block of=/dev/vda bs=4096 seek=$n oflag=direct conv=notrunc status=none; do
	echo "@written $n"
	n=$((n + 1))
done
`

// With cache=directsync, QEMU 10 sends each write with RWF_DSYNC, and no flush. Earlier releases of QEMU call fdatasync.
func TestGuestMount_DirectsyncLosesNoWriteWithItsSite(t *testing.T) {
	const qemu10, enough = "../scripts/with-qemu10", 200
	tool(t, qemu10, "true")
	kernel, err := e2e.FetchKernel(t.Context(), kernelCache)
	check(t, err)
	initrd := filepath.Join(t.TempDir(), "initrd")
	check(t, kernel.MakeInitramfs(t.Context(), initrd, countingGuest, "virtio_pci", "virtio_blk"))
	for _, aio := range []string{"native", "io_uring", "threads"} {
		t.Run(aio, func(t *testing.T) {
			s := startMirrored(t)
			disk, socket := filepath.Join(mountAt(t, s, "a"), "disk"), filepath.Join(t.TempDir(), "console")
			tool(t, "sh", "-ec", `truncate -s 64M "$0"; sync "$0"`, disk)
			qemu := exec.Command(qemu10, "qemu-system-x86_64", "-accel", "tcg", "-m", "256", "-nodefaults", "-display", "none",
				"-no-reboot", "-kernel", kernel.Path, "-initrd", initrd, "-append", "console=ttyS0 quiet panic=-1",
				"-serial", "unix:"+socket+",server", "-drive", "if=virtio,format=raw,cache=directsync,aio="+aio+",file="+disk)
			qemu.Stderr = t.Output()
			check(t, e2e.StartChild(qemu))
			var conn net.Conn
			testkit.Eventually(t, "QEMU listens", func() bool {
				conn, err = net.Dial("unix", socket)
				return err == nil
			})
			console := listenTo(t, conn)
			console.expect(fmt.Sprint("@written ", enough))

			killWithKeeper(t, s.Host("a"), filepath.Dir(disk))
			check(t, qemu.Process.Kill())
			_ = qemu.Wait() // it was killed
			last := enough
			for line := range console.lines {
				var n int
				if _, err := fmt.Sscanf(line.text, "@written %d", &n); err == nil {
					last = max(last, n)
				}
			}
			promote(t, s, "disk", "b")
			got, lost := []byte(tool(t, "cat", filepath.Join(mountAt(t, s, "b"), "disk"))), 0
			for n := range last + 1 {
				if !bytes.HasPrefix(got[n*scstore.BlockSize:], fmt.Appendf(nil, "%-4096d", n)) {
					lost++
				}
			}
			if t.Logf("the guest has written %d blocks", last+1); lost > 0 {
				t.Errorf("%d of them are lost", lost)
			}
		})
	}
}
