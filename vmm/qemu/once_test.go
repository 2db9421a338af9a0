package qemu

import (
	"errors"
	"fmt"
	"testing"

	"scstore"
)

func TestCheckBlocks_RefusesWhatWouldAbortQEMU(t *testing.T) {
	row := func(name string, offset, size int64) string {
		return fmt.Sprintf("%24s    4 KiB  0x%016x 0x%016x 0x%016[3]x 0x00007fb887e00000  rw\n", name, offset, size)
	}
	for table, want := range map[string]error{
		row("pc.ram", 0, 1<<30) + row("m0", 1<<30, 128<<20):   nil,
		row("pc.ram", 0, 1<<30) + row("m0", 1<<30, 1<<30):     nil,
		row("m0", 1<<30, 2<<30) + row("pc.ram", 0, 1<<30):     scstore.ErrInvalid,
		row("pc.ram", 128<<20, 1<<30) + row("m0", 0, 128<<20): scstore.ErrInvalid,
		"another format": scstore.ErrInvalid,
	} {
		if err := checkBlocks(table); !errors.Is(err, want) {
			t.Errorf("%s: got %v, want %v", table, err, want)
		}
	}
}
