// Package sums keeps checksums of the synced bytes of short-lived files. Such a file may end anywhere after a crash,
// so its reader cannot tell by itself whether it has lost something that was synced.
//
// An entry is written after its file was synced, and withdrawn durably before those bytes change. It is not synced
// itself. So it never claims too much; after a power loss it may claim less. The file "sums" has entries of 64 bytes,
// big-endian; one with a wrong checksum is free:
//
//	 0   1  version, 1
//	 1  39  name of the file, filled up with zeros
//	40   8  from
//	48   8  to: the file is at least so long
//	56   4  CRC-32C of its bytes between these
//	60   4  CRC-32C of the entry up to here
package sums

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"syscall"

	"scstore"
	"scstore/internal/base/shell"
)

const (
	// MaxEntries is more than a mount has new files and journals.
	MaxEntries = 1 << 14

	fileName   = "sums"
	entryBytes = 64
	version    = 1
	lostSuffix = ".lost" // of a file that its user has given up
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

type entry struct {
	name     string // empty: it is free
	from, to int64
	sum      uint32
}

func (e entry) encode() []byte {
	b := make([]byte, 40, entryBytes)
	b[0] = version
	copy(b[1:], e.name)
	b = binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(b, uint64(e.from)), uint64(e.to))
	b = binary.BigEndian.AppendUint32(b, e.sum)
	return binary.BigEndian.AppendUint32(b, crc32.Checksum(b, castagnoli))
}

func parseEntry(b []byte) entry {
	if len(b) != entryBytes {
		return entry{}
	}
	e := entry{string(bytes.TrimRight(b[1:40], "\x00")), int64(binary.BigEndian.Uint64(b[40:])), int64(binary.BigEndian.Uint64(b[48:])), binary.BigEndian.Uint32(b[56:])}
	if !bytes.Equal(e.encode(), b) || e.from < 0 || e.to < e.from || filepath.Base(e.name) != e.name {
		return entry{}
	}
	return e
}

// Write extends the entry by the next bytes of its file.
func (e *entry) Write(p []byte) (int, error) {
	e.to, e.sum = e.to+int64(len(p)), crc32.Update(e.sum, castagnoli, p)
	return len(p), nil
}

// Folder has the entries of a folder. Safe for concurrent use, but the calls for one file must be in the order of its
// changes. A nil Folder records nothing.
type Folder struct {
	dir string

	mu      sync.Mutex
	entries []entry
	slots   map[string]int
}

// Open reads the entries of a folder, which need not exist.
func Open(dir string) (*Folder, error) {
	d := &Folder{dir: dir, slots: map[string]int{}}
	f, err := os.Open(filepath.Join(dir, fileName))
	if errors.Is(err, fs.ErrNotExist) {
		return d, nil
	} else if err != nil {
		return nil, err
	}
	defer f.Close()
	text, err := io.ReadAll(io.LimitReader(f, MaxEntries*entryBytes))
	for b := range slices.Chunk(text, entryBytes) {
		e := parseEntry(b)
		if _, missing := os.Stat(filepath.Join(dir, e.name+lostSuffix)); missing == nil {
			e = entry{}
		}
		if d.entries = append(d.entries, e); e.name != "" {
			d.slots[e.name] = len(d.entries) - 1
		}
	}
	return d, err
}

// Rewrite stores the entries as Open has read them, and so drops those of files that were given up.
func (d *Folder) Rewrite() error {
	var text []byte
	for _, e := range d.entries {
		text = append(text, e.encode()...)
	}
	if len(text) == 0 {
		return nil
	}
	return d.store(text, 0, true)
}

// Check compares the files with their entries. also judges the rest of each. Errors: ErrCorrupt, with a hint.
func (d *Folder) Check(also func(*os.File) bool) error {
	for _, e := range d.entries {
		if e.name == "" {
			continue
		}
		path := filepath.Join(d.dir, e.name)
		damaged := fmt.Errorf("file %s, which stores a file newly created in the mount, has lost synced data: %w", path, scstore.ErrCorrupt)
		switch whole, err := e.matches(path, also); {
		case errors.Is(err, fs.ErrNotExist):
			return scstore.Hint(damaged, "restore the file, or continue without it: touch %s", shell.Quote(path+lostSuffix))
		case err != nil:
			return err
		case !whole:
			return scstore.Hint(damaged, "restore the file, or continue without it: mv %s %s", shell.Quote(path), shell.Quote(path+lostSuffix))
		}
	}
	return nil
}

func (e entry) matches(path string, also func(*os.File) bool) (bool, error) {
	f, err := os.Open(path)
	if err != nil {
		return false, err
	}
	defer f.Close()
	found := entry{name: e.name, from: e.from, to: e.from}
	size, err := f.Seek(0, io.SeekEnd)
	if err == nil {
		_, err = io.Copy(&found, io.NewSectionReader(f, e.from, e.to-e.from))
	}
	return size >= e.to && found == e && also(f), err
}

// Sync syncs a file with its name, and records its bytes from an offset on.
func (d *Folder) Sync(f *os.File, from int64) error {
	if err := f.Sync(); err != nil || d == nil {
		return err
	}
	info, err := f.Stat()
	if err != nil {
		return err
	}
	from = min(from, info.Size())
	e, slot := d.find(f.Name())
	if slot < 0 || e.from != from {
		e = entry{name: filepath.Base(f.Name()), from: from, to: from}
	}
	if _, err := io.Copy(&e, io.NewSectionReader(f, e.to, info.Size()-e.to)); err != nil {
		return err
	}
	if slot < 0 { // the name has to be durable before an entry claims it
		if err := syncFolder(d.dir); err != nil {
			return err
		}
	}
	if slot = d.set(slot, e); slot < 0 {
		return fmt.Errorf("more than %d new files are synced: %w", MaxEntries, scstore.ErrNoSpace)
	}
	return d.store(e.encode(), slot, false)
}

// Change is called before n bytes of a file are written. If they were recorded, only the file's length stays so.
func (d *Folder) Change(path string, off, n int64) error {
	e, slot := d.find(path)
	if slot < 0 || max(off, e.from) >= min(off+n, e.to) {
		return nil
	}
	return d.withdraw(slot, entry{name: e.name, from: e.to, to: e.to})
}

// Forget is called before a file is shortened or removed.
func (d *Folder) Forget(path string) error {
	if _, slot := d.find(path); slot >= 0 {
		return d.withdraw(slot, entry{})
	}
	return nil
}

func (d *Folder) withdraw(slot int, rest entry) error {
	err := d.store(rest.encode(), slot, true)
	if err == nil {
		d.set(slot, rest)
	}
	return err
}

// find returns the entry of a file; its slot is -1 if it has none.
func (d *Folder) find(path string) (entry, int) {
	if d == nil {
		return entry{}, -1
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if slot, known := d.slots[filepath.Base(path)]; known {
		return d.entries[slot], slot
	}
	return entry{}, -1
}

// set puts an entry into a slot, or with -1 into a free one. It returns the slot, or -1 if all are taken.
func (d *Folder) set(slot int, e entry) int {
	d.mu.Lock()
	defer d.mu.Unlock()
	if slot < 0 {
		if len(d.slots) == len(d.entries) && len(d.entries) < MaxEntries {
			d.entries = append(d.entries, entry{})
		}
		if slot = slices.Index(d.entries, entry{}); slot < 0 {
			return slot
		}
	}
	delete(d.slots, d.entries[slot].name)
	if d.entries[slot] = e; e.name != "" {
		d.slots[e.name] = slot
	}
	return slot
}

func (d *Folder) store(text []byte, slot int, durably bool) error {
	flags := os.O_WRONLY | os.O_CREATE
	if durably {
		flags |= syscall.O_DSYNC
	}
	f, err := os.OpenFile(filepath.Join(d.dir, fileName), flags, 0o600)
	if err != nil {
		return fmt.Errorf("record what is synced: %w", err)
	}
	_, err = f.WriteAt(text, int64(slot)*entryBytes)
	return errors.Join(err, f.Close())
}

func syncFolder(dir string) error {
	f, err := os.Open(dir)
	if err != nil {
		return err
	}
	return errors.Join(f.Sync(), f.Close())
}
