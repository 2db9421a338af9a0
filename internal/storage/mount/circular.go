package mount

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"scstore"
	"scstore/fs/fusefs"
)

// A host must not use its own mount. A call that waits for the mount cannot be interrupted, so a process that is killed during one never
// ends, and holds the lock of the store against the one that could answer.

// maxLinks is how many symbolic links Linux follows in one path.
const maxLinks = 40

// Need is a file or a folder that a host uses.
type Need struct {
	What string // such as "its data directory"
	Path string
}

// ProcessNeeds returns the folder for temporary files, and the files to which the process writes its log.
func ProcessNeeds() []Need {
	needs := []Need{{"its directory for temporary files", os.TempDir()}}
	for _, output := range []string{"/proc/self/fd/1", "/proc/self/fd/2"} {
		if path, err := os.Readlink(output); err == nil && filepath.IsAbs(path) {
			needs = append(needs, Need{"its log", path})
		}
	}
	return needs
}

// CheckStart returns an error if a host would need the mount that it is asked for, or else the saved one of its store. It asks nothing of
// that mount, which may be waiting for this host. Errors: ErrInvalid.
func CheckStart(store, asked string, needs []Need) error {
	if asked == "" {
		saved, _ := loadPlace(store) // MountAgain reports the error
		asked = saved.Dir
	}
	if asked == "" {
		return nil
	}
	return checkNeeds(asked, needs)
}

func checkNeeds(dir string, needs []Need) error {
	points := mountPointsOf(dir)
	for _, need := range needs {
		if points.contain(need.Path) {
			err := fmt.Errorf("a host cannot depend on its own mount, and %s %s lies in %s: %w",
				need.What, need.Path, dir, scstore.ErrInvalid)
			return scstore.Hint(err, "keep that on another file system, or mount the store on another directory")
		}
	}
	return nil
}

// CheckOutside returns an error if a path leads into the mount of this host. Errors: ErrInvalid.
func (m *Point) CheckOutside(path string) error {
	latest := m.latest.Load()
	if latest == nil { // a mount may be waiting for this host
		return CheckStart(m.o.Dir, m.o.Asked, []Need{{"the directory", path}})
	}
	if !(mountPoints{paths: latest.Folders()}).contain(path) {
		return nil
	}
	return scstore.Hint(fmt.Errorf("%s lies in the mount of this host, on which the host cannot depend: %w", path, scstore.ErrInvalid),
		"choose a directory on another file system")
}

// mountPoints are the folders through which a path enters a mount.
type mountPoints struct {
	paths []string    // without symbolic links
	bare  fs.FileInfo // the folder on which nothing is mounted yet, which bind mounts may show under other paths too; may be nil
}

// mountPointsOf returns those of a mount that is on a folder, or is going to be.
func mountPointsOf(dir string) mountPoints {
	if mounted := fusefs.FoldersOf(dir); len(mounted) > 0 {
		return mountPoints{paths: mounted}
	}
	bare, _ := os.Stat(dir) // the mount reports the error
	return mountPoints{paths: []string{filepath.Clean(dir)}, bare: bare}
}

// contain reports whether a path leads through one of them. It follows the path one name at a time, and stops before the mount is asked.
func (m mountPoints) contain(path string) bool {
	if !filepath.IsAbs(path) {
		start, _ := os.Readlink("/proc/self/cwd") // os.Getwd would ask the file system
		path = start + "/" + path
	}
	at, rest := "/", strings.Split(path, "/")
	for links := 0; len(rest) > 0 && links <= maxLinks; {
		next := filepath.Join(at, rest[0])
		if rest = rest[1:]; slices.Contains(m.paths, next) {
			return true
		}
		info, err := os.Lstat(next)
		if err == nil && m.bare != nil && os.SameFile(info, m.bare) {
			return true
		}
		if err != nil || info.Mode()&fs.ModeSymlink == 0 {
			at = next
			continue
		}
		target, _ := os.Readlink(next) // a link that is gone leads nowhere
		if links++; filepath.IsAbs(target) {
			at = "/"
		}
		rest = append(strings.Split(target, "/"), rest...)
	}
	return false
}
