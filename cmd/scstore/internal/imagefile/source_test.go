package imagefile

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"scstore"
)

// stream hides that a file is one.
type stream struct{ io.Reader }

// refused fails the test unless the import failed with the wanted error, and error and hint
// contain says.
func refused(t *testing.T, what string, err, want error, says string) {
	t.Helper()
	hint, ok := errors.AsType[*scstore.HintError](err)
	if !errors.Is(err, want) || !ok || !strings.Contains(err.Error()+"\n"+hint.Hint, says) {
		t.Errorf("%s: got %v, want %v with a hint, and %q", what, err, want, says)
	}
}

func TestImport_WhatIsNoDiskIsRefusedByItsName(t *testing.T) {
	dir := t.TempDir()
	for name, magic := range map[string]string{
		"zip": "PK\x03\x04", "7z": "7z\xbc\xaf\x27\x1c", "Android sparse": "\x3a\xff\x26\xed", "VMA": "VMA\x00",
		"rar": "Rar!\x1a\x07", "ELF": "\x7fELF", "saved state": "QEVM", "QED": "QED\x00", "libvirt": "LibvirtQemudSave",
	} {
		b := make([]byte, 1<<20)
		copy(b, magic)
		file := write(t, filepath.Join(dir, "disk.img"), b)
		_, err := imported(t.Context(), nil, file, Options{})
		refused(t, name, err, scstore.ErrInvalid, name)
		_, err = imported(t.Context(), stream{bytes.NewReader(b)}, "-", Options{size: "1M"})
		refused(t, name+" from a pipe", err, scstore.ErrInvalid, name)
		_, err = imported(t.Context(), nil, write(t, filepath.Join(dir, "disk.img.zst"), compressed(t, "zstd", b)), Options{})
		refused(t, name+" in zstd", err, scstore.ErrInvalid, name)
		for _, in := range []string{file, "-"} {
			got, err := imported(t.Context(), stream{bytes.NewReader(b)}, in, Options{Format: "raw", size: "1M"})
			if err != nil || !bytes.Equal(got, b) {
				t.Errorf("%s as raw bytes, from %s: %v", name, in, err)
			}
		}
	}
}

// compressed runs a compressor.
func compressed(t *testing.T, tool string, b []byte) []byte {
	t.Helper()
	cmd := exec.Command(tool, "-c")
	cmd.Stdin = bytes.NewReader(b)
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%s: %v", tool, err)
	}
	return out
}

func TestImport_FixedVHDLosesItsFooter(t *testing.T) {
	dir := t.TempDir()
	want := randomDisk(1, 1<<20)
	file := fixedVHD(t, write(t, filepath.Join(dir, "disk.raw"), want))
	vhd, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	renamed := write(t, filepath.Join(dir, "disk.img"), vhd)
	packed := write(t, filepath.Join(dir, "disk.vhd.gz"), compressed(t, "gzip", vhd))
	tool(t, "tar", "-C", dir, "-czf", filepath.Join(dir, "disk.tgz"), "disk.vhd")
	redirected, err := os.Open(file)
	if err != nil {
		t.Fatal(err)
	}
	for name, in := range map[string]struct {
		stdin io.Reader
		file  string
		o     Options
	}{
		"a file":            {nil, file, Options{}},
		"by its format":     {nil, renamed, Options{Format: "vpc"}},
		"another name":      {nil, renamed, Options{}},
		"gzip":              {nil, packed, Options{}},
		"gzip, with a size": {nil, packed, Options{size: "1M"}},
		"tar.gz":            {nil, filepath.Join(dir, "disk.tgz"), Options{}},
		"standard input":    {redirected, "-", Options{}},
		"a pipe":            {stream{bytes.NewReader(vhd)}, "-", Options{size: "1M"}},
		"a pipe, by format": {stream{bytes.NewReader(vhd)}, "-", Options{Format: "vpc"}},
	} {
		got, err := imported(t.Context(), in.stdin, in.file, in.o)
		if err != nil || !bytes.Equal(got, want) {
			t.Errorf("%s: %d bytes, %v", name, len(got), err)
		}
	}
	_, err = imported(t.Context(), stream{bytes.NewReader(vhd)}, "-", Options{size: fmt.Sprint(len(vhd))})
	refused(t, "a pipe with the size of the file", err, scstore.ErrInvalid, "--size 1048576")
}

func TestImport_PackedDisksComeOutWhole(t *testing.T) {
	dir := t.TempDir()
	t.Setenv("TMPDIR", t.TempDir())
	want := randomDisk(2, 2<<20)
	raw := write(t, filepath.Join(dir, "disk.raw"), want)
	qcow2 := converted("qcow2", "")(t, raw)
	vmdk := converted("vmdk", "subformat=streamOptimized")(t, raw)
	tool(t, "sh", "-ec", "cd "+dir+`; echo x > a.ovf; cp disk.vmdk disk-2.vmdk
		tar cf one.ova a.ovf disk.vmdk; tar cf two.ova a.ovf disk.vmdk disk-2.vmdk; xz -k one.ova; xz -k disk.qcow2
		mkdir folder; cp disk.raw folder/root; tar czf folder.tar.gz folder; bzip2 -k disk.raw`)
	at := func(name string) string { return filepath.Join(dir, name) }
	for name, o := range map[string]Options{
		"one.ova": {}, "one.ova.xz": {}, "two.ova": {Disk: "disk-2.vmdk"},
		"disk.qcow2.xz": {}, "disk.raw.bz2": {}, "disk.qcow2": {size: "2M"},
		"folder.tar.gz": {Disk: "folder/root"},
	} {
		got, err := imported(t.Context(), nil, at(name), o)
		if err != nil || !bytes.Equal(got, want) {
			t.Errorf("%s: %d bytes, %v", name, len(got), err)
		}
		b, err := os.ReadFile(at(name))
		if err != nil {
			t.Fatal(err)
		}
		o.size = ""
		if name == "disk.raw.bz2" {
			o.size = "2M"
		}
		got, err = imported(t.Context(), stream{bytes.NewReader(b)}, "-", o)
		if err != nil || !bytes.Equal(got, want) {
			t.Errorf("%s from a pipe: %d bytes, %v", name, len(got), err)
		}
	}
	_, err := imported(t.Context(), nil, at("two.ova"), Options{})
	refused(t, "two disks", err, scstore.ErrInvalid, `"disk.vmdk", "disk-2.vmdk"`)
	_, err = imported(t.Context(), nil, at("folder.tar.gz"), Options{})
	refused(t, "no disk", err, scstore.ErrInvalid, "--disk")
	_, err = imported(t.Context(), nil, qcow2, Options{Disk: "x"})
	refused(t, "no archive", err, scstore.ErrInvalid, "--disk")
	_, err = imported(t.Context(), nil, vmdk, Options{size: "1M"})
	refused(t, "another size", err, scstore.ErrInvalid, "--size")
	if left, err := os.ReadDir(os.Getenv("TMPDIR")); err != nil || len(left) > 0 {
		t.Errorf("temporary files are left: %v, %v", left, err)
	}
}

func TestImport_NameThatDoesNotFitTheContentIsRefused(t *testing.T) {
	dir := t.TempDir()
	zeros := make([]byte, 1<<20)
	for _, suffix := range []string{"qcow2", "vmdk", "vdi", "vhdx", "vhd", "ova", "gz", "xz", "zip"} {
		_, err := imported(t.Context(), nil, write(t, filepath.Join(dir, "disk."+suffix), zeros), Options{})
		refused(t, suffix, err, scstore.ErrInvalid, "--format raw")
	}
	if _, err := imported(t.Context(), nil, write(t, filepath.Join(dir, "disk-flat.vmdk"), zeros), Options{}); err != nil {
		t.Errorf("a flat extent is a raw disk: %v", err)
	}
}

func TestImport_RawDiskThatAVMWritesToIsBusy(t *testing.T) {
	file := write(t, filepath.Join(t.TempDir(), "disk.raw"), make([]byte, 1<<20))
	vm := exec.Command("qemu-io", "-f", "raw", file)
	in, err := vm.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	out, err := vm.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := vm.Start(); err != nil {
		t.Fatal(err)
	}
	if _, err := io.WriteString(in, "write -P 1 0 4k\n"); err != nil {
		t.Fatal(err)
	}
	lines := bufio.NewScanner(out)
	for lines.Scan() {
		if strings.Contains(lines.Text(), "wrote") {
			break
		}
	}
	for _, format := range []string{"", "raw"} {
		_, err := imported(t.Context(), nil, file, Options{Format: format})
		refused(t, "format "+format, err, scstore.ErrBusy, "stop the VM")
	}
	if err := errors.Join(in.Close(), vm.Wait()); err != nil {
		t.Fatal(err)
	}
	got, err := imported(t.Context(), nil, file, Options{})
	if err != nil || got[0] != 1 {
		t.Errorf("after the VM has ended: %v", err)
	}
}

func TestImport_ImageThatWasNotClosedHasAHint(t *testing.T) {
	file := filepath.Join(t.TempDir(), "disk.qcow2")
	tool(t, "qemu-img", "create", "-q", "-f", "qcow2", "-o", "lazy_refcounts=on", file, "1M")
	if err := exec.Command("qemu-io", "-f", "qcow2", "-c", "write -P 1 0 1M", "-c", "abort", file).Run(); err == nil {
		t.Fatal("qemu-io did not abort")
	}
	_, err := imported(t.Context(), nil, file, Options{})
	refused(t, "lazy refcounts", err, scstore.ErrInvalid, "qemu-img check -r all "+file)
	_ = exec.Command("qemu-img", "check", "-q", "-r", "all", file).Run() // its exit code depends on its findings
	got, err := imported(t.Context(), nil, file, Options{})
	if err != nil || !bytes.Equal(got, bytes.Repeat([]byte{1}, 1<<20)) {
		t.Errorf("after the repair: %v", err)
	}
}

func TestImport_RawBaseThatIsShorterIsRight(t *testing.T) {
	dir := t.TempDir()
	base := randomDisk(3, 1<<20)
	write(t, filepath.Join(dir, "base.raw"), base)
	file := filepath.Join(dir, "over.qcow2")
	tool(t, "qemu-img", "create", "-q", "-f", "qcow2", "-b", "base.raw", "-F", "raw", file, "2M")
	got, err := imported(t.Context(), nil, file, Options{External: true})
	if want := append(base, make([]byte, 1<<20)...); err != nil || !bytes.Equal(got, want) {
		t.Errorf("got %d bytes, %v", len(got), err)
	}
	write(t, filepath.Join(dir, "base.raw"), base[:len(base)-1])
	_, err = imported(t.Context(), nil, file, Options{External: true})
	refused(t, "a part of a sector", err, scstore.ErrInvalid, "base.raw")
}

func TestImport_DataFileIsNotOpenedWithoutLeave(t *testing.T) {
	dir := t.TempDir()
	raw := write(t, filepath.Join(dir, "disk.raw"), randomDisk(4, 1<<20))
	_, err := imported(t.Context(), nil, dataFile(t, raw), Options{})
	refused(t, "a data file", err, scstore.ErrInvalid, "--allow-external")
}

func TestImport_VHDHasTheSizeOfItsFooter(t *testing.T) {
	dir := t.TempDir()
	// No geometry of cylinders, heads and sectors has this size.
	want := randomDisk(5, 5<<20+512*8)
	raw := write(t, filepath.Join(dir, "disk.raw"), want)
	file := filepath.Join(dir, "disk.vpc")
	tool(t, "qemu-img", "convert", "-f", "raw", "-O", "vpc", "-o", "force_size=on", raw, file)
	vhd, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	// Another program made it: QEMU believes the geometry of programs that it does not know.
	setCreator(vhd[:512], "vbox")
	setCreator(vhd[len(vhd)-512:], "vbox")
	got, err := imported(t.Context(), nil, write(t, file, vhd), Options{})
	if err != nil || !bytes.Equal(got, want) {
		t.Errorf("got %d of %d bytes, %v", len(got), len(want), err)
	}
}

// setCreator names the program that made a VHD in its footer.
func setCreator(footer []byte, name string) {
	copy(footer[28:], name)
	clear(footer[64:68])
	sum := uint32(0)
	for _, b := range footer {
		sum += uint32(b)
	}
	sum = ^sum
	copy(footer[64:], []byte{byte(sum >> 24), byte(sum >> 16), byte(sum >> 8), byte(sum)})
}

// TestImport_ACutDiskIsRefused: wherever it is, unless its bytes are wanted as they are.
func TestImport_ACutDiskIsRefused(t *testing.T) {
	dir := t.TempDir()
	disk := filepath.Join(dir, "disk.img")
	if out, err := exec.Command("mkfs.ext4", "-q", disk, "2M").CombinedOutput(); err != nil {
		t.Fatalf("mkfs.ext4: %v: %s", err, out)
	}
	b, err := os.ReadFile(disk)
	if err != nil {
		t.Fatal(err)
	}
	cut := b[:1<<20]
	for name, file := range map[string]string{
		"a file":  write(t, filepath.Join(dir, "cut.img"), cut),
		"in zstd": write(t, filepath.Join(dir, "cut.img.zst"), compressed(t, "zstd", cut)),
	} {
		_, err := imported(t.Context(), nil, file, Options{})
		refused(t, name, err, scstore.ErrInvalid, "needs 2097152 bytes, but the file has only 1048576")
	}
	if got, err := imported(t.Context(), nil, filepath.Join(dir, "cut.img"), Options{Format: "raw"}); err != nil || !bytes.Equal(got, cut) {
		t.Errorf("as raw bytes: %v", err)
	}
	if got, err := imported(t.Context(), nil, disk, Options{}); err != nil || !bytes.Equal(got, b) {
		t.Errorf("the whole disk: %v", err)
	}
}

func TestImport_NamesOfBackingFiles(t *testing.T) {
	dir := t.TempDir()
	want := bytes.Repeat([]byte("x"), 1<<20)
	base := write(t, filepath.Join(dir, "base.raw"), want)
	over := filepath.Join(dir, "over.qcow2")
	create := func(backing string) {
		t.Helper()
		create := exec.Command("qemu-img", "create", "-q", "-f", "qcow2", "-b", backing, "-F", "raw", over)
		if out, err := create.CombinedOutput(); err != nil {
			t.Fatalf("qemu-img: %v: %s", err, out)
		}
	}
	create("file:" + base)
	_, err := imported(t.Context(), nil, over, Options{})
	refused(t, "file:", err, scstore.ErrInvalid, "--allow-external")
	if got, err := imported(t.Context(), nil, over, Options{External: true}); err != nil || !bytes.Equal(got, want) {
		t.Errorf("file: with --allow-external: %v", err)
	}
	create(`json:{"driver":"raw","file":{"driver":"file","filename":"` + base + `"}}`)
	_, err = imported(t.Context(), nil, over, Options{External: true})
	refused(t, "json:", err, scstore.ErrInvalid, "qemu-img convert")
}
