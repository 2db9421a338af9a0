package diskfile

import (
	"fmt"
	"io"
	"math"

	"scstore"
)

// File is a file of an image, or a part of a file that has one.
type File struct {
	io.ReaderAt
	Size int64 // in bytes
}

// Image is the input of Check.
type Image struct {
	Format string
	File   File
	// Data is the external data file of a qcow2 image, if it has one.
	Data *File
	// Open opens an extent of a VMDK by its name in the descriptor.
	Open func(name string) (File, func(), error)
}

// Check verifies that everything to which the image's tables refer lies within its files.
// If an image was truncated, a program that reads it sees zeros beyond the end, and QEMU's
// own check rounds up and does not support every format. Check reads only the tables.
// Errors: ErrInvalid, and those of the files.
func Check(i Image) error {
	switch i.Format {
	case FormatRaw:
		if i.File.Size%SectorSize != 0 {
			return fmt.Errorf("%d bytes is not a multiple of %d: %w", i.File.Size, SectorSize, CutOff())
		}
		return nil
	case FormatQcow2:
		return checkQcow2(i.File, i.Data)
	case FormatVMDK:
		return checkVMDK(i.File, i.Open)
	case FormatVDI:
		return checkVDI(i.File)
	case FormatVHDX:
		return checkVHDX(i.File)
	case FormatVHD:
		return checkVHD(i.File)
	}
	return scstore.Hint(fmt.Errorf("format %q: %w", i.Format, scstore.ErrInvalid), hintConvert)
}

// CutOff is the error for a truncated image.
func CutOff() error {
	return scstore.Hint(fmt.Errorf("the image is damaged or truncated: %w", scstore.ErrInvalid),
		"fetch the image again; run qemu-img check for details")
}

// unsound is the error for contradictory tables.
func unsound(what string) error { return fmt.Errorf("%s: %w", what, CutOff()) }

// needs returns an error unless the file has n bytes at off.
func (f File) needs(off, n uint64) error {
	if off > math.MaxInt64 || n > math.MaxInt64 || off+n > uint64(f.Size) {
		return fmt.Errorf("it needs %d bytes at %d of a file of %d: %w", n, off, f.Size, CutOff())
	}
	return nil
}

// read reads n bytes at off.
func (f File) read(off uint64, n int) ([]byte, error) {
	if err := f.needs(off, uint64(n)); err != nil {
		return nil, err
	}
	b := make([]byte, n)
	if got, err := f.ReadAt(b, int64(off)); got < n { // io.EOF is possible at the end of the file
		return nil, fmt.Errorf("read: %w", err)
	}
	return b, nil
}

// tableChunk is how much of a table is read at a time, in bytes. It is a multiple of all
// entry sizes.
const tableChunk = 64 << 10

// table calls entry with each of the count entries of a table at off.
func (f File) table(off, count uint64, entryBytes int, entry func(i uint64, b []byte) error) error {
	if count > math.MaxInt64/uint64(entryBytes) {
		return unsound("a table is too large")
	}
	if err := f.needs(off, count*uint64(entryBytes)); err != nil {
		return err
	}
	perChunk := uint64(tableChunk / entryBytes)
	for first := uint64(0); first < count; first += perChunk {
		n := int(min(perChunk, count-first))
		chunk, err := f.read(off+first*uint64(entryBytes), n*entryBytes)
		if err != nil {
			return err
		}
		for i := range n {
			if err := entry(first+uint64(i), chunk[i*entryBytes:][:entryBytes]); err != nil {
				return err
			}
		}
	}
	return nil
}

// sectorOffset returns the offset of a sector. An impossible sector is beyond the end of
// every file.
func sectorOffset(sector uint64) uint64 {
	if sector > math.MaxInt64/SectorSize {
		return math.MaxUint64
	}
	return sector * SectorSize
}

// clip returns how much of the i-th block of a disk lies within the disk.
func clip(i, blockBytes, diskBytes uint64) uint64 {
	if i > diskBytes/blockBytes {
		return 0
	}
	return min(blockBytes, diskBytes-i*blockBytes)
}

// divideUp returns a/b, rounded up.
func divideUp(a, b uint64) uint64 {
	n := a / b
	if a%b != 0 {
		n++
	}
	return n
}
