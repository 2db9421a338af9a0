package host

import (
	"bytes"
	"errors"
	"os"
	"slices"
	"testing"

	"scstore"
	"scstore/internal/api"
	"scstore/internal/testkit"
)

// flipBit damages a file, or repairs it again.
func (f *fleet) flipBit(path string, offset int) {
	f.t.Helper()
	content := sure(os.ReadFile(path))(f.t)
	content[offset] ^= 1
	f.try(os.WriteFile(path, content, 0o600))
}

func (f *fleet) awaitUnreadable(want ...api.Range) {
	f.t.Helper()
	testkit.Eventually(f.t, "the restore names the ranges that it lacks", func() bool {
		left := f.backupStatus().Restores[0].Unreadable
		return left != nil && slices.Equal(left.Ranges, want)
	})
}

func TestBackups_ADamagedRestoreEndsWhenItsRangesAreOverwritten(t *testing.T) {
	t.Parallel()
	const mib = 1 << 20
	ctx, f := t.Context(), newFleet(t, "a1", "b1")
	h, folder, want := f.any(), f.addTarget(t.TempDir()), f.noisyVolume("v", 6*mib)
	f.backUp("v")
	f.flipBit(packsIn(t, folder)[0], mib+mib/2)
	sure(h.RestoreBackup(ctx, api.RestoreBackup{Name: "v", Target: "nas", As: "hurt"}))(t)
	f.awaitUnreadable(api.Range{OffsetBytes: mib, LengthBytes: mib})
	f.awaitProblem("a1", "1048576 bytes at offset 1048576", true)

	c := h.dial(t, "hurt")
	copy(want[mib:], fill(7, mib/2))
	write(t, c, want[mib:mib+mib/2], mib)
	f.awaitUnreadable(api.Range{OffsetBytes: mib + mib/2, LengthBytes: mib / 2})
	if c.ReadAt(ctx, make([]byte, scstore.BlockSize), mib+mib/2) == nil {
		t.Error("a lost block can be read")
	}
	clear(want[mib+mib/2 : 2*mib])
	f.try(errors.Join(c.Trim(ctx, mib+mib/2, mib/2, 0), c.Close()))
	f.awaitBackups()

	sure(h.CreateSnapshot(ctx, "hurt@s", nil))(t)
	f.wantRestored(f.backUp("hurt").Backup, want)
	sure(h.Move(ctx, "hurt", api.Move{To: "b"}, func(int64, int64) {}))(t)
	if !bytes.Equal(f.readAll("b1", "hurt"), want) {
		t.Error("it has other bytes at the other site")
	}
}
