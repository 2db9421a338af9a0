package qemu

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"scstore"
	"scstore/vmm"
)

func TestTPM_ATornWriteLeavesTheStateBefore(t *testing.T) {
	const at = 4096
	f, err := os.Create(filepath.Join(t.TempDir(), "variables"))
	if err = errors.Join(err, f.Truncate(at+vmm.TPMBytes)); err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	has := func(want string, failure error) {
		t.Helper()
		if got, _, err := loadState(f, at); string(got) != want || !errors.Is(err, failure) {
			t.Fatalf("got %q, %v; want %q, %v", got, err, want, failure)
		}
	}
	has("", nil)
	for _, state := range []string{"the first", "second", "third"} {
		if err := storeState(f, at, []byte(state)); err != nil {
			t.Fatal(err)
		}
		has(state, nil)
	}
	tear := func(slot int64) {
		if _, err := f.WriteAt([]byte("?"), at+slot*slotBytes+slotHeader); err != nil {
			t.Fatal(err)
		}
	}
	tear(0)
	has("second", nil)
	tear(1)
	has("", scstore.ErrCorrupt)
}
