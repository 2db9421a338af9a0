//go:build soak

package e2e_test

import (
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

const (
	copiedBytes = 10 << 30
	copyRounds  = 3
)

// TestAlone_ImportAndExport compares an import and an export with other programs that copy the same file,
// until the copy is on the disk.
func TestAlone_ImportAndExport(t *testing.T) {
	dir := t.TempDir()
	from, to := filepath.Join(dir, "from"), filepath.Join(dir, "to")
	f, err := os.Create(from)
	check(t, err)
	_, err = io.CopyN(f, rand.NewChaCha8([32]byte{}), copiedBytes)
	check(t, err)
	check(t, f.Sync())
	check(t, f.Close())
	s := serve(t, filepath.Join(dir, "store"))
	var speeds figures
	timed := func(what string, copying func()) {
		t.Helper()
		begin := time.Now()
		copying()
		speeds.add(what+", MB/s", copiedBytes/1e6/time.Since(begin).Seconds())
	}
	for range copyRounds {
		timed("scstore image import", func() { run(t, s, "image", "import", "--format", "raw", from, "copy") })
		timed("scstore image export", func() { run(t, s, "image", "export", "copy", to) })
		tool(t, "cmp", from, to)
		run(t, s, "image", "rm", "copy")
		check(t, os.Remove(to))
		timed("dd", func() { tool(t, "dd", "if="+from, "of="+to, "bs=1M", "conv=fsync", "status=none") })
		check(t, os.Remove(to))
		timed("qemu-img convert", func() {
			tool(t, "qemu-img", "convert", "-f", "raw", "-O", "raw", from, to)
			tool(t, "sync", to)
		})
		check(t, os.Remove(to))
	}
	t.Logf("%d GiB of random bytes, %d rounds in turns\n%s", copiedBytes>>30, copyRounds, &speeds)
}

// TestAlone_AFillWritesEachByteOnce compares a first fill with the bytes that the host writes to its device.
func TestAlone_AFillWritesEachByteOnce(t *testing.T) {
	const filled = 4 << 30
	s := serve(t, t.TempDir())
	run(t, s, "volume", "create", "v", "--size", fmt.Sprint(filled))
	tool(t, "fio", "--name=fill", "--ioengine=nbd", "--uri="+strings.TrimSpace(run(t, s, "nbd", "url", "v")), "--rw=write", "--bs=1M", "--iodepth=8", "--end_fsync=1")
	counts, err := os.ReadFile(fmt.Sprintf("/proc/%d/io", s.PID()))
	check(t, err)
	_, text, _ := strings.Cut(string(counts), "\nwrite_bytes:")
	var written float64
	_, err = fmt.Sscan(text, &written)
	check(t, err)
	t.Logf("%.3f bytes for each byte", written/filled)
	if written < filled || written > 1.05*filled {
		t.Error("want 1 to 1.05")
	}
}
