package overlay

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"scstore"
)

// namespaces is the folder in which ip netns keeps the namespaces that have names.
const namespaces = "/run/netns"

// ownNamespace is the namespace of the thread that opens it.
const ownNamespace = "/proc/thread-self/ns/net"

// Namespace is a network namespace: devices, addresses, routes and sockets of their own. nil
// is the one of this process.
type Namespace struct{ file *os.File }

// escapedSlash begins the stored form of a path. Names in the log have no slashes.
const escapedSlash = "%2F"

// NamespaceName returns how the log names a namespace that a person gives as its name (ip netns
// add), as the id of a process in it, or as an absolute path, such as those of container engines.
// Errors: ErrNotFound; ErrInvalid.
func NamespaceName(given string) (string, error) {
	name := given
	if id, err := strconv.ParseUint(given, 10, 31); err == nil {
		if _, err := os.Stat(namespacePath(given)); err != nil {
			name = fmt.Sprintf("/proc/%d/ns/net", id)
		}
	}
	if strings.Contains(name, "/") {
		if name != filepath.Clean(name) || !filepath.IsAbs(name) {
			return "", fmt.Errorf("path of a network namespace %q: %w", given, scstore.ErrInvalid)
		}
		name = strings.NewReplacer("%", "%25", "/", escapedSlash).Replace(name)
	}
	n, err := OpenNamespace(name)
	if err == nil {
		err = n.Close()
	}
	return name, err
}

// NamespaceText returns a namespace's name in the log as a person gives it.
func NamespaceText(name string) string {
	if !strings.HasPrefix(name, escapedSlash) {
		return name
	}
	return strings.NewReplacer("%25", "%", escapedSlash, "/").Replace(name)
}

// namespacePath returns where a namespace is.
func namespacePath(name string) string {
	if text := NamespaceText(name); text != name {
		return text
	}
	return filepath.Join(namespaces, name)
}

// OpenNamespace opens the namespace with a name of NamespaceName; empty: this process's. Errors:
// ErrNotFound.
func OpenNamespace(name string) (*Namespace, error) {
	if name == "" {
		return nil, nil
	}
	if name != filepath.Base(name) {
		return nil, fmt.Errorf("network namespace %q: %w", name, scstore.ErrInvalid)
	}
	file, err := os.Open(namespacePath(name))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, scstore.Hint(fmt.Errorf("network namespace %q: %w", NamespaceText(name), scstore.ErrNotFound),
			"list this host's namespaces with ip netns, or create one with ip netns add; for a container, give the ID of one of its processes")
	}
	if err != nil {
		return nil, fmt.Errorf("open the network namespace %q: %w", NamespaceText(name), err)
	}
	n := &Namespace{file}
	if err := n.check(name); err != nil {
		return nil, errors.Join(err, n.Close())
	}
	return n, nil
}

// check returns an error for a file that is no namespace, and for the namespace of this host by
// its path: the process of a container has ended, and another one has its id.
func (n *Namespace) check(name string) error {
	text, kind := NamespaceText(name), unix.Statfs_t{}
	if err := unix.Fstatfs(int(n.file.Fd()), &kind); err != nil || kind.Type != unix.NSFS_MAGIC {
		return fmt.Errorf("%q is not a network namespace: %w", text, scstore.ErrInvalid)
	}
	if own, err := os.Stat(ownNamespace); text != name && err == nil && n.same(own) {
		return scstore.Hint(fmt.Errorf("network namespace %q is the host's own: %w", text, scstore.ErrInvalid), "give the ID of a process in the container, or run scstore net attach without --netns")
	}
	return nil
}

// Is reports whether the name still stands for this namespace: one that was removed goes on as
// long as it has a device.
func (n *Namespace) Is(name string) bool {
	if n == nil {
		return name == ""
	}
	now, err := os.Stat(namespacePath(name))
	return err == nil && n.same(now)
}

func (n *Namespace) same(other fs.FileInfo) bool {
	own, err := n.file.Stat()
	return err == nil && os.SameFile(own, other)
}

// NewNamespace creates a namespace without a name. It exists until Close.
func NewNamespace() (*Namespace, error) {
	n := &Namespace{}
	err := elsewhere(func() error { return unix.Unshare(unix.CLONE_NEWNET) }, func() (err error) {
		n.file, err = os.Open(ownNamespace)
		return err
	})
	if err != nil {
		return nil, explain(fmt.Errorf("create a network namespace: %w", err))
	}
	return n, nil
}

// Do calls f on a thread in the namespace. What f starts in other goroutines is not in it.
func (n *Namespace) Do(f func() error) error {
	if n == nil {
		return f()
	}
	return elsewhere(n.enter, f)
}

// enter moves the calling thread into the namespace. Errors: fs.ErrClosed after Close.
func (n *Namespace) enter() error {
	raw, err := n.file.SyscallConn()
	if err != nil {
		return err
	}
	var entered error
	err = raw.Control(func(fd uintptr) { entered = unix.Setns(int(fd), unix.CLONE_NEWNET) })
	return errors.Join(err, entered)
}

// elsewhere calls f on this goroutine's thread, after enter has moved the thread into another
// namespace.
func elsewhere(enter, f func() error) (err error) {
	runtime.LockOSThread()
	home, err := unix.Open(ownNamespace, unix.O_RDONLY|unix.O_CLOEXEC, 0)
	if err != nil {
		runtime.UnlockOSThread()
		return fmt.Errorf("open %s: %w", ownNamespace, err)
	}
	defer func() {
		if back := unix.Setns(home, unix.CLONE_NEWNET); back == nil {
			runtime.UnlockOSThread()
		} else { // the thread stays locked and ends with this goroutine
			err = errors.Join(err, fmt.Errorf("leave the network namespace: %w", back))
		}
		err = errors.Join(err, unix.Close(home))
	}()
	if err := enter(); err != nil {
		return fmt.Errorf("enter the network namespace: %w", err)
	}
	return f()
}

// Close releases the namespace.
func (n *Namespace) Close() error {
	if n == nil {
		return nil
	}
	return n.file.Close()
}
