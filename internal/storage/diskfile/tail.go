package diskfile

import (
	"encoding/binary"
	"fmt"

	"scstore"
)

// TailBytes is how much of the end of a file Tail needs.
const TailBytes = 512

// The types of a VHD, as its footer has them.
const (
	vhdFixed        = 2
	vhdDynamic      = 3
	vhdDifferencing = 4
)

// Tail checks the last TailBytes of a file of sizeBytes that Detect considers a raw disk,
// and returns the size of the disk: a VHD of fixed size is a raw disk followed by a footer.
// Errors: ErrInvalid if it is no disk, or an incomplete VHD.
//
// The footer, big-endian: 0 cookie, 48 current size, 60 type, 64 checksum.
func Tail(tail []byte, sizeBytes int64) (diskBytes int64, err error) {
	if len(tail) != TailBytes {
		return sizeBytes, nil
	}
	if string(tail[:4]) == "koly" {
		return 0, scstore.Hint(fmt.Errorf("it is an Apple disk image: %w", scstore.ErrInvalid), hintConvert)
	}
	if string(tail[:8]) != "conectix" {
		return sizeBytes, nil
	}
	current, kind, ok := parseFooter(tail)
	switch {
	case !ok:
		return 0, scstore.Hint(fmt.Errorf("it ends with a VHD footer that is damaged: %w", scstore.ErrInvalid), hintFetch)
	case kind != vhdFixed:
		return 0, scstore.Hint(fmt.Errorf("the file has a VHD footer, but no VHD header: %w", scstore.ErrInvalid), hintFetch)
	case current != uint64(sizeBytes-TailBytes):
		return 0, scstore.Hint(fmt.Errorf("its VHD footer says that the disk has %d bytes, but there are %d: %w", current, sizeBytes-TailBytes, scstore.ErrInvalid), hintFetch)
	}
	return sizeBytes - TailBytes, nil
}

// hintFetch is the hint for incomplete images.
const hintFetch = "fetch the file again; to import its bytes unchanged, use scstore image import FILE NAME --format raw"

// parseFooter reads a VHD footer. Precondition: b has TailBytes.
func parseFooter(b []byte) (currentBytes uint64, kind uint32, ok bool) {
	sum := uint32(0)
	for i, x := range b {
		if i < 64 || i >= 68 {
			sum += uint32(x)
		}
	}
	ok = string(b[:8]) == "conectix" && binary.BigEndian.Uint32(b[64:]) == ^sum
	return binary.BigEndian.Uint64(b[48:]), binary.BigEndian.Uint32(b[60:]), ok
}
