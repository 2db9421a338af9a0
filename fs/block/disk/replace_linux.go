package disk

import (
	"bytes"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"

	"scstore"
)

// NewSuffix ends the name of an incomplete file.
const NewSuffix = ".new"

// Replace writes a file with this content to name and replaces an existing one. A crash
// leaves the old file or the new one, never a part of one.
//
// Durability: the new file is on stable storage when Replace returns.
func Replace(dir FS, name string, content []byte) error {
	f, err := ReplaceOpen(dir, name, content, nil)
	if err != nil {
		return err
	}
	return f.Close()
}

// ReplaceOpen is Replace, but returns the new file open. It calls prepare, if not nil, with
// the empty file before writing the content.
func ReplaceOpen(dir FS, name string, content []byte, prepare func(File) error) (f File, err error) {
	temp := name + NewSuffix
	if err := dir.Remove(temp); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("replace %q: %w", name, err)
	}
	if f, err = dir.Create(temp); err != nil {
		return nil, fmt.Errorf("replace %q: %w", name, err)
	}
	if prepare != nil {
		err = prepare(f)
	}
	if err == nil {
		_, err = f.WriteAt(content, 0)
	}
	if err != nil {
		err = errors.Join(err, dir.Remove(temp)) // frees the space
	}
	if err == nil {
		err = f.Datasync()
	}
	if err == nil {
		err = dir.Rename(temp, name)
	}
	if err == nil {
		err = dir.SyncDir()
	}
	if err != nil {
		return nil, fmt.Errorf("replace %q: %w", name, errors.Join(err, f.Close()))
	}
	return f, nil
}

// ReplacePath is Replace of the file at a path.
func ReplacePath(path string, content []byte) error {
	dir, err := OpenDir(filepath.Dir(path))
	if err != nil {
		return err
	}
	return Replace(dir, filepath.Base(path), content)
}

// ReadPath reads the file at a path. Errors: fs.ErrNotExist; scstore.ErrCorrupt for a
// file of more than limit bytes; otherwise the system's.
func ReadPath(path string, limit int64) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	b, err := io.ReadAll(io.LimitReader(f, limit+1))
	if err == nil && int64(len(b)) > limit {
		err = fmt.Errorf("read %q: more than %d bytes: %w", path, limit, scstore.ErrCorrupt)
	}
	return b, err
}

// A sealed text ends with a line that holds its checksum:
//
//	crc32c 1a2b3c4d
const (
	sealFormat = "crc32c %08x\n"
	sealBytes  = len("crc32c 00000000\n")
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// Seal appends the line with the checksum to a text, which ends with a newline.
func Seal(text []byte) []byte {
	return fmt.Appendf(bytes.Clone(text), sealFormat, crc32.Checksum(text, castagnoli))
}

// Unseal verifies the last line of a sealed text and returns the text before it. Errors:
// ErrCorrupt.
func Unseal(b []byte) ([]byte, error) {
	if len(b) < sealBytes {
		return nil, fmt.Errorf("text of %d bytes has no checksum: %w", len(b), scstore.ErrCorrupt)
	}
	text, line := b[:len(b)-sealBytes], b[len(b)-sealBytes:]
	if string(line) != fmt.Sprintf(sealFormat, crc32.Checksum(text, castagnoli)) {
		return nil, fmt.Errorf("text of %d bytes fails its checksum: %w", len(text), scstore.ErrCorrupt)
	}
	return text, nil
}

// Fault returns the system error in err, or nil. A refusal by the system (too many open
// files, no permission, no memory, a failing device) says nothing about the stored bytes,
// so such an error must never count as corruption. Some libraries pass them on only as
// text; Fault recognizes these too.
func Fault(err error) error {
	if errno := faultOf(err); errno != 0 {
		return errno
	}
	return nil
}

// faultOf returns the errno of Fault; 0: none.
func faultOf(err error) unix.Errno {
	if err == nil {
		return 0
	}
	if errno, ok := errors.AsType[unix.Errno](err); ok {
		if errno == unix.ENOENT || errno == unix.ENOTDIR {
			return 0
		}
		return errno
	}
	for _, errno := range faults {
		if strings.Contains(err.Error(), errno.Error()) {
			return errno
		}
	}
	return 0
}

// faults are the system errors that a library may report as text.
var faults = []unix.Errno{
	unix.EMFILE, unix.ENFILE, unix.EACCES, unix.EPERM, unix.EROFS, unix.EIO, unix.ENOMEM, unix.ENOSPC, unix.EDQUOT,
}

// Explain adds the matching sentinel and a hint to an error of the system. It returns
// errors that already have a sentinel, and all others, unchanged.
func Explain(err error) error {
	for _, s := range scstore.Sentinels() {
		if errors.Is(err, s) {
			return err
		}
	}
	switch faultOf(err) {
	case unix.EMFILE, unix.ENFILE:
		return scstore.Hint(fmt.Errorf("%w: %w", err, scstore.ErrBusy), "raise the limit of open files (ulimit -n, LimitNOFILE=); nothing was changed")
	case unix.EACCES, unix.EPERM, unix.EROFS:
		return scstore.Hint(fmt.Errorf("%w: %w", err, scstore.ErrInvalid), "let the user that runs scstore read and write this file; nothing was changed")
	case unix.ENOMEM:
		return scstore.Hint(fmt.Errorf("%w: %w", err, scstore.ErrBusy), "free memory; nothing was changed")
	case unix.EIO:
		return scstore.Hint(fmt.Errorf("%w: %w", err, scstore.ErrPoisoned), "check the device (dmesg, smartctl): it failed to read or write this file")
	case unix.ENOSPC, unix.EDQUOT:
		return scstore.Hint(fmt.Errorf("%w: %w", err, scstore.ErrNoSpace), "free space on this file system")
	default:
		return err
	}
}

// MaxOpenFiles returns how many files this process may have open. Errors: ErrBusy, with
// advice, if that is less than least.
func MaxOpenFiles(least int) (int, error) {
	var limit unix.Rlimit
	if err := unix.Getrlimit(unix.RLIMIT_NOFILE, &limit); err != nil {
		return 0, fmt.Errorf("ask how many files may be open: %w", err)
	}
	if limit.Cur < uint64(least) {
		return 0, Explain(fmt.Errorf("this process may open %d files, a host needs %d: %w", limit.Cur, least, unix.EMFILE))
	}
	return int(min(limit.Cur, math.MaxInt)), nil
}
