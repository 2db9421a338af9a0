package e2e_test

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"scstore/e2e"
	"scstore/internal/api"
)

// fullVM is shellVM with the drivers for all devices.
func fullVM(t *testing.T, flags string) (s *e2e.Sites, do func(...string) string) {
	t.Helper()
	s = startSites(t, 4*time.Millisecond, 0)
	t.Cleanup(func() { check(t, e2e.KillMachines(filepath.Dir(s.Folder("a")))) })
	boot, err := fullShellFiles()
	check(t, err)
	at(t, s, "a", slices.Concat([]string{"vm", "create", "web", "--size", "64M", "--memory", "512M"}, boot, strings.Fields(flags))...)
	return s, func(args ...string) string { t.Helper(); return at(t, s, "c", args...) }
}

// booted starts a VM of the shell guest, and returns its console.
func booted(t *testing.T, s *e2e.Sites, site, name string, command ...string) *vmConsole {
	t.Helper()
	at(t, s, site, append(command, name)...)
	guest := consoleThere(t, s, site, name)
	guest.expect("@ready")
	return guest
}

// Each pair of firmware, bus and machine type is in one row.
//
//test:slow
func TestVM_EveryHardwareBootsSeesItsSeedAndMoves(t *testing.T) {
	t.Parallel()
	for _, row := range []string{"bios virtio q35", "bios scsi pc", "bios sata q35", "uefi virtio pc", "uefi scsi q35", "uefi sata pc"} {
		t.Run(strings.ReplaceAll(row, " ", "_"), func(t *testing.T) {
			t.Parallel()
			words := strings.Fields(row)
			s, do := fullVM(t, fmt.Sprintf("--firmware %s --disk-bus %s --machine %s --net default --ip auto", words[0], words[1], words[2]))
			// Linux names SCSI disks in the order in which they answer.
			const seed = `wait_for 'for d in /dev/[sv]d[a-z] /dev/sr*; do mount -t iso9660 -o ro $d /disk && break; done; grep instance-id /disk/meta-data' && umount /disk`
			guest := booted(t, s, "a", "web", "vm", "start")
			guest.do(seed)
			guest.do(`grep -w avx2 /proc/cpuinfo | grep -w aes | grep -w bmi2 | grep -w fma | grep -qw movbe`)
			guest.do(`[ -d /sys/firmware/efi ]; [ $? = %d ] && grep -qi %s /sys/class/dmi/id/product_name`, slices.Index([]string{"uefi", "bios"}, words[0]), strings.Replace(words[2], "pc", "i440fx", 1))
			do("net", "create", "blue", "--subnet", "10.20.0.0/24")
			do("vm", "set", "web", "--net", "blue", "--cpus", "2")
			guest.do(`wait_for 'ip link set eth1 up' && ip addr add 10.20.0.2/24 dev eth1 && wait_for 'ping -c 1 10.20.0.1'`)
			do("vm", "migrate", "web", "--to", "b")
			guest = consoleThere(t, s, "b", "web")
			guest.do(seed + ` && wait_for 'ping -c 1 10.20.0.1' && echo moved | dd of=/dev/$(grep -lx 0 /sys/block/[sv]d?/ro | cut -d/ -f4) conv=fsync`)
			do("vm", "set", "web", "--rm-net", "blue")
			guest.do(`[ ! -e /sys/class/net/eth1 ]`)
		})
	}
}

// Commands of TPM 2.0 (part 3, 31) for four bytes at an index of its memory, with the owner's empty password.
const (
	tpmSession = "00000009 40000009 0000 00 0000"
	tpmDefine  = "0000012a 40000001" + tpmSession + "0000 000e 01500001 000b 00020002 0000 0004"
	tpmWrite   = "00000137 40000001 01500001" + tpmSession + "0004 %x 0000"
	tpmRead    = "0000014e 40000001 01500001" + tpmSession + "0004 0000"
)

// tpm lets the guest send a command to its TPM, which must succeed and answer with a text.
func (c *vmConsole) tpm(command, want string) {
	c.t.Helper()
	command = strings.ReplaceAll(command, " ", "")
	c.do(`echo 8002%08x%s | xxd -r -p >/run/q && { cat /run/q >&3 && dd bs=4k count=1 <&3 2>/dev/null; } 3<>/dev/tpm0 | xxd -p -c 256 | tee /dev/ttyS0 | grep -q '^.\{12\}00000000.*%x'`, 6+len(command)/2, command, want)
}

//test:slow
func TestVM_ATPMAndTheIdentityFollowTheVM(t *testing.T) {
	t.Parallel()
	const id = "6f9619ff-8b86-d011-b42d-00c04fc964ff"
	s, do := fullVM(t, "--tpm --secure-boot --os windows --uuid "+id)
	if vm := vmInfo(t, do, "web"); vm.Machine != "q35" || vm.Firmware != "uefi" || vm.CPU != "x86-64-v3" && vm.CPU != "x86-64-v4" {
		t.Errorf("got %+v", vm.VMSettings)
	}
	generation := func(site, name string) string {
		pid, _, _ := processOf(t, s.Folder(site), vmInfo(t, do, name).ID)
		_, guid, _ := strings.Cut(tool(t, "cat", fmt.Sprintf("/proc/%d/cmdline", pid)), "vmgenid,guid=")
		return guid[:len(id)]
	}
	guest, first := booted(t, s, "a", "web", "vm", "start"), generation("a", "web")
	guest.do(`grep -qx %s /sys/class/dmi/id/product_uuid && ls -d /sys/bus/acpi/devices/QEMUVGID*`, id)
	guest.do(`mount -t efivarfs vars /sys/firmware/efi/efivars && [ $(tail -c 1 /sys/firmware/efi/efivars/SecureBoot-* | xxd -p) = 01 ]`)
	guest.tpm(tpmDefine, "")
	guest.tpm(fmt.Sprintf(tpmWrite, "old."), "")
	do("vm", "snapshot", "web@old")
	guest.tpm(fmt.Sprintf(tpmWrite, "live"), "")

	do("vm", "migrate", "web", "--to", "b")
	guest = consoleThere(t, s, "b", "web")
	guest.tpm(tpmRead, "live")
	check(t, s.Kill("b"))
	check(t, s.Start(t.Context(), "b"))
	consoleThere(t, s, "b", "web").tpm(fmt.Sprintf(tpmWrite, "cold"), "")
	booted(t, s, "c", "web", "vm", "migrate", "--cold", "--to", "c").tpm(tpmRead, "cold")
	if now := generation("c", "web"); now != first {
		t.Errorf("moves have changed its generation from %s to %s", first, now)
	}

	do("vm", "stop", "web")
	do("vm", "rollback", "web@old")
	booted(t, s, "c", "web", "vm", "restart").tpm(tpmRead, "old.")
	if generation("c", "web") == first {
		t.Error("a rollback has not changed its generation")
	}
	do("vm", "stop", "web")
	do("vm", "clone", "web@old", "copy")
	guest = booted(t, s, "c", "copy", "vm", "start")
	guest.tpm(tpmRead, "old.")
	guest.do(`grep -qx %s /sys/block/vda/serial && ! grep -q %s /sys/class/dmi/id/product_uuid`, vmInfo(t, do, "web").Disks[0].Serial, id)
	do("vm", "stop", "copy")
	if left, err := e2e.MachinePIDs(filepath.Dir(s.Folder("a"))); err != nil || len(left) > 0 {
		t.Errorf("processes are left: %v, %v", left, err)
	}
}

// QEMU 10 once ended such a guest at its second move.
//
//test:slow
func TestVM_AGuestWithMoreMemoryMovesTwice(t *testing.T) {
	t.Parallel()
	s, of := shellVM(t, "web", "--memory", "1G")
	guest := booted(t, s, "a", "web", "vm", "start")
	of("a")("vm", "set", "web", "--memory", "1152M")
	guest.do(`wait_for '[ $(awk "/MemTotal/ {print \$2}" /proc/meminfo) -gt 1050000 ]' && dd if=/dev/urandom of=/data bs=1M count=8 && md5sum /data >/sum`)
	for _, site := range []string{"b", "c", "a"} {
		of("a")("vm", "migrate", "web", "--to", site)
		consoleThere(t, s, site, "web").do(`md5sum -c /sum`)
	}
}

// uefiDisk makes the disk $0 with the program $1 where Debian's installer leaves its boot loader, and nowhere else.
const uefiDisk = `truncate -s 128M $0; echo 'start=2048,type=uefi' | sfdisk -q --label gpt $0; mformat -i $0@@1M -F -T 250000 ::
mmd -i $0@@1M ::EFI ::EFI/debian; mcopy -i $0@@1M $1 ::EFI/debian/grubx64.efi`

//test:slow
func TestVM_ADiskWithoutItsUEFIVariablesIsImportedAndBoots(t *testing.T) {
	t.Parallel()
	dir, files := t.TempDir(), t.TempDir()
	s := serve(t, dir)
	t.Cleanup(func() { check(t, e2e.KillMachines(dir)) })
	kernel, err := e2e.FetchKernel(t.Context(), kernelCache)
	check(t, err)
	tool(t, "sh", "-ec", uefiDisk, filepath.Join(files, "disk.raw"), kernel.Path)
	domain := filepath.Join(files, "old.xml")
	check(t, os.WriteFile(domain, []byte(`<domain><name>old</name><uuid>6f9619ff-8b86-d011-b42d-00c04fc964ff</uuid><memory unit='MiB'>256</memory>
<devices><disk><driver type='raw'/><source file='disk.raw'/><target dev='vda'/></disk></devices></domain>`), 0o600))
	fails(t, s, 5, []string{"--firmware uefi"}, "vm", "import", domain)
	fails(t, s, 5, []string{"processor"}, "vm", "import", domain, "--firmware", "uefi", "--cpu", "z80")
	if said := run(t, s, "--json", "events"); strings.Contains(said, "old") {
		t.Errorf("a refused import has copied or created something: %s", said)
	}
	run(t, s, "vm", "import", domain, "--firmware", "uefi")
	run(t, s, "vm", "rm", "old")
	run(t, s, "vm", "import", domain, "--firmware", "uefi")
	if twin := decoded[struct{ VM api.VM }](t, run(t, s, "--json", "vm", "import", domain, "twin", "--firmware", "uefi")).VM; strings.HasPrefix(twin.ID, "6f9619ff") {
		t.Errorf("a second import has the same id: %s", twin.ID)
	}
	run(t, s, "vm", "start", "old")
	console := attachConsole(t, dir, "old")
	for timeout := time.After(bootLimit); ; {
		select {
		case line := <-console.lines:
			if t.Log(line.text); strings.Contains(line.text, "starting") && strings.Contains(line.text, "grubx64.efi") {
				return
			}
		case <-timeout:
			t.Fatal("the firmware has not started the boot loader")
		}
	}
}
