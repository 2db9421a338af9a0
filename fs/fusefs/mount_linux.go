package fusefs

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"scstore"
	"scstore/fs/blockdev"
)

const (
	// cacheTime is how long the kernel may use cached names and attributes (I2).
	cacheTime = time.Second
	// maxTransfer is the largest read or write request, in bytes.
	maxTransfer = 1 << 20
	// maxBackground limits the kernel's asynchronous reads and writes in flight.
	maxBackground = 128
)

// source is what findmnt(8), df(1) and /proc/mounts show as mounted, and umount(8) takes. The folder
// of the host would say more, but umount takes every folder for a mount point.
const source = "scstore"

// Options configures Open. Dir, Tree and Files are required.
type Options struct {
	Dir   string // an empty folder, or the mount point of an earlier process
	Flags string // options of mount(8), as in "ro,noexec"
	Tree  Tree
	Files Files
	Log   *slog.Logger // nil: no logs
	// Namespace is the file of the mount namespace in which Dir is mounted; empty: that of the process.
	Namespace string
}

// Mount is a mounted tree.
type Mount struct {
	dir       string
	namespace string
	stop      context.CancelCauseFunc
	server    *fuse.Server
	wg        sync.WaitGroup
	listed    string // the mount point in the kernel's list of mounts
}

// mount handles the kernel's requests. Unimplemented ones return ENOSYS.
type mount struct {
	fuse.RawFileSystem
	tree       Tree
	files      Files
	log        *slog.Logger
	ctx        context.Context // done when the mount ends; interrupted requests continue
	presence   presence
	nodes      nodes
	opened     handles[openFile]
	folders    handles[*listing]
	unknown    index
	server     *fuse.Server
	mapsDirect bool // the kernel can map files that are open with direct I/O
}

// String returns the filesystem's name for the library's messages.
func (m *mount) String() string { return "scstore" }

// Open mounts the tree. Errors: ErrInvalid if Dir is not a folder or an option does not exist, ErrBusy if something
// else is mounted there, and those of the kernel.
func Open(o Options) (m *Mount, err error) {
	err = within(o.Namespace, func() (err error) {
		m, err = openHere(o)
		return err
	})
	return m, err
}

// openHere is Open in the mount namespace of the calling thread.
func openHere(o Options) (*Mount, error) {
	if o.Log == nil {
		o.Log = slog.New(slog.DiscardHandler)
	}
	flags, err := parseFlags(o.Flags)
	if err == nil {
		err = prepare(o.Namespace, o.Dir)
	}
	if err != nil {
		return nil, fmt.Errorf("mount %s: %w", o.Dir, err)
	}
	point, err := filepath.EvalSymlinks(o.Dir) // now, because the process must not use its own mount
	if err != nil {
		return nil, fmt.Errorf("mount: %w", err)
	}
	ctx, stop := context.WithCancelCause(context.Background())
	m := &mount{
		RawFileSystem: fuse.NewDefaultRawFileSystem(), tree: o.Tree, files: o.Files, log: o.Log,
		nodes: nodes{root: o.Tree.Root(), byID: map[uint64]node{}},
	}
	m.ctx = blockdev.WithPresence(ctx, m.presence.check)
	root := os.Geteuid() == 0 // other users need the program fusermount3, and only they can access the mount
	options := []string{"default_permissions"}
	if !root {
		options = append(options, effective(flags)...)
	}
	server, fd, err := newServer(m, o.Dir, &fuse.MountOptions{
		Name: "scstore", FsName: source, Options: options, DirectMountFlags: flags,
		AllowOther: root, DirectMountStrict: root, DisableSplice: true, IgnoreSecurityLabels: true,
		MaxWrite: maxTransfer, MaxBackground: maxBackground,
		ExplicitDataCacheControl: true, // else each write would empty the cache of its file
		ExtraCapabilities:        fuse.CAP_ASYNC_DIO | fuse.CAP_DIRECT_IO_ALLOW_MMAP | fuse.CAP_EXPORT_SUPPORT,
		Logger:                   slog.NewLogLogger(o.Log.Handler(), slog.LevelWarn),
	})
	if err != nil {
		stop(err)
		return nil, fmt.Errorf("mount %s: %w", o.Dir, err)
	}
	mounted := &Mount{dir: o.Dir, namespace: o.Namespace, stop: stop, server: server, listed: listed(point)}
	m.presence.device = fd
	mounted.wg.Go(func() {
		server.Serve()
		m.presence.closed.Store(true)
	})
	mounted.wg.Go(func() { m.follow(server) })
	return mounted, nil
}

// Init learns what the kernel can do.
func (m *mount) Init(s *fuse.Server) {
	m.server, m.mapsDirect = s, s.KernelSettings().Flags64()&fuse.CAP_DIRECT_IO_ALLOW_MMAP != 0
}

// openFlags decides how a file is opened. With direct I/O the kernel forwards reads and writes unchanged and
// concurrently. But such a write passes a page that another program has mapped, whose writeback then undoes it, and
// the kernel does not tell who maps a file. So writers write through the page cache, unless they ask for O_DIRECT.
// Only for them can close(2) fail, so readers save its request.
func (m *mount) openFlags(flags uint32) (how uint32) {
	reads := flags&unix.O_ACCMODE == unix.O_RDONLY
	if reads {
		how = fuse.FOPEN_NOFLUSH
	}
	if m.mapsDirect && (reads || flags&unix.O_DIRECT != 0) {
		how |= fuse.FOPEN_DIRECT_IO | fuse.FOPEN_PARALLEL_DIRECT_WRITES
	}
	return how
}

// prepare checks the mount point and removes a mount that a killed process left there.
func prepare(namespace, dir string) error {
	if _, err := os.Stat(device); err != nil {
		return scstore.Hint(fmt.Errorf("FUSE is not available on this machine: %w", err), "load the kernel module fuse; a container needs the device /dev/fuse")
	}
	if err := removeDead(namespace, dir); err != nil {
		return err
	}
	var here, above unix.Stat_t
	err := unix.Stat(dir, &here)
	switch {
	case errors.Is(err, unix.ENOENT):
		return scstore.Hint(fmt.Errorf("no such folder: %w", scstore.ErrNotFound), "create the folder first")
	case err != nil:
		return err
	case here.Mode&unix.S_IFMT != unix.S_IFDIR:
		return fmt.Errorf("not a folder: %w", scstore.ErrInvalid)
	}
	if err := unix.Stat(filepath.Join(dir, ".."), &above); err == nil && above.Dev != here.Dev {
		return fmt.Errorf("something is mounted there: %w", scstore.ErrBusy)
	}
	return nil
}

// follow notifies the kernel of changes by others (I2, I3). It ignores errors: the kernel
// does not know the inode, or the mount is gone.
func (m *mount) follow(s *fuse.Server) {
	for {
		changes, err := m.tree.Changes(m.ctx)
		if err != nil {
			return
		}
		for _, c := range changes {
			if c.Name != "" {
				s.EntryNotify(m.nodes.number(c.ID), c.Name)
			} else {
				s.InodeNotify(m.nodes.number(c.ID), 0, 0)
			}
		}
	}
}

// Ended reports whether the mount was ended from outside, for example by umount(8).
func (m *Mount) Ended() bool {
	ended, _ := m.look()
	return ended
}

var errCovered = fmt.Errorf("another file system is mounted over it: %w", scstore.ErrBusy)

// look reports whether the mount is gone, and whether somebody has mounted another file system over it.
func (m *Mount) look() (ended, covered bool) {
	var list []byte
	err := within(m.namespace, func() (err error) {
		list, err = os.ReadFile("/proc/thread-self/mountinfo")
		return err
	})
	ended = err == nil
	for line := range strings.Lines(string(list)) {
		if strings.Contains(line, m.listed) && " "+strings.Fields(line)[4]+" " == m.listed {
			covered = !strings.Contains(line, " - fuse.scstore ")
			ended = ended && covered
		}
	}
	return ended, covered && !ended
}

// listed returns how the kernel lists a mount point.
func listed(dir string) string {
	return " " + strings.NewReplacer(" ", `\040`, "\t", `\011`, "\n", `\012`, `\`, `\134`).Replace(dir) + " "
}

// Unmount ends the mount. Errors: ErrBusy if a program uses it; then the mount continues.
func (m *Mount) Unmount() error {
	if ended, covered := m.look(); covered {
		return fmt.Errorf("unmount %s: %w", m.dir, errCovered)
	} else if ended {
		m.stop(scstore.ErrClosed) // after umount -l, programs may keep the rest busy for ever
		return nil
	}
	if err := within(m.namespace, m.server.Unmount); err != nil {
		return fmt.Errorf("unmount %s: %v: %w", m.dir, err, scstore.ErrBusy)
	}
	m.end()
	return nil
}

// Close ends the mount even if programs use it. Their later requests fail.
func (m *Mount) Close() error {
	if err := m.Unmount(); err == nil || errors.Is(err, errCovered) { // the end of the process then ends the mount
		m.stop(scstore.ErrClosed)
		return nil
	}
	if err := within(m.namespace, func() error { return unix.Unmount(m.dir, unix.MNT_FORCE|unix.MNT_DETACH) }); err != nil {
		return fmt.Errorf("unmount %s: %w", m.dir, err)
	}
	m.end()
	return nil
}

func (m *Mount) end() {
	m.stop(scstore.ErrClosed)
	m.wg.Wait()
}
