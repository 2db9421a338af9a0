package vmm

import (
	"testing"

	"scstore"
)

func TestBootable_NeedsCodeAndSignature(t *testing.T) {
	for _, c := range []struct {
		what            string
		code, signature bool
	}{{"empty disk", false, false}, {"file system", true, false}, {"only UEFI", false, true}, {"boot loader", true, true}} {
		sector := make([]byte, scstore.BlockSize)
		if c.code {
			sector[0] = 0xeb
		}
		if c.signature {
			sector[510], sector[511] = 0x55, 0xaa
		}
		if got := Bootable(sector); got != (c.code && c.signature) {
			t.Errorf("%s: %v", c.what, got)
		}
	}
}
