// Package mount mounts the tree of names on the host's machine, and again after each start. It keeps programs
// there from changing the disks of virtual machines, and finds the programs that use a file.
package mount

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"scstore"
	"scstore/consensus/meta"
	"scstore/fs/block/disk"
	"scstore/fs/fusefs"
	"scstore/internal/api"
	"scstore/internal/base/shell"
	"scstore/internal/storage/catalog"
	"scstore/internal/storage/files"
	"scstore/internal/storage/users"
)

const (
	openName  = "open"  // folder with the marks of files that are being written through the mount
	mountName = "mount" // file with the mount point for the next start
	// maxMountBytes limits the size of the file mountName: a path and a checksum.
	maxMountBytes = 8 << 10
	optionsMark   = "\x00" // in that file, between the mount point and its options, if it has any
)

// Machines knows the disks of virtual machines.
type Machines interface {
	MachineOf(disk scstore.VolumeID, g meta.GroupID) (meta.PlacedVM, bool)
}

// Users knows who uses volumes, at all hosts.
type Users interface {
	// Check returns an error if a user of a file, or of any below a folder, prevents a change. Errors: ErrBusy.
	Check(ctx context.Context, inode scstore.Inode, change users.Change) error
}

// Restrictions knows the locks of VMs and the protection of images.
type Restrictions interface {
	// LockedBy returns the rank of who has locked a VM; RankUnknown if nobody has.
	LockedBy(vm string) scstore.Rank
	AnyLocked() bool
	// CheckUnprotected returns an error for a protected image. Errors: ErrDenied.
	CheckUnprotected(image scstore.VolumeID, name string) error
}

// Options are the options of New.
type Options struct {
	Namespace    string // see fusefs.Options
	Dir          string // the store's folder
	Asked        string // the folder for MountAgain; empty: the saved one
	Needs        []Need // must not lie in the mount
	Tree         *catalog.Catalog
	Volumes      files.Volumes
	Machines     Machines
	Users        Users
	Here         meta.HostID
	Restrictions Restrictions
	Safeguard    Safeguard
	Keeper       KeeperControl
	// Targets returns the folders that are backup targets.
	Targets func() []string
	// AwaitReplay waits until the host knows all that it knew before its start.
	AwaitReplay func(context.Context) error
	Logger      *slog.Logger
}

// Point is the mount of the tree, if there is one. Safe for concurrent use.
type Point struct {
	o          Options
	cached     atomic.Pointer[files.FS]     // files, for writers that must not wait for mu
	cachedDir  atomic.Pointer[string]       // their mount point; it is set before them
	latest     atomic.Pointer[fusefs.Mount] // fuse, which it stays after HandOver
	missing    atomic.Pointer[api.Finding]  // why the start has not restored the mount; nil if it has
	writesLost atomic.Bool
	hides      atomic.Bool // the folder beneath the mount may have files

	mu    sync.Mutex
	at    api.Mount // where it was mounted last
	files *files.FS
	fuse  *fusefs.Mount
}

// New returns a point at which nothing is mounted.
func New(o Options) *Point { return &Point{o: o} }

// Mount mounts the tree, now and at each later start. Errors: ErrBusy if it is mounted elsewhere;
// ErrNotFound, ErrInvalid for the folder.
func (m *Point) Mount(ctx context.Context, dir, options string) (api.Mount, error) {
	options, err := fusefs.Effective(options)
	if err != nil {
		return api.Mount{}, fmt.Errorf("mount %s: %w", dir, err)
	}
	at := api.Mount{Dir: dir, Options: options}
	needs := slices.Clone(m.o.Needs)
	for _, folder := range m.o.Targets() { // a start mounts over them, because its programs need the mount more; their backups fail
		needs = append(needs, Need{"the backup target", folder})
	}
	if err := m.mountAt(ctx, at, needs); err != nil {
		return api.Mount{}, err
	}
	saved := dir
	if options != "" {
		saved += optionsMark + options
	}
	if err := disk.ReplacePath(filepath.Join(m.o.Dir, mountName), disk.Seal([]byte(saved))); err != nil {
		return api.Mount{}, fmt.Errorf("save the mount point for the next start: %w", err)
	}
	return at, nil
}

// mountAt mounts the tree, unless one of needs would lie in it.
func (m *Point) mountAt(ctx context.Context, at api.Mount, needs []Need) error {
	dir := at.Dir
	if !filepath.IsAbs(dir) {
		return fmt.Errorf("mount at %q: the path must begin with /: %w", dir, scstore.ErrInvalid)
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	defer m.hides.Store(true)                                                        // the folder may have been bare
	if m.fuse != nil && m.fuse.Ended() && (m.at != at || m.fuse.Reattach() != nil) { // by umount(8)
		m.fuse.Abort() // if it is still on its folder, it stays there until the new one replaces it
		m.fuse = nil
		if err := m.files.Close(); err != nil {
			return err
		}
	}
	switch {
	case m.fuse != nil && m.at == at:
		return nil
	case m.fuse != nil && m.at.Dir == dir:
		err := fmt.Errorf("the store is already mounted on this directory with the options %q: %w", m.at.Options, scstore.ErrBusy)
		return scstore.Hint(err, "to change the options, run scstore umount %s, then mount again", shell.Quote(dir))
	case m.fuse != nil:
		return scstore.Hint(fmt.Errorf("the store is already mounted at %s: %w", m.at.Dir, scstore.ErrBusy),
			"to mount it at another directory too: mount --bind %s DIR", shell.Quote(m.at.Dir))
	}
	if err := checkNeeds(dir, needs); err != nil {
		return err
	}
	if err := m.openFiles(ctx, dir, nil); err != nil {
		return err
	}
	if err := m.serve(at, fusefs.Open); err != nil {
		return err
	}
	m.o.Logger.Info("mounted", "dir", dir)
	return nil
}

// openFiles opens what a mount at dir shows. Precondition: m.mu is held.
func (m *Point) openFiles(ctx context.Context, dir string, inherited []fusefs.InheritedFile) (err error) {
	if err := m.o.AwaitReplay(ctx); err != nil { // else programs would miss names, and the host would take itself for the only one
		m.o.Logger.Warn("the mount may lack names until this host has caught up", "err", err)
	}
	m.files, err = files.New(ctx, files.Options{
		Catalog: m.o.Tree, Volumes: m.o.Volumes, Dir: filepath.Join(m.o.Dir, openName), Inherited: inherited, Logger: m.o.Logger,
	})
	if err == nil {
		m.cachedDir.Store(&dir)
		m.cached.Store(m.files)
	}
	return err
}

// serve shows the files in the mount that open returns, or closes them. Precondition: m.mu is held.
func (m *Point) serve(at api.Mount, open func(fusefs.Options) (*fusefs.Mount, error)) (err error) {
	shown := Files{files.NewWithPast(m.files), &m.o}
	m.fuse, err = open(fusefs.Options{
		Dir: at.Dir, Flags: at.Options, Tree: shown, Files: shown, Namespace: m.o.Namespace, Keeper: m.o.Keeper.Keeper, Log: m.o.Logger,
	})
	if err != nil {
		return errors.Join(err, m.files.Close())
	}
	m.at = at
	m.latest.Store(m.fuse)
	m.hides.Store(true)
	if m.writesLost.Load() {
		m.fuse.WritesLost()
	}
	return nil
}

// Unmount ends the mount, also for later starts. Errors: ErrNotFound if the tree is not mounted
// there; ErrBusy if a program uses it.
func (m *Point) Unmount(_ context.Context, dir string) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.fuse == nil || m.at.Dir != dir {
		return fmt.Errorf("unmount %s: nothing of this host is mounted there: %w", dir, scstore.ErrNotFound)
	}
	if err := m.fuse.Unmount(); err != nil {
		return explainBusy(err, dir)
	}
	m.fuse = nil
	return errors.Join(m.files.Close(), forgetPlace(m.o.Dir))
}

// explainBusy adds to the error of an unmount who prevents it.
func explainBusy(err error, dir string) error {
	if users := mountUsers(dir); len(users) > 0 {
		err = fmt.Errorf("%w: used by %s", err, strings.Join(users, ", "))
	}
	return scstore.Hint(err, "end these uses; to list every process that uses the mount, run fuser -vm %s", shell.Quote(dir))
}

// MountAgain mounts the tree at Options.Asked, or else at the saved mount point. If the
// latter fails, the host serves without a mount. A mount that the last process has left there goes on.
func (m *Point) MountAgain(ctx context.Context) (err error) {
	asked := m.o.Asked
	if err := Check(m.o.Dir); err != nil {
		return err
	}
	at := api.Mount{Dir: asked}
	if asked == "" {
		at, err = loadPlace(m.o.Dir)
	}
	at, ended := m.resume(ctx, at, asked != "")
	if errors.Is(ended, errOtherFolder) {
		return ended
	} else if ended != nil {
		m.o.Logger.Warn("the mount of the last process has ended, so programs must open their files again", "err", ended)
	}
	if err == nil && at.Dir != "" {
		err = m.mountAt(ctx, at, m.o.Needs)
	}
	if err != nil && asked == "" {
		m.o.Logger.Warn("cannot mount the tree again", "dir", at.Dir, "err", err)
		m.missing.Store(&api.Finding{
			Severity: api.SeverityWarning, Subject: at.Dir, Message: fmt.Sprintf("the start has not restored the mount: %v", err),
			Hint: "remove the cause, and run scstore mount again",
		})
		return nil
	}
	return err
}

// loadPlace returns the saved mount point of a store, which is empty if there is none.
func loadPlace(store string) (api.Mount, error) {
	sealed, err := disk.ReadPath(filepath.Join(store, mountName), maxMountBytes)
	if errors.Is(err, fs.ErrNotExist) {
		return api.Mount{}, nil
	}
	saved, unsealed := disk.Unseal(sealed)
	dir, options, _ := strings.Cut(string(saved), optionsMark)
	return api.Mount{Dir: dir, Options: options}, errors.Join(err, unsealed)
}

func forgetPlace(store string) error {
	if err := os.Remove(filepath.Join(store, mountName)); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// Close ends the mount for this process.
func (m *Point) Close() error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.fuse == nil {
		return nil
	}
	err := m.fuse.Close()
	m.fuse = nil
	return errors.Join(err, m.files.Close())
}

// Attach treats fs as mounted at dir, and returns what a mount shows. The caller takes the place of the
// kernel, as tests do, and closes fs.
func (m *Point) Attach(fs *files.FS, dir string) Files {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.files, m.at.Dir = fs, dir
	m.cachedDir.Store(&dir)
	m.cached.Store(fs)
	return Files{files.NewWithPast(fs), &m.o}
}

// mounted returns the files of the mount; nil without a mount.
func (m *Point) mounted() *files.FS {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.files
}

// Settle waits until the content of a file that was just written through the mount is in its
// volume. Errors: ErrNoMajority.
func (m *Point) Settle(ctx context.Context, id scstore.VolumeID) error {
	if mounted := m.mounted(); mounted != nil {
		return mounted.Settle(ctx, id)
	}
	return nil
}

// Publish publishes the first bytes of a file that this host made, and reports whether it has content.
func (m *Point) Publish(ctx context.Context, id scstore.VolumeID) (api.Published, error) {
	var err error
	if mounted := m.mounted(); mounted != nil {
		err = mounted.Publish(ctx, id)
	} else if files.HasFirstBytes(filepath.Join(m.o.Dir, openName), id) {
		err = fmt.Errorf("the first bytes of the file wait until their host mounts the store again: %w", scstore.ErrClosed)
	}
	inode, missing := m.o.Tree.Inode(id)
	if missing == nil && inode.Group != 0 {
		return api.Published{Content: true}, nil
	}
	if err == nil { // after a start, this host may not know yet that it has given the file a volume
		err = m.o.Tree.CatchUp(ctx)
		inode, missing = m.o.Tree.Inode(id)
	}
	return api.Published{Content: missing == nil && inode.Group != 0}, err
}

// Length returns the length of a file as the mount shows it.
func (m *Point) Length(ctx context.Context, id scstore.VolumeID) (bytes int64, known bool) {
	mounted := m.mounted()
	if mounted == nil {
		return 0, false
	}
	a, err := mounted.Get(ctx, id)
	return a.Size, err == nil
}

// Touched tells the mount that a volume was written in another way.
func (m *Point) Touched(id scstore.VolumeID, mtimeNs int64) {
	if mounted := m.cached.Load(); mounted != nil {
		mounted.Touched(id, mtimeNs)
	}
}

// Check verifies what programs had synced of new files when the last process of a store ended. Errors: ErrCorrupt,
// with a hint.
func Check(store string) error { return files.Check(filepath.Join(store, openName)) }
