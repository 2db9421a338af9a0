package e2e_test

import (
	"bufio"
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/anishathalye/porcupine"

	"scstore/e2e"
	"scstore/internal/testkit"
	"scstore/nbd"
)

// Clients give their writes up while these wait, and repeat them on other connections. Each attempt has its own number
// as its content, so a read shows which one has taken effect. The pauses here only make the tests stronger.

const (
	impatientClients  = 6
	impatientBlocks   = 3
	impatientAttempts = 16
)

// blockAccess is a read or a write of one block.
type blockAccess struct {
	write     bool
	value     uint64
	call      int64
	givenUpAt int64 // 0 if it has succeeded
}

type blockState struct {
	value      uint64
	latestCall int64 // of the writes that have taken effect
}

// blockRegister allows a write that was given up to take effect, but never after one that was sent later than that.
var blockRegister = porcupine.Model{
	Init: func() any { return blockState{} },
	Step: func(state, input, _ any) (bool, any) {
		s, a := state.(blockState), input.(blockAccess)
		if !a.write {
			return a.value == s.value, s
		}
		return a.givenUpAt == 0 || s.latestCall < a.givenUpAt, blockState{a.value, max(s.latestCall, a.call)}
	},
}

// blockHistories records the accesses of all clients. It is safe for concurrent use.
type blockHistories struct {
	clock, givenUp atomic.Int64

	mu      sync.Mutex
	byBlock [impatientBlocks][]porcupine.Operation
}

// access reads or writes a block, and hangs up if that fails or takes too long.
func (h *blockHistories) access(ctx context.Context, c *nbd.Client, block int, write bool, patience time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	a := blockAccess{write: write, call: h.clock.Add(1)}
	r := nbd.Request{Cmd: nbd.CmdRead, Offset: int64(block) * 4 * kib, Data: bytes.Repeat(binary.BigEndian.AppendUint64(nil, uint64(a.call)), 512)}
	if write {
		r.Cmd = nbd.CmdWrite
	}
	err := c.Do(ctx, &r)
	end := h.clock.Add(1)
	if err != nil && !write {
		return err
	} else if err != nil {
		a.givenUpAt, end = end, math.MaxInt64
		h.givenUp.Add(1)
	}
	a.value = binary.BigEndian.Uint64(r.Data)
	h.mu.Lock()
	defer h.mu.Unlock()
	h.byBlock[block] = append(h.byBlock[block], porcupine.Operation{Input: a, Call: a.call, Return: end})
	return err
}

func (h *blockHistories) verify(t *testing.T) {
	t.Helper()
	for block, history := range h.byBlock {
		read := map[uint64]bool{}
		for _, op := range history {
			if a := op.Input.(blockAccess); !a.write {
				read[a.value] = true
			}
		}
		history = slices.DeleteFunc(history, func(op porcupine.Operation) bool { // these may have been dropped
			a := op.Input.(blockAccess)
			return a.givenUpAt != 0 && !read[a.value]
		})
		if !porcupine.CheckOperations(blockRegister, history) {
			t.Errorf("the history of block %d is not linearizable: %+v", block, history)
		}
	}
}

// attempt sends each of its writes behind one that is likely to wait, on a connection of its own.
func (h *blockHistories) attempt(ctx context.Context, conns []*nbd.Client, block int, rng *rand.Rand) {
	for _, c := range conns {
		patience := 50 * time.Microsecond << rng.IntN(11)
		ahead := &nbd.Request{Cmd: nbd.CmdWrite, Offset: 8*mib + rng.Int64N(7*mib), Data: random(512<<rng.IntN(8), rng.Uint64()), Done: func(*nbd.Request) {}}
		if c.Submit(ahead) == nil && h.access(ctx, c, block, true, patience) == nil {
			_ = h.access(ctx, c, rng.IntN(impatientBlocks), false, patience) // a read may be given up too
		}
		_ = c.Close() // it may have hung up already
	}
}

// giveUpDuring runs the clients on a volume at site b, between hold and the function that it returns.
func giveUpDuring(t *testing.T, s *e2e.Sites, volume string, hold func() (release func())) {
	t.Helper()
	var h blockHistories
	var conns [impatientClients][impatientAttempts + 1]*nbd.Client
	for i := range conns {
		for k := range conns[i] {
			conns[i][k] = dial(t, s.Host("b").URL(volume))
		}
	}
	release, seed := hold(), testkit.Seed(t)
	var hasty, patient sync.WaitGroup
	for i := range conns {
		hasty.Go(func() {
			h.attempt(t.Context(), conns[i][1:], i%impatientBlocks, rand.New(rand.NewPCG(seed, uint64(i))))
			patient.Go(func() {
				_ = h.access(t.Context(), conns[i][0], i%impatientBlocks, true, sitesPatience) // a full disk may refuse it
				_ = conns[i][0].Close()
			})
		})
	}
	hasty.Wait()
	time.Sleep(200 * time.Millisecond)
	release()
	patient.Wait()
	testkit.Eventually(t, "the host has ended all connections", func() bool {
		v, err := s.Volume(t.Context(), "b", volume)
		return err == nil && v.Connections == 0
	})
	for block := range impatientBlocks {
		check(t, h.access(t.Context(), dial(t, s.Host("b").URL(volume)), block, false, sitesPatience))
	}
	t.Logf("%s: %d writes were given up", volume, h.givenUp.Load())
	h.verify(t)
}

// cloneOfAFarImage returns a cluster in which site b owns "clone". Its second half is at site a, behind a slow link.
func cloneOfAFarImage(t *testing.T) *e2e.Sites {
	t.Helper()
	s, image := startSites(t, 4*time.Millisecond, 4_000_000), filepath.Join(t.TempDir(), "image")
	check(t, os.WriteFile(image, append(make([]byte, 8*mib), random(8*mib, 1)...), 0o600))
	at(t, s, "a", "image", "import", image, "base")
	at(t, s, "b", "volume", "create", "clone", "--from", "base")
	tool(t, "qemu-io", "-f", "raw", "-c", "write 1M 512", s.Host("b").URL("clone"))
	return s
}

func cutBetweenAAndB(t *testing.T, s *e2e.Sites) (heal func()) {
	check(t, s.CutLink("a", "b"))
	return func() {
		check(t, s.HealLink("a", "b"))
		check(t, s.SetLink("a", "b", 4*time.Millisecond, 1e9))
	}
}

func TestGiveUp_WhileABlockIsMissing(t *testing.T) {
	t.Parallel()
	s := cloneOfAFarImage(t)
	giveUpDuring(t, s, "clone", func() func() { return cutBetweenAAndB(t, s) })
}

//test:slow
func TestGiveUp_AtTheGateALimitOrWithoutAQuorum(t *testing.T) {
	t.Parallel()
	s := startSites(t, 4*time.Millisecond, 0)
	at(t, s, "a", "volume", "create", "gate", "--size", "16M")
	at(t, s, "b", "volume", "move", "gate", "--to", "b", "--on-write")
	giveUpDuring(t, s, "gate", func() func() { return cutBetweenAAndB(t, s) })

	at(t, s, "b", "volume", "create", "limit", "--size", "16M")
	giveUpDuring(t, s, "limit", func() func() {
		at(t, s, "b", "limit", "set", "limit", "--iops", "20")
		return func() { at(t, s, "b", "limit", "rm", "limit") }
	})

	at(t, s, "b", "volume", "create", "quorum", "--size", "16M")
	at(t, s, "b", "placement", "set", "quorum", "--replicas", "a,b", "--failover", "auto", "--lease", "8s", "--max-loss", "30s")
	waitTakeover(t, s, "a", "quorum")
	giveUpDuring(t, s, "quorum", func() func() {
		probe := dial(t, s.Host("b").URL("quorum"))
		check(t, s.Kill("a"))
		check(t, s.Kill("c"))
		testkit.Eventually(t, "the lease has ended", func() bool {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			return probe.WriteAt(ctx, []byte{1}, mib, 0) != nil
		})
		return func() { check(t, s.Start(t.Context(), "c")) }
	})
}

//test:slow
func TestGiveUp_BehindTheCleanerOrWithoutSpace(t *testing.T) {
	t.Parallel()
	s := sitesWithASmallDiskAtB(t, "600M")
	for _, name := range []string{"ballast", "space", "cleaner"} {
		at(t, s, "b", "volume", "create", name, "--size", "1G")
	}
	ballast, piece, pieces := dial(t, s.Host("b").URL("ballast")), random(64*kib, 1), int64(0)
	// churn keeps the store short of space, by overwriting the ballast at random. First it frees some pieces.
	churn := func(free int64) (stop func()) {
		pieces -= free
		check(t, ballast.Trim(t.Context(), pieces*64*kib, free*64*kib, nbd.CmdFlagFUA))
		rng := rand.New(rand.NewPCG(1, 2))
		overwrite := func() { _ = ballast.WriteAt(t.Context(), piece, rng.Int64N(pieces)*64*kib, 0) } // it may find no space
		for range 4 * free {
			overwrite()
		}
		var stopped atomic.Bool
		var running sync.WaitGroup
		running.Go(func() {
			for !stopped.Load() {
				overwrite()
			}
		})
		return func() { stopped.Store(true); running.Wait() }
	}
	giveUpDuring(t, s, "space", func() func() {
		for ballast.WriteAt(t.Context(), piece, pieces*64*kib, 0) == nil {
			pieces++
		}
		return churn(32)
	})
	giveUpDuring(t, s, "cleaner", func() func() { return churn(pieces / 4) })
}

//test:slow
func TestGiveUp_InAMountThatIsAborted(t *testing.T) {
	t.Parallel()
	const offset = 16*mib - 8*kib // The image's MiBs are fetched side by side, so the end of one is the last to arrive.
	s := cloneOfAFarImage(t)
	dir, c := mountAt(t, s, "b"), dial(t, s.Host("b").URL("clone"))
	// Only a child opens the file. If this process did, each child that any test starts would close it, and wait behind the write.
	const script = `exec 1<>"$1" && dd if=/dev/zero bs=4k count=1 oflag=direct conv=notrunc status=none && echo open >&2 && read -r _ &&
		exec dd if=/dev/urandom count=1 oflag=direct conv=notrunc status=none seek="$2"`
	dd := exec.Command("sh", "-c", script, "sh", filepath.Join(dir, "clone"), fmt.Sprint((offset-4*kib)/512))
	proceed, err := dd.StdinPipe()
	check(t, err)
	messages, err := dd.StderrPipe()
	check(t, errors.Join(err, e2e.StartChild(dd)))
	if said, err := bufio.NewReader(messages).ReadString('\n'); said != "open\n" {
		t.Fatalf("the first write has ended with %q, %v", said, err)
	}
	heal := cutBetweenAAndB(t, s)
	_, err = fmt.Fprintln(proceed)
	check(t, err)
	testkit.Eventually(t, "dd waits in its write", func() bool {
		call, err := os.ReadFile(fmt.Sprintf("/proc/%d/syscall", dd.Process.Pid))
		check(t, err)
		return bytes.HasPrefix(call, fmt.Append(nil, syscall.SYS_WRITE, " 0x1 "))
	})
	check(t, syscall.Statfs(dir, new(syscall.Statfs_t))) // the host takes the requests in order, so it has that write now
	check(t, syscall.Unmount(dir, syscall.MNT_FORCE|syscall.MNT_DETACH))
	if dd.Wait() == nil {
		t.Fatal("the write in the mount has succeeded, so it was not given up")
	}
	want, got := random(4*kib, 2), make([]byte, 8*kib)
	check(t, c.WriteAt(t.Context(), want, offset, 0))
	heal()
	for range 20 {
		if check(t, c.ReadAt(t.Context(), got, offset)); !bytes.HasPrefix(got, want) {
			t.Fatal("the write that was given up has overwritten a later one")
		}
		time.Sleep(100 * time.Millisecond)
	}
}
