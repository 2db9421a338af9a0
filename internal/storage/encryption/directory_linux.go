package encryption

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"syscall"

	"golang.org/x/sys/unix"

	"scstore"
	"scstore/fs/block/disk"
	"scstore/internal/base/shell"
)

const (
	// slotsAttribute is the extended attribute with the slots of a directory, one after the other.
	slotsAttribute = "user.scstore.keys"
	// unshownAttribute marks a directory whose recovery key has not reached a person yet.
	unshownAttribute = "user.scstore.unshown"
	// maxSlots is more than interrupted changes of the key can leave.
	maxSlots = 8

	// innerName is the directory that has the store if the data directory is a mount point. The root of ext4 cannot be encrypted.
	innerName = "encrypted"
	lostFound = "lost+found"

	hintRecover = "restore the key, or run scstore setup --encrypt and enter the recovery key; nothing was changed"
)

// ErrWrongKey is returned, together with ErrInvalid, for a key that does not open a directory.
var ErrWrongKey = errors.New("the key is wrong")

// Directory is a data directory that is encrypted with fscrypt.
type Directory struct {
	path  string
	id    keyID
	slots []slot // none if another tool has encrypted it

	Unshown bool // nobody has seen its recovery key
}

// Resolve returns where the store of a data directory is: the directory itself, or the encrypted one inside a mount point.
func Resolve(dir string) string {
	if d, err := Find(dir); err == nil && d != nil {
		return d.path
	}
	return dir
}

// Find returns a data directory if it is encrypted, and otherwise nil. It need not exist.
func Find(dir string) (*Directory, error) {
	for _, path := range []string{dir, filepath.Join(dir, innerName)} {
		d, err := examine(path)
		if err == nil {
			return d, nil
		}
		plain := []error{errNoPolicy, errUnsupported, fs.ErrNotExist, syscall.ENOTDIR}
		if !slices.ContainsFunc(plain, func(e error) bool { return errors.Is(err, e) }) {
			return nil, disk.Explain(err)
		}
	}
	return nil, nil
}

func openDirectory(path string) (*os.File, error) {
	return os.OpenFile(path, os.O_RDONLY|syscall.O_DIRECTORY, 0)
}

func examine(path string) (*Directory, error) {
	f, err := openDirectory(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	d := &Directory{path: path}
	if d.id, err = policyOf(f); err != nil {
		return nil, err
	}
	_, err = unix.Fgetxattr(int(f.Fd()), unshownAttribute, nil)
	d.Unshown = err == nil
	stored := make([]byte, maxSlots*len(slot{}))
	n, err := unix.Fgetxattr(int(f.Fd()), slotsAttribute, stored)
	if err != nil { // The recovery key needs no slot.
		return d, nil
	}
	for b := range slices.Chunk(stored[:n-n%len(slot{})], len(slot{})) {
		d.slots = append(d.slots, slot(b))
	}
	return d, nil
}

// Open returns the directory's secret if a key opens it. It changes nothing. Errors: ErrWrongKey.
func (d *Directory) Open(key Key) (Secret, error) {
	secrets := findRecoveryKeys(key)
	if i := slices.IndexFunc(secrets, d.isOpenedBy); i >= 0 {
		return secrets[i], nil
	}
	for _, s := range d.slots {
		if secret, ok := s.unwrap(key); ok && d.isOpenedBy(secret) {
			return secret, nil
		}
	}
	return Secret{}, fmt.Errorf("open the encrypted data directory %q: %w: %w", d.path, ErrWrongKey, scstore.ErrInvalid)
}

func (d *Directory) isOpenedBy(s Secret) bool { return s.masterKey().id() == d.id }

// use runs a function with the open directory.
func (d *Directory) use(do func(*os.File) error) error {
	f, err := openDirectory(d.path)
	if err != nil {
		return disk.Explain(err)
	}
	return disk.Explain(errors.Join(do(f), f.Close()))
}

// Unlock makes the files of the directory readable, until its file system is unmounted.
func (d *Directory) Unlock(s Secret) error {
	return d.use(func(f *os.File) error { return addKey(f, s.masterKey()) })
}

// MarkShown records that a person has got the recovery key.
func (d *Directory) MarkShown() error {
	return d.use(func(f *os.File) error { return errors.Join(unix.Fremovexattr(int(f.Fd()), unshownAttribute), f.Sync()) })
}

// HasOnly reports whether a key is the only data key of the directory.
func (d *Directory) HasOnly(key Key) bool {
	if len(d.slots) != 1 {
		return false
	}
	secret, ok := d.slots[0].unwrap(key)
	return ok && d.isOpenedBy(secret)
}

// EraseJournal overwrites the journal of ext4, which still has the slots of former keys after ChangeKey. Writes to the file system wait
// meanwhile. It needs root and Linux 5.14.
func (d *Directory) EraseJournal() error { return d.use(eraseJournal) }

// ChangeKey makes a key the only data key of the directory. publish stores the key where the next start looks for it. It runs while the
// old key and the new one both open the directory (I4).
//
// Durability: the change is on stable storage when ChangeKey returns.
func (d *Directory) ChangeKey(s Secret, key Key, publish func() error) error {
	next := wrap(s, key)
	if len(d.slots) >= maxSlots { // The first one is that of the key in force, unless an interrupted change got as far as the last one.
		d.slots = []slot{d.slots[0], d.slots[len(d.slots)-1]}
	}
	if err := d.store(append(slices.Clip(d.slots), next)); err != nil {
		return err
	}
	if err := publish(); err != nil { // It may have taken effect, so both slots stay.
		return err
	}
	d.slots = []slot{next}
	return d.store(d.slots)
}

func (d *Directory) store(slots []slot) error {
	var b []byte
	for _, s := range slots {
		b = append(b, s[:]...)
	}
	return d.use(func(f *os.File) error {
		if err := unix.Fsetxattr(int(f.Fd()), slotsAttribute, b, 0); err != nil {
			return fmt.Errorf("store the wrapped key of %q: %w", d.path, err)
		}
		return f.Sync()
	})
}

// Unlock unlocks a data directory with the key from a source, or checks that it needs none. The key is needed even if the kernel has
// it already, so that a restart shows what a reboot would. Errors: those of Source.Read; ErrWrongKey; ErrInvalid if the directory is
// encrypted but there is no source, or the reverse; ErrNotFound for a source and an empty directory.
func Unlock(ctx context.Context, dir string, from Source) error {
	d, err := Find(dir)
	switch {
	case !from.IsSet() && (err != nil || d == nil || len(d.slots) == 0): // Opening the store reports any error.
		return nil
	case err != nil:
		return err
	case !from.IsSet():
		return scstore.Hint(fmt.Errorf("the data directory %q is encrypted, and no key was given: %w", dir, scstore.ErrInvalid),
			"start with the settings that scstore setup has written, or give --data-key-file or --data-key-command; nothing was changed")
	case d == nil:
		return errNotEncrypted(dir)
	}
	key, err := from.Read(ctx)
	if err != nil {
		return scstore.Hint(err, "%s", hintRecover)
	}
	secret, err := d.Open(key)
	if err != nil {
		return scstore.Hint(fmt.Errorf("use the key from %s: %w", from, err), "%s", hintRecover)
	}
	return d.Unlock(secret)
}

func errNotEncrypted(dir string) error {
	if checkEmpty(dir) == nil {
		err := fmt.Errorf("a data key is set, but the data directory %q is empty or missing: its data are %w", dir, scstore.ErrNotFound)
		return scstore.Hint(err, "mount its disk; for a new host, run scstore setup --encrypt")
	}
	return scstore.Hint(fmt.Errorf("a data key is set, but the data directory %q is not encrypted: %w", dir, scstore.ErrInvalid),
		"check that the right disk is mounted; if this host was never encrypted, remove data-key-file and data-key-command")
}

// CheckUnlocked returns an error for a directory whose files the kernel cannot decrypt. Errors: ErrInvalid.
func CheckUnlocked(path string) error {
	d, err := examine(path)
	if err != nil || d.id == (keyID{}) {
		return nil
	}
	return d.use(func(f *os.File) error {
		if !lacksKey(f, d.id) {
			return nil
		}
		return scstore.Hint(fmt.Errorf("the data directory %q is encrypted and locked: %w", path, scstore.ErrInvalid),
			"unlock it with scstore serve --check, and either --config FILE or --dir %s --data-key-file FILE", shell.Quote(path))
	})
}
