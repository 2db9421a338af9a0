package facts

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"
	"strings"

	"golang.org/x/sync/errgroup"

	"scstore"
	"scstore/consensus/meta"
	"scstore/fs/block/disk"
)

// The names in the folder of facts. A file with another name is neither read nor removed.
const (
	suffix        = ".json"
	damagedSuffix = ".damaged" // after a file's name: a copy of the log took its place
)

const (
	usualBytes = 1024 // of a file; a longer one takes two reads
	readBatch  = 256  // files that one of the readers reads in a row
	maxReaders = 16   // at the same time: a disk serves many reads together
)

// FileName returns the name of a volume's file.
func FileName(id scstore.VolumeID) string { return id.String() + suffix }

// listFolder lists the volumes that have a file of facts, and the names of other files. dir may be
// nil: then there are none.
func listFolder(dir disk.FS) (files []scstore.VolumeID, others []string, err error) {
	if dir == nil {
		return nil, nil, nil
	}
	names, err := dir.List()
	if err != nil {
		return nil, nil, err
	}
	for _, name := range names {
		text, isFacts := strings.CutSuffix(name, suffix)
		var id scstore.VolumeID
		if err := id.UnmarshalText([]byte(text)); !isFacts || err != nil || id.String() != text {
			if !strings.HasSuffix(name, suffix+disk.NewSuffix) { // of a write that a crash cut off
				others = append(others, name)
			}
			continue
		}
		files = append(files, id)
	}
	return files, others, nil
}

// readFiles reads the files of volumes whose notes were read. Errors: those of the system, which say
// nothing about the content.
func readFiles(ctx context.Context, dir disk.FS, host meta.DiskID, list []*record) error {
	var readers errgroup.Group
	readers.SetLimit(maxReaders)
	for part := range slices.Chunk(list, readBatch) {
		readers.Go(func() error {
			for _, c := range part {
				c.readFile(dir, host)
				err := ctx.Err()
				if err == nil {
					err = disk.Fault(c.fileErr)
				}
				if err != nil {
					return fmt.Errorf("read %q: %w", FileName(c.id), err)
				}
			}
			return nil
		})
	}
	return readers.Wait()
}

// readFile reads a volume's file.
func (c *record) readFile(dir disk.FS, host meta.DiskID) {
	b, err := readBytes(dir, FileName(c.id))
	switch {
	case disk.Fault(err) != nil:
		c.fileErr = err
		return
	case err != nil:
		c.fileErr = fmt.Errorf("%v: %w", err, scstore.ErrCorrupt)
		return
	case c.noteErr == nil && bytes.Equal(b, c.text): // as usual, so most files need no parsing
		c.file, c.fileErr = c.note, nil
		return
	}
	c.file, c.fileErr = Parse(b)
	switch {
	case c.fileErr != nil:
	case c.file.ID != c.id:
		c.fileErr = fmt.Errorf("it is of volume %s: %w", c.file.ID, scstore.ErrCorrupt)
	case c.file.Disk != host:
		c.fileErr = fmt.Errorf("it is another host's, disk %s: %w", c.file.Disk, scstore.ErrCorrupt)
	}
}

func readBytes(dir disk.FS, name string) ([]byte, error) {
	f, err := dir.Open(name)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	b := make([]byte, usualBytes)
	if n, err := f.ReadAt(b, 0); err != nil {
		if errors.Is(err, io.EOF) {
			err = nil
		}
		return b[:n], err
	}
	size, err := f.Size()
	if err != nil {
		return nil, err
	}
	if size > MaxBytes {
		return nil, fmt.Errorf("%d bytes, at most %d", size, MaxBytes)
	}
	b = make([]byte, size)
	if _, err := f.ReadAt(b, 0); err != nil && !errors.Is(err, io.EOF) {
		return nil, err
	}
	return b, nil
}

// writeFile replaces the file of a volume. The file survives a crash of this process, and perhaps
// not a power loss. That is enough, because the note in the log is durable already. After an error
// there is no file, which the next start notices; it may not read an old one.
func writeFile(dir disk.FS, id scstore.VolumeID, b []byte) error {
	err := replaceFile(dir, FileName(id), b)
	if err != nil {
		err = errors.Join(err, remove(dir, FileName(id)))
	}
	return err
}

func replaceFile(dir disk.FS, name string, b []byte) error {
	temp := name + disk.NewSuffix
	if err := remove(dir, temp); err != nil {
		return err
	}
	f, err := dir.Create(temp)
	if err != nil {
		return err
	}
	_, err = f.WriteAt(b, 0)
	if err = errors.Join(err, f.Close()); err != nil {
		return err
	}
	return dir.Rename(temp, name)
}

// setAside renames a file that is damaged or another host's. An empty one, as a power loss leaves
// it, is removed.
func setAside(dir disk.FS, id scstore.VolumeID) error {
	name := FileName(id)
	if b, err := readBytes(dir, name); err == nil && len(b) == 0 {
		return dir.Remove(name)
	}
	if err := dir.Rename(name, name+damagedSuffix); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// remove removes a file, if it is there.
func remove(dir disk.FS, name string) error {
	if err := dir.Remove(name); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}
