package e2e_test

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"scstore/e2e"
	"scstore/internal/api"
	"scstore/internal/testkit"
)

// shellInit is a guest with QEMU's agent that carries out each line of its console.
const shellInit = `#!/bin/sh
mount -t devtmpfs dev /dev; mount -t proc proc /proc; mount -t sysfs sys /sys
exec </dev/ttyS0 >/dev/ttyS0 2>&1
stty -echo
for module in /modules/*; do insmod "$module"; done
wait_for() { until eval "$1" >/dev/null 2>&1; do sleep 0.1; done; }
wait_for 'ls /dev/vport*'
hostname shell
ln -s /bin/busybox /sbin/hwclock # the agent sets no clock without it
/usr/sbin/qemu-ga --path /dev/vport*p1 --statedir /run --logfile /run/agent.log &
for button in /dev/input/event*; do
	(dd if=$button bs=24 count=1 >/dev/null 2>&1 && poweroff -f) &
done
[ -n "$startup" ] && mount -t ext4 $startup /disk && . /disk/startup
printf "\n@ready\n" # UEFI leaves its codes on the line
while read -r id line; do
	eval "$line"
	echo "@$id $?"
done
`

// shellFiles are a kernel and the initramfs of that guest, made once for all tests.
var shellFiles = sync.OnceValues(func() ([]string, error) { return makeShell("shell", e2e.FetchKernel, kernelCache) })

// fullShellFiles are the same with the drivers for all devices.
var fullShellFiles = sync.OnceValues(func() ([]string, error) {
	return makeShell("full-shell", e2e.FetchFullKernel, kernelCache+"-full", "ahci", "e1000e", "crc32c_generic", "ext4", "qemu_fw_cfg")
})

func makeShell(name string, fetch func(context.Context, string) (e2e.Kernel, error), cache string, modules ...string) (flags []string, err error) {
	ctx, initramfs := context.Background(), filepath.Join(filepath.Dir(program), name)
	kernel, err := fetch(ctx, cache)
	if err != nil {
		return nil, err
	}
	const copyAgent = `mkdir "$0" && cp --parents -L /usr/sbin/qemu-ga $(ldd /usr/sbin/qemu-ga | grep -o '/[^ ]*') "$0"`
	if _, err := e2e.Output(ctx, "sh", "-c", copyAgent, initramfs+".d"); err != nil {
		return nil, err
	}
	modules = append(modules, "virtio_pci", "virtio_blk", "virtio_net", "virtio_console", "virtio_balloon", "virtio_scsi", "sd_mod", "ata_piix", "sr_mod", "isofs", "evdev", "button", "efivarfs")
	return []string{"--kernel", kernel.Path, "--initrd", initramfs, "--append", "console=ttyS0 quiet panic=-1 memhp_default_state=online"},
		kernel.MakeInitramfs(ctx, initramfs, shellInit, modules...)
}

// do lets the guest of shellInit carry out a line, which must succeed.
func (c *vmConsole) do(format string, args ...any) {
	c.t.Helper()
	id := fmt.Sprint(time.Now().UnixNano())
	c.say(id + " " + fmt.Sprintf(format, args...))
	var heard []string
	for timeout := c.timeout(); ; {
		select {
		case line, open := <-c.lines:
			if heard = append(heard, line.text); strings.HasSuffix(line.text, "@"+id+" 0") {
				return
			}
			if open && !strings.Contains(line.text, "@"+id) {
				continue
			}
		case <-timeout:
		}
		c.t.Fatalf("the guest fails at %q: %q", fmt.Sprintf(format, args...), heard)
	}
}

// shellVM creates a VM with that guest at site a. The result gives commands at a site.
func shellVM(t *testing.T, name string, args ...string) (s *e2e.Sites, of func(site string) func(...string) string) {
	t.Helper()
	s = startSites(t, 4*time.Millisecond, 0)
	t.Cleanup(func() { check(t, e2e.KillMachines(filepath.Dir(s.Folder("a")))) })
	boot, err := shellFiles()
	check(t, err)
	at(t, s, "a", slices.Concat([]string{"vm", "create", name, "--size", "64M"}, boot, args)...)
	return s, func(site string) func(...string) string {
		return func(args ...string) string { t.Helper(); return at(t, s, site, args...) }
	}
}

// A VM gains and loses devices while its guest writes, and moves with them. All commands are given at
// a third site.
//
//test:slow
func TestVM_ChangesWhileItRuns(t *testing.T) {
	t.Parallel()
	const key = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIJ4UUz+qQr2BL/PQH1pi7nOAnmpfOKZ9zkMxUvGT9qTo me"
	s, of := shellVM(t, "web", "--memory", "1G")
	do, keys := of("c"), filepath.Join(t.TempDir(), "key.pub")
	check(t, os.WriteFile(keys, []byte(key), 0o600))
	at(t, s, "a", "volume", "create", "data", "--size", "16M")
	do("net", "create", "blue", "--subnet", "10.20.0.0/24")
	do("vm", "set", "web", "--ssh-key", keys)
	do("vm", "start", "web")
	screen, guest := view(t, s.Folder("c"), "web"), consoleThere(t, s, "a", "web")
	guest.expect("@ready")
	screen.shows()
	guest.do(`(while [ ! -e /run/stop ]; do dd if=/dev/zero of=/dev/vda bs=4k count=8 conv=fsync 2>/dev/null || : >/run/failed; sleep 0.05; done &)`)

	do("vm", "attach", "web", "data")
	vm := decoded[api.VM](t, do("--json", "vm", "set", "web", "--net", "blue", "--cpus", "2", "--memory", "1280M", "--nic", "e1000e"))
	if !slices.Equal(vm.Pending, []string{"nic"}) {
		t.Errorf("pending: %q, want only the kind of its cards", vm.Pending)
	}
	guest.do(`wait_for 'grep -x %s /sys/block/vdc/serial' && mke2fs /dev/vdc >/dev/null && mount -t ext4 /dev/vdc /disk && echo first >/disk/file`, vm.Disks[1].Serial)
	guest.do(`wait_for 'ip link set eth0 up' && ip addr add %s/24 dev eth0`, vm.Nets[0].Address)
	guest.do(`wait_for '[ -e /sys/devices/system/cpu/cpu1 ]' && wait_for '[ $(awk "/MemTotal/ {print \$2}" /proc/meminfo) -gt 1150000 ]'`)

	do("vm", "migrate", "web", "--to", "b")
	guest = consoleThere(t, s, "b", "web")
	guest.do(`wait_for 'ping -c 1 10.20.0.1' && mkdir /seed && mount -t iso9660 -o ro /dev/vdb /seed && grep -q '%s' /seed/meta-data`, key)
	screen.shows()
	testkit.Eventually(t, "the agent tells the guest's name and address", func() bool {
		g := vmInfo(t, do, "web").Guest
		return g != nil && g.Name == "shell" && slices.Equal(g.Addresses, []string{vm.Nets[0].Address})
	})
	testkit.Eventually(t, "its writes are measured", func() bool {
		list := decoded[struct{ VMs []struct{ Usage api.VMUsage } }](t, do("--json", "vm", "ls", "--usage")).VMs
		u := list[0].Usage
		return u.WrittenBytesPerSecond > 0 && u.LatencyMs > 0 && u.CPUs > 0 && u.MemoryBytes > 0
	})
	if metric(t, s.Folder("b"), `scstore_vm_disk_written_bytes_total{vm="web"}`) == 0 {
		t.Error("the metrics have no writes")
	}

	guest.do(`echo unflushed >/disk/file && date -s 2001-01-01 >/dev/null`)
	do("vm", "snapshot", "web@s", "--quiesce")
	guest.do(`echo later >/disk/file && umount /disk && wait_for '[ $(date +%%Y) != 2001 ]'`) // it has thawed, and its clock was set
	do("vm", "detach", "web", "data")
	do("vm", "set", "web", "--rm-net", "blue")
	guest.do(`[ ! -e /dev/vdc ] && [ ! -e /sys/class/net/eth0 ] && [ ! -e /run/failed ]`)
	if got := snapshotFile(t, s.Host("b"), "data@s", 0, "file"); got != "unflushed\n" {
		t.Errorf("the snapshot has %q", got)
	}
	do("vm", "migrate", "web", "--to", "a")
	consoleThere(t, s, "a", "web").do(`[ ! -e /run/failed ]`)
	screen.shows()
	do("vm", "stop", "web")
}

// snapshotFile returns a file in the file system of a snapshot, which must need no repair.
func snapshotFile(t *testing.T, s *e2e.Server, snapshot string, offset int, name string) string {
	t.Helper()
	raw := filepath.Join(t.TempDir(), "disk.raw")
	run(t, s, "volume", "export", snapshot, raw)
	raw += fmt.Sprint("?offset=", offset)
	tool(t, "e2fsck", "-fn", raw)
	return tool(t, "debugfs", "-R", "cat "+name, raw)
}

// Machines with each kind of device move while their firmware runs. After a boot of their host, those that
// ask for it start in order.
//
//test:slow
func TestVM_OtherDevicesMoveAndAutostart(t *testing.T) {
	t.Parallel()
	s := startSites(t, 4*time.Millisecond, 0)
	t.Cleanup(func() { check(t, e2e.KillMachines(filepath.Dir(s.Folder("a")))) })
	do := func(args ...string) string { t.Helper(); return at(t, s, "a", args...) }
	cd := filepath.Join(t.TempDir(), "cd.iso")
	diskFile(t, cd, mib)
	do("image", "import", "--format", "raw", cd, "cd")
	do("net", "create", "blue", "--subnet", "10.20.0.0/24")
	for name, flags := range map[string]string{"sata": "--disk-bus sata --nic e1000e --start-order 2", "scsi": "--disk-bus scsi --start-order 1", "uefi": "--firmware uefi"} {
		do(append([]string{"vm", "create", name, "--size", "8M", "--memory", "128M", "--cdrom", "cd", "--net", "blue"}, strings.Fields(flags)...)...)
		do("vm", "start", name)
		do("vm", "set", name, "--cdrom", "none")
		do("vm", "set", name, "--cdrom", "cd")
		do("vm", "migrate", name, "--to", "b")
		if vm := vmInfo(t, do, name); vm.State != api.VMRunning || vm.Pending != nil || vm.Restarts > 0 {
			t.Errorf("after its move: %+v", vm)
		}
		fails(t, s.Host("a"), 10, []string{"agent"}, "vm", "snapshot", name+"@s", "--quiesce")
		if name != "scsi" {
			do("vm", "stop", "--force", name)
		}
	}

	check(t, s.Kill("b"))
	check(t, e2e.KillMachines(s.Folder("b")))
	check(t, os.WriteFile(filepath.Join(s.Folder("b"), "vms", "boot"), []byte("an earlier one"), 0o600))
	check(t, s.Start(t.Context(), "b"))
	awaitVM(t, do, "sata", api.VMRunning)
	said := s.Host("b").Said()
	if first, second := strings.Index(said, "vm=scsi run=2"), strings.Index(said, "vm=sata run=2"); first < 0 || second < first || vmInfo(t, do, "uefi").State != api.VMStopped {
		t.Errorf("the VMs did not start as they ask for:\n%s", said)
	}
}
