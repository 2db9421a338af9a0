package confine

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"
)

// Folder is a folder of this process in which a confined program makes files too. That program could leave a link
// to anything under a name that this process uses later. So no method follows one.
type Folder string

// Share lets a user enter the folder and add files. It cannot remove or replace those of this process.
func (f Folder) Share(user uint32) error {
	return errors.Join(os.Chown(string(f), -1, int(user)), os.Chmod(string(f), fs.ModeSticky|0o770))
}

// User returns the user with whom the folder is shared, or 0.
func (f Folder) User() uint32 {
	var stat unix.Stat_t
	if unix.Stat(string(f), &stat) != nil || stat.Gid < FirstUser {
		return 0
	}
	return stat.Gid
}

// Path returns the path of a file.
func (f Folder) Path(name string) string { return filepath.Join(string(f), name) }

// Remove removes a file if it exists.
func (f Folder) Remove(name string) error {
	if err := os.Remove(f.Path(name)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// Create replaces a file with an empty one, which the program can read.
func (f Folder) Create(name string) (*os.File, error) {
	if err := f.Remove(name); err != nil {
		return nil, err
	}
	file, err := os.OpenFile(f.Path(name), os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return nil, err
	}
	if err := file.Chmod(0o644); err != nil { // the folder keeps others out
		return nil, errors.Join(err, file.Close())
	}
	return file, nil
}

// Open opens a regular file for reading.
func (f Folder) Open(name string) (*os.File, error) { return f.open(name, unix.O_NONBLOCK, 0) }

func (f Folder) open(name string, flags int, kind fs.FileMode) (*os.File, error) {
	file, err := os.OpenFile(f.Path(name), flags|unix.O_NOFOLLOW, 0)
	if err != nil {
		return nil, err
	}
	info, err := file.Stat()
	if err == nil && info.Mode().Type() != kind {
		err = fmt.Errorf("%s is a file of type %v: %w", file.Name(), info.Mode().Type(), fs.ErrInvalid)
	}
	if err != nil {
		return nil, errors.Join(err, file.Close())
	}
	return file, nil
}

// Dial calls dial with a path to a socket. That path is short: one of a socket has at most 107 bytes.
func (f Folder) Dial(name string, dial func(path string) error) error {
	socket, err := f.open(name, unix.O_PATH, fs.ModeSocket)
	if err != nil {
		return err
	}
	defer socket.Close()
	return dial(pathOf(socket))
}

// Bind calls bind with a short path for a new socket, and lets the program use that. The path is invalid afterwards.
func (f Folder) Bind(name string, bind func(path string) error) error {
	dir, err := os.Open(string(f))
	if err != nil {
		return err
	}
	defer dir.Close()
	if err := f.Remove(name); err != nil {
		return err
	}
	if err := bind(filepath.Join(pathOf(dir), name)); err != nil || f.User() == 0 {
		return err
	}
	return os.Chmod(f.Path(name), 0o666) // the program cannot replace it
}
