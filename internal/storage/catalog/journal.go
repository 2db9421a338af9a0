package catalog

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"scstore/consensus/meta"
	"scstore/internal/storage/sums"
)

// journalPrefix begins the names of journals. A number follows that grows.
const journalPrefix = "names-"

// journal has the drafts of one group, in a file of records. It ends before the first record that is not whole:
//
//	bytes  field
//	n      a command of the log (package meta): Make, or Unlink for a draft that has lost its name
//	4      CRC-32C of the command, big-endian
type journal struct {
	path string
	sums *sums.Folder
	ops  []meta.Op // of the last process

	mu    sync.Mutex
	file  *os.File // nil once the log has the drafts
	dirty bool     // there are records that are not durable
}

var journalSums = crc32.MakeTable(crc32.Castagnoli)

func newJournal(dir string) (*journal, error) {
	path := filepath.Join(dir, fmt.Sprintf("%s%020d", journalPrefix, time.Now().UnixNano()))
	f, err := os.OpenFile(path, os.O_RDWR|os.O_APPEND|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return nil, fmt.Errorf("create a journal of new files: %w", err)
	}
	return &journal{path: path, file: f}, nil
}

// openJournals returns those of the last process, the oldest first.
func openJournals(dir string) (list []*journal, err error) {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return nil, fmt.Errorf("read the journals of new files: %w", err)
	}
	for _, e := range entries { // in the order of their names
		if !strings.HasPrefix(e.Name(), journalPrefix) {
			continue
		}
		path := filepath.Join(dir, e.Name())
		b, err := os.ReadFile(path)
		if err != nil {
			return nil, fmt.Errorf("read a journal of new files: %w", err)
		}
		list = append(list, &journal{path: path, ops: parseJournal(b)})
	}
	return list, nil
}

func parseJournal(b []byte) (ops []meta.Op) {
	for len(b) > 0 {
		command, rest, err := meta.ParseCommand(b)
		if err != nil || len(rest) < 4 || crc32.Checksum(b[:len(b)-len(rest)], journalSums) != binary.BigEndian.Uint32(rest) {
			break
		}
		if command.Validate() != nil {
			break
		}
		ops, b = append(ops, command.Op), rest[4:]
	}
	return ops
}

func appendRecord(b []byte, op meta.Op) []byte {
	start := len(b)
	b = meta.Command{Op: op}.AppendTo(b)
	return binary.BigEndian.AppendUint32(b, crc32.Checksum(b[start:], journalSums))
}

// add writes a record. After an error there must be no other one.
func (j *journal) add(op meta.Op) error {
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.file == nil {
		return fs.ErrClosed
	}
	j.dirty = true
	_, err := j.file.Write(appendRecord(nil, op))
	return err
}

// sync makes the records durable, unless the log has them.
func (j *journal) sync() error {
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.file == nil || !j.dirty {
		return nil
	}
	if err := j.sums.Sync(j.file, 0); err != nil {
		return fmt.Errorf("sync a journal of new files: %w", err)
	}
	j.dirty = false
	return nil
}

func (j *journal) close() {
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.file != nil {
		_ = j.file.Close() // nothing is buffered
		j.file = nil
	}
}

// remove removes the journal, with durably for good. A power loss may bring back files that were removed a moment
// ago, but no file that the log had.
func (j *journal) remove(durably bool) error {
	j.close()
	if err := j.sums.Forget(j.path); err != nil {
		return err
	}
	if err := os.Remove(j.path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if !durably {
		return nil
	}
	return syncFolder(filepath.Dir(j.path))
}

func syncFolder(path string) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	return errors.Join(f.Sync(), f.Close())
}
