package volumes

import (
	"errors"
	"testing"

	"scstore"
	"scstore/fs/block/disk"
)

func FuzzParseNames(f *testing.F) {
	f.Add(disk.Seal([]byte("{\"00000000000000000000000000000001\": \"disk\"}\n")))
	f.Add([]byte("{}"))
	f.Fuzz(func(t *testing.T, b []byte) {
		if _, err := parseNames(b); err != nil && !errors.Is(err, scstore.ErrCorrupt) {
			t.Errorf("got %v", err)
		}
	})
}
