package host

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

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

//test:slow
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

// interruptBackup begins a backup, and cancels it once the target has a draft.
func (f *fleet) interruptBackup(name, folder string) {
	f.t.Helper()
	ctx, cancel := context.WithCancel(f.t.Context())
	defer cancel()
	_, err := f.any().BackUp(ctx, api.BackUp{Name: name, Target: "nas"}, func(done, _ int64) {
		if done >= 20<<20 && ctx.Err() == nil { // the backup waits for this function
			for drafts := []string(nil); len(drafts) == 0 && ctx.Err() == nil; time.Sleep(time.Millisecond) {
				drafts, _ = filepath.Glob(folder + "/ledgers/*/draft")
			}
			cancel()
		}
	})
	if !errors.Is(err, context.Canceled) {
		f.t.Fatalf("the backup was not interrupted: %v", err)
	}
}

func TestBackups_AnInterruptedOneContinues(t *testing.T) {
	t.Parallel()
	for after, meanwhile := range map[string]func(f *fleet) (owner string){
		"a restart": func(f *fleet) string {
			dir := f.any().o.Dir
			f.off("a1")
			f.serve(Options{Dir: dir, Name: "a1"})
			f.settle()
			return "a1"
		},
		"a move": func(f *fleet) string {
			sure(f.any().Move(f.t.Context(), "v", api.Move{To: "b"}, func(int64, int64) {}))(f.t)
			return "b1"
		},
	} {
		t.Run(after, func(t *testing.T) {
			t.Parallel()
			f := newFleet(t, "a1", "b1")
			folder, first := f.addTarget(t.TempDir()), f.largeVolume("v")
			f.interruptBackup("v", folder)
			f.write("v", 1, 7)
			f.write("v", 7000, 7)
			owner := meanwhile(f)
			out := f.backUp("v")
			if out.SentBytes > int64(len(first))-6<<20 {
				t.Errorf("it has sent %d bytes", out.SentBytes)
			}
			f.wantRestored(f.backups("v")[0], first)
			f.wantRestored(out.Backup, f.readAll(owner, "v"))
		})
	}
}

func TestBackups_AnInterruptedOneCanBeDeleted(t *testing.T) {
	t.Parallel()
	f := newFleet(t, "a1")
	folder, want := f.addTarget(t.TempDir()), f.largeVolume("v")
	f.interruptBackup("v", folder)
	sure(f.any().RemoveBackups(t.Context(), api.RemoveBackups{Name: "v", Target: "nas", All: true}))(t)
	if left := packsIn(t, folder); len(left) > 0 {
		t.Errorf("these packs are left: %v", left)
	}
	f.wantRestored(f.backUp("v").Backup, want)
}

func TestBackups_ATargetMovesDuringARestore(t *testing.T) {
	t.Parallel()
	ctx, f := t.Context(), newFleet(t, "a1")
	folder, want := f.addTarget(filepath.Join(t.TempDir(), "old")), f.largeVolume("v")
	f.backUp("v")
	f.capTarget(100_000)
	sure(f.any().RestoreBackup(ctx, api.RestoreBackup{Name: "v", Target: "nas", As: "w"}))(t)
	f.try(os.Rename(folder, folder+".new"))
	if _, err := f.any().SetBackupTarget(ctx, "nas", api.SetBackupTarget{URL: t.TempDir()}); !errors.Is(err, scstore.ErrInvalid) {
		t.Errorf("a move to an empty folder: %v", err)
	}
	sure(f.any().SetBackupTarget(ctx, "nas", api.SetBackupTarget{URL: folder + ".new", BytesPerSecond: new(int64)}))(t)
	if f.awaitBackups(); !bytes.Equal(f.readAll("a1", "w"), want) || !f.backUp("v").Unchanged {
		t.Error("it has other bytes, or the backups begin anew")
	}
}

//test:slow
func TestBackups_OfACloneAtTheEndOfALongChain(t *testing.T) {
	t.Parallel()
	ctx, f, name := t.Context(), newFleet(t, "a1"), "v0"
	f.addTarget(t.TempDir())
	f.noisyVolume(name, 1<<20)
	for depth := 1; depth <= 67; depth++ {
		sure(f.any().CreateSnapshot(ctx, name+"@s", nil))(t)
		name = sure(f.any().CreateVolume(ctx, api.CreateVolume{Name: fmt.Sprint("v", depth), From: name + "@s"}))(t).Name
		for i := range 2 {
			if f.write(name, 2*depth+i, 7); depth >= 64 {
				f.wantRestored(f.backUp(name).Backup, f.readAll("a1", name))
			}
		}
	}
}

func TestBackups_ADraftThatLacksAPackMakesRoomForTheNextAttempt(t *testing.T) {
	t.Parallel()
	f := newFleet(t, "a1")
	folder, want := f.addTarget(t.TempDir()), f.largeVolume("v")
	f.interruptBackup("v", folder)
	drafted := packsIn(t, folder)
	f.try(os.Remove(drafted[0]))
	f.wantRestored(f.backUp("v").Backup, want)
	if slices.Contains(packsIn(t, folder), drafted[1]) {
		t.Error("the packs of the draft are left")
	}
}
