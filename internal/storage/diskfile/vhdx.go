package diskfile

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"

	"scstore"
)

// Offsets in a VHDX, in bytes.
const (
	vhdxRegions1    = 192 << 10
	vhdxRegions2    = 256 << 10
	vhdxRegionBytes = 64 << 10
	vhdxUnit        = 1 << 20
	vhdxMaxEntries  = 2047 // of the regions and of the metadata
)

// The identifiers of its parts, in their stored form.
const (
	vhdxBAT        = "\x66\x77\xc2\x2d\x23\xf6\x00\x42\x9d\x64\x11\x5e\x9b\xfd\x4a\x08"
	vhdxMetadata   = "\x06\xa2\x7c\x8b\x90\x47\x9a\x4b\xb8\xfe\x57\x5f\x05\x0f\x88\x6e"
	vhdxParameters = "\x37\x67\xa1\xca\x36\xfa\x43\x4d\xb3\xb6\x33\xf0\xaa\x44\xe7\x6b"
	vhdxDiskSize   = "\x24\x42\xa5\x2f\x1b\xcd\x76\x48\xb2\x11\x5d\xbe\xd8\x3b\xf4\xb8"
	vhdxSectorSize = "\x1d\xbf\x41\x81\x6f\xa9\x09\x47\xba\x47\xf2\x33\xa8\xfa\xab\x5f"
)

// vhdxPart is a region of the file, or an item of its metadata.
type vhdxPart struct{ offset, length uint64 }

// checkVHDX checks the block table of a VHDX. Everything is little-endian. The region
// table (signature "regi", 8 number of entries, from 16 on entries of 32 bytes: 0
// identity, 16 offset, 24 length) names the metadata and the block table.
func checkVHDX(f File) error {
	if f.Size%vhdxUnit != 0 {
		return unsound("its length is not whole")
	}
	regions, err := vhdxRegions(f)
	if err != nil {
		return err
	}
	metadata, hasMetadata := regions[vhdxMetadata]
	bat, hasBAT := regions[vhdxBAT]
	if !hasMetadata || !hasBAT {
		return unsound("it has no block table")
	}
	blockBytes, diskBytes, sectorBytes, err := vhdxSizes(f, metadata)
	if err != nil {
		return err
	}
	ratio := (1 << 23) * sectorBytes / blockBytes // blocks for each entry of a bitmap
	blocks := divideUp(diskBytes, blockBytes)
	count := blocks
	if blocks > 0 {
		count += (blocks - 1) / ratio
	}
	if count > bat.length/8 {
		return unsound("its block table is too small")
	}
	return f.table(bat.offset, count, 8, func(i uint64, b []byte) error {
		entry := binary.LittleEndian.Uint64(b)
		const state, present, partly = 7, 6, 7
		if i%(ratio+1) == ratio || entry&state != present && entry&state != partly {
			return nil
		}
		return f.needs(entry/vhdxUnit*vhdxUnit, clip(i-i/(ratio+1), blockBytes, diskBytes))
	})
}

// vhdxRegions reads the first of the two region tables that is valid.
func vhdxRegions(f File) (map[string]vhdxPart, error) {
	for _, off := range []uint64{vhdxRegions1, vhdxRegions2} {
		b, err := f.read(off, vhdxRegionBytes)
		if err != nil {
			return nil, err
		}
		sum := binary.LittleEndian.Uint32(b[4:])
		clear(b[4:8])
		count := binary.LittleEndian.Uint32(b[8:])
		if string(b[:4]) != "regi" || sum != crc32.Checksum(b, crc32.MakeTable(crc32.Castagnoli)) || count > vhdxMaxEntries {
			continue
		}
		parts := map[string]vhdxPart{}
		for i := range int(count) {
			e := b[16+32*i:][:32]
			p := vhdxPart{binary.LittleEndian.Uint64(e[16:]), uint64(binary.LittleEndian.Uint32(e[24:]))}
			if err := f.needs(p.offset, p.length); err != nil {
				return nil, err
			}
			parts[string(e[:16])] = p
		}
		return parts, nil
	}
	return nil, unsound("its region table is damaged")
}

// vhdxSizes reads the metadata: a table (signature "metadata", 10 number of entries,
// from 32 on entries of 32 bytes: 0 identity, 16 offset, 20 length) and items.
func vhdxSizes(f File, region vhdxPart) (blockBytes, diskBytes, sectorBytes uint64, err error) {
	table, err := f.read(region.offset, vhdxRegionBytes)
	if err != nil {
		return 0, 0, 0, err
	}
	count := binary.LittleEndian.Uint16(table[10:])
	if string(table[:8]) != "metadata" || count > vhdxMaxEntries {
		return 0, 0, 0, unsound("its metadata are damaged")
	}
	flags := uint32(0)
	for i := range int(count) {
		e := table[32+32*i:][:32]
		at := region.offset + uint64(binary.LittleEndian.Uint32(e[16:]))
		item, err := f.read(at, 8)
		if err != nil {
			return 0, 0, 0, err
		}
		switch string(e[:16]) {
		case vhdxParameters:
			blockBytes, flags = uint64(binary.LittleEndian.Uint32(item)), binary.LittleEndian.Uint32(item[4:])
		case vhdxDiskSize:
			diskBytes = binary.LittleEndian.Uint64(item)
		case vhdxSectorSize:
			sectorBytes = uint64(binary.LittleEndian.Uint32(item))
		}
	}
	const hasParent = 2
	switch {
	case flags&hasParent != 0:
		return 0, 0, 0, scstore.Hint(fmt.Errorf("it is a differencing VHDX, which contains only the changes to its parent: %w", scstore.ErrInvalid),
			"merge it with its parent first")
	case blockBytes < vhdxUnit || blockBytes > 256<<20 || blockBytes&(blockBytes-1) != 0 || sectorBytes != 512 && sectorBytes != 4096:
		return 0, 0, 0, unsound("its metadata are damaged")
	}
	return blockBytes, diskBytes, sectorBytes, nil
}
