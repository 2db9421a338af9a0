// Package ledger is a small key-value table in a memory file, which outlives the process that writes it as long as another
// process has its descriptor. It needs no disk and no sync, because what it describes ends with the machine.
//
// The file is a header and a log of records. All numbers are little-endian:
//
//	header  7 bytes: "scsmnt" and the version; 1 byte: tainted; 8 bytes: offset of the first record
//	record  1 byte: kind; 8 bytes: number; 4 bytes: part; 4 bytes: length of the value; the value
//
// The last record of a key counts, and an empty value deletes the key. A process that is killed may leave an incomplete
// record at the end, which the next one removes.
package ledger

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"io"
	"os"
	"sync"

	"golang.org/x/sys/unix"

	"scstore"
)

const (
	// magic has to change when an earlier release would misread a value, or when a mount negotiates other capabilities.
	magic       = "scsmnt1"
	taintedAt   = 7
	startAt     = 8
	headerBytes = 16
	// slackBytes is how much the log may grow beyond twice its live records before it is compacted.
	slackBytes = 1 << 20
	// maxBytes limits the log, and so the memory that reading it takes.
	maxBytes = 1 << 30
)

// Ledger is an open table. It is safe for concurrent use, but only one process at a time may use the file.
type Ledger struct {
	file *os.File

	mu         sync.Mutex
	start, end int64 // of the log
	live       int64 // its length after the last compaction
	closed     bool
	scratch    []byte
}

// NewFile returns the file of an empty table.
func NewFile() (*os.File, error) {
	fd, err := unix.MemfdCreate("scstore-mount", unix.MFD_CLOEXEC)
	if err != nil {
		return nil, fmt.Errorf("create the ledger of a mount: %w", err)
	}
	file := os.NewFile(uintptr(fd), "ledger")
	if _, err := file.WriteAt(binary.LittleEndian.AppendUint64([]byte(magic+"\x00"), headerBytes), 0); err != nil {
		_ = file.Close() // it has no content
		return nil, err
	}
	return file, nil
}

// SetTainted sets a flag of the file. Unlike a record, it may be written while another process uses the table.
func SetTainted(file *os.File, tainted bool) error {
	return binary.Write(io.NewOffsetWriter(file, taintedAt), binary.LittleEndian, tainted)
}

// Tainted returns that flag.
func Tainted(file *os.File) (tainted bool, err error) {
	err = binary.Read(io.NewSectionReader(file, taintedAt, 1), binary.LittleEndian, &tainted)
	return tainted, err
}

// Open returns the table in a file, and its content. The file stays the caller's. Errors: ErrVersion, ErrCorrupt.
func Open(file *os.File) (*Ledger, Records, error) {
	head := make([]byte, headerBytes)
	if _, err := file.ReadAt(head, 0); err != nil {
		return nil, nil, fmt.Errorf("read the ledger of a mount: %w", err)
	}
	if !bytes.HasPrefix(head, []byte(magic)) {
		return nil, nil, fmt.Errorf("the ledger of the mount has the format %q: %w", head[:len(magic)], scstore.ErrVersion)
	}
	info, err := file.Stat()
	if err != nil {
		return nil, nil, err
	}
	l := &Ledger{file: file, start: int64(binary.LittleEndian.Uint64(head[startAt:])), end: info.Size()}
	if l.start < headerBytes || l.start > l.end || l.end-l.start > 2*maxBytes {
		return nil, nil, fmt.Errorf("the ledger of the mount has records from %d to %d: %w", l.start, l.end, scstore.ErrCorrupt)
	}
	records, whole, err := l.read()
	if err != nil {
		return nil, nil, err
	}
	l.end = l.start + whole
	return l, records, file.Truncate(l.end)
}

// read returns the content, and the length of the complete records.
func (l *Ledger) read() (Records, int64, error) {
	log := make([]byte, l.end-l.start)
	if _, err := l.file.ReadAt(log, l.start); err != nil {
		return nil, 0, err
	}
	records, rest := parse(log)
	return records, int64(len(log) - len(rest)), nil
}

// Put sets the value of a key. Errors: ErrClosed, ErrNoSpace.
func (l *Ledger) Put(key Key, value []byte) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.closed {
		return fmt.Errorf("this process no longer serves the mount: %w", scstore.ErrClosed)
	}
	full := l.live > maxBytes/4*3
	if l.end-l.start > min(2*l.live+slackBytes, maxBytes) || full && len(value) > 0 && l.end-l.start > l.live {
		if err := l.compact(); err != nil {
			return err
		}
	}
	if len(value) > 0 && l.live > maxBytes/4*3 {
		return fmt.Errorf("the ledger of the mount is full: %w", scstore.ErrNoSpace)
	}
	l.scratch = appendRecord(l.scratch[:0], key, value)
	return l.append(l.scratch)
}

// PutStruct is Put for a value of a fixed size, as package binary encodes it.
func (l *Ledger) PutStruct(key Key, value any) error {
	encoded, err := binary.Append(nil, binary.LittleEndian, value)
	if err != nil {
		return err
	}
	return l.Put(key, encoded)
}

// Delete removes a key. If that fails, the next process finds a record that nobody asks for.
func (l *Ledger) Delete(key Key) { _ = l.Put(key, nil) }

func (l *Ledger) append(records []byte) error {
	if _, err := l.file.WriteAt(records, l.end); err != nil {
		l.closed = l.file.Truncate(l.end) != nil // nothing may follow an incomplete record
		return fmt.Errorf("write the ledger of the mount: %w", err)
	}
	l.end += int64(len(records))
	return nil
}

// compact appends the live records once more, and frees all before them. A crash before the header is written leaves some
// of them twice, with equal values.
func (l *Ledger) compact() error {
	records, _, err := l.read()
	if err != nil {
		return err
	}
	var live []byte
	for key, value := range records {
		live = appendRecord(live, key, value)
	}
	start := l.end
	if err := l.append(live); err != nil {
		return err
	}
	if _, err := l.file.WriteAt(binary.LittleEndian.AppendUint64(nil, uint64(start)), startAt); err != nil {
		return err
	}
	l.start, l.live = start, int64(len(live))
	return unix.Fallocate(int(l.file.Fd()), unix.FALLOC_FL_PUNCH_HOLE|unix.FALLOC_FL_KEEP_SIZE, headerBytes, start-headerBytes)
}

// Close refuses all later changes, so that another process can open the file.
func (l *Ledger) Close() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.closed = true
}
