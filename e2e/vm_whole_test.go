package e2e_test

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"scstore/internal/api"
)

// The VM that people have after a week leaves its first host, which is then destroyed.
//
//test:slow
func TestVM_WithAllItsPartsOutlivesItsFirstHost(t *testing.T) {
	t.Parallel()
	s, of := shellVM(t, "web", "--memory", "512M", "--firmware", "uefi", "--disk-bus", "virtio")
	do, cd := of("c"), filepath.Join(t.TempDir(), "cd.iso")
	check(t, os.WriteFile(cd, []byte(strings.Repeat("of the CD\n", 100*kib))[:512*kib], 0o600))
	of("a")("image", "import", "--format", "raw", cd, "cd")
	of("a")("volume", "create", "data", "--size", "16M")
	do("vm", "attach", "web", "data")
	do("vm", "set", "web", "--cdrom", "cd")
	do("vm", "start", "web")
	guest := consoleThere(t, s, "a", "web")
	guest.expect("@ready")
	disks := vmInfo(t, do, "web").Disks

	// Each state is a word on both disks, and one more variable of the firmware.
	const variables = "/sys/firmware/efi/efivars/State%s-7b0c1f7e-3c55-4a3e-9d1b-5e0f2a6c8d41"
	states := []string{"one", "two", "new"}
	prepare := func() {
		guest.do(`mount -t efivarfs vars /sys/firmware/efi/efivars && second=/dev/$(grep -lx %s /sys/block/vd*/serial | cut -d/ -f4)`, disks[1].Serial)
	}
	enter := func(word string) {
		guest.do(`for disk in /dev/vda $second; do echo %s | dd of=$disk conv=fsync,sync 2>/dev/null || break; done`, word)
		guest.do(`printf '\007\000\000\000%s' | dd of=`+variables+` bs=7 iflag=fullblock 2>/dev/null`, word, word)
	}
	want := func(word string) {
		guest.do(`[ "$(head -c 3 /dev/vda) $(head -c 3 $second) $(tail -c 3 `+variables+`)" = "%[1]s %[1]s %[1]s" ]`, word)
		guest.do(`[ $(ls `+variables+` | wc -l) = %d ]`, "*", slices.Index(states, word)+1)
	}
	prepare()
	for _, word := range states[:2] {
		enter(word)
		do("vm", "snapshot", "web@"+word)
	}
	enter("new")

	do("vm", "migrate", "web", "--to", "b")
	guest = consoleThere(t, s, "b", "web")
	want("new")
	do("host", "drain", "a1", "--by", "10m")
	check(t, s.Kill("a"))
	check(t, os.RemoveAll(s.Folder("a")))
	do("host", "remove", "a1")

	for _, word := range []string{"two", "one"} {
		do("vm", "stop", "--force", "web")
		do("vm", "rollback", "web@"+word)
		do("vm", "rm", "web@"+word)
		do("vm", "start", "web")
		guest = consoleThere(t, s, "b", "web")
		guest.expect("@ready")
		prepare()
		want(word)
		// UEFI starts a given kernel before it has enabled the IDE channels.
		guest.do(`cd /sys/bus/pci/drivers/ata_piix && printf '\000\200\000\200' | dd of=%[1]s/config bs=1 seek=64 && echo %[1]s >unbind && echo %[1]s >bind`, "0000:00:01.1")
		guest.do(`wait_for '[ -b /dev/sr0 ]' && [ "$(dd if=/dev/sr0 bs=10 skip=50000 count=1 2>/dev/null)" = "of the CD" ]`)
	}
	if vm := vmInfo(t, do, "web"); vm.State != api.VMRunning || len(vm.Snapshots) != 0 {
		t.Errorf("got %+v", vm)
	}
	do("vm", "stop", "--force", "web")
}
