package consensus

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/lni/vfs"

	"scstore"
	"scstore/fs/block/disk"
)

// logFS is the file system that the library uses on a real disk. It does two things that
// the library does not.
//
// What finds the disk full waits until there is space: the library would end the process. A
// write that takes long only costs this host its part in decisions meanwhile.
//
// And it records how far each write-ahead log is durable (synced). The library takes a log
// that lost its end for one that was never longer, and forgets what it had answered.
type logFS struct {
	vfs.FS
	space  *space
	synced *synced
}

// newLogFS returns a logFS in the type in which the library accepts another file system. No
// errors are injected. With this type the library recovers panics of its own in the goroutines
// that advance the groups; those groups then have no part in decisions until a restart.
func newLogFS(under vfs.FS, s *space, done *synced) vfs.FS {
	return vfs.Wrap(logFS{FS: under, space: s, synced: done}, noErrors{})
}

type noErrors struct{}

func (noErrors) MaybeError(vfs.Op) error { return nil }

func (l logFS) Create(name string) (vfs.File, error) {
	return l.open(name, func() (vfs.File, error) { return l.FS.Create(name) })
}

func (l logFS) OpenForAppend(name string) (vfs.File, error) {
	if err := l.synced.forget(name); err != nil {
		return nil, err
	}
	return l.FS.OpenForAppend(name)
}

func (l logFS) ReuseForWrite(oldname, newname string) (vfs.File, error) {
	if err := l.synced.forget(oldname); err != nil {
		return nil, err
	}
	return l.open(newname, func() (vfs.File, error) { return l.FS.ReuseForWrite(oldname, newname) })
}

func (l logFS) Remove(name string) error {
	if err := l.synced.forget(name); err != nil {
		return err
	}
	return l.FS.Remove(name)
}

func (l logFS) Rename(oldname, newname string) error {
	return l.space.patiently(func() error { return l.FS.Rename(oldname, newname) })
}

func (l logFS) MkdirAll(dir string, perm os.FileMode) error {
	return l.space.patiently(func() error { return l.FS.MkdirAll(dir, perm) })
}

func (l logFS) open(name string, open func() (vfs.File, error)) (f vfs.File, err error) {
	err = l.space.patiently(func() error {
		f, err = open()
		return err
	})
	if err != nil {
		return nil, err
	}
	if filepath.Ext(name) == ".log" {
		allocate(f)
	}
	return &logFile{File: f, fs: l, name: name}, nil
}

// logFile is a file that the library writes.
type logFile struct {
	vfs.File
	fs      logFS
	name    string
	written prefix
}

func (f *logFile) Write(p []byte) (n int, err error) {
	err = f.fs.space.patiently(func() error {
		more, err := f.File.Write(p[n:])
		n += more
		return err
	})
	f.written.add(p[:n])
	return n, err
}

func (f *logFile) WriteAt(p []byte, off int64) (n int, err error) {
	err = f.fs.space.patiently(func() error {
		more, err := f.File.WriteAt(p[n:], off+int64(n))
		n += more
		return err
	})
	return n, err
}

// Sync makes what was written durable.
func (f *logFile) Sync() error {
	until := f.written
	if err := syncData(f.File); err != nil {
		return fmt.Errorf("sync %s: %w", f.name, err)
	}
	return f.fs.synced.reached(f.name, until)
}

// patiently repeats what finds the disk full, first with the space of the ballast.
func (s *space) patiently(try func() error) error {
	err := try()
	if !isFull(err) {
		return err
	}
	s.waiting.Add(1)
	defer s.waiting.Add(-1)
	for s.lend(); isFull(err); err = try() {
		s.inodes.tend()
		time.Sleep(pollInterval)
	}
	return err
}

func isFull(err error) bool {
	return err != nil && errors.Is(disk.Explain(err), scstore.ErrNoSpace)
}
