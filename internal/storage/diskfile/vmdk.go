package diskfile

import (
	"encoding/binary"
	"fmt"
	"math"
	"regexp"
	"strconv"
	"strings"

	"scstore"
)

// Limits of a VMDK.
const (
	maxDescriptorBytes = 1 << 20
	maxExtents         = 1024
	maxGrainSectors    = 1 << 20
	maxTableEntries    = 512 // of a grain table
)

// Flags of a sparse extent, and the value that replaces an offset stored at its end.
const (
	vmdkZeroGrains = 1 << 2
	vmdkCompressed = 1 << 16
	vmdkMarkers    = 1 << 17
	vmdkAtEnd      = math.MaxUint64
)

// vmdkExtent is a part of a disk, in sectors.
type vmdkExtent struct {
	name    string
	sectors uint64
	sparse  bool
	offset  uint64 // in a flat extent
}

var extentLine = regexp.MustCompile(`^(RW|RDONLY|NOACCESS)\s+([0-9]+)\s+([A-Z]+)(?:\s+"([^"]*)"(?:\s+([0-9]+))?)?\s*$`)

// parseDescriptor parses the extents of a descriptor. It refuses unknown ones; QEMU skips
// them and so reads a different disk.
func parseDescriptor(text string) ([]vmdkExtent, error) {
	var list []vmdkExtent
	for line := range strings.Lines(text) {
		m := extentLine.FindStringSubmatch(strings.TrimSpace(line))
		if m == nil {
			continue
		}
		sectors, err := strconv.ParseUint(m[2], 10, 53)
		offset := uint64(0)
		if err == nil && m[5] != "" {
			offset, err = strconv.ParseUint(m[5], 10, 53)
		}
		kind := m[3]
		switch {
		case err != nil:
			return nil, unsound("a number in its descriptor is too large")
		case m[1] != "RW", m[4] == "", kind != "FLAT" && kind != "VMFS" && kind != "SPARSE":
			return nil, scstore.Hint(fmt.Errorf("its descriptor has an extent of the kind %s %s: %w", m[1], kind, scstore.ErrInvalid),
				"convert it first with the program that made it")
		case len(list) == maxExtents:
			return nil, unsound("it has too many extents")
		}
		list = append(list, vmdkExtent{name: m[4], sectors: sectors, sparse: kind == "SPARSE", offset: offset})
	}
	if len(list) == 0 {
		return nil, unsound("its descriptor has no extents")
	}
	return list, nil
}

// checkVMDK checks a disk in one file, or a descriptor and its extents.
func checkVMDK(f File, open func(name string) (File, func(), error)) error {
	head, err := f.read(0, int(min(f.Size, SectorSize)))
	if err != nil {
		return err
	}
	if strings.HasPrefix(string(head), "KDMV") {
		_, err := checkSparse(f, true)
		return err
	}
	text, err := f.read(0, int(min(f.Size, maxDescriptorBytes)))
	if err != nil {
		return err
	}
	extents, err := parseDescriptor(string(text))
	if err != nil {
		return err
	}
	for _, x := range extents {
		if err := x.check(open); err != nil {
			return fmt.Errorf("extent %q: %w", x.name, err)
		}
	}
	return nil
}

// check checks one extent of a descriptor.
func (x vmdkExtent) check(open func(name string) (File, func(), error)) error {
	f, done, err := open(x.name)
	if err != nil {
		return err
	}
	defer done()
	if !x.sparse {
		return f.needs(x.offset*SectorSize, x.sectors*SectorSize)
	}
	sectors, err := checkSparse(f, false)
	if err == nil && sectors < x.sectors {
		err = unsound("it is smaller than the descriptor says")
	}
	return err
}

// sparseExtent is the header of a sparse extent, little-endian: 8 flags, 12 capacity,
// 20 sectors of a grain, 28 offset of the descriptor, 44 entries of a grain table, 56
// offset of the grain directory; offsets are in sectors.
type sparseExtent struct {
	flags        uint32
	capacity     uint64
	grain        uint64
	descriptor   uint64
	tableEntries uint64
	directory    uint64
}

func parseSparse(f File, off uint64) (sparseExtent, error) {
	h, err := f.read(off, SectorSize)
	if err != nil {
		return sparseExtent{}, err
	}
	x := sparseExtent{
		flags:        binary.LittleEndian.Uint32(h[8:]),
		capacity:     binary.LittleEndian.Uint64(h[12:]),
		grain:        binary.LittleEndian.Uint64(h[20:]),
		descriptor:   binary.LittleEndian.Uint64(h[28:]),
		tableEntries: uint64(binary.LittleEndian.Uint32(h[44:])),
		directory:    binary.LittleEndian.Uint64(h[56:]),
	}
	if string(h[:4]) != "KDMV" || x.capacity == 0 || x.capacity > scstore.MaxVolumeBytes ||
		x.grain == 0 || x.grain > maxGrainSectors || x.tableEntries == 0 || x.tableEntries > maxTableEntries {
		return sparseExtent{}, unsound("its header is not that of a VMDK image")
	}
	return x, nil
}

// checkSparse checks the tables of a sparse extent and returns its size in sectors. alone:
// no descriptor refers to it, so it must contain one.
func checkSparse(f File, alone bool) (sectors uint64, err error) {
	x, err := parseSparse(f, 0)
	if err != nil {
		return 0, err
	}
	if alone && x.descriptor == 0 {
		return 0, scstore.Hint(fmt.Errorf("it is one extent of a VMDK in several files: %w", scstore.ErrInvalid), "import the descriptor file instead: scstore image import FILE NAME --allow-external")
	}
	if x.directory == vmdkAtEnd {
		// The last sectors are a marker, the header again, and a marker of zeros.
		if f.Size%SectorSize != 0 || f.Size < 4*SectorSize {
			return 0, unsound("its end is not whole")
		}
		if x, err = parseSparse(f, uint64(f.Size-2*SectorSize)); err != nil {
			return 0, err
		}
	}
	tables := divideUp(x.capacity, x.grain*x.tableEntries)
	seen := int64(0)
	return x.capacity, f.table(sectorOffset(x.directory), tables, 4, func(i uint64, b []byte) error {
		at := uint64(binary.LittleEndian.Uint32(b))
		if at == 0 {
			return nil
		}
		if seen++; seen > f.Size/SectorSize {
			return unsound("its tables overlap")
		}
		return f.table(at*SectorSize, x.tableEntries, 4, func(j uint64, b []byte) error {
			return x.checkGrain(f, i*x.tableEntries+j, uint64(binary.LittleEndian.Uint32(b)))
		})
	})
}

// checkGrain checks the i-th grain, which begins at a sector. A compressed one begins
// with a marker: 0 sector of the disk, 8 length of what follows.
func (x sparseExtent) checkGrain(f File, i, sector uint64) error {
	n := clip(i, x.grain, x.capacity) * SectorSize
	if sector == 0 || n == 0 || sector == 1 && x.flags&vmdkZeroGrains != 0 {
		return nil
	}
	if x.flags&vmdkCompressed == 0 {
		return f.needs(sector*SectorSize, n)
	}
	marker, err := f.read(sector*SectorSize, 12)
	if err != nil || x.flags&vmdkMarkers == 0 {
		return err
	}
	return f.needs(sector*SectorSize+12, uint64(binary.LittleEndian.Uint32(marker[8:])))
}
