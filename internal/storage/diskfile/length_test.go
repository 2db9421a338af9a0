package diskfile

import (
	"encoding/binary"
	"errors"
	"hash/crc32"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"scstore"
)

// disks are the beginnings of disks of 64 MiB, as other programs write them.
func disks(t *testing.T) map[string][]byte {
	t.Helper()
	const size = 64 << 20
	iso := make([]byte, LengthBytes)
	copy(iso[isoVolume:], "\x01CD001")
	binary.LittleEndian.PutUint32(iso[isoVolume+80:], size/2048)
	binary.BigEndian.PutUint32(iso[isoVolume+84:], size/2048)
	binary.LittleEndian.PutUint16(iso[isoVolume+128:], 2048)
	list := map[string][]byte{"ISO": iso}
	for name, sector := range map[string]int{"GPT": 512, "GPT with sectors of 4096": 4096} {
		gpt := bootRecord(make([]byte, LengthBytes))
		gpt[450] = 0xee // as the partition of the old table, which is longer than the disk
		binary.LittleEndian.PutUint32(gpt[454:], 1)
		binary.LittleEndian.PutUint32(gpt[458:], 1<<32-1)
		h := gpt[sector:][:92]
		copy(h, "EFI PART")
		binary.LittleEndian.PutUint32(h[12:], 92)
		binary.LittleEndian.PutUint64(h[32:], uint64(size/sector-1))
		binary.LittleEndian.PutUint32(h[16:], crc32.ChecksumIEEE(h))
		list[name] = gpt
	}
	mbr := bootRecord(make([]byte, LengthBytes))
	mbr[446], mbr[450] = 0x80, 0x83
	binary.LittleEndian.PutUint32(mbr[454:], 2048)
	binary.LittleEndian.PutUint32(mbr[458:], size/SectorSize-2048)
	list["MBR"] = mbr
	xfs := make([]byte, LengthBytes)
	copy(xfs, "XFSB")
	binary.BigEndian.PutUint32(xfs[4:], 4096)
	binary.BigEndian.PutUint64(xfs[8:], size/4096)
	list["XFS"] = xfs

	file := filepath.Join(t.TempDir(), "ext4")
	if out, err := exec.Command("mkfs.ext4", "-q", file, "64M").CombinedOutput(); err != nil {
		t.Fatalf("mkfs.ext4: %v: %s", err, out)
	}
	b, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	list["ext4"] = b[:LengthBytes]
	return list
}

func TestWhole_ADiskThatSaysItsLengthMustHaveIt(t *testing.T) {
	const size = 64 << 20
	for name, head := range disks(t) {
		for _, n := range []int64{size, size + SectorSize, 2 * size} {
			if err := Whole(head, n); err != nil {
				t.Errorf("%s with %d bytes: %v", name, n, err)
			}
		}
		for _, n := range []int64{size - SectorSize, size / 2, LengthBytes} {
			err := Whole(head, n)
			if hint, ok := errors.AsType[*scstore.HintError](err); !errors.Is(err, scstore.ErrInvalid) || !ok || hint.Hint != hintFetch {
				t.Errorf("%s, cut to %d bytes: %v", name, n, err)
			}
		}
	}
}

func TestWhole_OthersHaveAnyLength(t *testing.T) {
	for name, b := range map[string][]byte{
		"nothing": nil, "zeros": head(0, ""), "a boot record with code": bootRecord(head(446, "No operating system found, press a key to restart")),
		"GPT without its checksum": head(512, "EFI PART\x00\x00\x01\x00\x5c\x00\x00\x00"),
	} {
		if err := Whole(b, SectorSize); err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func FuzzWhole(f *testing.F) {
	f.Add(make([]byte, 600), int64(512))
	f.Fuzz(func(t *testing.T, head []byte, size int64) {
		if err := Whole(head, max(0, size)); err != nil && !errors.Is(err, scstore.ErrInvalid) {
			t.Error(err)
		}
	})
}
