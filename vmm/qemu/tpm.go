package qemu

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"

	"scstore"
	"scstore/internal/base/confine"
	"scstore/vmm"
)

// A TPM is a process of swtpm, which ends with its QEMU. It keeps its state in a file, so that it works while scstore
// restarts. scstore copies that file into the volume of the UEFI variables, which moves with the VM: before any flush
// of the guest returns, soon after each change, before a snapshot, and at the end. So what a guest has flushed, such as a disk's
// key that it has sealed, is never newer than its TPM.
// A live migration carries the state with the memory.
//
// The volume has two slots, which are written in turn, so a torn write leaves the state before. A slot is:
//
//	CRC-32 of the rest (4 bytes)   number of the write (8)   length (4)   the file
const (
	tpmProgram    = "swtpm"
	tpmFarewell   = "client disconnected" // swtpm says it after whatever has ended its QEMU
	tpmFolder     = "tpm"
	tpmFile       = "tpm2-00.permall"
	tpmDescriptor = 4 // in QEMU, after the lock
	tpmPeriod     = 100 * time.Millisecond
	tpmTimeout    = 5 * time.Second // for one copy

	slotBytes, slotHeader = vmm.TPMBytes / 2, 16
)

// Disk is an open export.
type Disk interface {
	io.ReaderAt
	io.WriterAt
	io.Closer
	Sync() error
}

// tpmState is what this process knows of a VM's TPM.
type tpmState struct {
	watched atomic.Bool         // the VM has run here, so its state belongs into its volume
	turn    *semaphore.Weighted // of one; is held while it is copied
	saved   fs.FileInfo         // of the file that the volume has; nil: unknown
	content []byte              // of that file
	settled bool                // the file was so old when it was read that a later one cannot have the same time
}

func (m *machine) tpmDir() confine.Folder { return confine.Folder(m.dir.Path(tpmFolder)) }

// loadState returns the newest state in the slots at an offset, and its number. A new TPM has none. Errors: ErrCorrupt.
func loadState(d io.ReaderAt, at int64) (state []byte, number uint64, err error) {
	damaged := 0
	for slot := range int64(2) {
		b := make([]byte, slotHeader)
		if _, err := d.ReadAt(b, at+slot*slotBytes); err != nil {
			return nil, 0, err
		}
		b = append(b, make([]byte, min(binary.BigEndian.Uint32(b[12:]), slotBytes-slotHeader))...)
		if _, err := d.ReadAt(b, at+slot*slotBytes); err != nil {
			return nil, 0, err
		}
		if n := binary.BigEndian.Uint64(b[4:]); n > 0 && binary.BigEndian.Uint32(b) != crc32.ChecksumIEEE(b[4:]) {
			damaged++
		} else if n > number {
			state, number = b[slotHeader:], n
		}
	}
	if damaged == 2 { // a new TPM instead would lose the guest's keys in silence
		return nil, 0, fmt.Errorf("both copies of its state are damaged: %w", scstore.ErrCorrupt)
	}
	return state, number, nil
}

// storeState makes a state the newest one, durably.
func storeState(d Disk, at int64, state []byte) error {
	old, number, err := loadState(d, at)
	if err != nil {
		return err
	} else if bytes.Equal(old, state) { // an earlier attempt may have ended before its flush
		return d.Sync()
	}
	b := append(binary.BigEndian.AppendUint32(binary.BigEndian.AppendUint64(make([]byte, 4), number+1), uint32(len(state))), state...)
	binary.BigEndian.PutUint32(b, crc32.ChecksumIEEE(b[4:]))
	if _, err := d.WriteAt(b, at+int64(number%2)*slotBytes); err != nil {
		return err
	}
	return d.Sync()
}

// startTPM starts swtpm with the state from the volume, and returns the connection for QEMU.
func (h *Hypervisor) startTPM(ctx context.Context, m *machine, s *vmm.Spec, c confinement, log *os.File) (*os.File, error) {
	dir := m.tpmDir()
	err := os.Mkdir(string(dir), 0o700)
	if err == nil && !s.Arriving {
		err = h.restoreTPM(ctx, dir, s)
	}
	if user := m.dir.User(); err == nil && user != 0 { // the folder stays ours, so nobody can put a link in its place
		err = errors.Join(os.Chown(string(dir), -1, int(user)), os.Chmod(string(dir), 0o770))
		_ = os.Chown(dir.Path(tpmFile), int(user), int(user)) // a new TPM has none
	}
	if err != nil {
		return nil, err
	}
	ours, theirs, err := socketPair()
	if err != nil {
		return nil, err
	}
	defer theirs.Close()
	cmd := exec.Command(tpmProgram, "socket", "--tpm2", "--terminate", "--tpmstate", "dir=.", "--ctrl", "type=unixio,clientfd=3")
	cmd.Dir, cmd.Stdout, cmd.Stderr, cmd.ExtraFiles, cmd.SysProcAttr = string(dir), log, log, []*os.File{theirs}, ownSession()
	if err := c.start(cmd, confine.Policy{User: m.dir.User(), Write: []string{string(dir)}, NoSockets: true}); err != nil {
		return nil, errors.Join(err, ours.Close())
	}
	go func() { _ = cmd.Wait() }() // QEMU reports its end
	return ours, nil
}

func (h *Hypervisor) restoreTPM(ctx context.Context, dir confine.Folder, s *vmm.Spec) error {
	d, err := h.o.OpenDisk(ctx, s.Variables)
	if err != nil {
		return err
	}
	defer d.Close()
	state, _, err := loadState(d, s.VariablesBytes)
	if err != nil || state == nil {
		return err
	}
	return (&machine{dir: dir}).write(tpmFile, bytes.NewReader(state))
}

// flushKey has the function of BeforeFlush in the context of Options.ServeDisks.
type flushKey struct{}

// BeforeFlush returns what has to succeed before a flush of a guest is answered. ctx is that of Options.ServeDisks, or a child of it.
func BeforeFlush(ctx context.Context) func(context.Context) error {
	f, _ := ctx.Value(flushKey{}).(func(context.Context) error)
	return f
}

// flushTPM waits for as long as a flush of a disk would, such as for a sync copy.
func (h *Hypervisor) flushTPM(m *machine) func(context.Context) error {
	return func(ctx context.Context) error {
		if !m.tpm.watched.Load() {
			return nil
		}
		return h.copyTPM(ctx, m)
	}
}

// watchTPM copies the state of a VM's TPM from now on, until its process ends.
func (h *Hypervisor) watchTPM(m *machine) {
	if _, err := os.Stat(string(m.tpmDir())); err != nil || m.tpm.watched.Swap(true) {
		return
	}
	h.background(func(ctx context.Context) {
		again := time.NewTicker(tpmPeriod)
		defer again.Stop()
		for warned := false; m.tpm.watched.Load() && ctx.Err() == nil; <-again.C {
			err := h.saveTPM(ctx, m)
			if err != nil && !warned {
				h.o.Logger.Warn("the state of a TPM is not in its volume yet", "folder", m.dir, "err", err)
			}
			warned = err != nil
		}
	})
}

// saveTPM is copyTPM with a time limit.
func (h *Hypervisor) saveTPM(ctx context.Context, m *machine) error {
	ctx, cancel := context.WithTimeout(ctx, tpmTimeout)
	defer cancel()
	return h.copyTPM(ctx, m)
}

// copyTPM copies the state into the volume if it has changed. swtpm replaces its file at once.
func (h *Hypervisor) copyTPM(ctx context.Context, m *machine) error {
	if err := m.tpm.turn.Acquire(ctx, 1); err != nil {
		return err
	}
	defer m.tpm.turn.Release(1)
	now, err := os.Lstat(m.tpmDir().Path(tpmFile))
	if was := m.tpm.saved; err != nil || was != nil && m.tpm.settled && os.SameFile(was, now) && was.ModTime().Equal(now.ModTime()) {
		return nil //nolint:nilerr // it has no TPM, or that has no state yet
	}
	settled := time.Since(now.ModTime()) > time.Second
	s, err := m.readSpec()
	if err != nil || !s.Hardware().Has(vmm.TPM) {
		return err
	}
	state, err := read(m.tpmDir(), tpmFile, slotBytes-slotHeader)
	if err != nil {
		return err
	}
	if m.tpm.saved == nil || !bytes.Equal(state, m.tpm.content) {
		m.tpm.saved = nil
		d, err := h.o.OpenDisk(ctx, s.Variables)
		if err != nil {
			return err
		} else if err := errors.Join(storeState(d, s.VariablesBytes, state), d.Close()); err != nil {
			return err
		}
	}
	m.tpm.saved, m.tpm.content, m.tpm.settled = now, state, settled
	return nil
}

// endTPM copies the last state of a process that has ended. A host that has lost the volume cannot write it.
func (h *Hypervisor) endTPM(ctx context.Context, m *machine) {
	if m.tpm.watched.Swap(false) {
		if err := h.saveTPM(ctx, m); err != nil {
			h.o.Logger.Warn("the last changes of a TPM are not in its volume", "folder", m.dir, "err", err)
		}
	}
	_ = m.tpm.turn.Acquire(context.WithoutCancel(ctx), 1) // the flushes of a process end with it
	defer m.tpm.turn.Release(1)
	m.tpm.saved = nil
}
