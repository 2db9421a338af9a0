package imagefile

import (
	"crypto/rand"
	"fmt"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"
)

// partialFile is an export that is not complete yet. Where the file system allows that, it has no name, so that nothing is left if the
// process is killed.
type partialFile struct {
	*os.File
	path  string // its temporary name
	named bool
}

// createPartial creates an empty file in a directory.
func createPartial(dir string) (*partialFile, error) {
	p := &partialFile{path: filepath.Join(dir, ".scstore-"+rand.Text()+".partial")}
	var err error
	if p.File, err = os.OpenFile(dir, os.O_RDWR|unix.O_TMPFILE, 0o600); err == nil {
		if _, err = os.Stat(p.descriptorPath()); err == nil {
			return p, nil
		}
		_ = p.Close() // it is empty, and could not get a name without /proc
	}
	p.File, err = os.OpenFile(p.path, os.O_RDWR|os.O_CREATE|os.O_EXCL, 0o600)
	p.named = true
	return p, err
}

func (p *partialFile) descriptorPath() string { return fmt.Sprintf("/proc/self/fd/%d", p.Fd()) }

// link gives the file its temporary name, from which it can be renamed. The sync is for its count of links.
func (p *partialFile) link() error {
	if p.named {
		return nil
	}
	if err := unix.Linkat(unix.AT_FDCWD, p.descriptorPath(), unix.AT_FDCWD, p.path, unix.AT_SYMLINK_FOLLOW); err != nil {
		return err
	}
	p.named = true
	return p.Sync()
}

// discard closes the file and removes its temporary name.
func (p *partialFile) discard() {
	_ = p.Close()         // Sync has returned any relevant error
	_ = os.Remove(p.path) // renamed already, if all went well
}
