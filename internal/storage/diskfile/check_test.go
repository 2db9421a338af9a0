package diskfile

import (
	"bytes"
	"encoding/binary"
	"errors"
	"testing"

	"scstore"
)

// fileOf returns bytes as a file.
func fileOf(b []byte) File { return File{bytes.NewReader(b), int64(len(b))} }

// checkBytes checks an image; whatever a VMDK refers to is the image itself.
func checkBytes(format string, b []byte) error {
	f := fileOf(b)
	return Check(Image{Format: format, File: f, Data: &f, Open: func(string) (File, func(), error) { return f, func() {}, nil }})
}

// qcow2Of returns an image of one first table at 64 KiB, which names second tables.
func qcow2Of(diskBytes uint64, l2 ...uint64) []byte {
	b := make([]byte, 512<<10)
	copy(b, "QFI\xfb")
	binary.BigEndian.PutUint32(b[4:], 3)
	binary.BigEndian.PutUint32(b[20:], 16)
	binary.BigEndian.PutUint64(b[24:], diskBytes)
	binary.BigEndian.PutUint32(b[36:], uint32(len(l2)))
	binary.BigEndian.PutUint64(b[40:], 64<<10)
	for i, x := range l2 {
		binary.BigEndian.PutUint64(b[64<<10+8*i:], x)
	}
	return b
}

func vmdkOf(grain, entries uint32, directory uint64, descriptor uint64) []byte {
	b := make([]byte, 64<<10)
	copy(b, "KDMV")
	binary.LittleEndian.PutUint64(b[12:], 1<<20)
	binary.LittleEndian.PutUint64(b[20:], uint64(grain))
	binary.LittleEndian.PutUint64(b[28:], descriptor)
	binary.LittleEndian.PutUint32(b[44:], entries)
	binary.LittleEndian.PutUint64(b[56:], directory)
	return b
}

func TestCheck_TablesThatLieAreRefused(t *testing.T) {
	overlapping := make([]uint64, 1024)
	for i := range overlapping {
		overlapping[i] = 128 << 10
	}
	differencing := append(footer(vhdDifferencing, 1<<20), make([]byte, 4096)...)
	for name, tt := range map[string]struct {
		format string
		image  []byte
	}{
		"qcow2: no first table":            {FormatQcow2, qcow2Of(1 << 30)},
		"qcow2: a table beyond the end":    {FormatQcow2, qcow2Of(1<<20, 1<<40)},
		"qcow2: tables that overlap":       {FormatQcow2, qcow2Of(1<<39, overlapping...)},
		"vmdk: a directory beyond all":     {FormatVMDK, vmdkOf(128, 512, 1<<63, 1)},
		"vmdk: a directory at the end":     {FormatVMDK, vmdkOf(128, 512, vmdkAtEnd, 1)},
		"vmdk: no grain":                   {FormatVMDK, vmdkOf(0, 512, 1, 1)},
		"vmdk: an extent without its disk": {FormatVMDK, vmdkOf(128, 512, 1, 0)},
		"vmdk: no extents":                 {FormatVMDK, []byte("# Disk DescriptorFile\n")},
		"vmdk: zeros that qemu forgets":    {FormatVMDK, []byte("# Disk DescriptorFile\nRW 8 FLAT \"a\" 0\nRW 4096 ZERO\n")},
		"vmdk: an extent that is too long": {FormatVMDK, []byte("# Disk DescriptorFile\nRW 8 FLAT \"a\" 0\n")},
		"vpc: a differencing disk":         {FormatVHD, differencing},
		"vhdx: no regions":                 {FormatVHDX, make([]byte, 1<<20)},
		"vdi: zeros":                       {FormatVDI, make([]byte, 1<<20)},
		"raw: a part of a sector":          {FormatRaw, make([]byte, 1000)},
		"another format":                   {"qed", make([]byte, 1024)},
	} {
		err := checkBytes(tt.format, tt.image)
		if _, hinted := errors.AsType[*scstore.HintError](err); !errors.Is(err, scstore.ErrInvalid) || !hinted {
			t.Errorf("%s: got %v, want ErrInvalid with a hint", name, err)
		}
	}
}

func FuzzCheck(f *testing.F) {
	f.Add(uint8(0), qcow2Of(1<<20, 128<<10)[:200<<10])
	f.Add(uint8(1), vmdkOf(128, 512, 1, 1))
	f.Add(uint8(1), []byte("# Disk DescriptorFile\nRW 8 SPARSE \"a\"\n"))
	f.Add(uint8(2), head(64, "\x7f\x10\xda\xbe"))
	f.Add(uint8(3), append(footer(vhdDynamic, 1<<20), make([]byte, 4096)...))
	f.Add(uint8(4), make([]byte, 1<<20))
	f.Fuzz(func(t *testing.T, format uint8, b []byte) {
		formats := []string{FormatQcow2, FormatVMDK, FormatVDI, FormatVHD, FormatVHDX}
		err := checkBytes(formats[int(format)%len(formats)], b)
		if err != nil && !errors.Is(err, scstore.ErrInvalid) {
			t.Errorf("got %v, want ErrInvalid", err)
		}
	})
}
