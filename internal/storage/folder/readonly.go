package folder

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"scstore/internal/base/shell"

	"github.com/gofrs/flock"

	"scstore"
)

// LockForReading keeps a host from starting in a folder until lock is closed, and returns the id of its store. It writes
// nothing. Errors: ErrNotFound, ErrInvalid, ErrBusy, ErrCorrupt, ErrVersion.
func LockForReading(path string) (id scstore.StoreID, lock io.Closer, err error) {
	if err := checkFolder(path, false); err != nil {
		return id, nil, err
	}
	m, err := readMark(path)
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, scstore.ErrCorrupt) {
		err = scstore.Hint(fmt.Errorf("%v: %w", err, scstore.ErrCorrupt), "scstore doctor --dir %s rebuilds this file", shell.Quote(path))
	}
	if err != nil {
		return id, nil, err
	}
	if id, err = scstore.DiskID(m.ID).Store(); err != nil {
		return id, nil, err
	}
	shared := flock.New(filepath.Join(path, lockName), flock.SetFlag(os.O_RDONLY))
	switch free, err := shared.TryRLock(); {
	case errors.Is(err, fs.ErrNotExist): // a running host has the file
	case err != nil:
		return id, nil, Refused(fmt.Errorf("lock data directory %q: %w", path, err))
	case !free:
		return id, nil, scstore.Hint(fmt.Errorf("data directory %q is in use: %w", path, scstore.ErrBusy),
			"stop its host first, or read the data directory of another host")
	}
	return id, shared, nil
}
