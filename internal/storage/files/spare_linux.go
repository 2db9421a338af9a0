package files

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"sync"

	"golang.org/x/sys/unix"
)

const (
	sparePrefix = "spare-"
	maxSpares   = 1024
)

// spares are empty files that were marks, and become marks again. Each new file has a mark for a moment. ext4
// avoids the inodes that were removed in the last seconds, and searches the longer the more there are.
//
// A file is emptied before it gets its next name. File systems keep this order over a power loss, so a mark
// never has the bytes of another file.
type spares struct {
	dir string

	mu   sync.Mutex
	free []string
	last int
}

// take makes a mark of a spare file, and reports false if there is none.
func (s *spares) take(mark string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	n := len(s.free)
	if n == 0 {
		return false
	}
	path := s.free[n-1]
	s.free = s.free[:n-1]
	return unix.Renameat2(unix.AT_FDCWD, path, unix.AT_FDCWD, mark, unix.RENAME_NOREPLACE) == nil
}

// give takes a mark, which may be gone.
func (s *spares) give(mark string) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.free) < maxSpares {
		path := filepath.Join(s.dir, fmt.Sprint(sparePrefix, s.last+1))
		err := os.Truncate(mark, 0)
		if xattr := unix.Removexattr(mark, attributes); err == nil && !errors.Is(xattr, unix.ENODATA) && !errors.Is(xattr, unix.ENOTSUP) {
			err = xattr
		}
		if err == nil {
			err = os.Rename(mark, path)
		}
		if err == nil {
			s.last++
			s.free = append(s.free, path)
			return nil
		}
	}
	if err := os.Remove(mark); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("take the mark of a file: %w", err)
	}
	return nil
}

// clear removes all spare files, also those of the last process.
func (s *spares) clear() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	list, err := os.ReadDir(s.dir)
	for _, e := range list {
		if strings.HasPrefix(e.Name(), sparePrefix) {
			err = errors.Join(err, os.Remove(filepath.Join(s.dir, e.Name())))
		}
	}
	s.free = nil
	return err
}
