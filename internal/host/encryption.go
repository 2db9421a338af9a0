package host

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"scstore/internal/api"
	"scstore/internal/cluster/listing"
	"scstore/internal/storage/encryption"
	"scstore/internal/storage/mount"
)

// scratchName is the folder for temporary files in a data directory that is encrypted.
const scratchName = "tmp"

// Unlock unlocks the data directory with o.DataKey, or checks that it needs no key. Call it before anything else reads the directory.
// It changes no file. Errors: those of encryption.Unlock; ErrInvalid.
func Unlock(ctx context.Context, o Options) error {
	o, err := o.withDefaults()
	if err != nil {
		return err
	}
	if err := encryption.Unlock(ctx, o.Dir, o.DataKey); err != nil {
		return err
	}
	return mount.CheckStart(o.Dir, o.Mount, o.needs())
}

// ScratchDir returns where the temporary files of a host must go if its data directory is encrypted, and otherwise "". The folder
// exists once the host is open.
func ScratchDir(dir string) string {
	dir, err := filepath.Abs(dir)
	if err != nil || encryption.Of(dir) == listing.NotEncrypted {
		return ""
	}
	return filepath.Join(encryption.Resolve(dir), scratchName)
}

// openScratch empties the folder for temporary files, of which a crash may have left some.
func (h *Host) openScratch() error {
	if h.scratch = ScratchDir(h.o.Dir); h.scratch == "" {
		return nil
	}
	if err := os.Mkdir(h.scratch, 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
		return fmt.Errorf("make the directory for temporary files: %w", err)
	}
	left, err := os.ReadDir(h.scratch)
	for _, e := range left {
		err = errors.Join(err, os.RemoveAll(filepath.Join(h.scratch, e.Name())))
	}
	if err != nil {
		return fmt.Errorf("empty the directory for temporary files: %w", err)
	}
	return h.o.access.giveScratch(h.scratch)
}

// giveScratch lets those who may use the sockets create files in a folder, because their imports are unpacked there.
func (s socketAccess) giveScratch(dir string) error {
	if dir == "" {
		return nil
	}
	write := s.mode & 0o022
	if err := os.Chown(dir, -1, s.group); err != nil {
		return err
	}
	return os.Chmod(dir, 0o700|write|write>>1|fs.ModeSticky)
}

// encryptionFindings warns of what undoes the encryption of the data directory, or could lock its owner out.
func (h *Host) encryptionFindings() (list []api.Finding) {
	dir, err := encryption.Find(h.o.Dir)
	if err != nil || dir == nil {
		return nil
	}
	if dir.Unshown {
		list = append(list, api.Finding{
			Severity: api.SeverityWarning, Subject: h.o.Dir, Message: "the recovery key of the data directory has never been shown",
			Hint: "run scstore setup again, which prints it",
		})
	}
	if areas := encryption.PlainSwap(); len(areas) > 0 {
		list = append(list, api.Finding{
			Severity: api.SeverityWarning, Subject: strings.Join(areas, ", "),
			Message: "swap is not encrypted, so the memory of guests and the keys of this host can reach a disk in the clear",
			Hint:    "turn it off with swapoff, or encrypt it in /etc/crypttab",
		})
	}
	return list
}
