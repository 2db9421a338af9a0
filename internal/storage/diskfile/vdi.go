package diskfile

import "encoding/binary"

// checkVDI checks the block map of a VDI. The header, little-endian: 64 signature, 340
// offset of the map, 344 offset of the data, 368 size of the disk, 376 size of a block,
// 384 number of blocks. An entry of the map is the number of a block of the file.
func checkVDI(f File) error {
	h, err := f.read(0, SectorSize)
	if err != nil {
		return err
	}
	const unused = 0xfffffffe // and the one above it
	mapOffset := uint64(binary.LittleEndian.Uint32(h[340:]))
	dataOffset := uint64(binary.LittleEndian.Uint32(h[344:]))
	diskBytes := binary.LittleEndian.Uint64(h[368:])
	blockBytes := uint64(binary.LittleEndian.Uint32(h[376:]))
	count := uint64(binary.LittleEndian.Uint32(h[384:]))
	if binary.LittleEndian.Uint32(h[64:]) != 0xbeda107f || blockBytes == 0 || blockBytes > 1<<30 || count < divideUp(diskBytes, blockBytes) {
		return unsound("its header is not that of a VDI image")
	}
	return f.table(mapOffset, count, 4, func(i uint64, b []byte) error {
		at := uint64(binary.LittleEndian.Uint32(b))
		if at >= unused {
			return nil
		}
		return f.needs(dataOffset+at*blockBytes, clip(i, blockBytes, diskBytes))
	})
}
