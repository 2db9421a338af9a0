package vmfile

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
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
		Name: "web", CPUs: 2, MemoryBytes: 2 << 30, Cards: 1, VMSettings: api.VMSettings{Firmware: uefi, DiskBus: virtio, NIC: virtio, Description: "the shop", Machine: q35, TPM: true},
		Disks: []Disk{{Key: "vda", File: "/images/web.qcow2", Format: "qcow2", bus: virtio}, {Key: "sda", File: "/dev/vg/data", Format: "raw", bus: sata}},
		LeftOut: []string{
			"the settings in <cpu>", "the cdrom /iso/debian.iso", "the bus of disk sda: all disks are virtio",
			"the variables of UEFI: the usual boot loaders are found without them",
			"the contents of its TPM: it gets a new one, so have the recovery keys of encrypted disks at hand", macs,
		},
	},
	"100.conf": {
		Name: "web", CPUs: 4, MemoryBytes: 4 << 30, Cards: 1,
		VMSettings: api.VMSettings{Firmware: "bios", DiskBus: scsi, NIC: e1000e, Description: "the shop: front", Tags: []string{"prod", "shop"}, Autostart: 3, Machine: pc},
		Disks: []Disk{
			{Key: "scsi1", Storage: "local-lvm:vm-100-disk-0", Format: "raw", bus: scsi}, {Key: "scsi0", Storage: "local:100/vm-100-disk-1.qcow2", Format: "qcow2", bus: scsi},
		},
		LeftOut: []string{
			"its snapshots and pending changes", "the cdrom local:iso/debian.iso", `the model "e1000" of a network card: all are e1000e`,
			"the option bridge=vmbr0 of net0", "the setting cpu", macs,
		},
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
			if got, err := Read(strings.NewReader(saved), ""); err != nil || !reflect.DeepEqual(got, want) {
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
	m, err := Read(strings.NewReader(archive(t, "web.ovf", sample(t, "web.ovf"))), "")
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
		archive(t, "disk.vmdk", "x"):     "without an OVF",
		strings.Repeat("\n", MaxBytes+1): "no virtual machine",

		strings.Replace(domain, "'x86_64'", "'aarch64'", 1):                   "not for x86",
		strings.Replace(domain, "2097100", "9223372036854775807", 1):          "size of memory",
		strings.Replace(domain, "'KiB'", "'pages'", 1):                        "size of memory",
		strings.Replace(ovf, "</Envelope>", "<VirtualSystem/></Envelope>", 1): "2 VMs",
	} {
		if _, err := Read(strings.NewReader(text), ""); !errors.Is(err, scstore.ErrInvalid) || !strings.Contains(err.Error(), want) {
			t.Errorf("%.40q: got %v, want %q", text, err, want)
		}
	}
}

func TestRead_ADiskElsewhereIsNotRead(t *testing.T) {
	for _, href := range []string{"..%2Fother.vmdk", "/other.vmdk", "https://example.org/disk.vmdk", "file:/etc/shadow"} {
		m, err := Read(strings.NewReader(strings.Replace(sample(t, "web.ovf"), "web%20disk.vmdk", href, 1)), "")
		if err != nil || m.Disks[0].File+m.Disks[0].Member != "" || m.Disks[0].Elsewhere == "" {
			t.Errorf("%s: got %+v, %v", href, m.Disks, err)
		}
	}
}

func TestRead_TakesOneConfigurationOfAnOVF(t *testing.T) {
	type size struct{ cpus, gib, cards int }
	for asked, want := range map[string]size{"": {2, 4, 1}, "small": {2, 4, 1}, "tiny": {1, 1, 1}, "large": {24, 64, 2}} {
		m, err := Read(strings.NewReader(sample(t, "sizes.ovf")), asked)
		if got := (size{m.CPUs, int(m.MemoryBytes >> 30), m.Cards}); err != nil || got != want || len(m.Configurations) != 3 || len(m.Disks) != 1 {
			t.Errorf("%q: got %+v, %v", asked, m, err)
		}
		if m.OS != windows || !m.SecureBoot || !m.TPM || m.Firmware != uefi {
			t.Errorf("%q: its platform is %+v", asked, m.VMSettings)
		}
	}
	if _, err := Read(strings.NewReader(sample(t, "sizes.ovf")), "huge"); !errors.Is(err, scstore.ErrInvalid) {
		t.Errorf("an unknown one: %v", err)
	}
}

func TestOVFUnit_IsAsTheStandardDefinesIt(t *testing.T) {
	for unit, want := range map[string]int64{
		"byte": 1, "byte * 2^10": 1 << 10, "byte*2 ^ 30": 1 << 30, "byte * 10^6": 1e6, "byte * 1024 * 1024": mib, "MegaBytes": mib, "MB": mib, "GB": 1 << 30, "": mib,
		"hertz * 10^6": 0, "byte * 2^63": 0, "byte * 2^-1": 0, "byte * x": 0,
	} {
		if got := ovfUnit(unit); got != want {
			t.Errorf("%q: got %d, want %d", unit, got, want)
		}
	}
}

func TestRead_FindsTheOVFAnywhereInAnArchive(t *testing.T) {
	const end = 1024 // the zeros after the last member
	first := archive(t, "web/._web.ovf", "x")
	plain := first[:len(first)-end] + archive(t, "web/web.ovf", sample(t, "web.ovf"))
	var packed bytes.Buffer
	w := gzip.NewWriter(&packed)
	if _, err := w.Write([]byte(plain)); err != nil || w.Close() != nil {
		t.Fatal(err)
	}
	for _, content := range []string{plain, packed.String()} {
		if m, err := Read(strings.NewReader(content), ""); err != nil || m.Disks[0].Member != "web/web disk.vmdk" {
			t.Errorf("got %+v, %v", m.Disks, err)
		}
	}
}

func TestRead_KeepsThePlatform(t *testing.T) {
	const id = "6f9619ff-8b86-d011-b42d-00c04fc964ff"
	for _, text := range []string{
		"ostype: win11\nbios: ovmf\nmachine: pc-q35-8.1\nefidisk0: l:e,pre-enrolled-keys=1\ntpmstate0: l:t\nsmbios1: uuid=" + id + "\nsata0: l:d\n",
		`<domain><uuid>` + id + `</uuid><os firmware='efi'><type machine='q35'/><nvram template='/OVMF_VARS_4M.ms.fd'/></os><features><hyperv/></features>
		<cpu><numa><cell memory='256' unit='MiB'/><cell memory='262144'/></numa></cpu><devices><tpm/><disk><source file='d'/></disk></devices></domain>`,
	} {
		m, err := Read(strings.NewReader(text), "")
		want := api.VMSettings{Firmware: uefi, DiskBus: sata, NIC: virtio, Machine: q35, OS: windows, SecureBoot: true, TPM: true}
		want.Tags = m.Tags // none, in either form
		if err != nil || !reflect.DeepEqual(m.VMSettings, want) || m.UUID != id || m.MemoryBytes != 512*mib {
			t.Errorf("%.20q: got %+v, %v", text, m, err)
		}
	}
}

func FuzzRead(f *testing.F) {
	for name := range samples {
		f.Add(sample(f, name))
	}
	f.Add(sample(f, "sizes.ovf"))
	f.Add(archive(f, "web.ovf", sample(f, "web.ovf")))
	f.Fuzz(func(t *testing.T, text string) {
		m, err := Read(strings.NewReader(text), "")
		if err == nil && (len(m.Disks) == 0 || m.CPUs < 1 || m.MemoryBytes < mib || m.MemoryBytes%mib != 0 || m.DiskBus == "") {
			t.Errorf("got %+v", m)
		}
	})
}
