package consensus

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/lni/vfs"

	"scstore"
	"scstore/fs/block/disk"
)

const (
	// The member file has two copies. It never changes, and without it the owner of the log
	// is unknown.
	memberName     = "member"
	memberCopyName = "member.copy"
	// libraryFlagName is the file in which the library records the address, host name,
	// deployment and shard counts of a folder.
	libraryFlagName = "dragonboat.ds"
	maxSmallBytes   = 8192
)

// refuseSettingsFiles returns an error if there are files that change the library's
// constants. The library reads them from the current folder before main begins, so no
// action of this program could be early enough. The current folder never changes in this
// process.
func refuseSettingsFiles() error {
	for _, name := range []string{"dragonboat-soft-settings.json", "dragonboat-hard-settings.json"} {
		if _, err := os.Lstat(name); err == nil {
			err := fmt.Errorf("file %q in the current directory changes the raft log's constants: %w", name, scstore.ErrInvalid)
			return scstore.Hint(err, "remove the file, or start scstore in another directory")
		}
	}
	return nil
}

// makeFolder creates dir and its missing parents, durably, so that later answers cannot
// vanish with the folder.
func makeFolder(dir string) error {
	if _, err := os.Stat(dir); err == nil || !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	parent := filepath.Dir(dir)
	if err := makeFolder(parent); err != nil {
		return err
	}
	if err := os.Mkdir(dir, 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	folder, err := disk.OpenDir(parent)
	if err != nil {
		return err
	}
	return folder.SyncDir()
}

// claimFolder checks that the folder belongs to this member, or claims a new one for it.
func claimFolder(under vfs.FS, dir string, want member) error {
	names, err := under.List(dir)
	if err != nil {
		return err
	}
	found := map[string]bool{}
	for _, name := range names {
		found[name] = true
	}
	whole := 0
	var bad error
	for _, name := range []string{memberName, memberCopyName} {
		if !found[name] {
			continue
		}
		got, err := readMember(under, under.PathJoin(dir, name))
		switch {
		case errors.Is(err, scstore.ErrCorrupt):
			bad = scstore.Hint(fmt.Errorf("file %q: %w", name, err), "restore this file from a backup; nothing was changed")
		case err != nil:
			return err
		case got != want:
			err := fmt.Errorf("file %q belongs to disk %v of cluster %v, not to %v of %v: %w", name, got.disk, got.cluster, want.disk, want.cluster, scstore.ErrInvalid)
			return scstore.Hint(err, "restore these files from the same backup of this host; nothing was changed")
		default:
			whole++
		}
	}
	switch {
	case whole == 0 && bad != nil:
		return bad
	case whole == 0 && found[libraryFlagName]:
		return scstore.Hint(fmt.Errorf("files %q and %q are missing: %w", memberName, memberCopyName, scstore.ErrCorrupt),
			"restore this file from a backup; nothing was changed")
	case whole < 2:
		if err := writeMember(under, dir, want); err != nil {
			return err
		}
	}
	if whole == 0 {
		return nil
	}
	listed, err := checkInventory(under, dir)
	if err == nil && !listed {
		err = checkSynced(under, dir)
	}
	if err == nil && !listed {
		err = verifySnapshots(dir)
	}
	if err != nil {
		return err
	}
	return adoptLog(under, dir, names)
}

// readMember reads one of the two copies. Errors: ErrVersion, ErrCorrupt.
func readMember(under vfs.FS, path string) (member, error) {
	b, err := readSmall(under, path)
	if err != nil {
		return member{}, err
	}
	return parseMember(b)
}

// adoptLog lets a log continue after its host was renamed. The library keeps its data in a
// folder named after the host and records that name in a file. Here only the disk id and
// the cluster id count, and claimFolder has verified both. So adoptLog renames the folder
// to the current host name and deletes the record, which the library then writes again. The
// other recorded values are constants of this package. (Snapshots still contain the old
// path: place.go.)
func adoptLog(under vfs.FS, dir string, names []string) error {
	hostname, err := os.Hostname()
	if err != nil {
		return err
	}
	var former []string
	for _, name := range names {
		info, err := under.Stat(under.PathJoin(dir, name))
		if err != nil {
			return err
		}
		if info.IsDir() {
			former = append(former, name)
		}
	}
	if len(former) > 1 {
		return lostLog(fmt.Errorf("directories %q, want one: %w", former, scstore.ErrCorrupt))
	}
	if len(former) == 1 && former[0] != hostname {
		if err := under.Rename(under.PathJoin(dir, former[0]), under.PathJoin(dir, hostname)); err != nil {
			return err
		}
	}
	if err := under.Remove(under.PathJoin(dir, libraryFlagName)); err != nil && !isMissing(err) {
		return err
	}
	return syncFolder(under, dir)
}

func writeMember(under vfs.FS, dir string, m member) error {
	for _, name := range []string{memberName, memberCopyName} {
		if err := writeSmall(under, under.PathJoin(dir, name), m.encode()); err != nil {
			return err
		}
	}
	return syncFolder(under, dir)
}

// makeFolderIn is makeFolder on another file system.
func makeFolderIn(under vfs.FS, dir string) error {
	if err := under.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	for above := under.PathDir(dir); ; above = under.PathDir(above) {
		if err := syncFolder(under, above); err != nil {
			return err
		}
		if above == under.PathDir(above) {
			return nil
		}
	}
}

func syncFolder(under vfs.FS, dir string) error {
	f, err := under.OpenDir(dir)
	if err != nil {
		return err
	}
	return errors.Join(f.Sync(), f.Close())
}

func readSmall(under vfs.FS, name string) ([]byte, error) {
	f, err := under.Open(name)
	if err != nil {
		return nil, err
	}
	b, err := io.ReadAll(io.LimitReader(f, maxSmallBytes))
	return b, errors.Join(err, f.Close())
}

func isMissing(err error) bool { return errors.Is(err, fs.ErrNotExist) }
