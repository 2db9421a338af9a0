package nbd_test

import (
	"context"
	"errors"
	"io"
	"testing"

	"scstore"
	"scstore/fs/blockdev"
	"scstore/nbd"
	"scstore/nbd/nbdtest"
)

func TestFile_WaitsAtTheGate(t *testing.T) {
	t.Parallel()
	x := nbd.Export{Device: nbdtest.NewMemDevice(4096, false, nbdtest.Hooks{}), Gate: &blockdev.Gate{}}
	if _, err := x.File(t.Context()).WriteAt([]byte("end"), 4093); err != nil {
		t.Fatal(err)
	}
	if err := x.Gate.Pause(t.Context()); err != nil {
		t.Fatal(err)
	}
	ended, end := context.WithCancel(t.Context())
	end()
	got := make([]byte, 8)
	_, read := x.File(ended).ReadAt(got, 4093)
	_, written := x.File(ended).WriteAt([]byte("not"), 4093)
	for _, err := range []error{read, written, x.File(ended).Sync()} {
		if !errors.Is(err, context.Canceled) {
			t.Errorf("at a shut gate: %v", err)
		}
	}
	revoked := x
	revoked.Revoked = ended
	if err := revoked.File(t.Context()).Sync(); !errors.Is(err, scstore.ErrClosed) {
		t.Errorf("at the shut gate of a revoked export: %v", err)
	}
	x.Gate.Resume()
	if n, err := x.File(t.Context()).ReadAt(got, 4093); string(got[:n]) != "end" || !errors.Is(err, io.EOF) {
		t.Errorf("read %q: %v", got[:n], err)
	}
}
