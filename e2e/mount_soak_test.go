//go:build soak

package e2e_test

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"scstore/e2e"
	"scstore/fs/fusefs/fusefstest"
	"scstore/internal/testkit"
)

const (
	mountCalls      = 1_000_000 // on one host
	mountCallsThere = 200_000   // alternating between two sites
	mountFiles      = 8         // that get these calls at the same time
	mountKills      = 20
	mountStress     = 5 * time.Minute
	mountRounds     = 3       // of each measurement; the mounts take turns
	fioBytes        = 1 << 30 // of the file that fio uses
)

// TestMount_AMillionRandomCalls compares files of the mount with a model.
func TestMount_AMillionRandomCalls(t *testing.T) {
	_, _, at := mounted(t)
	randomCalls(t, []string{at}, mountCalls)
}

// randomCalls makes calls on several files at the same time.
func randomCalls(t *testing.T, dirs []string, calls int) {
	for seed := range uint64(mountFiles) {
		t.Run(fmt.Sprint("file ", seed), func(t *testing.T) {
			t.Parallel()
			fusefstest.ContentsInTurns(t, dirs, seed, calls/mountFiles)
		})
	}
}

// TestMount_RandomCallsAtTwoSites compares files with a model, each at two sites in turns.
func TestMount_RandomCallsAtTwoSites(t *testing.T) {
	s := startSites(t, 4*time.Millisecond, 0)
	var dirs []string
	for _, site := range []string{"a", "b"} {
		dir := mountAt(t, s, site)
		dirs = append(dirs, dir)
	}
	randomCalls(t, dirs, mountCallsThere)
}

// TestMount_KilledUnderLoad kills the host and its keeper again and again while records are appended to files. What
// was synced is there after the restart.
func TestMount_KilledUnderLoad(t *testing.T) {
	const writers, record = 4, 1000
	s, dir, at := mounted(t)
	written := make([]int, writers) // records that were synced
	for round := range mountKills {
		ended := make(chan error, writers)
		for i := range writers {
			go func() {
				f, err := os.OpenFile(filepath.Join(at, fmt.Sprint("log", i)), os.O_WRONLY|os.O_CREATE, 0o600)
				if err != nil {
					ended <- err
					return
				}
				for n := written[i]; err == nil; n++ {
					if _, err = f.WriteAt(bytes.Repeat([]byte{byte(n)}, record), int64(n)*record); err == nil {
						err = f.Sync()
					}
					if err == nil {
						written[i] = n + 1
					}
				}
				_ = f.Close() // its host is gone
				ended <- nil
			}()
		}
		time.Sleep(time.Duration(100+37*round) * time.Millisecond)
		killWithKeeper(t, s, at)
		for range writers {
			check(t, <-ended)
		}
		s = serve(t, dir)
		for i, n := range written {
			got, err := os.ReadFile(filepath.Join(at, fmt.Sprint("log", i)))
			if errors.Is(err, os.ErrNotExist) && n == 0 {
				continue
			}
			check(t, err)
			if len(got) < n*record {
				t.Fatalf("round %d: file %d has %d bytes, %d records were synced", round, i, len(got), n)
			}
			for j := range n {
				if want := bytes.Repeat([]byte{byte(j)}, record); !bytes.Equal(got[j*record:(j+1)*record], want) {
					t.Fatalf("round %d: record %d of file %d has changed", round, j, i)
				}
			}
		}
	}
	if slices.Min(written) == 0 {
		t.Error("a writer has never synced a record")
	}
	t.Logf("after %d kills the files have %v records", mountKills, written)
}

// TestMount_StressNg runs stress-ng's file system stressors, one after the other. binderfs mounts a
// file system of its own, which few kernels have.
func TestMount_StressNg(t *testing.T) {
	s, _, at := mounted(t)
	dir := sub(t, at, "stress")
	list := strings.Fields(tool(t, "stress-ng", "--class", "filesystem?"))
	stressors := list[slices.IndexFunc(list, func(word string) bool { return strings.HasSuffix(word, ":") })+1:]
	each := max(mountStress/time.Duration(len(stressors)), time.Second)
	out, err := toolError(t, "stress-ng", "--temp-path", dir, "--class", "filesystem", "--exclude", "binderfs", "--sequential", "1", "--timeout", fmt.Sprintf("%.0fs", each.Seconds()), "--verify", "--metrics-brief")
	t.Logf("%d stressors, %s each:\n%s", len(stressors), each, out)
	check(t, err)
	run(t, s, "doctor")
	check(t, os.WriteFile(filepath.Join(at, "after"), []byte("it works"), 0o600))
}

// TestMount_AGuestBootsFromAFile boots a VM whose disk is a file of the mount.
func TestMount_AGuestBootsFromAFile(t *testing.T) {
	_, _, at := mounted(t)
	files, err := guestFiles()
	check(t, err)
	disk := filepath.Join(at, "disk.img")
	check(t, os.WriteFile(disk, nil, 0o600))
	check(t, os.Truncate(disk, 64*mib))
	for i, cache := range []string{"none", "writeback"} {
		cmd := exec.Command("qemu-system-x86_64", "-accel", "tcg", "-m", "256", "-nodefaults", "-display", "none", "-no-reboot", "-serial", "stdio",
			"-kernel", files[0], "-initrd", files[1], "-append", "console=ttyS0 quiet panic=-1",
			"-drive", "file="+disk+",format=raw,if=virtio,cache="+cache)
		cmd.Stdin = strings.NewReader("off\noff\noff\noff\n")
		out, err := cmd.CombinedOutput()
		if want := fmt.Sprint("@start ", i+1); err != nil || !strings.Contains(string(out), want) {
			t.Errorf("cache=%s: %v, want %q in\n%s", cache, err, want, out)
		}
	}
}

// fioJobs are the loads of P11.
var fioJobs = map[string][]string{
	"sequential read":  {"--rw=read", "--bs=1M", "--iodepth=8"},
	"sequential write": {"--rw=write", "--bs=1M", "--iodepth=8"},
	"4k random read":   {"--rw=randread", "--bs=4k", "--iodepth=16"},
	"4k random write":  {"--rw=randwrite", "--bs=4k", "--iodepth=16"},
}

// fioRate returns the bytes a second of one load on a file.
func fioRate(t *testing.T, file string, job []string) float64 {
	t.Helper()
	var result struct {
		Jobs []struct {
			Read, Write struct {
				Rate float64 `json:"bw_bytes"`
			}
		}
	}
	out := tool(t, append([]string{
		"fio", "--name=job", "--filename=" + file, "--ioengine=libaio", "--direct=1", fmt.Sprint("--size=", fioBytes), "--runtime=5", "--time_based",
		"--output-format=json", "--end_fsync=1",
	}, job...)...)
	check(t, json.Unmarshal([]byte(out[strings.Index(out, "{"):]), &result))
	return result.Jobs[0].Read.Rate + result.Jobs[0].Write.Rate
}

// mountPeer starts another FUSE server, which ends with the test.
func mountPeer(t *testing.T, cmd *exec.Cmd, mountpoint string) {
	_, err := cmd.StdinPipe()
	check(t, err)
	check(t, e2e.StartChild(cmd))
	t.Cleanup(func() {
		_ = cmd.Process.Kill()
		_ = cmd.Wait() // killed
		_ = syscall.Unmount(mountpoint, syscall.MNT_DETACH)
	})
	testkit.Eventually(t, mountpoint+" is mounted", func() bool {
		mounts, err := os.ReadFile("/proc/self/mounts")
		return err == nil && strings.Contains(string(mounts), " "+mountpoint+" ")
	})
}

func mountLoopback(t *testing.T, origin, mountpoint string) {
	peer := filepath.Join(t.TempDir(), "peer")
	tool(t, "go", "build", "-o", peer, "scstore/e2e/loopback")
	mountPeer(t, exec.Command(peer, origin, mountpoint), mountpoint)
}

// TestMount_BufferedWritesBesideOthers times dd, which writes 256 MiB of random bytes and syncs them at the end.
func TestMount_BufferedWritesBesideOthers(t *testing.T) {
	const size, rounds = 256 * mib, 5
	_, _, at := mounted(t)
	loopback, source := t.TempDir(), filepath.Join(fusefstest.Folder(t, "/dev/shm"), "source")
	mountLoopback(t, t.TempDir(), loopback)
	check(t, os.WriteFile(source, random(size, 1), 0o600))
	dirs := []string{at, t.TempDir(), loopback}
	t.Log("| MB/s | scstore | the file system below | go-fuse's loopback | ratios |")
	for _, piece := range []string{"4k", "128k"} {
		var rates [2][3][]float64 // by pass and folder
		for range rounds {
			for i, dir := range dirs {
				file := filepath.Join(dir, "f")
				for pass := range rates {
					began := time.Now()
					tool(t, "dd", "if="+source, "of="+file, "bs="+piece, "conv=notrunc,fsync")
					rates[pass][i] = append(rates[pass][i], size/1e6/time.Since(began).Seconds())
				}
				tool(t, "cmp", source, file)
				check(t, os.Remove(file))
			}
		}
		for pass, what := range []string{"a new file", "overwriting"} {
			median := func(i int) float64 { return slices.Sorted(slices.Values(rates[pass][i]))[rounds/2] }
			ours, below, loop := median(0), median(1), median(2)
			t.Logf("| %s, %s | %.0f | %.0f | %.0f | %.2f, %.2f |", piece, what, ours, below, loop, ours/below, ours/loop)
		}
	}
}

// TestMount_SpeedBesideOthers compares the mount with two others on the same disk.
func TestMount_SpeedBesideOthers(t *testing.T) {
	_, _, at := mounted(t)
	root := t.TempDir()
	folder, exported := filepath.Join(root, "loopback"), filepath.Join(root, "exported")
	content := random(fioBytes, 1)
	files := map[string]string{"scstore": filepath.Join(at, "f"), "go-fuse's loopback": filepath.Join(folder, "f"), "qemu-storage-daemon": exported}
	check(t, os.MkdirAll(folder, 0o755))
	check(t, os.MkdirAll(filepath.Join(root, "origin"), 0o755))
	for _, name := range []string{exported, filepath.Join(root, "image"), filepath.Join(root, "origin", "f"), files["scstore"]} {
		check(t, os.WriteFile(name, content, 0o600))
	}
	mountLoopback(t, filepath.Join(root, "origin"), folder)
	daemon := exec.Command("qemu-storage-daemon", "--blockdev", "file,node-name=f,cache.direct=on,aio=io_uring,filename="+filepath.Join(root, "image"),
		"--export", "fuse,id=e,node-name=f,writable=on,mountpoint="+exported)
	mountPeer(t, daemon, exported)
	rates := map[string][]float64{}
	for range mountRounds {
		for job, args := range fioJobs {
			for who, file := range files {
				rates[job+who] = append(rates[job+who], fioRate(t, file, args)/1e6)
			}
		}
	}
	median := func(job, who string) float64 {
		list := rates[job+who]
		slices.Sort(list)
		return list[len(list)/2]
	}
	t.Log("| MB/s | scstore | go-fuse's loopback | qemu-storage-daemon | ratio to the best |")
	for job := range fioJobs {
		ours, loop, daemon := median(job, "scstore"), median(job, "go-fuse's loopback"), median(job, "qemu-storage-daemon")
		t.Logf("| %s | %.0f | %.0f | %.0f | %.2f |", job, ours, loop, daemon, ours/max(loop, daemon))
	}
}

// nameCalls are operations on the name of a file.
var nameCalls = []struct {
	name string
	call func(path string) error
}{
	{"create", func(path string) error { return os.WriteFile(path, nil, 0o600) }},
	{"stat", func(path string) error { _, err := os.Lstat(path); return err }},
	{"rename", func(path string) error { return errors.Join(os.Rename(path, path+"~"), os.Rename(path+"~", path)) }},
	{"write 1 KiB", func(path string) error { return os.WriteFile(path, make([]byte, 1024), 0o600) }},
	{"unlink", os.Remove},
}

// timeNames prints how long operations on so many files take, one after the other.
func timeNames(t *testing.T, where, dir string, n int) {
	t.Helper()
	row := fmt.Sprintf("| %s, %d files |", where, n)
	for i, c := range nameCalls {
		begun := time.Now()
		for j := range n {
			check(t, c.call(filepath.Join(dir, fmt.Sprint("file", j))))
		}
		row += fmt.Sprintf(" %s %s |", c.name, (time.Since(begun) / time.Duration(n)).Round(time.Microsecond))
		if i == 0 {
			begun = time.Now()
			names, err := os.ReadDir(dir)
			check(t, err)
			row += fmt.Sprintf(" list all %s |", rounded(time.Since(begun)))
			if len(names) != n {
				t.Errorf("%d names, want %d", len(names), n)
			}
		}
	}
	t.Log(row)
}

// TestMount_NamesCost measures operations on names on one host, and between sites.
func TestMount_NamesCost(t *testing.T) {
	_, _, alone := mounted(t)
	timeNames(t, "one host", sub(t, alone, "names"), 10_000)
	timeNames(t, "the file system below", t.TempDir(), 10_000)

	s := startSites(t, soakRTT, 0)
	dir := fusefstest.Folder(t, "")
	at(t, s, "a", "mount", dir)
	t.Cleanup(func() { _ = syscall.Unmount(dir, syscall.MNT_DETACH) })
	timeNames(t, "sites 80 ms apart", sub(t, dir, "names"), 1_000)

	archive, from := filepath.Join(t.TempDir(), "small.tar"), t.TempDir()
	for i := range 1000 {
		check(t, os.WriteFile(filepath.Join(from, fmt.Sprint("small", i)), random(2000, uint64(i)), 0o600))
	}
	tool(t, "tar", "-C", from, "-cf", archive, ".")
	begun := time.Now()
	tool(t, "tar", "-C", sub(t, dir, "unpacked"), "-xf", archive)
	t.Logf("tar unpacks 1,000 small files: %.2f round trips each", time.Since(begun).Seconds()/1000/soakRTT.Seconds())
}

// TestMount_TenThousandNewFiles is TestMount_NewFiles for longer.
func TestMount_TenThousandNewFiles(t *testing.T) { newFiles(t, 10_000, 20) }
