package diskfile

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"

	"scstore"
)

// LengthBytes is how much of the beginning of a disk Whole needs.
const LengthBytes = isoVolume + 2048

// isoVolume is the offset of the description of a file system of ISO 9660.
const isoVolume = 32 << 10

// lengths find out how long a disk is from what it contains. The first one that knows decides:
// an ISO that also boots from a USB stick has partition tables, too. Each gets LengthBytes.
var lengths = []struct {
	what  string
	bytes func(head []byte) uint64 // 0: it is not there
}{
	{"file system (ISO 9660)", isoBytes},
	{"partition table (GPT)", gptBytes},
	{"file system (XFS)", xfsBytes},
	{"file system (ext)", extBytes},
	{"partition table (MBR)", mbrBytes},
}

// Whole checks that a raw disk of sizeBytes has the length that its content implies. head is
// its beginning, at most LengthBytes. Errors: ErrInvalid if it was cut.
func Whole(head []byte, sizeBytes int64) error {
	full := make([]byte, LengthBytes)
	copy(full, head)
	for _, l := range lengths {
		n := l.bytes(full)
		if n > uint64(sizeBytes) {
			return scstore.Hint(fmt.Errorf("its %s needs %d bytes, but the file has only %d, so it is truncated: %w", l.what, n, sizeBytes, scstore.ErrInvalid), hintFetch)
		}
		if n > 0 {
			break
		}
	}
	return nil
}

// isoBytes reads a primary volume descriptor: 0 type, 1 "CD001", 80 number of blocks, 128 bytes of
// a block; numbers are little-endian, then big-endian.
func isoBytes(head []byte) uint64 {
	d := head[isoVolume:]
	blocks := binary.LittleEndian.Uint32(d[80:])
	if string(d[:6]) != "\x01CD001" || blocks != binary.BigEndian.Uint32(d[84:]) {
		return 0
	}
	return uint64(blocks) * uint64(binary.LittleEndian.Uint16(d[128:]))
}

// gptBytes reads the header in the second sector, little-endian: 0 "EFI PART", 12 bytes of the
// header, 16 checksum, 32 sector of the copy, which is the last of the disk.
func gptBytes(head []byte) uint64 {
	for _, sector := range []uint64{SectorSize, 4096} {
		h := head[sector:][:sector]
		n := binary.LittleEndian.Uint32(h[12:])
		if string(h[:8]) != "EFI PART" || n < 92 || uint64(n) > sector {
			continue
		}
		sum := crc32.Update(crc32.ChecksumIEEE(h[:16]), crc32.IEEETable, make([]byte, 4))
		last := binary.LittleEndian.Uint64(h[32:])
		if crc32.Update(sum, crc32.IEEETable, h[20:n]) == binary.LittleEndian.Uint32(h[16:]) && last < scstore.MaxVolumeBytes {
			return (last + 1) * sector
		}
	}
	return 0
}

// xfsBytes reads a superblock, big-endian: 0 "XFSB", 4 bytes of a block, 8 number of blocks.
func xfsBytes(head []byte) uint64 {
	block, count := uint64(binary.BigEndian.Uint32(head[4:])), binary.BigEndian.Uint64(head[8:])
	if string(head[:4]) != "XFSB" || block > 64<<10 || count > scstore.MaxVolumeBytes {
		return 0
	}
	return block * count
}

// extBytes reads a superblock of ext2, ext3 or ext4, little-endian: 4 and 336 number of blocks, 24
// their size, 56 signature, 96 features, of which 0x80 is a number of 64 bits.
func extBytes(head []byte) uint64 {
	s := head[1024:]
	shift := binary.LittleEndian.Uint32(s[24:])
	if binary.LittleEndian.Uint16(s[56:]) != 0xef53 || shift > 6 {
		return 0
	}
	blocks := uint64(binary.LittleEndian.Uint32(s[4:]))
	if binary.LittleEndian.Uint32(s[96:])&0x80 != 0 {
		blocks |= uint64(binary.LittleEndian.Uint32(s[336:])&0xffff) << 32
	}
	return blocks << (10 + shift)
}

// mbrBytes reads the four partitions from 446 on, little-endian: 0 status, 4 type, 8 first sector, 12
// number of sectors. The boot record of a file system has the same signature, and code there.
func mbrBytes(head []byte) uint64 {
	end := uint64(0)
	for i := range 4 {
		p := head[446+16*i:][:16]
		first, count := uint64(binary.LittleEndian.Uint32(p[8:])), uint64(binary.LittleEndian.Uint32(p[12:]))
		switch {
		case !hasBootRecord(head), p[0]&0x7f != 0, p[4] == 0xee, p[4] == 0 && count != 0, p[4] != 0 && (first == 0 || count == 0):
			return 0
		case p[4] != 0:
			end = max(end, first+count)
		}
	}
	return end * SectorSize
}
