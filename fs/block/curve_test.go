//go:build soak

package block

import (
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus/testutil"

	"scstore"
	"scstore/fs/block/disk"
)

// curveDirVariable tells a child process of the test which store to restart.
const curveDirVariable = "SCSTORE_CURVE_DIR"

// sparseDisk is a folder whose files take only the space that was written.
type sparseDisk struct{ disk.FS }

type sparseFile struct{ disk.File }

func (d sparseDisk) Create(name string) (disk.File, error) {
	f, err := d.FS.Create(name)
	return sparseFile{f}, err
}

func (f sparseFile) Allocate(length int64) error { return f.Truncate(length) }

func (f sparseFile) WriteAt(p []byte, off int64) (int, error) {
	if n, zeros := scstore.LeadingBlocks(p); zeros && n >= 256 { // from the filler
		return len(p), nil
	}
	return f.File.WriteAt(p, off)
}

func openCurve(t *testing.T, dir string) *Store {
	t.Helper()
	folder, err := disk.OpenDir(filepath.Join(dir, "segments"))
	if err != nil {
		t.Fatal(err)
	}
	s, err := Open(t.Context(), Options{FS: sparseDisk{folder}, IndexDir: filepath.Join(dir, "index"), SegmentSlots: maxSlots})
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// pretendWrites changes the map as a segment full of random writes does, and leaves the file empty.
func pretendWrites(t *testing.T, tab *Table, rng *rand.Rand) (extents int) {
	t.Helper()
	s := tab.store
	s.pool.settle(reserveDiscards)
	g, err := s.pool.take(reserveDiscards)
	if err != nil {
		t.Fatal(err)
	}
	s.adopt(g, streamLog)
	s.logMu.Lock()
	defer s.logMu.Unlock()
	s.mapMu.Lock()
	defer s.mapMu.Unlock()
	for extents = range s.usableSlots() {
		s.mem.put(entry{tab.no, 0, rng.Uint64N(maxBlock), 1, makeLoc(g.id, 1+extents)}, s.noteDead)
	}
	g.next = extents + 2
	g.live.Store(int64(extents + 1))
	g.release(s.cache)
	return extents + 1
}

// The map grows by checkpoints of the usual size to 100 million extents, whose data are left out.
// At each size, 250 MiB of real writes are left to replay, and another process opens the store.
func TestScale_RestartAndMap(t *testing.T) {
	if dir := os.Getenv(curveDirVariable); dir != "" {
		restartChild(t, dir)
		return
	}
	dir, rng := t.TempDir(), rand.New(rand.NewPCG(1, 1))
	if err := os.Mkdir(filepath.Join(dir, "segments"), 0o700); err != nil {
		t.Fatal(err)
	}
	s := openCurve(t, dir)
	tab := mustCreate(t, s, CreateOptions{ID: testID(1), SizeBytes: scstore.MaxVolumeBytes})
	extents := 0
	for _, size := range []int{1e6, 1e7, 1e8} {
		from, slowest := extents, time.Duration(0)
		for n := 1; extents < size; n++ {
			if extents += pretendWrites(t, tab, rng); n%4 == 0 || extents >= size {
				began := time.Now()
				if err := s.Checkpoint(); err != nil {
					t.Fatal(err)
				}
				slowest = max(slowest, time.Since(began))
			}
		}
		written, began := testutil.ToFloat64(s.metrics.mapBytes)/float64(extents-from), time.Now()
		if err := s.countLive(t.Context()); err != nil {
			t.Fatal(err)
		}
		st := s.Stats()
		t.Logf("%d extents: map of %d MiB in %d runs, %.0f bytes written for each extent, slowest checkpoint %s, census %s",
			extents, st.MapBytes>>20, st.MapRuns, written, slowest.Round(time.Millisecond), time.Since(began).Round(time.Millisecond))
		overwrite(t, tab, 64_000, func() uint64 { return rng.Uint64N(maxBlock) })
		if err := s.Sync(); err != nil {
			t.Fatal(err)
		}
		s.abandon()
		dropCache(t, s)
		if err := s.closeFiles(); err != nil {
			t.Fatal(err)
		}
		child := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$")
		child.Env = append(os.Environ(), curveDirVariable+"="+dir)
		out, err := child.CombinedOutput()
		if err != nil {
			t.Fatalf("%v: %s", err, out)
		}
		t.Logf("%s, %s of CPU time", strings.SplitN(string(out), "\n", 2)[0], (child.ProcessState.UserTime() + child.ProcessState.SystemTime()).Round(time.Millisecond))
		s = openCurve(t, dir)
		if tab, err = s.Table(testID(1)); err != nil {
			t.Fatal(err)
		}
	}
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
}

// dropCache removes the store's files from the page cache, as a restart of the machine does.
func dropCache(t *testing.T, s *Store) {
	t.Helper()
	const dontNeed = 4 // POSIX_FADV_DONTNEED
	for _, g := range s.segments {
		f, err := os.Open(filepath.Join(s.opts.IndexDir, "..", "segments", g.name))
		if err != nil {
			t.Fatal(err)
		}
		_, _, _ = syscall.Syscall6(syscall.SYS_FADVISE64, f.Fd(), 0, 0, dontNeed, 0, 0) // a failure only makes the restart faster
		_ = f.Close()
	}
}

func restartChild(t *testing.T, dir string) {
	s := openCurve(t, dir)
	defer s.abandon()
	var memory runtime.MemStats
	runtime.ReadMemStats(&memory)
	r := s.Recovery()
	if r.ReplayedRecords < 60_000 || r.Took > time.Minute || memory.Sys > 256<<20 {
		t.Errorf("%+v with %d bytes of memory", r, memory.Sys)
	}
	fmt.Printf("a restart with a cold cache took %s and %d MiB\n", r.Took.Round(time.Millisecond), memory.Sys>>20)
}
