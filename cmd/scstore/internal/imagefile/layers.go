package imagefile

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"time"

	"scstore"
	"scstore/internal/base/shell"
	"scstore/internal/storage/diskfile"
)

// layer is one image of a backing chain: the one to import, or one below it.
type layer struct {
	path   string // for messages, and for what the image names
	format string
	dirty  bool
	data   string // the data file of a qcow2 image
	in     *input // of the image to import; nil for the others
}

// layer returns the layer of the image itself.
func (d *diskImage) layer() layer {
	l := layer{path: d.path(), format: d.format, dirty: d.Dirty, in: d.in}
	if f := d.Specific.Data.DataFile; f != "" {
		l.data = beside(l.path, f)
	}
	return l
}

// name adds the file of a chain to an error.
func (l layer) name(err error) error {
	if l.in != nil {
		return err
	}
	return fmt.Errorf("backing file %q: %w", l.path, err)
}

// backing returns the images below this one.
func (d *diskImage) backing(ctx context.Context) ([]layer, error) {
	text, err := d.qemuImg(ctx, "info", "--output=json", "--backing-chain")
	if err != nil {
		return nil, err
	}
	var chain []diskImage
	if err := json.Unmarshal(text, &chain); err != nil {
		return nil, fmt.Errorf("read the answer of qemu-img: %w", err)
	}
	var list []layer
	for _, below := range chain[min(1, len(chain)):] {
		if err := checkFormat(below.Format); err != nil {
			return nil, fmt.Errorf("backing file %q: %w", below.Filename, err)
		}
		l := layer{path: below.Filename, format: below.Format, dirty: below.Dirty}
		if f := below.Specific.Data.DataFile; f != "" {
			l.data = beside(l.path, f)
		}
		list = append(list, l)
	}
	return list, nil
}

// fingerprint detects changes of a file.
type fingerprint struct {
	path      string // empty: the file that is already open
	sizeBytes int64
	modified  time.Time
}

// opened opens a file to which an image refers. It may be a block device.
func opened(ctx context.Context, path string) (diskfile.File, *os.File, fingerprint, error) {
	f, err := os.Open(path)
	if err != nil {
		return diskfile.File{}, nil, fingerprint{}, fmt.Errorf("open %q: %v: %w", path, errors.Unwrap(err), scstore.ErrInvalid)
	}
	info, err := f.Stat()
	size := int64(0)
	if err == nil {
		size, err = f.Seek(0, io.SeekEnd)
	}
	if err != nil {
		_ = f.Close() // it was only read
		return diskfile.File{}, nil, fingerprint{}, fmt.Errorf("examine %q: %w", path, err)
	}
	return diskfile.File{ReaderAt: &contextReaderAt{ctx, f}, Size: size}, f, fingerprint{path, size, info.ModTime()}, nil
}

// check verifies that no file of a layer is truncated, and returns fingerprints of all
// files.
func (d *diskImage) check(ctx context.Context, l layer) (seen []fingerprint, err error) {
	var open []*os.File
	defer func() {
		for _, f := range open {
			_ = f.Close() // it was only read
		}
	}()
	image := diskfile.Image{Format: l.format}
	add := func(path string) (diskfile.File, error) {
		file, f, mark, err := opened(ctx, path)
		if err == nil {
			open, seen = append(open, f), append(seen, mark)
		}
		return file, err
	}
	if l.in != nil {
		image.File = diskfile.File{ReaderAt: l.in.section(ctx), Size: l.in.sizeBytes}
		info, err := l.in.file.Stat()
		if err != nil {
			return nil, fmt.Errorf("examine the file: %w", err)
		}
		seen = append(seen, fingerprint{"", info.Size(), info.ModTime()})
	} else {
		image.File, err = add(l.path)
		if err != nil {
			return nil, err
		}
	}
	if l.data != "" {
		data, err := add(l.data)
		if err != nil {
			return nil, err
		}
		image.Data = &data
	}
	image.Open = func(name string) (diskfile.File, func(), error) {
		file, err := add(beside(l.path, name))
		return file, func() {}, err
	}
	err = diskfile.Check(image)
	if ctx.Err() != nil {
		err = context.Cause(ctx)
	}
	return seen, err
}

// unchanged reports whether all files are unchanged since they were checked.
func (d *diskImage) unchanged() bool {
	for _, was := range d.files {
		info, err := d.in.file.Stat()
		if was.path != "" {
			info, err = os.Stat(was.path)
		}
		if err != nil || !info.ModTime().Equal(was.modified) || info.Mode().IsRegular() && info.Size() != was.sizeBytes {
			return false
		}
	}
	return true
}

// qemuCheck finds further errors in the tables of a chain.
func (d *diskImage) qemuCheck(ctx context.Context, layers []layer) error {
	for _, l := range layers {
		var err error
		switch {
		case l.dirty && l.path == inherited:
			err = unclean("FILE")
		case l.dirty:
			err = unclean(l.path)
		case l.in != nil:
			_, err = d.qemuImg(ctx, "check", "--output=json")
		case l.format != diskfile.FormatRaw:
			err = runQemuImg(ctx, io.Discard, nil, "check", "--output=json", "-f", l.format, l.path)
		}
		if exit, ok := errors.AsType[*exec.ExitError](err); ok {
			switch exit.ExitCode() {
			case 3, 63: // only unused space; no check for this format
				err = nil
			case 2:
				err = diskfile.CutOff()
			}
		}
		if err != nil {
			return l.name(err)
		}
	}
	return nil
}

// unclean is the error for an image that a program did not close.
func unclean(path string) error {
	return scstore.Hint(fmt.Errorf("the image was not closed cleanly: %w", scstore.ErrInvalid),
		"if the image is in use, stop the VM; then repair the image: qemu-img check -r all %s", shell.Operand(path))
}
