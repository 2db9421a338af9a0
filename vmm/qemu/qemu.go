package qemu

import (
	"bytes"
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sync/semaphore"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/base/confine"
	"scstore/vmm"
)

const (
	startTimeout = time.Minute           // until the monitor of a new process answers
	killTimeout  = 10 * time.Second      // for a killed process to end
	pollInterval = 20 * time.Millisecond // for the end of a process
	maxLogTail   = 4 << 10               // bytes of qemu.log that are read for an error
	parkedName   = "parked"              // see Park
	lockName     = "lock"
	runName      = "run"
	accelName    = "accel"
	logName      = "qemu.log"
	warning      = "warning: " // begins such a line of QEMU, after its name
)

// Options configures a Hypervisor.
type Options struct {
	Dir string // for the VMs' folders; created when it is needed
	// ServeDisks serves NBD to one process, until ctx ends. With it, processes are confined (package doc).
	ServeDisks func(ctx context.Context, l net.Listener, grant Grant)
	// OpenDisk opens an export for this process, which keeps the state of a TPM there. Without it there are none.
	OpenDisk   func(ctx context.Context, export string) (Disk, error)
	NBDNetwork string // without ServeDisks, where processes find their disks: "unix" and a path, or "tcp" and host:port
	NBDAddress string
	Logger     *slog.Logger
}

// Hypervisor runs VMs with QEMU. Safe for concurrent use.
type Hypervisor struct {
	o      Options
	system fs.FS // the host's root folder

	probes  probes
	sharing sync.Mutex // held while a folder gets its user

	mu       sync.Mutex
	life     context.Context // ends with Close
	end      context.CancelFunc
	machines map[meta.VMID]*machine
	tasks    sync.WaitGroup
}

var _ vmm.Hypervisor = (*Hypervisor)(nil)

// New returns a hypervisor. It finds the processes that an earlier one has started.
func New(o Options) *Hypervisor {
	life, end := context.WithCancel(context.Background())
	return &Hypervisor{o: o, system: os.DirFS("/"), life: life, end: end, machines: map[meta.VMID]*machine{}}
}

// background runs f in a goroutine that Close ends.
func (h *Hypervisor) background(f func(context.Context)) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.life.Err() == nil {
		h.tasks.Go(func() { f(h.life) })
	}
}

// machine is one VM that has a folder, or will have one.
type machine struct {
	dir  confine.Folder
	turn chan struct{} // capacity 1: held by a command of the monitor

	agentTurn chan struct{} // the same for its agent
	late      atomic.Bool   // its clock is about to be set
	freezing  sync.Mutex    // held while its file systems are frozen on purpose, and while they are thawed

	locking sync.Mutex // held while its lock is tried: one who only looks must not pass for a process
	exports exports
	tpm     tpmState

	console *console // guarded by Hypervisor.mu; nil if it is not attached

	follows  atomic.Pointer[sending] // the memory that follows the guest, or would have; nil: none
	receives atomic.Bool             // memory still arrives, with post-copy
}

func (h *Hypervisor) machine(id meta.VMID) *machine {
	h.mu.Lock()
	defer h.mu.Unlock()
	m := h.machines[id]
	if m == nil {
		m = &machine{dir: confine.Folder(filepath.Join(h.o.Dir, id.String())), turn: make(chan struct{}, 1), agentTurn: make(chan struct{}, 1)}
		m.tpm.turn = semaphore.NewWeighted(1)
		h.machines[id] = m
	}
	return m
}

// Installed returns an error without QEMU. Errors: ErrNotFound.
func (h *Hypervisor) Installed() error {
	if _, err := exec.LookPath(program); err != nil {
		return scstore.Hint(fmt.Errorf("%s is not installed: %w", program, scstore.ErrNotFound),
			"install QEMU on this host; Debian's package is qemu-system-x86")
	}
	return nil
}

// Machines returns the VMs that have a folder.
func (h *Hypervisor) Machines() (list []meta.VMID, err error) {
	entries, err := os.ReadDir(h.o.Dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	for _, e := range entries {
		var id meta.VMID
		if b, bad := hex.DecodeString(e.Name()); bad == nil && len(b) == len(id) {
			copy(id[:], b)
			list = append(list, id)
		}
	}
	return list, err
}

// Process returns the state of a VM's process, and attaches to its console.
func (h *Hypervisor) Process(ctx context.Context, id meta.VMID) (vmm.Process, error) {
	m := h.machine(id)
	text, err := os.ReadFile(m.dir.Path(runName))
	if errors.Is(err, fs.ErrNotExist) || err == nil && len(text) == 0 { // a start may be writing it
		return vmm.Process{}, nil
	}
	run, bad := strconv.ParseUint(string(text), 10, 64)
	if err := errors.Join(err, bad); err != nil {
		return vmm.Process{}, fmt.Errorf("read the run of a VM: %w", err)
	}
	alive, err := m.alive()
	if _, unparked := os.Stat(m.dir.Path(parkedName)); err == nil && !alive && unparked == nil {
		return vmm.Process{Run: run, Parked: true}, nil
	}
	if err != nil || !alive {
		return vmm.Process{Detail: m.lastWords("its process is gone")}, err
	}
	if err := h.serveDisks(m, true); err != nil {
		return vmm.Process{}, err
	}
	h.attach(m)
	var status struct{ Status string }
	if err := m.command(ctx, "query-status", nil, &status); err != nil {
		if m.partial() && !m.receives.Load() { // QEMU itself waits for a page that does not come
			return vmm.Process{Phase: vmm.Broken, Run: run, Detail: memoryLost}, nil
		}
		return vmm.Process{Phase: vmm.Silent, Run: run, Detail: err.Error()}, nil
	}
	spec, _ := m.readSpec() // a process of an earlier release may have none
	p := vmm.Process{Phase: vmm.Running, Run: run, Asked: len(spec.Asked) > 0}
	switch status.Status {
	case "running":
		h.thawForgotten(m)
	case "shutdown":
		p.Phase = vmm.Off
	case asleep:
		p.Asleep = true
	case "guest-panicked":
		p.Phase, p.Detail = vmm.Broken, "the guest's kernel panicked"
	case "internal-error":
		p.Phase, p.Detail = vmm.Broken, "QEMU stopped the guest: "+status.Status
	case "io-error": // by default, QEMU pauses a guest for ENOSPC, and repeats the write when it continues
		p.Phase, p.Detail = vmm.Waiting, "the guest is paused until its host has space for what it writes"
	case "inmigrate", "paused", "prelaunch", "finish-migrate", "postmigrate":
		p.Phase = vmm.Held
	}
	if p.Phase != vmm.Held { // else its disks may be at another host
		h.watchTPM(m)
	}
	if m.lostMemory(ctx, status.Status) {
		p.Phase, p.Detail = vmm.Broken, memoryLost
	}
	return p, nil
}

// lastWords returns the last line that QEMU printed, or otherwise.
func (m *machine) lastWords(otherwise string) string {
	log, err := m.dir.Open(logName)
	if err != nil {
		return otherwise
	}
	defer log.Close()
	_, _ = log.Seek(-maxLogTail, io.SeekEnd) // a shorter one is read from its beginning
	text, _ := io.ReadAll(io.LimitReader(log, maxLogTail))
	return lastLine(text, otherwise)
}

// lastLine returns the last line of a text without the program's name, or otherwise. A warning is no
// reason for anything, so it does not count.
func lastLine(text []byte, otherwise string) string {
	last := otherwise
	for line := range strings.Lines(string(bytes.ToValidUTF8(text, nil))) {
		line = strings.TrimPrefix(strings.TrimSpace(line), program+": ")
		if line != "" && !strings.HasPrefix(line, warning) && !strings.HasSuffix(line, tpmFarewell) {
			last = line
		}
	}
	return last
}

// Kill kills a VM's process and removes its folder. All writes that the guest has seen
// completed are at the host of its disks, so there is nothing to save but its TPM.
func (h *Hypervisor) Kill(ctx context.Context, id meta.VMID) error {
	m := h.machine(id)
	if _, err := os.Stat(string(m.dir)); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err := h.endProcess(ctx, m); err != nil {
		return err
	}
	if err := os.RemoveAll(string(m.dir)); err != nil {
		return fmt.Errorf("remove the directory of a VM: %w", err)
	}
	return nil
}

// Park is that of vmm.Parker.
func (h *Hypervisor) Park(ctx context.Context, id meta.VMID) error {
	m := h.machine(id)
	if err := h.endProcess(ctx, m); err != nil {
		return err
	}
	return m.write(parkedName, strings.NewReader(""))
}

func (h *Hypervisor) endProcess(ctx context.Context, m *machine) error {
	again := time.NewTicker(pollInterval)
	defer again.Stop()
	for until := time.Now().Add(killTimeout); ; {
		alive, err := m.alive()
		if err == nil && !alive {
			break
		}
		if err == nil {
			err = h.signal(m)
		}
		if err != nil && time.Now().After(until) {
			return fmt.Errorf("end a VM's process: %w", err)
		}
		select {
		case <-again.C:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	h.endTPM(ctx, m)
	m.exports.close()
	return nil
}

// signal sends SIGKILL to a VM's process. A monitor that does not answer takes no second
// connection, so the console's tells which process that is. Errors: ErrBusy if there is no
// console yet, or if the process does not end.
func (h *Hypervisor) signal(m *machine) error {
	h.attach(m)
	h.mu.Lock()
	defer h.mu.Unlock()
	if m.console == nil {
		return fmt.Errorf("it has no console yet: %w", scstore.ErrBusy)
	}
	pid, err := peer(m.console.conn)
	if err == nil {
		err = syscall.Kill(pid, syscall.SIGKILL)
	}
	if err == nil || errors.Is(err, syscall.ESRCH) {
		err = fmt.Errorf("pid %d was killed and is still there: %w", pid, scstore.ErrBusy)
	}
	return err
}

// asleep is the status of a guest that has suspended itself to memory (S3).
const asleep = "suspended"

// Wake wakes a guest that is asleep.
func (h *Hypervisor) Wake(ctx context.Context, id meta.VMID) error {
	m := h.machine(id)
	var status struct{ Status string }
	if err := m.command(ctx, "query-status", nil, &status); err != nil || status.Status != asleep {
		return err
	}
	return m.command(ctx, "system_wakeup", nil, nil)
}

// PowerDown presses the guest's power button, and asks its agent.
func (h *Hypervisor) PowerDown(ctx context.Context, id meta.VMID) error {
	if err := h.Wake(ctx, id); err != nil {
		return err
	}
	m := h.machine(id)
	h.background(func(ctx context.Context) { _ = m.askToShutDown(ctx) }) // most guests have no agent
	return m.command(ctx, "system_powerdown", nil, nil)
}

// Accel returns how a VM's process runs, and why.
func (h *Hypervisor) Accel(id meta.VMID) vmm.Accel { return h.machine(id).accel() }

func (m *machine) accel() vmm.Accel {
	text, _ := os.ReadFile(m.dir.Path(accelName)) // empty without a process
	name, why, _ := strings.Cut(string(text), ": ")
	return vmm.Accel{Name: name, Why: why}
}

// attach reads the VM's console from now on, unless that is done already.
func (h *Hypervisor) attach(m *machine) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if m.console != nil {
		m.console.mu.Lock()
		ended := m.console.ended
		m.console.mu.Unlock()
		if !ended {
			return
		}
	}
	conn, err := m.dial(consoleName)
	if err != nil || h.life.Err() != nil {
		return // the next call tries again
	}
	c := &console{conn: conn, viewers: map[*viewer]bool{}}
	m.console = c
	h.tasks.Go(func() {
		defer h.watchResets(m)()
		c.follow()
	})
}

// Console attaches to a VM's console. Errors: ErrNotFound if it does not run.
func (h *Hypervisor) Console(id meta.VMID) (io.ReadWriteCloser, error) {
	m := h.machine(id)
	h.mu.Lock()
	c := m.console
	h.mu.Unlock()
	if c == nil {
		return nil, fmt.Errorf("the VM has no console now: %w", scstore.ErrNotFound)
	}
	return c.attach()
}

// Screen connects to a VM's VNC server.
func (h *Hypervisor) Screen(id meta.VMID) (io.ReadWriteCloser, error) {
	conn, err := h.machine(id).dial(screenName)
	if err != nil {
		return nil, fmt.Errorf("the VM has no screen now: %w", scstore.ErrNotFound)
	}
	return conn, nil
}

// Close detaches from the VMs, which continue. Idempotent.
func (h *Hypervisor) Close() error {
	h.mu.Lock()
	h.end()
	for _, m := range h.machines {
		if m.console != nil {
			_ = m.console.conn.Close() // it ends the reader
		}
	}
	h.mu.Unlock()
	h.tasks.Wait()
	return nil
}
