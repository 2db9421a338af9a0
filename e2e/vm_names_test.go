package e2e_test

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"scstore/e2e"
	"scstore/internal/api"
)

// namesInit is a guest that lists its disks with their serial numbers, once it has as many as a line says.
const namesInit = `#!/bin/sh
mount -t devtmpfs dev /dev; mount -t proc proc /proc; mount -t sysfs sys /sys
exec </dev/ttyS0 >/dev/ttyS0 2>&1
stty -echo
for module in /modules/*; do insmod "$module"; done
until mount -t iso9660 -o ro /dev/sr0 /disk 2>/dev/null || mount -t iso9660 -o ro /dev/sr1 /disk 2>/dev/null; do sleep 0.1; done
echo "@start $(ls /disk/user-data)"
while read -r n; do
	[ $n != reboot ] || reboot -f
	until [ $(ls /sys/block/vd*/serial | wc -l) = $n ]; do sleep 0.1; done
	echo @disks $(cd /sys/block; for d in vd*; do echo /dev/$d=$(cat $d/serial); done)
done
`

// TestVM_KnowsTheNamesOfItsDisks makes the calls of the OpenStack API, which shows these names.
//
//test:slow
func TestVM_KnowsTheNamesOfItsDisks(t *testing.T) {
	t.Parallel()
	ctx, dir, initrd := t.Context(), t.TempDir(), filepath.Join(t.TempDir(), "initrd")
	s, c := serve(t, dir), api.NewClient(api.Addr{Network: "unix", Address: filepath.Join(dir, "api.sock")})
	defer c.Close()
	t.Cleanup(func() { check(t, e2e.KillMachines(dir)) })
	kernel, err := e2e.FetchKernel(ctx, kernelCache)
	check(t, err)
	check(t, kernel.MakeInitramfs(ctx, initrd, namesInit, "virtio_pci", "virtio_blk", "ata_piix", "sr_mod", "isofs"))
	_, err = c.CreateVM(ctx, api.CreateVM{
		Name: "m", CPUs: 1, MemoryBytes: 256 * mib, SizeBytes: mib, SeedCD: true, UUIDSerials: true, UserData: []byte("#cloud-config\n"),
		Kernel: []byte(tool(t, "cat", kernel.Path)), Initrd: []byte(tool(t, "cat", initrd)), Arguments: "console=ttyS0 quiet",
	})
	check(t, err)
	run(t, s, "vm", "start", "m")
	guest := attachConsole(t, dir, "m")
	attach := func(name string) {
		run(t, s, "volume", "create", name, "--size", "1M")
		_, err := c.ChangeVM(ctx, "m", api.ChangeVM{Attach: []string{name}, UUIDSerials: true})
		check(t, err)
	}
	has := func(want ...string) {
		t.Helper()
		var names, serials []string
		for _, d := range ask[api.VM](t, s, "vm", "info", "m").Disks {
			if !d.Seed {
				names, serials = append(names, d.Volume+d.Device), append(serials, d.Device+"="+d.Serial)
			}
		}
		differs(t, "disks", names[1:], want)
		fmt.Fprintln(guest.conn, len(names))
		guest.expect("@disks " + strings.Join(sorted(serials), " "))
	}
	guest.expect("@start /disk/user-data")
	attach("a")
	attach("b")
	has("a/dev/vdb", "b/dev/vdc")
	run(t, s, "vm", "detach", "m", "a")
	has("b/dev/vdc")
	fmt.Fprintln(guest.conn, "reboot")
	guest.expect("@start /disk/user-data")
	has("b/dev/vdb")
	attach("c")
	has("b/dev/vdb", "c/dev/vdc")
	fmt.Fprintln(guest.conn, "reboot")
	guest.expect("@start /disk/user-data")
	has("b/dev/vdc", "c/dev/vdb") // c has the slot of a
	run(t, s, "vm", "stop", "m", "--force")
	run(t, s, "vm", "start", "m")
	guest = attachConsole(t, dir, "m")
	guest.expect("@start /disk/user-data")
	has("b/dev/vdb", "c/dev/vdc")
}
