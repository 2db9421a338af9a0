package qemu

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"time"

	"scstore"
	"scstore/internal/base/confine"
	"scstore/vmm"
)

// Start starts a process and returns once its monitor answers.
func (h *Hypervisor) Start(ctx context.Context, s vmm.Spec) error {
	host, err := h.check(ctx)
	if err != nil {
		return err
	}
	s = s.At(host.Accel)
	args, err := h.arguments(&s, host)
	if err != nil {
		return err
	}
	m := h.machine(s.ID)
	if err := os.MkdirAll(string(m.dir), 0o700); err != nil {
		return fmt.Errorf("make the directory of a VM: %w", err)
	}
	lock, err := m.lock()
	if err != nil {
		return err
	}
	err = h.connecting(m, s.Nets, func() error {
		ended, err := h.spawn(ctx, m, &s, host, args, lock)
		_ = lock.Close() // only the process has it now, so that its end can be seen
		if err != nil {
			return err
		}
		return m.awaitMonitor(ctx, ended)
	})
	if err == nil && s.Arriving && s.Variables != "" {
		err = m.useVariables(ctx)
	}
	if err == nil && s.Arriving {
		err = m.expect(ctx, s.PostCopy)
	}
	if err != nil {
		_ = lock.Close() // if no process has got it
		if s.Hardware().Has(vmm.TPM) && host.TPMRemedy != "" {
			err = scstore.Hint(err, "AppArmor may be denying swtpm access to its state; run this: %s", host.TPMRemedy)
		}
		return errors.Join(err, h.Kill(context.WithoutCancel(ctx), s.ID))
	}
	h.attach(m)
	return errors.Join(m.dir.Remove(kernelName), m.dir.Remove(initrdName))
}

// spawn starts a process in a locked folder. ended is closed when it has ended.
func (h *Hypervisor) spawn(ctx context.Context, m *machine, s *vmm.Spec, host *abilities, args []string, lock *os.File) (ended chan struct{}, err error) {
	h.endTPM(ctx, m) // of a process that has failed
	if err = m.prepare(s, host.Accel); err == nil && host.users {
		err = h.share(m.dir)
	}
	if err == nil {
		err = h.serveDisks(m, false)
	}
	if err != nil {
		return nil, fmt.Errorf("prepare a VM: %w", err)
	}
	log, err := m.dir.Create(logName)
	if err != nil {
		return nil, fmt.Errorf("start %s: %w", program, err)
	}
	defer log.Close()
	cmd := exec.Command(program, args...)
	cmd.Dir, cmd.Stdout, cmd.Stderr, cmd.ExtraFiles, cmd.SysProcAttr = string(m.dir), log, log, []*os.File{lock}, ownSession()
	closeAllOnExec()
	if err := raiseFileLimit(); err != nil {
		h.o.Logger.Warn("a virtual machine with many processors and disks may run out of open files", "vm", s.Name, "err", err)
	}
	if s.Hardware().Has(vmm.TPM) {
		tpm, err := h.startTPM(ctx, m, s, host.confinement, log)
		if err != nil {
			return nil, fmt.Errorf("start its TPM: %w", err)
		}
		defer tpm.Close()
		cmd.ExtraFiles = append(cmd.ExtraFiles, tpm)
	}
	policy := host.policy(m.dir)
	policy.Faults = s.PostCopy && !anybodyFaults()
	if err := host.start(cmd, policy); err != nil {
		return nil, fmt.Errorf("start %s: %w", program, err)
	}
	ended = make(chan struct{})
	go func() { // for as long as the VM runs
		_ = cmd.Wait() // the log has the reason
		close(ended)
	}()
	return ended, nil
}

// prepare leaves in the VM's folder what its next process needs, and nothing of an earlier one.
func (m *machine) prepare(s *vmm.Spec, accel vmm.Accel) error {
	m.exports.close()
	left, err := os.ReadDir(string(m.dir))
	for _, e := range left {
		if e.Name() != lockName {
			err = errors.Join(err, os.RemoveAll(m.dir.Path(e.Name())))
		}
	}
	parts := map[string]io.Reader{accelName: strings.NewReader(accel.Name + ": " + accel.Why), runName: strings.NewReader(strconv.FormatUint(s.Run, 10)), seedName: s.Seed}
	if m.receives.Store(s.PostCopy); s.PostCopy {
		parts[partialName] = strings.NewReader("")
	}
	if s.Kernel != nil {
		parts[kernelName], parts[initrdName] = s.Kernel.Image, s.Kernel.Initrd
	}
	for _, name := range []string{accelName, runName, partialName, kernelName, initrdName, seedName} { // the last three may be one stream
		if err == nil && parts[name] != nil {
			err = m.write(name, parts[name])
		}
	}
	if err != nil {
		return err
	}
	return m.writeSpec(s)
}

func (m *machine) write(name string, content io.Reader) error {
	f, err := m.dir.Create(name)
	if err != nil {
		return err
	}
	_, err = io.Copy(f, content)
	return errors.Join(err, f.Close())
}

// read returns a file that the process may have made instead, up to a limit.
func read(dir confine.Folder, name string, limit int64) ([]byte, error) {
	f, err := dir.Open(name)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	content, err := io.ReadAll(io.LimitReader(f, limit+1))
	if int64(len(content)) > limit {
		return nil, fmt.Errorf("%s has more than %d bytes: %w", f.Name(), limit, scstore.ErrInvalid)
	}
	return content, err
}

// awaitMonitor waits until a new process answers. Errors: ErrInvalid with QEMU's last line if
// it ended instead.
func (m *machine) awaitMonitor(ctx context.Context, ended <-chan struct{}) error {
	ctx, cancel := context.WithTimeoutCause(ctx, startTimeout, fmt.Errorf("%s did not start within %v: %w", program, startTimeout, scstore.ErrInvalid))
	defer cancel()
	again := time.NewTicker(pollInterval)
	defer again.Stop()
	for {
		if err := m.command(ctx, "query-status", nil, nil); err == nil {
			return nil
		}
		select {
		case <-ended:
			return fmt.Errorf("%s: %s: %w", program, m.lastWords("it ended at once"), scstore.ErrInvalid)
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-again.C:
		}
	}
}
