package diskfile

import (
	"encoding/binary"
	"fmt"

	"scstore"
)

// checkVHD checks a VHD of dynamic size: a copy of the footer at its beginning (Tail),
// at 16 of it the offset of a header: 16 offset of the table, 28 number of its entries,
// 32 size of a block; big-endian. An entry is the first sector of a block, which begins
// with a bitmap of its sectors.
func checkVHD(f File) error {
	footer, err := f.read(0, TailBytes)
	if err != nil {
		return err
	}
	diskBytes, kind, ok := parseFooter(footer)
	switch {
	case !ok:
		return unsound("its header is not that of a VHD image")
	case kind == vhdDifferencing:
		return scstore.Hint(fmt.Errorf("it is a differencing VHD, which contains only the changes to its parent: %w", scstore.ErrInvalid),
			"merge it with its parent first")
	case kind != vhdDynamic:
		return unsound("its header names no kind of VHD image")
	}
	h, err := f.read(binary.BigEndian.Uint64(footer[16:]), 1024)
	if err != nil {
		return err
	}
	tableOffset := binary.BigEndian.Uint64(h[16:])
	count := uint64(binary.BigEndian.Uint32(h[28:]))
	blockBytes := uint64(binary.BigEndian.Uint32(h[32:]))
	if string(h[:8]) != "cxsparse" || blockBytes < SectorSize || blockBytes%SectorSize != 0 || count < divideUp(diskBytes, blockBytes) {
		return unsound("its second header is not that of a VHD image")
	}
	bitmapBytes := divideUp(divideUp(blockBytes/SectorSize, 8), SectorSize) * SectorSize
	return f.table(tableOffset, count, 4, func(i uint64, b []byte) error {
		at := uint64(binary.BigEndian.Uint32(b))
		if at == 0xffffffff {
			return nil
		}
		return f.needs(at*SectorSize, bitmapBytes+clip(i, blockBytes, diskBytes))
	})
}
