package e2e_test

import (
	"bytes"
	"errors"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"scstore/e2e"
	"scstore/internal/api"
	"scstore/internal/testkit"
)

// harms are done to one file.
var harms = map[string]func(f *os.File, size int64) error{
	"missing":           func(f *os.File, _ int64) error { return os.Remove(f.Name()) },
	"emptied":           func(f *os.File, _ int64) error { return f.Truncate(0) },
	"a byte shorter":    func(f *os.File, size int64) error { return f.Truncate(size - 1) },
	"a byte flipped":    func(f *os.File, size int64) error { return flipByte(f, size*7/8) },
	"its start flipped": func(f *os.File, _ int64) error { return flipByte(f, 0) },
}

func flipByte(f *os.File, off int64) error {
	b := make([]byte, 1)
	if _, err := f.ReadAt(b, off); err != nil {
		return err
	}
	b[0] ^= 0x10
	_, err := f.WriteAt(b, off)
	return err
}

// largestOfEachKind returns files of a folder. Those of a kind differ only in the numbers in their paths.
func largestOfEachKind(t *testing.T, dir string) (sizes map[string]int64) {
	sizes, kinds := map[string]int64{}, map[string]string{}
	for _, name := range listing(t, dir) {
		info, err := os.Stat(filepath.Join(dir, name))
		check(t, err)
		if kind := regexp.MustCompile(`[0-9a-fA-F]{6,}|[0-9]+`).ReplaceAllString(name, "N"); info.Size() > sizes[kinds[kind]] {
			delete(sizes, kinds[kind])
			kinds[kind], sizes[name] = name, info.Size()
		}
	}
	return sizes
}

// TestFolder_AfterAKill damages each kind of file that a killed host has. The next start serves all that was synced, or
// refuses with a hint, and then doctor has a finding.
//
//test:slow
func TestFolder_AfterAKill(t *testing.T) {
	t.Parallel()
	s, first, at := mounted(t)
	killed := filepath.Join(t.TempDir(), "moved")
	run(t, s, "volume", "create", "disk", "--size", "4M")
	check(t, errors.Join(s.Stop(), os.Rename(first, killed))) // the log writes tables at a start, and snapshots after a move
	s = serve(t, killed)
	testkit.Eventually(t, "the log has a snapshot", func() bool {
		found, _ := filepath.Glob(killed + "/raft/*/*/snapshot-part-1/*/snapshot-????????????????/*.gbsnap")
		return len(found) > 0
	})
	disk, text := content(t, s, "disk", 1), random(20_000, 2)
	f, err := os.Create(at + "/file")
	check(t, err)
	_, err = f.Write(text)
	check(t, errors.Join(err, f.Sync(), s.Kill()))
	_ = f.Close() // its mount has ended
	for name, size := range largestOfEachKind(t, killed) {
		for how, harm := range harms {
			t.Run(name+" "+how, func(t *testing.T) {
				t.Parallel()
				dir, at := filepath.Join(t.TempDir(), "d"), t.TempDir()
				t.Cleanup(func() { _ = syscall.Unmount(at, syscall.MNT_DETACH) }) // unless the host has done it
				copyTree(t, killed, dir)
				f, err := os.OpenFile(filepath.Join(dir, name), os.O_RDWR, 0)
				check(t, err)
				check(t, errors.Join(harm(f, size), f.Close()))
				s, err := e2e.Serve(observed(t), program, dir, "--mount", at)
				if err == nil {
					defer func() { check(t, s.Kill()) }()
					holds(t, s, "disk", disk)
					if got, err := os.ReadFile(at + "/file"); !bytes.Equal(got, text) {
						t.Errorf("the file has %d other bytes, %v", len(got), err)
					}
				} else if !strings.Contains(err.Error(), "\nhint: ") || strings.Contains(err.Error(), "panic") {
					t.Errorf("%.600v", err)
				} else if said, err := toolError(t, program, "doctor", "--dir", dir); exitCode(err) != 20 {
					t.Errorf("the host does not start, and doctor says %s, %.600v", said, err)
				}
			})
		}
	}
}

func TestFolder_DoctorNamesTheDamagedSnapshot(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	s := serve(t, dir)
	run(t, s, "volume", "create", "disk", "--size", "4M")
	old := content(t, s, "disk", 1)
	run(t, s, "volume", "snapshot", "disk@old")
	content(t, s, "disk", 2)
	check(t, s.Stop())
	f, err := os.OpenFile(filepath.Join(dir, dataSegment(t, dir, old)), os.O_RDWR, 0)
	check(t, err)
	text, err := io.ReadAll(f)
	check(t, errors.Join(err, flipByte(f, int64(bytes.Index(text, old[:64]))), f.Close()))
	offline, _ := toolError(t, program, "doctor", "--dir", dir)
	s = serve(t, dir)
	online, _ := s.Run(t.Context(), "doctor")
	for _, said := range []string{offline, online} {
		if !strings.Contains(said, "volume rm disk@old") || strings.Contains(said, "write these ranges") {
			t.Errorf("doctor says %s", said)
		}
	}
	if v := ask[api.Volume](t, s, "volume", "info", "disk"); len(v.DamagedAt) > 0 {
		t.Errorf("the volume counts as damaged at %v", v.DamagedAt)
	}
}
