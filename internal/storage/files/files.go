package files

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"scstore"
	"scstore/fs/blockdev"
	"scstore/fs/fusefs"
	"scstore/internal/base/retry"
	"scstore/internal/base/wallclock"
	"scstore/internal/storage/catalog"
	"scstore/internal/storage/sums"
)

// patience is how long an operation waits for a leader. The calling process cannot be
// killed before that.
const patience = 20 * time.Second

// Volumes creates and opens the volumes of files (internal/storage/volumes).
type Volumes interface {
	// NewID returns an id for a new file, from which all hosts know that this one made the file.
	NewID() scstore.VolumeID
	MadeHere(id scstore.VolumeID) bool
	// Publish returns when this host knows the volume of a file that has any content. It asks the host that made the file, if that
	// may have its first bytes. Errors: ErrNoMajority; ErrUnreachable if that host does not answer.
	Publish(ctx context.Context, id scstore.VolumeID) error
	// Confirm returns when this host knows who owns a file now. Errors: ErrNoMajority.
	Confirm(ctx context.Context, inode scstore.Inode) error
	// Create creates a file's volume, which this host owns, and returns its group.
	Create(ctx context.Context, id scstore.VolumeID) (scstore.GroupID, error)
	// Protect gives the new volume of a file the default placement of its folder. With mode sync, its flushes wait for the copies
	// from then on. It can be repeated.
	Protect(ctx context.Context, inode scstore.Inode) error
	// Name calls give once a file is as protected as its new name asks. Errors: ErrUnreachable if it cannot be; those of give.
	Name(ctx context.Context, n Naming, give func() error) error
	// Unname calls remove, which takes a name from an inode. If that is the last name of a file under a history policy, the file goes
	// to the trash. Errors: ErrNoMajority, ErrBusy; those of remove.
	Unname(ctx context.Context, inode scstore.Inode, remove func() error) error
	// IsOriginal reports whether this host has created a file's volume, and has owned it ever since. Errors: ErrNoMajority.
	IsOriginal(ctx context.Context, inode scstore.Inode) (bool, error)
	// KeepFirstBytes gives a file's volume a branch with the blocks that fill writes, and tells of it. It can be repeated.
	KeepFirstBytes(ctx context.Context, inode scstore.Inode, fill func(io.WriterAt) error) error
	// Clone creates a file's volume with the current content of another file, without
	// copying it, and returns its group. Errors: ErrReadOnly if another host owns the
	// other file.
	Clone(ctx context.Context, id scstore.VolumeID, from scstore.Inode) (scstore.GroupID, error)
	// Open opens a file's volume for one use. If another host owns it, the use shows what was
	// written there up to now. Errors: with write ErrReadOnly for an image, ErrBusy if another
	// host owns it; ErrAbsent if only the owner can show it; ErrUnreachable if the owner does not answer.
	Open(ctx context.Context, inode scstore.Inode, write bool) (*Use, error)
	// Stored returns how many of a volume's first n bytes take space, without those of its
	// base. If they are in thousands of pieces, the result is an estimate.
	Stored(id scstore.VolumeID, n int64) int64
	// Elsewhere reports whether another host owns a file's volume.
	Elsewhere(inode scstore.Inode) bool
	// ModeOf returns the mode that counts for an inode. That of a disk from an earlier release may be narrower than the stored one.
	ModeOf(inode scstore.Inode) uint16
	// Displaced reports whether it is known that a file's volume has left this host since a fence, even if it has come back.
	Displaced(inode scstore.Inode, since scstore.Fence) bool
	// Claim makes this host the owner of a file's volume, and reports false if no other host
	// owns it. Errors: ErrBusy if it is in use at its owner.
	Claim(ctx context.Context, inode scstore.Inode) (bool, error)
	// AwaitArrival waits, with mode sync, until the new owner of a file's volume has what was written here.
	AwaitArrival(ctx context.Context, id scstore.VolumeID) error
	// Property returns a property of a file's volume by its name, without propertyPrefix.
	// Errors: ENODATA.
	Property(ctx context.Context, inode scstore.Inode, name string) (string, error)
	// Place sets the sites with copies of a file's volume, as in "ams,fra" or "ams,fra lazy".
	// Errors: ErrInvalid, ErrNotFound for a site.
	Place(ctx context.Context, inode scstore.Inode, sites string) error
	Snapshots(inode scstore.Inode) ([]Snapshot, error)
	OpenSnapshot(ctx context.Context, inode scstore.Inode, name string) (*Use, error)
	Space() fusefs.Space
	// Throttle returns the throttle of a file, which need not have a volume yet. It is valid until done is called.
	Throttle(id scstore.VolumeID) (t *blockdev.Throttle, done func())
}

// Entry is a place in a folder.
type Entry struct {
	Folder fusefs.ID
	Name   string
}

// Naming is a name that a file or a folder is about to get.
type Naming struct {
	Inode    scstore.Inode
	From, To Entry         // From is zero for a link
	Replaced scstore.Inode // zero if To is free
	// Settled returns Inode once its content, if it has any, is in its volume.
	Settled func(context.Context) (scstore.Inode, error)
}

// Snapshot is a snapshot of a file's volume.
type Snapshot struct {
	Name  string // without that of the file
	At    time.Time
	Point bool // it is a restore point
}

// Use is one use of an open volume.
type Use struct {
	Device  blockdev.Device
	Gate    *blockdev.Gate  // entered for each request
	Revoked context.Context // done when Device must not be used any more
	Release func() error
	// Lost returns why this host has lost the right to write other than by a hand-off, from the moment at which Revoked
	// is done; else nil. It is nil itself for a use that has no such right.
	Lost     func() error
	Removed  func() bool      // reports whether a snapshot was removed by force; may be nil
	Fence    scstore.Fence    // under which Device is written; 0 if it is read-only
	Position scstore.Position // that a read-only Device shows
}

// Options configures New.
type Options struct {
	Catalog *catalog.Catalog
	Volumes Volumes
	Dir     string // for the marks; created if it does not exist
	Logger  *slog.Logger
	// Inherited are the files that programs still have open. They count as open, and each needs one call of Reopen.
	Inherited []fusefs.InheritedFile
}

// FS is the filesystem. Safe for concurrent use.
type FS struct {
	o Options

	mu      sync.Mutex
	open    map[fusefs.ID]*content
	mine    map[fusefs.Changed]int  // names that this mount is changing, for the feed
	invalid map[fusefs.Changed]bool // see Invalidate
	wake    func()                  // ends the wait of Changes; may be nil

	feed *catalog.Feed // of Changes alone

	fresh  freshFiles
	spares spares
	sums   *sums.Folder // of stages and journals

	staged    chan struct{}   // one token for each new file without a volume
	life      context.Context // of the goroutines that create volumes
	end       context.CancelFunc
	settling  sync.WaitGroup
	lasting   sync.WaitGroup // the goroutines for which Close does not wait before it ends life
	abandoned atomic.Bool    // the next process is about to finish their work
}

var (
	_ fusefs.Tree  = (*FS)(nil)
	_ fusefs.Files = (*FS)(nil)
)

// New returns the filesystem, after it has updated the lengths of files that the last
// process left open.
func New(ctx context.Context, o Options) (*FS, error) {
	feed, err := o.Catalog.Follow()
	if err != nil {
		return nil, err
	}
	fs := newFS(o)
	fs.feed = feed
	if err := fs.recover(ctx); err != nil {
		return nil, errors.Join(err, fs.Close())
	}
	fs.lasting.Go(func() { fs.expireFresh(fs.life) })
	return fs, nil
}

func newFS(o Options) *FS {
	fs := &FS{o: o, open: map[fusefs.ID]*content{}, mine: map[fusefs.Changed]int{}, invalid: map[fusefs.Changed]bool{}, staged: make(chan struct{}, MaxStaged), spares: spares{dir: o.Dir}}
	fs.fresh.mayStage = map[fusefs.ID]bool{}
	fs.life, fs.end = context.WithCancel(context.Background())
	fs.hold(o.Inherited)
	return fs
}

// Close closes all open files, because the end of a mount does not close them.
func (fs *FS) Close() (err error) {
	fs.feed.Close()
	ending, cancel := context.WithTimeout(context.Background(), closePatience)
	defer cancel()
	unsent := fs.o.Catalog.CloseDrafts(ending)
	fs.mu.Lock()
	open := slices.Collect(maps.Values(fs.open))
	fs.mu.Unlock()
	for _, c := range open {
		if s := c.staging.Load(); s != nil {
			s.now()
		}
	}
	timer := time.AfterFunc(closePatience, fs.end)
	fs.settling.Wait()
	timer.Stop()
	fs.end()
	fs.lasting.Wait()
	fs.mu.Lock()
	open = slices.Collect(maps.Values(fs.open))
	fs.mu.Unlock()
	for _, c := range open {
		fs.mu.Lock()
		c.opens = 1
		fs.mu.Unlock()
		err = errors.Join(err, c.leave(true))
	}
	return errors.Join(err, unsent, fs.spares.clear())
}

// command starts an operation that may wait for a leader.
func command(ctx context.Context) context.Context { return retry.Begin(ctx, patience, nil) }

func nowNs() int64 { return wallclock.Now().UnixNano() }

// Space returns the size of the store and the number of possible files.
func (fs *FS) Space(context.Context) (fusefs.Space, error) { return fs.o.Volumes.Space(), nil }
