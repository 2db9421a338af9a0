package target

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"scstore"
)

// MaxFolderCalls limits the calls that are inside the file system. A hanging NFS mount keeps a thread for each of them.
const MaxFolderCalls = 64

// PartialSuffix ends the name of a file that is being written. A crash may leave one, and List returns it.
const PartialSuffix = ".partial"

var errFolderLock = fmt.Errorf("a folder has no Object Lock: %w", scstore.ErrInvalid)

// folder is a Store in a file system. It never creates its root, which may be a mount that is missing.
type folder struct {
	root  string
	meter *Meter
	calls chan struct{}
}

// inFolder runs one call. Nothing can interrupt a system call on a hard NFS mount, so the call is left behind when ctx ends.
func inFolder[T any](ctx context.Context, f *folder, count *atomic.Int64, call func(*os.Root) (T, error)) (none T, _ error) {
	if ctx.Err() != nil {
		return none, context.Cause(ctx)
	}
	select {
	case f.calls <- struct{}{}:
	case <-ctx.Done():
		return none, context.Cause(ctx)
	}
	var result T
	done := make(chan error, 1)
	count.Add(1)
	go func() {
		defer func() { <-f.calls }()
		root, err := os.OpenRoot(f.root)
		if err != nil {
			done <- fmt.Errorf("%w: %w", err, scstore.ErrUnreachable)
			return
		}
		result, err = call(root)
		done <- explainFileError(errors.Join(err, root.Close()))
	}()
	select {
	case err := <-done:
		if err != nil && !errors.Is(err, scstore.ErrNotFound) {
			f.meter.Failures.Add(1)
		}
		return result, err
	case <-ctx.Done():
		return none, context.Cause(ctx)
	}
}

func explainFileError(err error) error {
	switch {
	case err == nil:
		return nil
	case errors.Is(err, fs.ErrNotExist):
		return fmt.Errorf("%w: %w", err, scstore.ErrNotFound)
	case errors.Is(err, syscall.ENOSPC), errors.Is(err, syscall.EDQUOT):
		return scstore.Hint(fmt.Errorf("the target is full: %w", scstore.ErrNoSpace), "free space on the target, or delete backups with scstore backup rm")
	case errors.Is(err, fs.ErrPermission), errors.Is(err, syscall.EROFS):
		return fmt.Errorf("%w: %w", err, scstore.ErrDenied)
	}
	return fmt.Errorf("%w: %w", err, scstore.ErrUnreachable)
}

// Put is that of Store.
func (f *folder) Put(ctx context.Context, name string, content []byte, lockedUntil time.Time) error {
	if !lockedUntil.IsZero() {
		return errFolderLock
	}
	_, err := inFolder(ctx, f, &f.meter.Writes, func(root *os.Root) (struct{}, error) {
		return struct{}{}, writeDurably(root, name, f.meter.pace(ctx, io.NopCloser(bytes.NewReader(content)), &f.meter.SentBytes))
	})
	return err
}

// writeDurably gives a file its name only when its content is durable, and then syncs all folders above it (I1).
func writeDurably(root *os.Root, name string, content io.Reader) error {
	if err := root.MkdirAll(path.Dir(name), 0o777); err != nil {
		return err
	}
	partial := path.Join(path.Dir(name), rand.Text()+PartialSuffix)
	file, err := root.OpenFile(partial, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o666)
	if err != nil {
		return err
	}
	_, err = io.Copy(file, content)
	if err = errors.Join(err, file.Sync(), file.Close()); err == nil {
		err = root.Rename(partial, name)
	}
	if err != nil {
		_ = root.Remove(partial) // otherwise the pruner does it
	}
	for err == nil && name != "." {
		name = path.Dir(name)
		err = syncFolder(root, name)
	}
	return err
}

func syncFolder(root *os.Root, name string) error {
	dir, err := root.Open(name)
	if err != nil {
		return err
	}
	if err = dir.Sync(); errors.Is(err, syscall.EINVAL) || errors.Is(err, errors.ErrUnsupported) {
		err = nil // some network file systems have no such call
	}
	return errors.Join(err, dir.Close())
}

// Get is that of Store.
func (f *folder) Get(ctx context.Context, o Object, offset, length int64) ([]byte, error) {
	return inFolder(ctx, f, &f.meter.Reads, func(root *os.Root) ([]byte, error) {
		file, err := root.Open(o.Name)
		if err != nil {
			return nil, err
		}
		defer file.Close()
		info, err := file.Stat()
		if err != nil {
			return nil, err
		}
		content := make([]byte, max(min(length, info.Size()-offset), 0))
		_, err = io.ReadFull(f.meter.pace(ctx, io.NopCloser(io.NewSectionReader(file, offset, length)), &f.meter.ReceivedBytes), content)
		return content, err
	})
}

// List is that of Store.
func (f *folder) List(ctx context.Context, prefix string) ([]Object, error) {
	return f.list(ctx, prefix, false)
}

// Folders is that of Store.
func (f *folder) Folders(ctx context.Context, folder string) (names []string, err error) {
	list, err := f.list(ctx, folder, true)
	for _, o := range list {
		names = append(names, path.Base(o.Name))
	}
	return names, err
}

func (f *folder) list(ctx context.Context, prefix string, folders bool) ([]Object, error) {
	dir, beginning := path.Split(prefix)
	return inFolder(ctx, f, &f.meter.Lists, func(*os.Root) (list []Object, _ error) {
		entries, err := os.ReadDir(filepath.Join(f.root, dir))
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return nil, err
		} else if len(entries) > MaxListed {
			return nil, errManyObjects
		}
		for _, e := range entries {
			if e.IsDir() != folders || !strings.HasPrefix(e.Name(), beginning) {
				continue
			}
			if info, err := e.Info(); err == nil {
				list = append(list, Object{Name: dir + e.Name(), Bytes: info.Size(), Modified: info.ModTime()})
			} else if !errors.Is(err, fs.ErrNotExist) {
				return nil, err
			}
		}
		return list, nil
	})
}

// Remove is that of Store. The removal is durable, because a manifest must not return after its packs are gone.
func (f *folder) Remove(ctx context.Context, objects []Object) ([]Object, error) {
	return inFolder(ctx, f, &f.meter.Deletes, func(root *os.Root) (_ []Object, err error) {
		changed := map[string]bool{}
		for _, o := range objects {
			if err := root.Remove(o.Name); err == nil {
				changed[path.Dir(o.Name)] = true
			} else if !errors.Is(err, fs.ErrNotExist) {
				return nil, err
			}
		}
		for dir := range changed {
			err = errors.Join(err, syncFolder(root, dir))
		}
		return nil, err
	})
}

// Lock is that of Store.
func (*folder) Lock(context.Context, Object, time.Time) error { return errFolderLock }

// CanLock is that of Store.
func (*folder) CanLock(context.Context) (bool, error) { return false, nil }

// Close is that of Store.
func (*folder) Close() {}
