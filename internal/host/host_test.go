package host

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"go.uber.org/goleak"

	"scstore"
	"scstore/internal/api"
	"scstore/internal/api/apitest"
	"scstore/internal/testkit"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(apitest.Checked(m)) }

// open opens a host in dir; its front ends are not served.
func open(t *testing.T, dir string) *Host {
	t.Helper()
	h, err := Open(t.Context(), Options{Dir: dir, Version: "test"})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := h.Close(); err != nil {
			t.Errorf("Close: %v", err)
		}
	})
	return h
}

// importImage makes an image of one block.
func importImage(h *Host, name string) error {
	i, err := h.BeginImport(context.Background(), name, "", scstore.BlockSize)
	if err != nil {
		return err
	}
	if err := i.WriteAt([]byte(name), 0); err != nil {
		return errors.Join(err, i.Abort())
	}
	if _, err := i.Commit(context.Background()); err != nil {
		return errors.Join(err, i.Abort())
	}
	return nil
}

//test:slow
func TestHost_NamesAndDataAgreeWhateverRaces(t *testing.T) {
	dir := t.TempDir()
	h := open(t, dir)
	ctx := t.Context()
	var done [4]atomic.Int64
	actors := []func() error{
		func() error { return importImage(h, "image") },
		func() error {
			_, err := h.CreateVolume(ctx, api.CreateVolume{Name: "clone", From: "image"})
			return err
		},
		func() error {
			x, err := h.Exports.Open(ctx, "clone")
			if err != nil {
				return err
			}
			err = x.Device.WriteAt(make([]byte, 100), 7)
			return errors.Join(err, x.Close())
		},
		func() error {
			// Not before somebody had a chance to use the clone.
			used := done[2].Load()
			for until := time.Now().Add(50 * time.Millisecond); done[2].Load() == used && time.Now().Before(until); {
				runtime.Gosched()
			}
			_, err := h.Remove(ctx, api.KindVolume, "clone", api.RemoveOptions{})
			_, imageErr := h.Remove(ctx, api.KindImage, "image", api.RemoveOptions{})
			if err == nil || imageErr == nil {
				return nil
			}
			return errors.Join(err, imageErr)
		},
	}
	var wg sync.WaitGroup
	stop := time.Now().Add(2 * time.Second)
	for i, act := range actors {
		for range 2 {
			wg.Go(func() {
				for time.Now().Before(stop) || done[i].Load() == 0 && time.Now().Before(stop.Add(20*time.Second)) {
					switch err := act(); {
					case err == nil:
						done[i].Add(1)
					case errors.Is(err, scstore.ErrExists), errors.Is(err, scstore.ErrNotFound), errors.Is(err, scstore.ErrBusy):
					case errors.Is(err, scstore.ErrInvalid): // the image was replaced by another of its name
					default:
						t.Errorf("actor %d: %v", i, err)
						return
					}
				}
			})
		}
	}
	wg.Wait()
	for i := range done {
		if done[i].Load() == 0 {
			t.Errorf("actor %d did nothing", i)
		}
	}
	sure(h.GC(ctx, nil))(t) // it empties the trash
	all, err := h.Census.Named()
	if err != nil {
		t.Fatal(err)
	}
	testkit.Eventually(t, "there is a table for each name", func() bool { return h.blocks.Stats().Volumes == len(all) })
	if err := h.Close(); err != nil {
		t.Fatal(err)
	}
	report, err := Check(ctx, Options{Dir: dir, Version: "test"}, false, func(int64, int64) {})
	if err != nil || report.Worst() == api.SeverityError {
		t.Errorf("got %+v, %v", report, err)
	}
}

func TestOpen_FirstStartThatWasCutOffIsNoObstacle(t *testing.T) {
	dir := t.TempDir()
	for _, name := range []string{"LOCK", "store.json.new"} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte("12"), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	open(t, dir)
}

func TestOpen_UnnamedTablesAndTombstonesAreSwept(t *testing.T) {
	dir := t.TempDir()
	h := open(t, dir)
	if err := importImage(h, "kept"); err != nil {
		t.Fatal(err)
	}
	for i := range 3 {
		if _, err := h.BeginImport(t.Context(), fmt.Sprint("lost", i), "", 1<<20); err != nil {
			t.Fatal(err)
		}
	}
	if err := h.Close(); err != nil {
		t.Fatal(err)
	}
	h = open(t, dir)
	testkit.Eventually(t, "what has no name is gone", func() bool { return h.blocks.Stats().Volumes == 1 })
	if _, err := h.Get(t.Context(), api.KindImage, "kept"); err != nil {
		t.Error(err)
	}
}

// What a volume of the largest size holds is counted as fast as what a small one does, trimmed
// or not.
func TestList_CountsTheDataOfTheLargestVolume(t *testing.T) {
	h := open(t, t.TempDir())
	if _, err := h.CreateVolume(t.Context(), api.CreateVolume{Name: "v", SizeBytes: scstore.MaxVolumeBytes}); err != nil {
		t.Fatal(err)
	}
	x, err := h.Exports.Open(t.Context(), "v")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = x.Close() }()
	write := func() error { return x.Device.WriteAt([]byte("data"), scstore.MaxVolumeBytes/2) }
	trim := func() error { return x.Device.Discard(0, scstore.MaxVolumeBytes) }
	for _, step := range []struct {
		do   func() error
		want int64
	}{{trim, 0}, {write, scstore.BlockSize}, {trim, 0}} {
		if err := step.do(); err != nil {
			t.Fatal(err)
		}
		testkit.Eventually(t, "the data are counted within the time for it", func() bool {
			list, err := h.List(t.Context(), api.KindVolume)
			if err != nil || len(list) != 1 {
				t.Fatalf("%v, %v", list, err)
			}
			got := list[0].DataBytes
			if got != nil && *got != step.want {
				t.Fatalf("%d bytes, want %d", *got, step.want)
			}
			return got != nil
		})
	}
}

func TestSource_IsTheVolumeAtOneMoment(t *testing.T) {
	h := open(t, t.TempDir())
	if _, err := h.CreateVolume(t.Context(), api.CreateVolume{Name: "v", SizeBytes: 1 << 20}); err != nil {
		t.Fatal(err)
	}
	x, err := h.Exports.Open(t.Context(), "v")
	if err != nil {
		t.Fatal(err)
	}
	write := func(s string) {
		if err := x.Device.WriteAt([]byte(s), 4090); err != nil {
			t.Fatal(err)
		}
	}
	write("before the view")
	src, err := h.OpenSource(t.Context(), api.KindVolume, "v")
	if err != nil {
		t.Fatal(err)
	}
	write("after it, again")
	p := make([]byte, 15)
	if _, err := src.ReadAt(p, 4090, nil); err != nil || string(p) != "before the view" {
		t.Errorf("got %q, %v", p, err)
	}
	if err := x.Close(); err != nil {
		t.Error(err)
	}
	if _, err := h.Remove(t.Context(), api.KindVolume, "v", api.RemoveOptions{Force: true}); !errors.Is(err, scstore.ErrBusy) {
		t.Errorf("remove while it is exported: got %v, want busy", err)
	}
	if err := src.Close(); err != nil {
		t.Error(err)
	}
	if _, err := h.Remove(t.Context(), api.KindVolume, "v", api.RemoveOptions{}); err != nil {
		t.Error(err)
	}
}

func TestOpen_DataWithoutANameAreNotDeleted(t *testing.T) {
	dir := t.TempDir()
	shut := func(h *Host) {
		t.Helper()
		if err := h.Close(); err != nil {
			t.Fatal(err)
		}
	}
	h := open(t, dir)
	if err := importImage(h, "old"); err != nil {
		t.Fatal(err)
	}
	shut(h)
	names := filepath.Join(dir, "raft")
	before := filepath.Join(t.TempDir(), "raft")
	if err := os.CopyFS(before, os.DirFS(names)); err != nil {
		t.Fatal(err)
	}

	// What a crash leaves of an import goes at the next start, and what is finished stays.
	h = open(t, dir)
	i, err := h.BeginImport(t.Context(), "half", "", scstore.BlockSize)
	if err == nil {
		err = i.WriteAt([]byte("half"), 0)
	}
	if err == nil {
		err = importImage(h, "new")
	}
	if err != nil {
		t.Fatal(err)
	}
	shut(h)
	h = open(t, dir)
	testkit.Eventually(t, "there are the tables of two images", func() bool { return len(h.blocks.Tables()) == 2 })
	shut(h)

	// The names of an earlier moment do not know "new".
	now := filepath.Join(t.TempDir(), "now")
	if err := errors.Join(os.CopyFS(now, os.DirFS(names)), os.RemoveAll(names), os.CopyFS(names, os.DirFS(before))); err != nil {
		t.Fatal(err)
	}
	if _, err := Open(t.Context(), Options{Dir: dir, Version: "test"}); !errors.Is(err, scstore.ErrCorrupt) {
		t.Errorf("a store with older names opens: %v", err)
	}
	if err := errors.Join(os.RemoveAll(names), os.CopyFS(names, os.DirFS(now))); err != nil {
		t.Fatal(err)
	}
	h = open(t, dir)
	if _, err := h.Get(t.Context(), api.KindImage, "new"); err != nil {
		t.Errorf("after the names were put back: %v", err)
	}
}

// TestExports_CompareSnapshotsOfAnIdleVolume: also two with the same content; and what a client
// compares with stays.
func TestExports_CompareSnapshotsOfAnIdleVolume(t *testing.T) {
	h := open(t, t.TempDir())
	if _, err := h.CreateVolume(t.Context(), api.CreateVolume{Name: "v", SizeBytes: 1 << 20}); err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"v@monday", "v@tuesday"} {
		if _, err := h.CreateSnapshot(t.Context(), name, nil); err != nil {
			t.Fatal(err)
		}
	}
	x, err := h.Exports.Open(t.Context(), "v@tuesday")
	if err != nil {
		t.Fatal(err)
	}
	if fmt.Sprint(x.Since) != "[monday]" {
		t.Errorf("bitmaps since %q, want monday", x.Since)
	}
	changed, err := x.Changed(t.Context(), "monday", 0, 1<<20, nil)
	if want := (scstore.Range{Length: 1 << 20, State: scstore.RangeHole}); err != nil || len(changed) != 1 || changed[0] != want {
		t.Errorf("changed: %v, %v; want nothing", changed, err)
	}
	if err := x.Hold("sunday"); !errors.Is(err, scstore.ErrNotFound) {
		t.Errorf("hold a snapshot that does not exist: %v", err)
	}
	if err := x.Hold("monday"); err != nil {
		t.Fatal(err)
	}
	if _, err := h.Remove(t.Context(), api.KindVolume, "v@monday", api.RemoveOptions{}); !errors.Is(err, scstore.ErrBusy) {
		t.Errorf("remove a snapshot that a client compares with: %v, want busy", err)
	}
	stop := context.AfterFunc(x.Revoked, func() {
		if err := x.Close(); err != nil {
			t.Error(err)
		}
	})
	defer stop()
	if _, err := h.Remove(t.Context(), api.KindVolume, "v@monday", api.RemoveOptions{Force: true}); err != nil {
		t.Errorf("remove it with force: %v", err)
	}
	if x.Revoked.Err() == nil {
		t.Error("the connection continues without the snapshot")
	}
	if x, err = h.Exports.Open(t.Context(), "v@tuesday"); err != nil || len(x.Since) != 0 {
		t.Fatalf("the other snapshot: since %q, %v", x.Since, err)
	}
	if err := x.Close(); err != nil {
		t.Error(err)
	}
}
