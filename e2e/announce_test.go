package e2e_test

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"scstore/e2e"
	"scstore/internal/api"
	"scstore/internal/testkit"
	"scstore/nbd"
)

// awaitOwner waits until a site owns a volume, and no move is announced.
func awaitOwner(t testing.TB, s *e2e.Sites, volume, site string) {
	t.Helper()
	waitVolume(t, s, site, volume, func(w api.Where) bool { return w.Site == site && w.Announced == nil })
}

// announcedDisks returns a cluster in which site a owns "one" and "two". With apart they are in two groups of the log.
func announcedDisks(t *testing.T, apart bool) *e2e.Sites {
	t.Helper()
	s := startSites(t, 4*time.Millisecond, 0)
	at(t, s, "a", "volume", "create", "one", "--size", "16M")
	if !apart {
		at(t, s, "a", "volume", "create", "two", "--size", "16M")
		return s
	}
	at(t, s, "c", "volume", "create", "two", "--size", "16M") // a site gets a group of its own
	move(t, s, "c", "two", "a")
	return s
}

// Patterns have an odd length and offset, and need several forwarded requests.
const patternAt, patternBytes = 777, 3*mib + 5

func writeSeeded(t testing.TB, c *nbd.Client, seed uint64) {
	t.Helper()
	check(t, c.WriteAt(t.Context(), random(patternBytes, seed), patternAt, 0))
}

func expectSeeded(t testing.TB, c *nbd.Client, seed uint64) {
	t.Helper()
	got := make([]byte, patternBytes)
	if check(t, c.ReadAt(t.Context(), got, patternAt)); !bytes.Equal(got, random(patternBytes, seed)) {
		t.Fatalf("volume %s does not have write %d", c.Name(), seed)
	}
}

func TestAnnounce_ExportFollowsItsWriter(t *testing.T) {
	t.Parallel()
	s := announcedDisks(t, true)
	one, two := dial(t, s.Host("a").URL("one")), dial(t, s.Host("a").URL("two"))
	writeSeeded(t, two, 100)
	at(t, s, "c", "volume", "move", "one", "two", "--to", "b", "--on-write")
	nextOne, nextTwo := dial(t, s.Host("b").URL("one")), dial(t, s.Host("b").URL("two"))
	if nextOne.ReadOnly() || !dial(t, s.Host("c").URL("one")).ReadOnly() {
		t.Fatal("want the export writable at the destination, and at no third host")
	}
	for seed := range uint64(3) {
		writeSeeded(t, one, seed)
		expectSeeded(t, nextOne, seed)
		check(t, nextOne.Flush(t.Context()))
	}
	waitCurrent(t, s, "a", "two", "b") // the blocks flow without a placement
	for _, command := range []string{"snapshot one@x", "move one --to c", "move one --to b --on-write", "rm two --force", "resize two --size 32M"} {
		if _, err := s.Run(t.Context(), "a", append([]string{"volume"}, strings.Fields(command)...)...); !strings.Contains(fmt.Sprint(err), "--cancel") {
			t.Errorf("%s: got %v, want a refusal that names the announcement", command, err)
		}
	}
	writeSeeded(t, two, 101)

	check(t, nextOne.WriteAt(t.Context(), []byte("first"), 0, 0))
	expectSeeded(t, nextOne, 2)
	awaitOwner(t, s, "two", "b")
	expectSeeded(t, nextTwo, 101)
	for _, old := range []*nbd.Client{one, two} {
		if old.WriteAt(t.Context(), []byte("late"), patternAt, 0) == nil || !dial(t, s.Host("a").URL(old.Name())).ReadOnly() {
			t.Errorf("site a still writes %s", old.Name())
		}
	}

	// The way back needs no write, but all writers have to leave.
	at(t, s, "a", "volume", "move", "one", "two", "--to", "a", "--on-write")
	reader := dial(t, s.Host("a").URL("two"))
	check(t, nextOne.Close())
	writeSeeded(t, nextTwo, 102)
	waitCurrent(t, s, "b", "two", "a")
	writeSeeded(t, nextTwo, 103)
	check(t, nextTwo.Close())
	awaitOwner(t, s, "one", "a")
	expectSeeded(t, reader, 103)
}

//test:slow
func TestAnnounce_EndsWithoutAMove(t *testing.T) {
	t.Parallel()
	s := announcedDisks(t, false)
	at(t, s, "a", "volume", "move", "one", "--to", "b", "--on-write", "--expires", "4s")
	waiting := dial(t, s.Host("b").URL("one"))
	at(t, s, "a", "volume", "move", "two", "--to", "b", "--on-write", "--expires", "8s")
	tool(t, "nbdinfo", s.Host("a").URL("two")) // it comes and goes, and is no writer
	awaitOwner(t, s, "two", "a")

	owner := dial(t, s.Host("a").URL("one"))
	writeSeeded(t, owner, 1)
	expectSeeded(t, waiting, 1) // its announcement is in use, and has not expired
	at(t, s, "c", "volume", "move", "one", "--cancel")
	testkit.Eventually(t, "the connection at the destination ends", func() bool { return waiting.Err() != nil })
	writeSeeded(t, owner, 2)
	if c := dial(t, s.Host("b").URL("one")); !c.ReadOnly() {
		t.Error("the export is still writable")
	}
	if _, err := s.Run(t.Context(), "b", "volume", "move", "one", "--to", "b", "--if-unused"); !strings.Contains(fmt.Sprint(err), fmt.Sprintf("(pid %d) at host a1", os.Getpid())) {
		t.Errorf("got %v, want a refusal", err)
	}
	check(t, owner.Close())
	move(t, s, "b", "one", "b", "--if-unused")
	expectSeeded(t, dial(t, s.Host("b").URL("one")), 2)
}

//test:slow
func TestAnnounce_SurvivesRestarts(t *testing.T) {
	t.Parallel()
	s := announcedDisks(t, false)
	at(t, s, "a", "volume", "move", "one", "--to", "b", "--on-write")
	writeSeeded(t, dial(t, s.Host("a").URL("one")), 1)
	for _, site := range []string{"a", "b"} { // the connection that a stop ends is no departure
		check(t, s.Stop(site))
		check(t, s.Start(t.Context(), site))
	}
	next := dial(t, s.Host("b").URL("one"))
	writeSeeded(t, dial(t, s.Host("a").URL("one")), 2)
	check(t, s.Kill("a"))
	written := make(chan error, 1)
	go func() { written <- next.WriteAt(t.Context(), []byte("first"), 0, nbd.CmdFlagFUA) }()
	check(t, s.Start(t.Context(), "a"))
	check(t, <-written)
	expectSeeded(t, next, 2)
}

// A client writes each number to one volume and then to the other. So at any moment the first is at most one ahead.
//
//test:slow
func TestSites_SnapshotsOfSeveralVolumesShowOneMoment(t *testing.T) {
	t.Parallel()
	s := announcedDisks(t, true)
	clients, ended := []*nbd.Client{dial(t, s.Host("a").URL("one")), dial(t, s.Host("a").URL("two"))}, make(chan struct{})
	go func() {
		defer close(ended)
		for n := uint64(2); clients[n%2].WriteAt(t.Context(), binary.BigEndian.AppendUint64(nil, n/2), 0, 0) == nil; {
			n++
		}
	}()
	t.Cleanup(func() { <-ended })
	number := func(name string) uint64 {
		p := make([]byte, 8)
		check(t, dial(t, s.Host("a").URL(name)).ReadAt(t.Context(), p, 0))
		return binary.BigEndian.Uint64(p)
	}
	for i := range 20 {
		one, two := fmt.Sprint("one@s", i), fmt.Sprint("two@s", i)
		at(t, s, "b", "volume", "snapshot", one, two)
		if x, y := number(one), number(two); x-y > 1 {
			t.Errorf("%s has %d and %s has %d", one, x, two, y)
		}
	}
	if number("one@s19") == number("one@s0") {
		t.Error("nothing was written meanwhile")
	}
	if _, err := s.Run(t.Context(), "a", "volume", "snapshot", "one@new", "two@s0"); err == nil || strings.Contains(at(t, s, "a", "snapshot", "ls"), "@new") {
		t.Errorf("a name that exists: got %v, want a refusal and no snapshot", err)
	}
}

// plainQEMU starts a QEMU with the volume "one". It has no guest, and its monitor writes in place of one.
func plainQEMU(t *testing.T, s *e2e.Sites, site string, more ...string) (monitor func(command string) string) {
	options := decoded[struct{ Options []string }](t, at(t, s, site, "--json", "nbd", "url", "one", "--qemu")).Options
	options[len(options)-1] += ",id=disk"
	ctx, cancel := context.WithTimeout(t.Context(), sitesPatience) // less than the reconnect delay
	cmd := exec.CommandContext(ctx, "qemu-system-x86_64", slices.Concat([]string{"-nodefaults", "-display", "none", "-m", "16", "-monitor", "stdio"}, options, more)...)
	in, _ := cmd.StdinPipe()
	out, _ := cmd.StdoutPipe()
	check(t, e2e.StartChild(cmd))
	t.Cleanup(func() { cancel(); _ = cmd.Wait() })
	untilPrompt := func() (said string) {
		for b := make([]byte, 1); !strings.HasSuffix(said, "(qemu) "); said += string(b) {
			if _, err := out.Read(b); err != nil {
				check(t, cmd.Wait())
				break
			}
		}
		return said
	}
	untilPrompt()
	return func(command string) string { fmt.Fprintln(in, command); return untilPrompt() }
}

//test:slow
func TestAnnounce_PlainQEMUMigrates(t *testing.T) {
	t.Parallel()
	s, memory := announcedDisks(t, false), "unix:"+filepath.Join(t.TempDir(), "memory")
	source := plainQEMU(t, s, "a")
	source(`qemu-io -d disk/virtio-backend "write -P 1 4096 2"`)
	at(t, s, "b", "volume", "move", "one", "--to", "b", "--on-write")
	target := plainQEMU(t, s, "b", "-incoming", "defer")
	target("migrate_incoming " + memory)
	source("migrate " + memory)
	testkit.Eventually(t, "the guest has arrived", func() bool { return strings.Contains(target("info status"), "running") })
	target(`qemu-io -d disk/virtio-backend "write -P 2 4097 1"`)
	target("quit")

	// Somebody continues the old guest, even after the volume has come back.
	move(t, s, "b", "one", "a")
	source("cont")
	source(`qemu-io -d disk/virtio-backend "write -P 3 4096 2"`)
	source("quit")
	got := make([]byte, 2)
	if check(t, dial(t, s.Host("a").URL("one")).ReadAt(t.Context(), got, 4096)); !bytes.Equal(got, []byte{1, 2}) {
		t.Errorf("got %v, want one byte of each process from before the way back", got)
	}
}

//test:slow
func TestSites_QEMUContinuesOnlyOnTheDiskThatItKnows(t *testing.T) {
	t.Parallel()
	s := announcedDisks(t, false)
	write := func(site string) {
		c := dial(t, s.Host(site).URL("one"))
		check(t, errors.Join(c.WriteAt(t.Context(), []byte{2}, 4096, 0), c.Close()))
	}
	for name, c := range map[string]struct {
		meanwhile func()
		want      byte
	}{
		"away and back":     {func() { move(t, s, "a", "one", "b"); move(t, s, "b", "one", "a") }, 3},
		"written elsewhere": {func() { move(t, s, "a", "one", "b"); write("b"); move(t, s, "b", "one", "a") }, 2},
		"replaced": {func() {
			at(t, s, "a", "volume", "rm", "one", "--force")
			at(t, s, "a", "volume", "create", "one", "--size", "16M")
			write("a")
		}, 2},
	} {
		monitor := plainQEMU(t, s, "a", "-S")
		monitor(`qemu-io -d disk/virtio-backend "write -P 1 4096 1"`)
		c.meanwhile()
		monitor(`qemu-io -d disk/virtio-backend "write -P 3 4096 1"`)
		monitor("quit")
		got := make([]byte, 1)
		if check(t, dial(t, s.Host("a").URL("one")).ReadAt(t.Context(), got, 4096)); got[0] != c.want {
			t.Errorf("%s: got %d, want %d", name, got[0], c.want)
		}
	}
}

// The writer changes its host without a pause, so the destination is anywhere in its jumps, and at first lacks the image.
//
//test:slow
func TestAnnounce_FollowsAHeavyWriterInEachMode(t *testing.T) {
	t.Parallel()
	s, image := startSites(t, 10*time.Millisecond, 0), filepath.Join(t.TempDir(), "image")
	model, rng := diskFile(t, image, 32*mib), rand.New(rand.NewPCG(testkit.Seed(t), 0))
	at(t, s, "a", "image", "import", image, "base")
	at(t, s, "a", "volume", "create", "one", "--from", "base")
	c := dial(t, s.Host("a").URL("one"))
	write := func(times int) {
		for range times {
			p, off := random(1+rng.IntN(64*kib), rng.Uint64()), rng.Int64N(31*mib)
			check(t, c.WriteAt(t.Context(), p, off, 0))
			copy(model[off:], p)
		}
	}
	for _, mode := range []string{"", "lazy", "async", "sync"} {
		if mode != "" {
			at(t, s, "a", "placement", "set", "one", "--replicas", "a,b", "--mode", mode)
		}
		for i, to := range []string{"b", "c", "a"} {
			write(200)
			at(t, s, to, "volume", "move", "one", "--to", to, "--on-write")
			next := dial(t, s.Host(to).URL("one"))
			write(i * rng.IntN(6000))
			c = next
			write(1)
			got := make([]byte, len(model))
			if check(t, errors.Join(c.ReadAt(t.Context(), got, 0), c.Flush(t.Context()))); !bytes.Equal(got, model) {
				t.Fatalf("mode %q: site %s has other bytes", mode, to)
			}
		}
	}
}
