// Package folder locks, creates, opens and checks the folder of a store.
//
// A store is a folder:
//
//	LOCK        locked (flock) by the process that uses the folder; contains its pid
//	store.json  the format's version, the store's id, the number of its starts; rebuilt from
//	            the segments if it is lost
//	segments/   the log of the volumes' data (fs/block)
//	index/      its index (badger); can be rebuilt from the segments
//	cluster.json, cluster.copy.json, keys/, raft/   membership in the cluster (internal/cluster)
//	names.json  the volumes' names, for doctor and the trash; not needed otherwise
//	mount, open/  the mount point of the tree, and marks of files that are being written there
//	replicas/   facts about this host's volumes (internal/storage/replica)
//	events/     the audit log (internal/frontend/audit)
//	vms/        sockets and locks of virtual machines (vmm/qemu)
//	tmp/        temporary files, if the folder is encrypted
//	api.sock, nbd.sock   the sockets, unless they are elsewhere
package folder

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/gofrs/flock"

	"scstore"
	"scstore/fs/block"
	"scstore/fs/block/disk"
	"scstore/internal/base/shell"
	"scstore/internal/control/health"
	"scstore/internal/storage/encryption"
	"scstore/internal/storage/mount"
	"scstore/internal/storage/volumes"
)

// folderFormat is the version of the folder's layout that this program creates and reads.
const folderFormat = 1

// The names in a store's folder.
const (
	lockName     = "LOCK"
	markName     = "store.json"
	segmentsName = "segments"
	indexName    = "index"
	Replicas     = "replicas" // the facts about this host's volumes
	Traces       = "traces"   // the order in which guests read them at a boot

	damagedSuffix = ".damaged" // suffix of a damaged file that is kept
)

// minOpenFiles is the minimum limit of open files. Below it the libraries of the logs may
// end the process, or report their files as damaged, if they cannot open one.
const minOpenFiles = 256

// maxMarkBytes limits the size of store.json.
const maxMarkBytes = 64 << 10

// mark is the content of store.json, which is sealed (disk.Seal).
type mark struct {
	Format    int       `json:"format"`  // folderFormat; others are refused
	ID        string    `json:"id"`      // of the store, 32 hexadecimal digits
	MadeBy    string    `json:"made_by"` // the program's version
	CreatedAt time.Time `json:"created_at"`
	Opened    bool      `json:"opened"` // it has segments and a cluster: if they are missing, it is damaged, not new
	Starts    uint64    `json:"starts"` // of its segments, including the last one; segments with fewer are too old
	// Migrated says that the work after an upgrade is done. Releases up to 0.6 drop the field at each start.
	Migrated bool `json:"migrated,omitempty"`
}

// Folder is a store's folder, locked.
type Folder struct {
	path     string
	log      *slog.Logger
	MaxFiles int // limit of open files of this process
	ID       scstore.StoreID
	mark     mark
	lock     *flock.Flock
}

// Open locks the folder and checks that it is a store or empty. An empty folder
// becomes a store. With create, a missing folder is created. Errors: ErrBusy (another
// process uses it, the limit of open files is too low), ErrInvalid (it contains something
// else), ErrVersion, ErrNotFound without create.
func Open(path string, create bool, version string, log *slog.Logger) (*Folder, error) {
	files, err := disk.MaxOpenFiles(minOpenFiles)
	if err != nil {
		return nil, err
	}
	if create {
		if err := os.MkdirAll(path, 0o700); err != nil {
			return nil, Refused(fmt.Errorf("make the data directory: %w", err))
		}
	}
	// Before LOCK is created, so that nothing is left in a folder that is not a store.
	if err := checkFolder(path, create); err != nil {
		return nil, err
	}
	f := &Folder{path: path, log: log, MaxFiles: files, lock: flock.New(filepath.Join(path, lockName), flock.SetPermissions(0o600))}
	if err := f.takeLock(); err != nil {
		return nil, err
	}
	err = f.openMark(version)
	if err == nil {
		err = f.makeFolders()
	}
	if err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}

// Refused wraps an error about a path in ErrInvalid, unless the system's reason has its own
// sentinel.
func Refused(err error) error {
	if explained := disk.Explain(err); explained != err { //nolint:errorlint // the same value
		return explained
	}
	return fmt.Errorf("%w: %w", err, scstore.ErrInvalid)
}

// checkFolder checks that the folder is a store, or that it is empty and may become one.
func checkFolder(path string, create bool) error {
	if err := encryption.CheckUnlocked(path); err != nil {
		return err
	}
	entries, err := os.ReadDir(path)
	if errors.Is(err, fs.ErrNotExist) {
		return scstore.Hint(fmt.Errorf("data directory %q: %w", path, scstore.ErrNotFound), "set --dir to the data directory of a host")
	}
	if err != nil {
		return Refused(fmt.Errorf("read data directory %q: %w", path, err))
	}
	if slices.ContainsFunc(entries, func(e os.DirEntry) bool { return e.Name() == markName || e.Name() == segmentsName }) {
		return nil // without a mark it is rebuilt from the segments
	}
	foreign := ""
	for _, e := range entries {
		switch e.Name() {
		case indexName: // of an interrupted first start, or of a store without its segments
			inside, err := os.ReadDir(filepath.Join(path, e.Name()))
			if err != nil {
				return Refused(fmt.Errorf("read data directory %q: %w", path, err))
			}
			if len(inside) > 0 {
				err := fmt.Errorf("data directory %q has %s, but neither %s nor %s: %w",
					path, e.Name(), markName, segmentsName, scstore.ErrCorrupt)
				return scstore.Hint(err, "restore %s from a backup; nothing was changed", segmentsName)
			}
		case lockName, markName + disk.NewSuffix, "lost+found": // an interrupted first start; a mount point
		default:
			foreign = e.Name()
		}
	}
	if foreign != "" {
		err := fmt.Errorf("directory %q is neither empty nor a data directory of scstore: it contains %q: %w",
			path, foreign, scstore.ErrInvalid)
		return scstore.Hint(err, "choose an empty directory, or the data directory of an existing host")
	}
	if !create {
		return scstore.Hint(fmt.Errorf("data directory %q is empty: %w", path, scstore.ErrNotFound),
			"set --dir to the data directory of a host")
	}
	return nil
}

// takeLock takes the lock and writes the pid into it.
func (f *Folder) takeLock() error {
	ok, err := f.lock.TryLock()
	if err != nil {
		return Refused(fmt.Errorf("lock data directory %q: %w", f.path, err))
	}
	if !ok {
		pid, _ := os.ReadFile(f.lock.Path()) // only for the message
		err := fmt.Errorf("data directory %q is in use by pid %s: %w", f.path, strings.TrimSpace(string(pid)), scstore.ErrBusy)
		return scstore.Hint(err,
			"stop that process first; to send commands to it, use --host %s", shell.Quote("unix:"+filepath.Join(f.path, "api.sock")))
	}
	if err := os.WriteFile(f.lock.Path(), []byte(strconv.Itoa(os.Getpid())+"\n"), 0o600); err != nil {
		return errors.Join(fmt.Errorf("lock data directory %q: %w", f.path, err), f.Close())
	}
	return nil
}

// readMark reads store.json. Errors: fs.ErrNotExist, ErrCorrupt, ErrVersion.
func readMark(dir string) (mark, error) {
	path := filepath.Join(dir, markName)
	var m mark
	sealed, err := disk.ReadPath(path, maxMarkBytes)
	if err != nil {
		return m, fmt.Errorf("read %q: %w", path, err)
	}
	text, err := disk.Unseal(sealed)
	if err != nil && json.Unmarshal(sealed, &m) == nil && m.Format != folderFormat { // a format without a checksum
		text, err = sealed, nil
	}
	if err == nil {
		if err := json.Unmarshal(text, &m); err != nil {
			return m, fmt.Errorf("read %q: %v: %w", path, err, scstore.ErrCorrupt)
		}
	}
	switch {
	case err != nil:
		return m, fmt.Errorf("read %q: scstore did not write it: %w", path, err)
	case m.Format != folderFormat:
		err := fmt.Errorf("data directory %q has format %d, created by scstore %s; this version reads %d: %w",
			dir, m.Format, m.MadeBy, folderFormat, scstore.ErrVersion)
		return m, scstore.Hint(err, "use that version of scstore")
	}
	id, err := hex.DecodeString(m.ID)
	if err != nil || len(id) != len(scstore.StoreID{}) {
		return m, fmt.Errorf("read %q: id %q: %w", path, m.ID, scstore.ErrCorrupt)
	}
	return m, nil
}

// openMark reads store.json. In a new store it creates it with a random id. If it is
// missing or damaged, it is rebuilt with the id in the segments, and a damaged file is kept
// under another name.
func (f *Folder) openMark(version string) error {
	m, err := readMark(f.path)
	damaged := errors.Is(err, scstore.ErrCorrupt)
	if err != nil && !damaged && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if err != nil {
		bad := err
		if m, err = f.recallMark(version, damaged); err != nil {
			return err
		}
		if damaged {
			if err := os.Rename(filepath.Join(f.path, markName), filepath.Join(f.path, markName+damagedSuffix)); err != nil {
				return fmt.Errorf("rebuild %s: %w", markName, err)
			}
		}
		if m.Opened {
			f.log.Warn("rebuilding the store's mark from its segments", "err", bad)
		}
		if err := f.writeMark(m); err != nil {
			return err
		}
	}
	f.mark = m
	_, err = hex.Decode(f.ID[:], []byte(m.ID))
	return err
}

// recallMark rebuilds the content of store.json. Errors: ErrCorrupt if the store's id
// cannot be determined.
func (f *Folder) recallMark(version string, damaged bool) (mark, error) {
	m := mark{Format: folderFormat, MadeBy: version, CreatedAt: time.Now().UTC()}
	id, err := f.identify()
	switch {
	case errors.Is(err, scstore.ErrNotFound) && !damaged:
		rand.Read(id[:])
		m.Migrated = true // a new store has nothing to migrate
	case errors.Is(err, scstore.ErrNotFound), errors.Is(err, scstore.ErrCorrupt):
		err := fmt.Errorf("%s of data directory %q is damaged or missing, and so are its segments: %w",
			markName, f.path, scstore.ErrCorrupt)
		return m, scstore.Hint(err, "restore %s and %s from a backup; nothing was changed", markName, segmentsName)
	case err != nil:
		return m, err
	default:
		m.Opened = true
	}
	m.ID = id.String()
	return m, nil
}

// identify returns the store's id in the segments. Errors: ErrNotFound, ErrCorrupt.
func (f *Folder) identify() (scstore.StoreID, error) {
	segments, err := disk.OpenDir(filepath.Join(f.path, segmentsName))
	if errors.Is(err, fs.ErrNotExist) {
		return scstore.StoreID{}, fmt.Errorf("%s: %w", segmentsName, scstore.ErrNotFound)
	}
	if err != nil {
		return scstore.StoreID{}, err
	}
	return block.Identify(segments)
}

// writeMark writes store.json, durably.
func (f *Folder) writeMark(m mark) error {
	text, err := json.MarshalIndent(m, "", "  ")
	if err != nil {
		return fmt.Errorf("encode %s: %w", markName, err)
	}
	if err := disk.ReplacePath(filepath.Join(f.path, markName), disk.Seal(append(text, '\n'))); err != nil {
		return fmt.Errorf("make the store: %w", err)
	}
	return nil
}

// hintOlder is the hint for segments that are older than store.json.
const hintOlder = "restore the segments and index directories to their state when this host last stopped; " +
	"if only older versions are left, move " + markName + " away: the host then starts with the older data, and later writes are lost"

// Opened records that the store has segments and is in a cluster, and how often they were
// opened. From then on, missing segments are never mistaken for a new store, and older ones
// are detected.
func (f *Folder) Opened(starts uint64) error {
	m := f.mark
	m.Opened, m.Starts = true, starts
	return f.changeMark(m)
}

// WasUpgraded reports whether an earlier release has used the store since the last call of Migrated.
func (f *Folder) WasUpgraded() bool { return !f.mark.Migrated }

// Migrated records that the work after an upgrade is done.
func (f *Folder) Migrated() error {
	m := f.mark
	m.Migrated = true
	return f.changeMark(m)
}

func (f *Folder) changeMark(m mark) error {
	if m == f.mark {
		return nil
	}
	if err := f.writeMark(m); err != nil {
		return err
	}
	f.mark = m
	return nil
}

// makeFolders creates the folders of a store that was never opened, durably.
func (f *Folder) makeFolders() error {
	if f.mark.Opened {
		return nil
	}
	for _, name := range []string{segmentsName, indexName} {
		if err := os.Mkdir(filepath.Join(f.path, name), 0o700); err != nil && !errors.Is(err, os.ErrExist) {
			return fmt.Errorf("make the store: %w", err)
		}
	}
	return f.sync()
}

// sync makes the names in the folder durable.
func (f *Folder) sync() error {
	d, err := os.Open(f.path)
	if err != nil {
		return fmt.Errorf("sync data directory %q: %w", f.path, err)
	}
	if err := errors.Join(d.Sync(), d.Close()); err != nil {
		return fmt.Errorf("sync data directory %q: %w", f.path, err)
	}
	return nil
}

// Close releases the folder.
func (f *Folder) Close() error {
	if err := f.lock.Close(); err != nil {
		return fmt.Errorf("unlock data directory %q: %w", f.path, err)
	}
	return nil
}

// OpenBlocks opens the log of the volumes. It sets those options that depend on the folder.
func (f *Folder) OpenBlocks(ctx context.Context, o block.Options) (*block.Store, error) {
	segments, err := disk.OpenDir(filepath.Join(f.path, segmentsName))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, scstore.Hint(fmt.Errorf("data directory %q has no %s: %w", f.path, segmentsName, scstore.ErrCorrupt),
			"restore %s from a backup; nothing was changed", segmentsName)
	}
	if err != nil {
		return nil, err
	}
	o.FS, o.IndexDir, o.StoreID, o.Logger = segments, filepath.Join(f.path, indexName), f.ID, f.log
	o.MustExist, o.Incarnation, o.OlderHint = f.mark.Opened, f.mark.Starts, hintOlder
	return block.Open(ctx, o)
}

// Used reports whether the store was opened before: it has segments and a cluster.
func (f *Folder) Used() bool { return f.mark.Opened }

// ClosedWell reports whether the last start of this host ended with a clean stop, and no other
// segments took the place of those that it left.
func (f *Folder) ClosedWell(blocks *block.Store) bool {
	return blocks.Recovery().Clean && f.mark.Starts == blocks.Stats().Incarnation-1
}

// Examined returns the log of the volumes for an examination.
func (f *Folder) Examined(blocks *block.Store) health.Store {
	return health.Store{Blocks: blocks, Here: f.ID.Disk(), Dir: f.path, Segments: segmentsName, Index: indexName, Kind: volumes.KindOf}
}

// CreatedAt returns when the store was made.
func (f *Folder) CreatedAt() time.Time { return f.mark.CreatedAt }

// Identify returns the id of the store in a folder, which may be in use. It changes nothing. Errors: ErrNotFound if
// the folder is missing or has no store; ErrInvalid if it contains something else; ErrVersion, ErrCorrupt.
func Identify(path string) (id scstore.StoreID, err error) {
	path = encryption.Resolve(path)
	if err := checkFolder(path, false); err != nil {
		return id, err
	}
	m, err := readMark(path)
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, scstore.ErrCorrupt) {
		return (&Folder{path: path}).identify() // as a start does
	} else if err != nil {
		return id, err
	}
	_, err = hex.Decode(id[:], []byte(m.ID))
	return id, err
}

// UnmountOffline is mount.UnmountOffline, during which no host can start. Errors: ErrNotFound also if a host runs.
func UnmountOffline(store, dir string) error {
	store = encryption.Resolve(store)
	lock := flock.New(filepath.Join(store, lockName), flock.SetFlag(os.O_RDONLY))
	if free, err := lock.TryLock(); err != nil || !free {
		return fmt.Errorf("a stopped host in %s: %w", store, scstore.ErrNotFound)
	}
	defer lock.Close()
	return mount.UnmountOffline(store, dir)
}
