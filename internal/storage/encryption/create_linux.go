package encryption

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"golang.org/x/sys/unix"

	"scstore"
	"scstore/fs/block/disk"
	"scstore/internal/base/shell"
)

// CheckCreate returns the refusal that Create would give. It changes nothing. Errors: ErrExists if the directory is not empty;
// ErrInvalid if its file system cannot encrypt.
func CheckCreate(dir string) error {
	if err := checkEmpty(dir); err != nil {
		return err
	}
	existing := dir
	f, err := openDirectory(existing)
	for errors.Is(err, fs.ErrNotExist) && existing != filepath.Dir(existing) {
		existing = filepath.Dir(existing)
		f, err = openDirectory(existing)
	}
	if err != nil {
		return disk.Explain(err)
	}
	defer f.Close()
	switch _, err := policyOf(f); {
	case errors.Is(err, errUnsupported):
		return errFileSystem(dir, existing)
	case err == nil:
		return scstore.Hint(fmt.Errorf("%q lies in a directory that is encrypted already: %w", dir, scstore.ErrExists),
			"leave out --encrypt")
	case !errors.Is(err, errNoPolicy):
		return err
	}
	return nil
}

// checkEmpty accepts a directory that is missing, or that has only what a new file system or an interrupted Create has.
func checkEmpty(dir string) error {
	entries, err := os.ReadDir(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	for _, e := range entries {
		if e.Name() == lostFound || e.Name() == innerName && e.IsDir() && checkEmpty(filepath.Join(dir, innerName)) == nil {
			continue
		}
		err := fmt.Errorf("only an empty data directory can be encrypted, and %q contains %q: %w", dir, e.Name(), scstore.ErrExists)
		return scstore.Hint(err,
			"to convert a host, drain and remove it, erase its disk, and join again with scstore setup --encrypt --join TOKEN")
	}
	return disk.Explain(err)
}

// errFileSystem names the remedy for a file system without fscrypt. existing is a path in it.
func errFileSystem(dir, existing string) error {
	const luks = "put the data directory on LUKS, and leave out --encrypt"
	m := mountOf(existing)
	err := fmt.Errorf("encrypt %q: its file system (%s) lacks the feature encrypt: %w", dir, m.fileSystem, scstore.ErrInvalid)
	switch m.fileSystem {
	case "ext4":
		return scstore.Hint(err, "enable it with tune2fs -O encrypt %s, and unmount it first if that says it is busy; or %s",
			shell.Quote(m.source), luks)
	case "f2fs":
		return scstore.Hint(err, "unmount it, and enable the feature with fsck.f2fs -O encrypt %s; or %s", shell.Quote(m.source), luks)
	}
	return scstore.Hint(err, "use a file system made with mkfs.ext4 -O encrypt; or %s", luks)
}

// Create encrypts an empty or missing data directory, and leaves it unlocked. publish stores the data key where the next start looks
// for it. It runs first, so a crash leaves a directory that is still empty, or one that the key opens (I1).
//
// Durability: all is on stable storage when Create returns.
// Errors: those of CheckCreate and of publish.
func Create(dir string, key Key, publish func() error) (Secret, error) {
	if err := CheckCreate(dir); err != nil {
		return Secret{}, err
	}
	path, err := makeDirectory(dir)
	if err != nil {
		return Secret{}, disk.Explain(err)
	}
	secret, d := newSecret(), &Directory{path: path}
	if err := d.ChangeKey(secret, key, publish); err != nil {
		return Secret{}, err
	}
	if err := d.Unlock(secret); err != nil {
		return Secret{}, err
	}
	return secret, d.use(func(f *os.File) error {
		if err := unix.Fsetxattr(int(f.Fd()), unshownAttribute, nil, 0); err != nil {
			return fmt.Errorf("mark %q: %w", path, err)
		}
		if err := setPolicy(f, secret.masterKey().id()); err != nil {
			return err
		}
		return unix.Syncfs(int(f.Fd())) // This includes the names of new parents.
	})
}

// makeDirectory returns the directory to encrypt. Inside a mount point, that gets the mode and the group of the mount point, which
// decide who may use the host.
func makeDirectory(dir string) (string, error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return "", err
	}
	var outer unix.Statx_t
	if err := unix.Statx(unix.AT_FDCWD, dir, 0, unix.STATX_BASIC_STATS, &outer); err != nil {
		return "", fmt.Errorf("examine %q: %w", dir, err)
	}
	entries, err := os.ReadDir(dir)
	if err != nil || len(entries) == 0 && outer.Attributes&unix.STATX_ATTR_MOUNT_ROOT == 0 {
		return dir, err
	}
	inner := filepath.Join(dir, innerName)
	if err := os.Mkdir(inner, 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
		return "", err
	}
	if err := os.Chown(inner, -1, int(outer.Gid)); err != nil && !errors.Is(err, syscall.EPERM) { // Only root may choose any group.
		return "", err
	}
	return inner, os.Chmod(inner, 0o700|fs.FileMode(outer.Mode)&0o011)
}
