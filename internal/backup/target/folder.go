package target

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"scstore"
)

// MaxFolderCalls limits the calls that are inside the file system. A hanging NFS mount keeps a thread for each of them.
const MaxFolderCalls = 64

// partialSuffix ends the name of a file that is being written.
const partialSuffix = ".partial"

var partialName = regexp.MustCompile(`/[A-Z2-7]{26}\` + partialSuffix + `$`)

// IsPartial reports whether a name is that of a file that Put is writing. A crash may leave one, and List returns it.
func IsPartial(name string) bool {
	return strings.HasSuffix(name, partialSuffix) && partialName.MatchString(name)
}

var errFolderLock = fmt.Errorf("a directory has no Object Lock: %w", scstore.ErrInvalid)

// folder is a Store in a file system. It never creates its root, which may be a mount that is missing.
type folder struct {
	root     string
	landmark string
	guard    Guard
	meter    *Meter
	calls    chan struct{}
}

// MakeFolder creates the root of a target unless it exists.
func MakeFolder(ctx context.Context, root string, guard Guard) error {
	_, err := abandonable(ctx, func() (none struct{}, _ error) {
		if err := askGuard(guard, root); err != nil {
			return none, err
		}
		return none, os.Mkdir(root, 0o777)
	})
	if errors.Is(err, fs.ErrExist) {
		return nil
	}
	return err
}

func askGuard(guard Guard, root string) error {
	if guard == nil {
		return nil
	}
	return guard.Check(root)
}

// abandonable runs a call. Nothing can interrupt a system call on a hard NFS mount, so the call is left behind when ctx ends.
func abandonable[T any](ctx context.Context, call func() (T, error)) (none T, _ error) {
	var result T
	done := make(chan error, 1)
	go func() {
		var err error
		result, err = call()
		done <- err
	}()
	select {
	case err := <-done:
		return result, err
	case <-ctx.Done():
		return none, context.Cause(ctx)
	}
}

// inFolder runs a call, and repeats it after errors such as ESTALE and EIO, which a network file system gives for a moment.
func inFolder[T any](ctx context.Context, f *folder, count *atomic.Int64, call func(*os.Root) (T, error)) (result T, err error) {
	err = repeat(ctx, func() (err error) {
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		select {
		case f.calls <- struct{}{}:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
		count.Add(1)
		result, err = abandonable(ctx, func() (T, error) {
			defer func() { <-f.calls }()
			return inRoot(f, call)
		})
		if err != nil && ctx.Err() == nil && !errors.Is(err, scstore.ErrNotFound) {
			f.meter.Failures.Add(1)
		}
		return err
	})
	return result, err
}

// inRoot opens the root once, and uses that descriptor both to find the landmark and for the call. So the call reaches
// the folder that has the landmark, even if the path leads somewhere else a moment later (I4).
func inRoot[T any](f *folder, call func(*os.Root) (T, error)) (none T, _ error) {
	if err := askGuard(f.guard, f.root); err != nil {
		return none, err
	}
	root, err := os.OpenRoot(f.root)
	if err != nil {
		return none, explainRootError(err)
	}
	defer root.Close()
	if _, err := root.Stat(cmp.Or(f.landmark, ".")); err != nil {
		return none, explainRootError(err)
	}
	result, err := call(root)
	return result, explainFileError(err)
}

func explainRootError(err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return ErrAway
	}
	return explainFileError(err)
}

func explainFileError(err error) error {
	switch {
	case err == nil:
		return nil
	case errors.Is(err, scstore.ErrNotFound), errors.Is(err, errManyObjects):
		return err
	case errors.Is(err, syscall.ENOSPC), errors.Is(err, syscall.EDQUOT):
		return errFull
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
		return struct{}{}, writeDurably(ctx, root, name, f.meter.pace(ctx, io.NopCloser(bytes.NewReader(content)), &f.meter.SentBytes))
	})
	return err
}

// writeDurably gives a file its name only when its content is durable, and then syncs all folders above it (I1).
func writeDurably(ctx context.Context, root *os.Root, name string, content io.Reader) error {
	if err := root.MkdirAll(path.Dir(name), 0o777); err != nil {
		return err
	}
	partial := path.Join(path.Dir(name), rand.Text()+partialSuffix)
	file, err := root.OpenFile(partial, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o666)
	if err != nil {
		return err
	}
	_, err = io.Copy(file, content)
	// A call that was given up must not replace, much later, what has been written since.
	if err = errors.Join(err, file.Sync(), file.Close()); err == nil {
		err = context.Cause(ctx)
	}
	if err == nil {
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
		if errors.Is(err, fs.ErrNotExist) {
			return nil, fmt.Errorf("%w: %w", err, scstore.ErrNotFound)
		} else if err != nil {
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
	dirName, beginning := path.Split(prefix)
	return inFolder(ctx, f, &f.meter.Lists, func(root *os.Root) (list []Object, _ error) {
		dir, err := root.OpenRoot(path.Clean(dirName))
		if errors.Is(err, fs.ErrNotExist) {
			return nil, nil
		} else if err != nil {
			return nil, err
		}
		defer dir.Close()
		names, err := namesIn(dir, beginning)
		if err != nil {
			return nil, err
		}
		for _, name := range names {
			info, err := dir.Lstat(name)
			if err != nil && !errors.Is(err, fs.ErrNotExist) {
				return nil, err
			} else if err == nil && info.IsDir() == folders {
				list = append(list, Object{Name: dirName + name, Bytes: info.Size(), Modified: info.ModTime()})
			}
		}
		return list, nil
	})
}

// namesIn returns the sorted names in a directory that have a beginning. Every error counts here, because Linux reports
// any failure of a later page of an SMB directory as ENOENT (I2).
func namesIn(dir *os.Root, beginning string) (names []string, _ error) {
	const namesAtOnce = 4096
	file, err := dir.Open(".")
	if err != nil {
		return nil, err
	}
	defer file.Close()
	for len(names) <= MaxListed {
		some, err := file.Readdirnames(namesAtOnce)
		if errors.Is(err, io.EOF) {
			slices.Sort(names)
			return names, nil
		} else if err != nil {
			return nil, fmt.Errorf("a listing has broken off: %w", err)
		}
		names = append(names, slices.DeleteFunc(some, func(name string) bool { return !strings.HasPrefix(name, beginning) })...)
	}
	return nil, errManyObjects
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

// Inspect is that of Store.
func (f *folder) Inspect(ctx context.Context) (Traits, error) {
	return inFolder(ctx, f, &f.meter.Reads, func(root *os.Root) (Traits, error) {
		info, err := root.Stat(".")
		if err != nil {
			return Traits{}, err
		}
		return Traits{Device: DeviceOf(info)}, nil
	})
}

// DeviceOf returns the number of a file's file system.
func DeviceOf(info fs.FileInfo) uint64 {
	if stat, ok := info.Sys().(*syscall.Stat_t); ok {
		return stat.Dev
	}
	return 0
}

// Close is that of Store.
func (*folder) Close() {}

// Shortfall is that of Store. A folder keeps no versions.
func (*folder) Shortfall() error { return nil }
