package trace

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"sync"

	"scstore"
)

// Folder has a file with the boot trace of each volume that has one. Nothing is synced: after a crash a
// file may fail its checksum, and counts as none. Safe for concurrent use.
type Folder struct {
	Dir string // made when it is needed

	mu sync.Mutex
}

func (f *Folder) path(id scstore.VolumeID) string { return filepath.Join(f.Dir, id.String()) }

// Get returns a volume's trace, or nil.
func (f *Folder) Get(id scstore.VolumeID) Trace {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.get(id)
}

func (f *Folder) get(id scstore.VolumeID) Trace {
	file, err := os.Open(f.path(id))
	if err != nil {
		return nil
	}
	defer file.Close()
	b, _ := io.ReadAll(io.LimitReader(file, maxBytes)) // a part fails the checksum
	t, _ := Parse(b)
	return t
}

// Put stores a trace, unless the volume has one of twice its length: then this boot was cut short.
func (f *Folder) Put(id scstore.VolumeID, t Trace) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if 2*len(t) <= len(f.get(id)) {
		return nil
	}
	if err := os.MkdirAll(f.Dir, 0o700); err != nil {
		return err
	}
	return os.WriteFile(f.path(id), t.Encode(), 0o600)
}

// Remove removes a volume's trace, if there is one.
func (f *Folder) Remove(id scstore.VolumeID) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if err := os.Remove(f.path(id)); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}
