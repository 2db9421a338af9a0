package consensus

import (
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"github.com/lni/vfs"

	"scstore"
	"scstore/fs/block/disk"
)

const (
	syncedName = "synced"
	// syncedBytes is the size of the file: one page, which a killed process has written whole
	// or not at all.
	syncedBytes = scstore.BlockSize
)

// synced records how far each write-ahead log and manifest is durable, in a file of one page. It is
// written after each sync and before the sync is answered, but synced itself only before a
// log is deleted. So it never claims more than what is durable: after a power loss it may
// claim less. It is sealed (disk.Seal) and has these lines, filled up with newlines:
//
//	start   of the process that wrote it (startOf): a version without this file may have run since
//	length:checksum path
type synced struct {
	under vfs.FS
	dir   string

	mu    sync.Mutex
	file  vfs.File // nil before begin
	start string
	logs  map[string]prefix // by path below the folder of the library
}

// prefix is the beginning of a file.
type prefix struct {
	bytes int64
	sum   uint32
}

func (p *prefix) add(b []byte) {
	p.bytes += int64(len(b))
	p.sum = crc32.Update(p.sum, inventorySums, b)
}

// begin creates the file, once the library has opened its log.
func (s *synced) begin() (err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.start, err = startOf(s.under, s.dir); err != nil {
		return err
	}
	if s.file, err = s.under.Create(s.under.PathJoin(s.dir, syncedName)); err != nil {
		return err
	}
	return s.write()
}

// end closes the file.
func (s *synced) end() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.file == nil {
		return nil
	}
	f := s.file
	s.file = nil
	return f.Close()
}

// reached records that the beginning of a file is durable.
func (s *synced) reached(path string, p prefix) error {
	if filepath.Ext(path) != ".log" && !strings.HasPrefix(filepath.Base(path), "MANIFEST-") {
		return nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.logs[s.below(path)] = p
	return s.write()
}

// forget removes a file from the record, durably, because it is deleted or changed next.
func (s *synced) forget(path string) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if _, known := s.logs[s.below(path)]; !known {
		return nil
	}
	delete(s.logs, s.below(path))
	if err := s.write(); err != nil || s.file == nil {
		return err
	}
	return syncData(s.file)
}

// below returns a path without the folder that is named after the host.
func (s *synced) below(path string) string {
	rest := strings.TrimPrefix(strings.TrimPrefix(path, s.dir), "/")
	_, inside, _ := strings.Cut(rest, "/")
	return inside
}

// write writes the file. mu is held.
func (s *synced) write() error {
	if s.file == nil {
		return nil
	}
	var text strings.Builder
	fmt.Fprintf(&text, "%s\n", s.start)
	for _, path := range slices.Sorted(maps.Keys(s.logs)) {
		fmt.Fprintf(&text, "%d:%08x %s\n", s.logs[path].bytes, s.logs[path].sum, path)
	}
	page := make([]byte, syncedBytes) // if it does not fit, the record is empty
	if fill := syncedBytes - len(disk.Seal(nil)) - text.Len(); fill >= 0 {
		page = disk.Seal([]byte(text.String() + strings.Repeat("\n", fill)))
	}
	_, err := s.file.WriteAt(page, 0)
	return err
}

// startOf identifies the last start of the library, which writes this file each time.
func startOf(under vfs.FS, dir string) (string, error) {
	info, err := under.Stat(under.PathJoin(dir, libraryFlagName))
	if err != nil {
		return "", err
	}
	return fmt.Sprint(info.ModTime().UnixNano()), nil
}

// checkSynced verifies that the logs of a killed process have all that was durable. Without a
// record of the last start it returns nil. Errors: ErrCorrupt, with a hint.
func checkSynced(under vfs.FS, dir string) error {
	b, err := readSmall(under, under.PathJoin(dir, syncedName))
	if isMissing(err) {
		return nil
	}
	if err != nil {
		return err
	}
	text, err := disk.Unseal(b)
	if err != nil {
		return nil // the power failed while it was written
	}
	lines := strings.Split(strings.TrimRight(string(text), "\n"), "\n")
	if start, err := startOf(under, dir); err != nil || start != lines[0] {
		return nil
	}
	files, err := libraryFiles(under, dir)
	if err != nil {
		return err
	}
	for _, line := range lines[1:] {
		want, path, _ := strings.Cut(line, " ")
		var bytes int64
		if _, err := fmt.Sscanf(want, "%d:", &bytes); err != nil {
			return nil
		}
		got := ""
		if file, ok := files[path]; ok {
			if got, err = sumStart(under, file, bytes); err != nil {
				return err
			}
		}
		if got != want {
			err := fmt.Errorf("file %q of the log is missing, or has lost entries: %w", path, scstore.ErrCorrupt)
			return scstore.Hint(err, "%s. The only host of a cluster can start without the lost entries: move the file raft/%s away", lostHint, syncedName)
		}
	}
	return nil
}

// sumStart returns the length and checksum of at most the first bytes of a file.
func sumStart(under vfs.FS, path string, bytes int64) (string, error) {
	f, err := under.Open(path)
	if err != nil {
		return "", err
	}
	sum := crc32.New(inventorySums)
	n, err := io.Copy(sum, io.LimitReader(f, bytes))
	return fmt.Sprintf("%d:%08x", n, sum.Sum32()), errors.Join(err, f.Close())
}
