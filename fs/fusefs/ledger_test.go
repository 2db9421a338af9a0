package fusefs

import (
	"bytes"
	"encoding/binary"
	"testing"
)

// The next release reads these records during an upgrade, and one of them has a type of go-fuse.
func TestLedger_RecordsKeepTheirSizes(t *testing.T) {
	for record, want := range map[any]int{savedNode{}: 128, InheritedFile{}: 43, intent{}: 25, syncing{}: 2} {
		if got := binary.Size(record); got != want {
			t.Errorf("%T has %d bytes instead of %d, which needs another version of the ledger", record, got, want)
		}
	}
}

func FuzzParsePage(f *testing.F) {
	f.Add(encodePage([]Entry{{Name: "a", ID: ID{1}, Mode: 0o100000}, {Name: "b@one"}}))
	f.Fuzz(func(t *testing.T, b []byte) {
		if page, err := parsePage(b); err == nil && !bytes.Equal(encodePage(page), b) {
			t.Errorf("%x was read as %v", b, page)
		}
	})
}
