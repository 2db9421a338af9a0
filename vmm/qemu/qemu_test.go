package qemu

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"os"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/base/confine"
	"scstore/vmm"
)

var id = meta.VMID{0xab}

// spec is a VM without a disk: its firmware looks for one for ever.
func spec(run uint64) vmm.Spec {
	return vmm.Spec{ID: id, Name: "prod/web,1", Run: run, CPUs: 2, CPUModel: vmm.CPUModel, MemoryBytes: 64 << 20}
}

func open(t *testing.T, dir string) *Hypervisor {
	t.Helper()
	h := New(Options{Dir: dir, NBDNetwork: "unix", NBDAddress: "nbd.sock", Logger: slog.New(slog.DiscardHandler)})
	t.Cleanup(func() {
		if err := errors.Join(h.Kill(context.WithoutCancel(t.Context()), id), h.Close()); err != nil {
			t.Error(err)
		}
	})
	return h
}

// wait waits until a VM's process is in a phase.
func wait(t *testing.T, h *Hypervisor, want vmm.Phase) vmm.Process {
	t.Helper()
	for until := time.Now().Add(time.Minute); ; time.Sleep(pollInterval) {
		p, err := h.Process(t.Context(), id)
		if err == nil && p.Phase == want {
			return p
		}
		if time.Now().After(until) {
			t.Fatalf("the process is %+v, %v; want phase %d", p, err, want)
		}
	}
}

// The probe has to end where guests run: the emulator shows that.
func TestProbe_Runs(t *testing.T) {
	if err := (confinement{}).runProbe(t.Context(), t.TempDir(), "tcg", 2*time.Minute); err != nil {
		t.Fatal(err)
	}
	if err := (confinement{}).runProbe(t.Context(), t.TempDir(), "tcg", time.Millisecond); err == nil || !strings.Contains(err.Error(), "not done after") {
		t.Errorf("a guest that is too slow: %v", err)
	}
	if err := (confinement{}).runProbe(t.Context(), t.TempDir(), "nothing", 2*time.Minute); err == nil || !strings.Contains(err.Error(), "nothing") {
		t.Errorf("an accelerator that does not exist: %v", err)
	}
}

func TestProbe_IsRepeatedOnlyIfItWasStarved(t *testing.T) {
	for _, c := range []struct {
		results  []error
		attempts int
	}{{[]error{errStarved, errStarved, nil}, 3}, {[]error{scstore.ErrInvalid}, 1}, {slices.Repeat([]error{errStarved}, probeAttempts), probeAttempts}} {
		n := 0
		err := patiently(func(time.Duration) error { n++; return c.results[n-1] })
		if n != c.attempts || !errors.Is(err, c.results[n-1]) {
			t.Errorf("%v: %v after %d attempts", c.results, err, n)
		}
	}
	if err := (confinement{}).runProbe(t.Context(), t.TempDir(), "tcg", time.Millisecond); !errors.Is(err, errStarved) {
		t.Errorf("a probe that got no time: %v", err)
	}
}

func TestProbe_ASlowOneCountsOnlyIfEmulationIsFaster(t *testing.T) {
	for emulated, want := range map[error]error{nil: errSlow, errSlow: errStarved} {
		probe := func(accel string, _ time.Duration) error {
			return map[string]error{vmm.KVM: errSlow, emulation: emulated}[accel]
		}
		if err := compared(probe, time.Second); !errors.Is(err, want) {
			t.Errorf("a slow KVM, and emulation with %v: %v", emulated, err)
		}
	}
}

// Autostart took such a VM for one that runs, and did not start it.
func TestProcess_WhoOnlyLooksIsNoProcess(t *testing.T) {
	m := open(t, t.TempDir()).machine(id)
	if err := os.MkdirAll(string(m.dir), 0o700); err != nil {
		t.Fatal(err)
	}
	var looking sync.WaitGroup
	defer looking.Wait()
	for range 4 {
		looking.Go(func() {
			for range 2000 {
				if alive, err := m.alive(); alive || err != nil {
					t.Errorf("alive: %v, %v", alive, err)
					return
				}
			}
		})
	}
}

func TestPark_KeepsTheRunUntilTheNextStart(t *testing.T) {
	h := open(t, t.TempDir())
	if err := errors.Join(h.Start(t.Context(), spec(7)), h.Park(t.Context(), id)); err != nil {
		t.Fatal(err)
	}
	p := wait(t, h, vmm.Absent)
	vm := meta.PlacedVM{Wanted: meta.VMRunning, Run: 7, Report: meta.VMReport{Run: 7, State: meta.VMRunning}}
	if here, elsewhere := vmm.Next(&vm, true, false, p), vmm.Next(&vm, false, false, p); here != vmm.Start || elsewhere != vmm.Kill {
		t.Errorf("after %+v follows %v, and after a takeover %v", p, here, elsewhere)
	}
	if err := h.Start(t.Context(), spec(7)); err != nil || wait(t, h, vmm.Running).Parked {
		t.Errorf("it is still parked: %v", err)
	}
}

func TestHypervisor_ProcessesOutliveIt(t *testing.T) {
	dir := t.TempDir() + "/" + strings.Repeat("long", 20) // longer than the path of a socket
	first := New(Options{Dir: dir, NBDNetwork: "unix", NBDAddress: "nbd.sock", Logger: slog.New(slog.DiscardHandler)})
	if err := first.Start(t.Context(), spec(7)); err != nil {
		t.Fatal(err)
	}
	if err := first.Close(); err != nil {
		t.Fatal(err)
	}
	h := open(t, dir)
	if p := wait(t, h, vmm.Running); p.Run != 7 {
		t.Errorf("run %d was found, want 7", p.Run)
	}
	if list, err := h.Machines(); err != nil || len(list) != 1 || list[0] != id {
		t.Errorf("VMs %v, %v", list, err)
	}
	if err := h.Start(t.Context(), spec(8)); !errors.Is(err, scstore.ErrBusy) {
		t.Errorf("a second copy: %v, want ErrBusy", err)
	}
	if used := h.Resident(id); used < 1<<20 {
		t.Errorf("it uses %d bytes of memory", used)
	}
	if accel := h.Accel(id); accel.Name == "" || accel.Why == "" {
		t.Errorf("accel %+v", accel)
	}
	if err := h.Kill(t.Context(), id); err != nil {
		t.Fatal(err)
	}
	wait(t, h, vmm.Absent)
	if list, err := h.Machines(); err != nil || len(list) != 0 {
		t.Errorf("after the end: VMs %v, %v", list, err)
	}
}

//test:slow
func TestHypervisor_AKilledOrHangingProcess(t *testing.T) {
	h := open(t, t.TempDir())
	for run, signal := range map[uint64]syscall.Signal{1: syscall.SIGKILL, 2: syscall.SIGSTOP} {
		if err := h.Start(t.Context(), spec(run)); err != nil {
			t.Fatal(err)
		}
		pid, err := peer(h.machine(id).console.conn)
		if err != nil {
			t.Fatal(err)
		}
		if err := syscall.Kill(pid, signal); err != nil {
			t.Fatal(err)
		}
		want := vmm.Absent
		if signal == syscall.SIGSTOP {
			want = vmm.Silent
		}
		if p := wait(t, h, want); p.Detail == "" {
			t.Errorf("%v: it does not say why", signal)
		}
		if err := h.Kill(t.Context(), id); err != nil {
			t.Fatalf("%v: %v", signal, err)
		}
	}
}

// The monitor stands in for the guest: commands take turns, so one that closes the tray comes between two others.
func TestInsertCD_WhileTheGuestClosesTheTray(t *testing.T) {
	h, s := open(t, t.TempDir()), spec(1)
	s.CPUModel = fixedModels[0]
	if err := h.Start(t.Context(), s); err != nil {
		t.Fatal(err)
	}
	m := h.machine(id)
	if err := m.command(t.Context(), "blockdev-add", options{"driver": "null-co", "node-name": cdNode, "read-only": true}, nil); err != nil {
		t.Fatal(err)
	}
	closed := make(chan error, 1)
	go func() {
		var err error
		for range 10 {
			err = errors.Join(err, m.command(t.Context(), "blockdev-close-tray", options{"id": cdDrive}, nil))
		}
		closed <- err
	}()
	if err := errors.Join(m.insertCD(t.Context()), <-closed); err != nil {
		t.Fatal(err)
	}
	if err := m.command(t.Context(), "blockdev-del", options{"node-name": cdNode}, nil); err == nil || !strings.Contains(err.Error(), "in use") {
		t.Errorf("removing the CD from below its drive: %v", err)
	}
}

func TestHypervisor_SaysWhyAProcessDidNotStart(t *testing.T) {
	h := open(t, t.TempDir())
	s := spec(1)
	s.Kernel = &vmm.Kernel{Image: strings.NewReader("no kernel"), Arguments: "quiet"}
	if err := h.Start(t.Context(), s); !errors.Is(err, scstore.ErrInvalid) || !strings.Contains(err.Error(), "kernel") || strings.Contains(err.Error(), "\n") {
		t.Errorf("a file that is no kernel, which one sentence says: %v", err)
	}
	if p := wait(t, h, vmm.Absent); p.Run != 0 {
		t.Errorf("it left %+v", p)
	}
	s = spec(1)
	s.CPUModel = "z80"
	if err := h.Start(t.Context(), s); !errors.Is(err, scstore.ErrVersion) {
		t.Errorf("a CPU model of a newer release: %v", err)
	}
}

// The memory of a running guest goes to another process, and only one of them runs at a time.
func TestHypervisor_MemoryMoves(t *testing.T) {
	ctx := t.Context()
	from, to := open(t, t.TempDir()), open(t, t.TempDir())
	if err := from.Start(ctx, spec(1)); err != nil {
		t.Fatal(err)
	}
	arriving := spec(1)
	arriving.Arriving = true
	if err := to.Start(ctx, arriving); err != nil {
		t.Fatal(err)
	}
	wait(t, to, vmm.Held)
	r, w := io.Pipe()
	received := make(chan error, 1)
	go func() { received <- to.ReceiveMemory(ctx, id, r, io.Discard, func() error { return nil }) }()
	const limit = 20 << 20
	s, err := from.SendMemory(ctx, id, w, limit, false)
	if err != nil {
		t.Fatal(err)
	}
	var set struct {
		MaxBandwidth int64 `json:"max-bandwidth"`
	}
	if err := from.machine(id).command(ctx, "query-migrate-parameters", nil, &set); err != nil || set.MaxBandwidth != limit {
		t.Errorf("QEMU sends at most %d bytes a second, %v; want %d", set.MaxBandwidth, err, limit)
	}
	total := int64(0)
	if err := s.FirstPass(ctx, func(_, all int64) { total = all }); err != nil || total < 64<<20 {
		t.Fatalf("%d bytes, %v", total, err)
	}
	if _, err := s.Finish(ctx); err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(w.Close(), <-received); err != nil {
		t.Fatal(err)
	}
	wait(t, from, vmm.Held)
	wait(t, to, vmm.Held)
	if err := to.Continue(ctx, id); err != nil {
		t.Fatal(err)
	}
	wait(t, to, vmm.Running)
}

// With post-copy the guest continues while most of its memory is still at the first process. Until
// then that can continue it, too. A connection that breaks after that ends the guest.
//
//test:slow
func TestHypervisor_MemoryFollowsTheGuest(t *testing.T) {
	for _, end := range []string{"arrives", "stays", "is lost"} {
		t.Run(end, func(t *testing.T) {
			ctx := t.Context()
			from, to := open(t, t.TempDir()), open(t, t.TempDir())
			s := spec(1)
			s.MemoryBytes = 256 << 20
			if err := from.Start(ctx, s); err != nil {
				t.Fatal(err)
			}
			s.Arriving, s.PostCopy = true, true
			if err := to.Start(ctx, s); err != nil {
				t.Fatal(err)
			}
			there, asks := io.Pipe()
			back, asked := io.Pipe()
			held, received := make(chan error, 1), make(chan error, 1)
			go func() {
				received <- to.ReceiveMemory(ctx, id, there, asked, func() error { held <- nil; return nil })
			}()
			sent, err := from.SendMemory(ctx, id, asks, heldBandwidth, true)
			if err != nil {
				t.Fatal(err)
			}
			go func() { _, _ = io.Copy(sent, back) }() // ends with the pipe
			defer back.Close()
			if _, err := sent.Switch(ctx); err != nil {
				t.Fatal(err)
			}
			if err := <-held; err != nil {
				t.Fatal(err)
			}
			wait(t, from, vmm.Held)
			wait(t, to, vmm.Held)
			if end == "stays" {
				_ = there.CloseWithError(scstore.ErrUnreachable)
				sent.Cancel(ctx)
				if err := from.Continue(ctx, id); err != nil {
					t.Fatal(err)
				}
				wait(t, from, vmm.Running)
				return
			}
			if err := to.Continue(ctx, id); err != nil {
				t.Fatal(err)
			}
			wait(t, to, vmm.Running)
			if end == "is lost" {
				_ = asks.CloseWithError(scstore.ErrUnreachable)
				if err := <-received; !errors.Is(err, scstore.ErrUnreachable) {
					t.Errorf("received: %v, want ErrUnreachable", err)
				}
				if p := wait(t, to, vmm.Broken); !strings.Contains(p.Detail, "memory") {
					t.Errorf("it does not say why: %+v", p)
				}
				return
			}
			if err := errors.Join(sent.Rest(ctx), asks.Close(), <-received); err != nil {
				t.Fatal(err)
			}
			wait(t, to, vmm.Running)
		})
	}
}

func TestHypervisor_SaysThatQEMUIsMissing(t *testing.T) {
	t.Setenv("PATH", t.TempDir())
	h := New(Options{Dir: t.TempDir(), Logger: slog.New(slog.DiscardHandler)})
	_, err := h.Check(t.Context())
	if hint, ok := errors.AsType[*scstore.HintError](err); !errors.Is(err, scstore.ErrNotFound) || !ok || !strings.Contains(hint.Hint, "install") {
		t.Errorf("got %v, want ErrNotFound and a hint", err)
	}
}

// QEMU answers nothing while it sends the last memory. It is asked again while its process lives and
// sends.
func TestSending_WaitsForASilentMonitor(t *testing.T) {
	m := &machine{dir: confine.Folder(t.TempDir()), turn: make(chan struct{}, 1)}
	lock, err := m.lock() // a process without a monitor
	if err != nil {
		t.Fatal(err)
	}
	s := &sending{m: m, begun: time.Now().Add(-2 * maxSilence)}
	if err := s.command(t.Context(), "query-migrate", nil, nil); !errors.Is(err, scstore.ErrUnreachable) || !strings.Contains(err.Error(), "sent nothing") {
		t.Errorf("a process that sends nothing: %v", err)
	}
	s.flowed.Store(int64(2 * maxSilence))
	ended := make(chan error, 1)
	go func() { ended <- s.command(t.Context(), "query-migrate", nil, nil) }()
	select {
	case err := <-ended:
		t.Fatalf("a process that sends: %v", err)
	case <-time.After(5 * finishPeriod):
	}
	if err := errors.Join(lock.Close(), <-ended); !errors.Is(err, scstore.ErrInvalid) || !strings.Contains(err.Error(), "ended") {
		t.Errorf("a process that has ended: %v", err)
	}
}

func TestLastLine_SkipsWarnings(t *testing.T) {
	for text, want := range map[string]string{
		"": "nothing",
		program + ": warning: Machine type 'pc-i440fx-6.2' is deprecated\n":                          "nothing",
		program + ": could not open 'x'\n" + program + ": warning: Machine type 'x' is deprecated\n": "could not open 'x'",
	} {
		if got := lastLine([]byte(text), "nothing"); got != want {
			t.Errorf("%q: %q, want %q", text, got, want)
		}
	}
}
