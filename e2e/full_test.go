package e2e_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"scstore"
	"scstore/e2e"
	"scstore/internal/testkit"
	"scstore/nbd"
)

// exitNoSpace is the documented exit code of a command that finds the disk full.
const exitNoSpace = 12

// smallDisk mounts an ext4 of its own and returns its folder. Only root can.
func smallDisk(t testing.TB, size string) string {
	t.Helper()
	mountPoint := t.TempDir()
	mountSmallDisk(t, size, mountPoint)
	return mountPoint
}

// mountSmallDisk is smallDisk with a given folder.
func mountSmallDisk(t testing.TB, size, mountPoint string) {
	t.Helper()
	file := filepath.Join(t.TempDir(), "fs")
	tool(t, "truncate", "-s", size, file)
	tool(t, "mkfs.ext4", "-q", "-m", "0", "-F", file)
	tool(t, "mount", "-o", "loop", file, mountPoint)
	t.Cleanup(func() { // the test's context has ended
		_, err := e2e.Output(context.WithoutCancel(t.Context()), "umount", mountPoint)
		check(t, err)
	})
}

// chunkBytes is the unit in which a filled volume is written and compared.
const chunkBytes = mib

// filled is a volume of which the test knows every byte.
type filled struct {
	t       *testing.T
	c       *nbd.Client
	version []uint64 // of each chunk; 0: zeros
	next    uint64
}

func dial(t testing.TB, url string) *nbd.Client {
	t.Helper()
	c, err := nbd.Dial(t.Context(), url, nbd.DialOptions{})
	check(t, err)
	t.Cleanup(func() { _ = c.Close() })
	return c
}

// write overwrites a chunk. After an error its content is unknown until a write succeeds:
// some of its blocks may be new.
func (f *filled) write(chunk int) error {
	f.next++
	err := f.c.WriteAt(f.t.Context(), random(chunkBytes, f.next), int64(chunk)*chunkBytes, 0)
	if err == nil {
		f.version[chunk] = f.next
	}
	return err
}

// mixed marks a chunk of which a write failed; its blocks are old or new.
const mixed = ^uint64(0)

// writeUntilFull writes one chunk after another until the host returns "no space left", and
// returns their number.
func (f *filled) writeUntilFull(from int) (chunks int) {
	f.t.Helper()
	for chunk := from; chunk < len(f.version); chunk++ {
		switch err := f.write(chunk); {
		case errors.Is(err, scstore.ErrNoSpace):
			f.version[chunk] = mixed
			return chunk - from
		case err != nil:
			f.t.Fatalf("write chunk %d: %v, want ENOSPC", chunk, err)
		}
	}
	f.t.Fatal("the volume is full before the disk is")
	return 0
}

// compare reads everything.
func (f *filled) compare() {
	f.t.Helper()
	got := make([]byte, chunkBytes)
	for chunk, version := range f.version {
		if err := f.c.ReadAt(f.t.Context(), got, int64(chunk)*chunkBytes); err != nil {
			f.t.Fatalf("read chunk %d: %v", chunk, err)
		}
		want := make([]byte, chunkBytes)
		switch version {
		case mixed:
			continue
		case 0:
		default:
			want = random(chunkBytes, version)
		}
		if !bytes.Equal(got, want) {
			f.t.Fatalf("chunk %d differs from what was acknowledged", chunk)
		}
	}
}

//test:slow
func TestFull_DiscardsMakeRoomWithoutARestart(t *testing.T) {
	t.Parallel()
	dir := filepath.Join(smallDisk(t, "640M"), "store")
	s := serve(t, dir)
	run(t, s, "volume", "create", "disk", "--size", "1G")
	f := &filled{t: t, c: dial(t, s.URL("disk")), version: make([]uint64, 1024)}
	n := f.writeUntilFull(0)
	if n < 300 {
		t.Errorf("only %d MiB could be written to a disk of 640 MiB", n)
	}
	check(t, f.c.Flush(t.Context()))
	f.compare()
	if err := f.write(0); err == nil { // may fit into the rest of a segment
		t.Log("a rewrite still fits")
	} else if !errors.Is(err, scstore.ErrNoSpace) {
		t.Fatalf("write to a full disk: %v, want ENOSPC", err)
	} else {
		f.version[0] = mixed
	}
	t.Logf("full after %d MiB", n)

	for round := range 3 {
		// Every second chunk: no segment is free of itself, all have to be cleaned.
		discarded := 0
		for chunk := round % 2; chunk < n; chunk += 2 {
			check(t, f.c.Trim(t.Context(), int64(chunk)*chunkBytes, chunkBytes, 0))
			f.version[chunk] = 0
			discarded++
		}
		check(t, f.c.Flush(t.Context()))
		began, written := time.Now(), 0
		for chunk := round % 2; chunk < n && written < discarded*3/4; chunk += 2 {
			if err := f.write(chunk); err != nil { // the write waits for the cleaner, not the guest
				t.Fatalf("round %d: after %d MiB of %d discarded: %v", round, written, discarded, err)
			}
			written++
		}
		t.Logf("round %d: %d MiB discarded, %d MiB written again in %s", round, discarded, written, time.Since(began).Round(time.Millisecond))
	}
	f.compare()
	check(t, f.c.Flush(t.Context()))
	check(t, s.Stop())
	s = serve(t, dir)
	f.c = dial(t, s.URL("disk"))
	f.compare()
	run(t, s, "volume", "rm", "disk", "--force")
	check(t, s.Stop())
}

//test:slow
func TestFull_OverwritingNeedsNoSpaceOfItsOwn(t *testing.T) {
	t.Parallel()
	s := serve(t, filepath.Join(smallDisk(t, "640M"), "store"))
	run(t, s, "volume", "create", "disk", "--size", "128M")
	f := &filled{t: t, c: dial(t, s.URL("disk")), version: make([]uint64, 128)}
	rng := rand.New(rand.NewPCG(31, 1))
	for n := range 1200 { // MiB, on a disk of 640
		if err := f.write(rng.IntN(len(f.version))); err != nil {
			t.Fatalf("overwrite after %d MiB: %v", n, err)
		}
		if n%50 == 0 {
			check(t, f.c.Flush(t.Context()))
		}
	}
	f.compare()
	check(t, s.Stop())
}

// A program that takes every byte stops writes and decisions. All else goes on, and so do
// these, without a restart, when there is space again.
//
//test:slow
func TestFull_AnotherProgramTakesTheLastByte(t *testing.T) {
	f, dir, ballast, s := filledFromOutside(t, 2*mib)
	giveBack := takeAllSpace(t, dir, ballast+".more")
	for range 3 {
		if _, err := s.Run(t.Context(), "volume", "create", "more", "--size", "1M", "--timeout", "2s"); exitCode(err) != exitNoSpace {
			t.Errorf("make a volume on a full disk: got %v, want exit code %d", err, exitNoSpace)
		}
	}
	f.compare()
	run(t, s, "volume", "info", "disk")
	giveBack()
	check(t, os.Remove(ballast))
	testkit.Eventually(t, "volumes can be made again", func() bool {
		_, err := s.Run(t.Context(), "volume", "create", "more", "--size", "1M")
		return err == nil
	})
	check(t, f.write(300))
	check(t, f.c.Flush(t.Context()))
	f.compare()
	check(t, s.Stop())
	f.c = dial(t, serve(t, dir).URL("disk"))
	f.compare()
}

//test:slow
func TestFull_AnotherProgramTakesTheReserve(t *testing.T) {
	f, dir, ballast, s := filledFromOutside(t, 56*mib)
	f.compare()
	if _, err := s.Run(t.Context(), "volume", "create", "more", "--size", "1M"); exitCode(err) != exitNoSpace {
		t.Errorf("something is made although the last bytes are for what removes: %v", err)
	}
	check(t, s.Kill())
	s = serve(t, dir) // with the space that was kept for a start
	f.c = dial(t, s.URL("disk"))
	f.compare()
	check(t, s.Stop())
	startWithSpace(t, f, dir, ballast)
}

// filledFromOutside fills the disk of a host with an unrelated file until leave bytes are
// free, and writes to a volume until there is no space.
func filledFromOutside(t *testing.T, leave int) (f *filled, dir, ballast string, s *e2e.Server) {
	t.Helper()
	mountPoint := smallDisk(t, "640M")
	dir, ballast = filepath.Join(mountPoint, "store"), filepath.Join(mountPoint, "ballast")
	s = serve(t, dir)
	run(t, s, "volume", "create", "disk", "--size", "1G")
	f = &filled{t: t, c: dial(t, s.URL("disk")), version: make([]uint64, 1024)}
	for chunk := range 100 {
		check(t, f.write(chunk))
	}
	check(t, f.c.Flush(t.Context()))
	takeSpace(t, ballast, leave)
	t.Logf("%d MiB written to a disk that another program filled", f.goOn(100))
	return f, dir, ballast, s
}

// takeSpace makes a file that leaves so many bytes free on its disk.
func takeSpace(t testing.TB, file string, leave int) {
	t.Helper()
	free, err := strconv.Atoi(strings.TrimSpace(tool(t, "stat", "-f", "-c", "%a", filepath.Dir(file)))) // blocks of 4 KiB
	check(t, err)
	tool(t, "fallocate", "-l", strconv.Itoa(free*4*kib-leave), file)
}

// takeAllSpace fills a host's disk from outside, with the space that the host kept for its log and
// whatever becomes free later. The caller gives it back.
func takeAllSpace(t *testing.T, dir, file string) (giveBack func()) {
	t.Helper()
	// A deleted file keeps its space while it is open, so the ballast's space is not even free for a moment.
	ballast, err := os.Open(filepath.Join(dir, "raft", "ballast"))
	if errors.Is(err, fs.ErrNotExist) {
		ballast, err = os.Open(os.DevNull)
	}
	check(t, err)
	greedy := exec.CommandContext(t.Context(), "sh", "-c", `while :; do cat /dev/zero >>"$0" 2>/dev/null; sleep 0.02; done`, file)
	check(t, greedy.Start())
	more, err := os.Create(file + ".more")
	check(t, err)
	testkit.Eventually(t, "the space that the host kept for its log is taken, too", func() bool {
		_, kept := os.Stat(filepath.Join(dir, "raft", "ballast"))
		_, err := more.Write(make([]byte, mib))
		return errors.Is(kept, fs.ErrNotExist) && errors.Is(err, syscall.ENOSPC)
	})
	return func() {
		check(t, greedy.Process.Kill())
		_ = greedy.Wait() // it was killed
		check(t, errors.Join(ballast.Close(), more.Close(), os.Remove(more.Name()), os.Remove(file)))
	}
}

// startWithSpace frees the space and expects everything to be as it was.
func startWithSpace(t *testing.T, f *filled, dir, ballast string) {
	t.Helper()
	check(t, os.Remove(ballast))
	s := serve(t, dir)
	f.c = dial(t, s.URL("disk"))
	f.compare()
	check(t, f.write(300))
	check(t, f.c.Flush(t.Context()))
	f.compare()
	check(t, s.Stop())
	if out, err := toolError(t, program, "doctor", "--dir", dir); err != nil {
		t.Errorf("doctor: %v\n%s", err, out)
	}
}

// goOn writes on until there is no space or the host has ended, and returns how
// many chunks it could write.
func (f *filled) goOn(from int) int {
	f.t.Helper()
	for chunk := from; chunk < len(f.version); chunk++ {
		err := f.write(chunk)
		if err == nil {
			continue
		}
		f.version[chunk] = mixed
		if !errors.Is(err, scstore.ErrNoSpace) && !errors.Is(err, scstore.ErrUnreachable) && !errors.Is(err, scstore.ErrClosed) {
			f.t.Fatalf("write to a disk that another program filled: %v", err)
		}
		// A guest flushes next, whatever the result was.
		ctx, cancel := context.WithTimeout(f.t.Context(), 10*time.Second)
		defer cancel()
		if err := f.c.Flush(ctx); err != nil {
			f.t.Logf("flush: %v", err)
		}
		return chunk - from
	}
	f.t.Fatal("the volume is full before the disk is")
	return 0
}

// writeSoon writes a chunk like a VM, which waits for space and tries again.
func (f *filled) writeSoon(chunk int) {
	f.t.Helper()
	testkit.Eventually(f.t, "a chunk is written", func() bool { return f.write(chunk) == nil })
}

//test:slow
func TestFull_ARemovedSnapshotLeavesRoomToOverwrite(t *testing.T) {
	t.Parallel()
	dir := filepath.Join(smallDisk(t, "640M"), "store")
	s := serve(t, dir)
	run(t, s, "volume", "create", "disk", "--size", "240M") // which does not fit twice
	f := &filled{t: t, c: dial(t, s.URL("disk")), version: make([]uint64, 240)}
	for round := range 4 {
		for chunk := range f.version {
			f.writeSoon(chunk)
		}
		if round == 0 {
			run(t, s, "volume", "snapshot", "disk@once")
			run(t, s, "volume", "rm", "disk@once")
		}
	}
	check(t, f.c.Flush(t.Context()))
	check(t, s.Stop())
	s = serve(t, dir)
	f.c = dial(t, s.URL("disk"))
	f.compare()
}

// serveWithoutReservedRollbacks starts a host whose rollbacks run out of space midway, as they do if a guest takes the
// space that they have reserved.
func serveWithoutReservedRollbacks(t *testing.T, dir string) (s *e2e.Server, reserveAgain func()) {
	t.Helper()
	points := t.TempDir()
	binary, err := programWithFailpoints()
	check(t, err)
	wrapper, bug := filepath.Join(points, "wrapper"), filepath.Join(points, "rollback-reserves-nothing")
	check(t, testkit.WriteProgram(wrapper, fmt.Appendf(nil, "#!/bin/sh\nSCSTORE_FAILPOINTS=%q exec %q \"$@\"\n", points, binary)))
	check(t, os.WriteFile(bug, []byte("plant"), 0o600))
	s, err = e2e.Serve(observed(t), wrapper, dir)
	check(t, err)
	t.Cleanup(func() { check(t, s.Kill()) })
	return s, func() { check(t, os.Remove(bug)) }
}

//test:slow
func TestFull_AHalfDoneRollbackDoesNotSayThatNothingChanged(t *testing.T) {
	t.Parallel()
	const exitOther = 1
	s, reserveAgain := serveWithoutReservedRollbacks(t, filepath.Join(smallDisk(t, "640M"), "store"))
	open := func(name string, chunks int) *filled {
		return &filled{t: t, c: dial(t, s.URL(name)), version: make([]uint64, chunks)}
	}
	put := func(name string, chunks int, first uint64) *filled {
		f := open(name, chunks)
		f.next = first
		for chunk := range chunks {
			check(t, f.write(chunk))
		}
		check(t, errors.Join(f.c.Flush(t.Context()), f.c.Close()))
		return f
	}
	for _, name := range []string{"one", "two", "filler"} {
		run(t, s, "volume", "create", name, "--size", "1G")
	}
	run(t, s, "vm", "create", "m", "--volume", "one", "--volume", "two")
	disks := map[string]*filled{"one": put("one", 4, 100), "two": put("two", 80, 200)}
	run(t, s, "vm", "snapshot", "m@before")
	put("one", 4, 300)
	put("two", 80, 400)
	filler := open("filler", 1024)
	filler.writeUntilFull(0)
	check(t, errors.Join(filler.c.Trim(t.Context(), 0, 32*mib, 0), filler.c.Close()))
	if out, err := s.Run(t.Context(), "vm", "rollback", "m@before"); exitCode(err) != exitOther || !strings.Contains(err.Error(), "free space, and repeat") {
		t.Fatalf("%s: %v, want exit code %d", out, err, exitOther)
	}
	reserveAgain()
	run(t, s, "volume", "rm", "filler", "--force")
	testkit.Eventually(t, "the rollback succeeds", func() bool {
		_, err := s.Run(t.Context(), "vm", "rollback", "m@before")
		return err == nil
	})
	for name, f := range disks {
		f.c = dial(t, s.URL(name))
		f.compare()
	}
}
