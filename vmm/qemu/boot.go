package qemu

import (
	"bytes"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
)

// bootName is the file beside the VMs' folders with the id of the host's boot in which they last ran.
const bootName = "boot"

func bootID() ([]byte, error) { return os.ReadFile("/proc/sys/kernel/random/boot_id") }

// noteBoot writes that file, unless it exists.
func (h *Hypervisor) noteBoot() error {
	path := filepath.Join(h.o.Dir, bootName)
	if _, err := os.Stat(path); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	now, err := bootID()
	if err != nil {
		return err
	}
	return os.WriteFile(path, now, 0o600)
}

// AfterBoot calls f if the host was booted since it last ran VMs.
func (h *Hypervisor) AfterBoot(f func() error) error {
	path := filepath.Join(h.o.Dir, bootName)
	before, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	now, unknown := bootID()
	if err = errors.Join(err, unknown); err != nil || bytes.Equal(before, now) {
		return err
	}
	if err := f(); err != nil {
		return err
	}
	return os.WriteFile(path, now, 0o600)
}
