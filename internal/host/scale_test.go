package host

import (
	"bytes"
	"errors"
	"fmt"
	"math"
	"path/filepath"
	"syscall"
	"testing"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/storage/folder"
	"scstore/internal/testkit"
)

func createVolumes(t *testing.T, h *Host, prefix string, n int) {
	t.Helper()
	for i := range n {
		if _, err := h.CreateVolume(t.Context(), api.CreateVolume{Name: fmt.Sprint(prefix, i), SizeBytes: 1 << 20}); err != nil {
			t.Fatal(err)
		}
	}
}

// filesOpened returns how many files of a folder anybody opens while f runs.
func filesOpened(t *testing.T, dir string, f func()) (n int) {
	t.Helper()
	fd, err := syscall.InotifyInit1(syscall.IN_NONBLOCK | syscall.IN_CLOEXEC)
	if err != nil {
		t.Fatal(err)
	}
	defer syscall.Close(fd)
	if _, err := syscall.InotifyAddWatch(fd, dir, syscall.IN_OPEN); err != nil {
		t.Fatal(err)
	}
	f()
	for buf := make([]byte, 1<<16); ; {
		got, err := syscall.Read(fd, buf)
		if errors.Is(err, syscall.EAGAIN) {
			return n
		}
		if err != nil {
			t.Fatal(err)
		}
		n += bytes.Count(buf[:got], []byte(".json\x00"))
	}
}

// After a clean stop the files of facts are the same as the notes, so a start opens none. After
// anything else it compares all of them.
func TestStart_OpensNoFileForAVolumeAfterACleanStop(t *testing.T) {
	const volumes = 12
	dir := t.TempDir()
	h := open(t, dir)
	createVolumes(t, h, "v", volumes)
	stop := func() {
		t.Helper()
		if err := h.Close(); err != nil {
			t.Fatal(err)
		}
	}
	start := func() { h = open(t, dir) }
	stop()
	if n := filesOpened(t, filepath.Join(dir, folder.Replicas), start); n != 0 {
		t.Errorf("a start after a clean stop opened %d files, want 0", n)
	}
	stop()
	if _, err := Check(t.Context(), Options{Dir: dir, Version: "test"}, false, func(int64, int64) {}); err != nil { // opens the store too
		t.Fatal(err)
	}
	if n := filesOpened(t, filepath.Join(dir, folder.Replicas), start); n != volumes {
		t.Errorf("a start after another program had the store opened %d files, want %d", n, volumes)
	}
	if st, err := h.Status(t.Context()); err != nil || st.Volumes != volumes || !testkit.NoProblem(st.Cluster.Problem) {
		t.Errorf("got %+v, %v", st, err)
	}
}

// wantCounts compares what status counts with a walk.
func wantCounts(t *testing.T, h *Host) {
	t.Helper()
	all, err := h.Census.Named()
	if err != nil {
		t.Fatal(err)
	}
	images, written := 0, 0
	for _, e := range all {
		if e.Kind == meta.KindImage {
			images++
		} else if e.Holder == h.disk() {
			written++
		}
	}
	st, err := h.Status(t.Context())
	if err != nil || st.Volumes != len(all)-images || st.Images != images {
		t.Errorf("%d volumes and %d images are counted, a walk finds %d and %d; %v", st.Volumes, st.Images, len(all)-images, images, err)
	}
	if !h.Census.AllNamed() {
		t.Error("a volume has no name")
	}
	if c, err := h.Cluster(t.Context()); err != nil || c.Hosts[0].Volumes != written || c.Sites[0].Volumes != written {
		t.Errorf("%+v is written here, a walk finds %d; %v", c.Hosts, written, err)
	}
}

func TestStatus_CountsWhatAWalkFinds(t *testing.T) {
	dir := t.TempDir()
	h := open(t, dir)
	wantCounts(t, h)
	createVolumes(t, h, "folder/v", 3)
	if err := importImage(h, "image"); err != nil {
		t.Fatal(err)
	}
	if _, err := h.CreateVolume(t.Context(), api.CreateVolume{Name: "clone", From: "image"}); err != nil {
		t.Fatal(err)
	}
	wantCounts(t, h)
	if _, err := h.Rename(t.Context(), api.KindVolume, "folder/v0", "other"); err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"folder/v1", "clone"} {
		if _, err := h.Remove(t.Context(), api.KindVolume, name, api.RemoveOptions{}); err != nil {
			t.Fatal(err)
		}
	}
	wantCounts(t, h)
	if err := h.Close(); err != nil {
		t.Fatal(err)
	}
	h = open(t, dir)
	wantCounts(t, h)
}

// A question about one volume, or about the host, does the same work however many volumes there
// are. Its allocations measure that; a walk makes some for each volume.
func TestQuestions_CostTheSameWithMoreVolumes(t *testing.T) {
	h := open(t, t.TempDir())
	createVolumes(t, h, "v", 10)
	questions := map[string]func() error{
		"status":  func() error { _, err := h.Status(t.Context()); return err },
		"cluster": func() error { _, err := h.Cluster(t.Context()); return err },
		"info":    func() error { _, err := h.Get(t.Context(), api.KindVolume, "v3"); return err },
		"metrics": func() error { _, err := h.registry.Gather(); return err },
		"machines": func() error {
			_, err := h.VMs(t.Context())
			return err
		},
		"remove": func() error {
			_, err := h.Remove(t.Context(), api.KindVolume, "v3", api.RemoveOptions{DryRun: true})
			return err
		},
		"a snapshot that does not exist": func() error {
			if _, err := h.Get(t.Context(), api.KindSnapshot, "v3@x"); !errors.Is(err, scstore.ErrNotFound) {
				return errors.Join(errors.New("it was found"), err)
			}
			return nil
		},
	}
	// The least of several runs has the least of other work that runs meanwhile.
	cost := func(ask func() error) float64 {
		least := math.Inf(1)
		for range 20 {
			least = min(least, testing.AllocsPerRun(1, func() {
				if err := ask(); err != nil {
					t.Error(err)
				}
			}))
		}
		return least
	}
	few := map[string]float64{}
	for what, ask := range questions {
		few[what] = cost(ask)
	}
	const more = 300
	createVolumes(t, h, "more", more)
	for what, ask := range questions {
		if many := cost(ask); many > few[what]+more/3 {
			t.Errorf("%s: %.0f allocations with 10 volumes, %.0f with %d more", what, few[what], many, more)
		}
	}
}
