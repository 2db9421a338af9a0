package upload

import (
	"bytes"
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"time"

	"scstore"
	"scstore/fs/block/disk"
	"scstore/internal/api"
	"scstore/internal/storage/diskfile"
	"scstore/internal/storage/qemuimg"
)

const (
	convertTime    = time.Hour
	maxAnswerBytes = 1 << 20 // of qemu-img
	// maxStagedLength limits a staged file with its holes, so that a small file of compressed zeros cannot keep the host busy
	// for days.
	maxStagedLength = 4 << 40
)

// Stage is a folder for the temporary files of one upload.
type Stage struct {
	Dir      string
	MaxBytes int64 // of the data in each file
}

// NewFile returns an empty file without a name (I3).
func (s Stage) NewFile() (*os.File, error) {
	f, err := os.CreateTemp(s.Dir, "upload-")
	if err != nil {
		return nil, disk.Explain(err)
	}
	if err := os.Remove(f.Name()); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}

func (s Stage) tooLarge() error {
	return scstore.Hint(fmt.Errorf("this host has temporary space to unpack %d MiB, and the disk is larger: %w", s.MaxBytes>>20, scstore.ErrNoSpace),
		"upload it as an uncompressed raw file, or use scstore image import: neither needs temporary space on the host")
}

// stagedDisk is a raw disk at the beginning of a staged file.
type stagedDisk struct {
	*os.File
	sizeBytes int64
}

// unpack stages a stream and returns its disk.
func (s Stage) unpack(ctx context.Context, stream *diskfile.Stream) (d stagedDisk, err error) {
	if d.File, err = s.NewFile(); err != nil {
		return d, err
	}
	if d.sizeBytes, err = s.fill(ctx, d.File, stream); err == nil && stream.Kind.Class == diskfile.Raw {
		if err = d.checkEnds(); err == nil {
			return d, nil
		}
	}
	defer d.Close()
	if err != nil {
		return stagedDisk{}, err
	}
	raw, sizeBytes, err := s.Convert(ctx, d.File, stream.Kind.ID)
	return stagedDisk{raw, sizeBytes}, err
}

// fill writes a sparse file, and returns its length.
func (s Stage) fill(ctx context.Context, f *os.File, from io.Reader) (int64, error) {
	left := s.MaxBytes
	n, err := copyData(ctx, io.LimitReader(from, maxStagedLength+1), 0, func(p []byte, off int64) error {
		if left -= int64(len(p)); left < 0 {
			return s.tooLarge()
		}
		_, err := f.WriteAt(p, off)
		return disk.Explain(err)
	})
	switch {
	case err != nil:
		return 0, err
	case n > maxStagedLength:
		return 0, s.tooLarge()
	}
	return n, disk.Explain(f.Truncate(n))
}

// checkEnds refuses a disk that was cut off, and takes the footer of a VHD off its size.
func (d *stagedDisk) checkEnds() (err error) {
	head, tail := make([]byte, min(diskfile.LengthBytes, d.sizeBytes)), make([]byte, min(diskfile.TailBytes, d.sizeBytes))
	if _, err = d.ReadAt(head, 0); err == nil {
		_, err = d.ReadAt(tail, d.sizeBytes-int64(len(tail)))
	}
	if err == nil {
		d.sizeBytes, err = diskfile.Tail(tail, d.sizeBytes)
	}
	if err != nil {
		return err
	}
	return checkLength(head, d.sizeBytes)
}

// copyTo does not read the holes, so its time follows the data and not the size of the disk.
func (d *stagedDisk) copyTo(ctx context.Context, to api.Import) error {
	for off := int64(0); ; {
		start, end, err := nextData(d.File, off, d.sizeBytes)
		if err != nil || start == end {
			return err
		}
		if off, err = copyData(ctx, io.NewSectionReader(d, start, end-start), start, to.WriteAt); err != nil {
			return err
		}
	}
}

// ErrNotAlone is the error for an image with a backing file, or with its data in other files.
var ErrNotAlone = scstore.Hint(fmt.Errorf("the file is only a part of a disk, and refers to another file: %w", scstore.ErrInvalid),
	"merge them first: qemu-img convert -O qcow2 FILE NEW")

// checkAlone refuses a file that is incomplete, or whose header names another file. Source: docs/interop/qcow2.txt of QEMU.
func checkAlone(file *os.File, format string) error {
	info, err := file.Stat()
	if err != nil {
		return err
	}
	head := make([]byte, diskfile.HeadBytes)
	_, _ = file.ReadAt(head, 0) // Check refuses a file that is too short
	if format == diskfile.FormatQcow2 && (binary.BigEndian.Uint64(head[8:]) != 0 || diskfile.Qcow2HasDataFile(head)) {
		return ErrNotAlone
	}
	return diskfile.Check(diskfile.Image{
		Format: format, File: diskfile.File{ReaderAt: file, Size: info.Size()},
		Open: func(string) (diskfile.File, func(), error) { return diskfile.File{}, nil, ErrNotAlone },
	})
}

// Convert returns a new file with the raw disk of an image in one of the formats of package diskfile (I2). Errors:
// ErrInvalid, ErrNoSpace; ErrNotFound without qemu-img.
func (s Stage) Convert(ctx context.Context, file *os.File, format string) (raw *os.File, sizeBytes int64, err error) {
	if err := checkAlone(file, format); err != nil {
		return nil, 0, err
	}
	if raw, err = s.NewFile(); err != nil {
		return nil, 0, err
	}
	if sizeBytes, err = s.convert(ctx, file, raw, format); err != nil {
		return nil, 0, errors.Join(err, raw.Close())
	}
	return raw, sizeBytes, nil
}

// description has the parts of the answers of qemu-img info and qemu-img measure that matter here.
type description struct {
	SizeBytes int64  `json:"virtual-size"`
	DataBytes int64  `json:"required"`
	Backing   string `json:"backing-filename"`
	Specific  struct {
		Data struct{ Extents []struct{ Filename string } }
	} `json:"format-specific"`
}

func (s Stage) convert(ctx context.Context, file, raw *os.File, format string) (sizeBytes int64, err error) {
	ctx, cancel := context.WithTimeout(ctx, convertTime)
	defer cancel()
	const from, to = "/proc/self/fd/3", "/proc/self/fd/4"
	files, source := []*os.File{file, raw}, "driver="+format+",file.filename="+from
	if format == diskfile.FormatVHD { // by default QEMU goes by the geometry, which may leave out the end of the disk
		source += ",force_size_calc=current_size"
	}
	var d description
	ask := func(args ...string) error {
		var out bytes.Buffer
		if err := qemuimg.RunConfined(ctx, qemuimg.Limit(&out, maxAnswerBytes), files, append(args, "--output=json", "--image-opts", source)...); err != nil {
			return err
		}
		return json.Unmarshal(out.Bytes(), &d)
	}
	if err := ask("info"); err != nil { // it does not open a backing file
		return 0, err
	}
	if extents := d.Specific.Data.Extents; d.Backing != "" || len(extents) > 1 || len(extents) == 1 && extents[0].Filename != from {
		return 0, ErrNotAlone
	}
	if err := ask("measure", "-O", "qcow2"); err != nil {
		return 0, err
	}
	if d.DataBytes > s.MaxBytes {
		return 0, s.tooLarge()
	}
	return d.SizeBytes, qemuimg.RunConfined(ctx, io.Discard, files, "convert", "-q", "--image-opts", "-O", "raw", source, to)
}
