package vmfile

import (
	"archive/tar"
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
	"unicode/utf16"

	"scstore"
	"scstore/internal/api"
)

const macs = "the MAC addresses of its network cards"

var samples = map[string]Machine{
	"web.xml": {
		Name: "web", CPUs: 2, MemoryBytes: 2 << 30, Cards: 1, VMSettings: api.VMSettings{Firmware: uefi, DiskBus: virtio, NIC: virtio, Description: "the shop"},
		Disks: []Disk{{Key: "vda", File: "/images/web.qcow2", Format: "qcow2", bus: virtio}, {Key: "sda", File: "/dev/vg/data", Format: "raw", bus: sata}},
		LeftOut: []string{
			"the settings in <cpu>", "the cdrom /iso/debian.iso", "the device <tpm>", "the bus of disk sda: all disks are virtio",
			"the variables of UEFI and Secure Boot: the guest has to boot from EFI/BOOT/BOOTX64.EFI or as Windows does", macs,
		},
	},
	"100.conf": {
		Name: "web", CPUs: 4, MemoryBytes: 4 << 30, Cards: 1,
		VMSettings: api.VMSettings{Firmware: "bios", DiskBus: scsi, NIC: e1000e, Description: "the shop: front", Tags: []string{"prod", "shop"}, Autostart: 3},
		Disks: []Disk{
			{Key: "scsi1", Storage: "local-lvm:vm-100-disk-0", Format: "raw", bus: scsi}, {Key: "scsi0", Storage: "local:100/vm-100-disk-1.qcow2", Format: "qcow2", bus: scsi},
		},
		LeftOut: []string{"its snapshots and pending changes", "the cdrom local:iso/debian.iso", `the model "e1000" of a network card: all are e1000e`, "the setting cpu", macs},
	},
	"web.ovf": {
		Name: "web", CPUs: 2, MemoryBytes: 1 << 30, Cards: 1, VMSettings: api.VMSettings{Firmware: "bios", DiskBus: sata, NIC: e1000e},
		Disks:   []Disk{{Key: "vmdisk1", File: "web disk.vmdk", bus: sata}},
		LeftOut: []string{"the controller lsilogic: disks have SATA", "the empty disk vmdisk2: create a volume, and attach it", "the device Sound", macs},
	},
}

func sample(t testing.TB, name string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join("testdata", name))
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

func TestRead_HoweverTheFileWasSaved(t *testing.T) {
	for name, want := range samples {
		text := sample(t, name)
		windows := "\ufeff" + strings.ReplaceAll(text, "\n", "\r\n")
		var wide []byte
		for _, unit := range utf16.Encode([]rune(strings.Replace(windows, "UTF-8", "UTF-16", 1))) {
			wide = append(wide, byte(unit), byte(unit>>8))
		}
		for how, saved := range map[string]string{"as it is": text, "on Windows": windows, "by PowerShell": string(wide)} {
			if got, err := Read(strings.NewReader(saved)); err != nil || !reflect.DeepEqual(got, want) {
				t.Errorf("%s %s: %v\ngot  %+v\nwant %+v", name, how, err, got, want)
			}
		}
	}
}

func archive(t testing.TB, name, content string) string {
	t.Helper()
	var b bytes.Buffer
	w := tar.NewWriter(&b)
	err := w.WriteHeader(&tar.Header{Name: name, Size: int64(len(content))})
	_, written := w.Write([]byte(content))
	if err := errors.Join(err, written, w.Close()); err != nil {
		t.Fatal(err)
	}
	return b.String()
}

func TestRead_DisksOfAnOVAAreInIt(t *testing.T) {
	m, err := Read(strings.NewReader(archive(t, "web.ovf", sample(t, "web.ovf"))))
	if err != nil || m.Disks[0].Member != "web disk.vmdk" || m.Disks[0].File != "" {
		t.Errorf("got %+v, %v", m.Disks, err)
	}
}

func TestRead_SaysWhatIsWrong(t *testing.T) {
	domain, ovf := sample(t, "web.xml"), sample(t, "web.ovf")
	for text, want := range map[string]string{
		"":                               "no disk",
		"QFI\xfb\x00\x00\x00\x03":        "no virtual machine",
		"Dear Sir,\n":                    "no virtual machine",
		"<network/>":                     "no virtual machine",
		"rootfs: local:100\n":            "container",
		domain[:len(domain)/2]:           "EOF",
		archive(t, "disk.vmdk", "x"):     "does not begin with an OVF",
		strings.Repeat("\n", MaxBytes+1): "no virtual machine",

		strings.Replace(domain, "'x86_64'", "'aarch64'", 1):           "not for x86",
		strings.Replace(domain, "2097100", "9223372036854775807", 1):  "size of memory",
		strings.Replace(domain, "'KiB'", "'pages'", 1):                "size of memory",
		strings.Replace(ovf, "web%20disk.vmdk", "..%2Fother.vmdk", 1): "not beside",
		strings.Replace(ovf, "web%20disk.vmdk", "/other.vmdk", 1):     "not beside",
	} {
		if _, err := Read(strings.NewReader(text)); !errors.Is(err, scstore.ErrInvalid) || !strings.Contains(err.Error(), want) {
			t.Errorf("%.40q: got %v, want %q", text, err, want)
		}
	}
}

func FuzzRead(f *testing.F) {
	for name := range samples {
		f.Add(sample(f, name))
	}
	f.Add(archive(f, "web.ovf", sample(f, "web.ovf")))
	f.Fuzz(func(t *testing.T, text string) {
		m, err := Read(strings.NewReader(text))
		if err == nil && (len(m.Disks) == 0 || m.CPUs < 1 || m.MemoryBytes < mib || m.MemoryBytes%mib != 0 || m.DiskBus == "") {
			t.Errorf("got %+v", m)
		}
	})
}
