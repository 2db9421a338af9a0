package imagefile

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"

	"scstore"
	"scstore/cmd/scstore/internal/cli"
	"scstore/internal/api"
	"scstore/internal/storage/diskfile"
)

// source is a disk to import.
type source struct {
	sizeBytes int64 // of the disk in the file, a multiple of diskfile.SectorSize
	dataBytes int64 // an upper bound of the part that is not zero; 0 if there is none but the size
	// fill writes everything that is not zero, and reports its progress in bytes.
	fill  func(ctx context.Context, out *api.StreamWriter, at func(int64)) error
	close func()
}

// input is a file, or a part of one, with random access.
type input struct {
	file      *os.File
	path      string // absolute; empty if the file has no name that can be opened
	name      string // the user's name for it or its archive
	offset    int64
	sizeBytes int64
	depth     int // archives around it
}

// section returns the bytes of the input. Reading them fails when ctx ends.
func (in *input) section(ctx context.Context) *io.SectionReader {
	return io.NewSectionReader(&contextReaderAt{ctx, in.file}, in.offset, in.sizeBytes)
}

// contextReaderAt is a ReaderAt that ends with a context.
type contextReaderAt struct {
	ctx context.Context //nolint:containedctx // of one import
	r   io.ReaderAt
}

// ReadAt reads.
func (c *contextReaderAt) ReadAt(p []byte, off int64) (int, error) {
	if c.ctx.Err() != nil {
		return 0, context.Cause(c.ctx)
	}
	return c.r.ReadAt(p, off)
}

// openSource opens the disk to import.
func openSource(ctx context.Context, e *cli.Env, file string, o Options) (src *source, err error) {
	if file == "-" {
		return openStdin(ctx, e, o)
	}
	f, err := os.Open(file)
	switch {
	case errors.Is(err, os.ErrNotExist):
		return nil, scstore.Hint(fmt.Errorf("no such file: %w", scstore.ErrNotFound),
			"check the path; the file is read by this command, not by the host")
	case err != nil:
		return nil, fmt.Errorf("%v: %w", errors.Unwrap(err), scstore.ErrInvalid)
	}
	defer closeOnError(f, &err)
	info, err := f.Stat()
	if err != nil {
		return nil, fmt.Errorf("examine the file: %w", err)
	}
	if mode := info.Mode(); !mode.IsRegular() && mode&os.ModeDevice == 0 || mode&os.ModeCharDevice != 0 {
		return nil, scstore.Hint(fmt.Errorf("it is a %s: %w", fileKind(mode), scstore.ErrInvalid),
			"name a disk image, a block device, or - for standard input")
	}
	in := &input{file: f, name: file}
	in.path, err = filepath.Abs(file) // it begins with a slash, so it is never taken for a protocol or an option
	if err != nil {
		return nil, fmt.Errorf("find the file: %w", err)
	} else if err := checkProxmoxDisk(ctx, in.path); err != nil {
		return nil, err
	}
	in.sizeBytes, err = f.Seek(0, io.SeekEnd)
	if err != nil {
		return nil, fmt.Errorf("find the size: %w", err)
	}
	return openFile(ctx, e, in, o)
}

// closeOnError closes a file that was only read, if there was an error.
func closeOnError(f *os.File, err *error) {
	if *err != nil {
		_ = f.Close() // the first error is the one to report
	}
}

// fileKind returns the kind of something that is not a regular file.
func fileKind(m os.FileMode) string {
	switch {
	case m.IsDir():
		return "directory"
	case m&os.ModeNamedPipe != 0:
		return "pipe"
	case m&os.ModeSocket != 0:
		return "socket"
	}
	return "special file"
}

// openFile chooses how to read a file, by its content.
func openFile(ctx context.Context, e *cli.Env, in *input, o Options) (*source, error) {
	if in.sizeBytes == 0 {
		_, err := checkSize(0)
		return nil, err
	}
	if o.Format == diskfile.FormatRaw {
		return in.rawSource(in.sizeBytes)
	}
	head := make([]byte, min(diskfile.HeadBytes, in.sizeBytes))
	if _, err := in.section(ctx).ReadAt(head, 0); err != nil {
		return nil, fmt.Errorf("read: %w", err)
	}
	kind := diskfile.Detect(head)
	switch kind.Class {
	case diskfile.Packed:
		return openPacked(ctx, e, in, o)
	case diskfile.Tar:
		return openArchive(ctx, e, in, o)
	case diskfile.Foreign:
		return nil, diskfile.Refuse(kind)
	case diskfile.Raw, diskfile.Format:
	}
	if o.Disk != "" {
		return nil, diskfile.NotArchive(kind)
	}
	if kind.Class == diskfile.Format || o.Format != "" && o.Format != diskfile.FormatVHD {
		return openImage(ctx, in, head, kind, o)
	}
	return in.openRaw(ctx, o)
}

// openRaw opens a raw disk in a file, which may have a VHD footer.
func (in *input) openRaw(ctx context.Context, o Options) (*source, error) {
	tail := make([]byte, min(diskfile.TailBytes, in.sizeBytes))
	if _, err := in.section(ctx).ReadAt(tail, in.sizeBytes-int64(len(tail))); err != nil {
		return nil, fmt.Errorf("read: %w", err)
	}
	n, err := diskfile.Tail(tail, in.sizeBytes)
	if err != nil {
		return nil, err
	}
	if n == in.sizeBytes {
		if format := misnamed(in.name, o); format != "" {
			return nil, scstore.Hint(fmt.Errorf("it is not %s: it is truncated, or has another format: %w", format, scstore.ErrInvalid),
				"fetch the file again; to import its bytes unchanged, use scstore image import FILE NAME --format raw")
		}
	}
	head := make([]byte, min(diskfile.LengthBytes, n))
	if _, err := in.section(ctx).ReadAt(head, 0); err != nil {
		return nil, fmt.Errorf("read: %w", err)
	}
	if err := diskfile.Whole(head, n); err != nil {
		return nil, err
	}
	return in.rawSource(n)
}

// partName matches the names of a VMDK's extents.
var partName = regexp.MustCompile(`-(flat|[fs][0-9]+)\.vmdk$`)

// misnamed returns the format that a file should have, by its name or the user's --format,
// if its content is that of a raw disk.
func misnamed(name string, o Options) string {
	name = strings.ToLower(name)
	if o.Format != "" {
		return "a disk of the format " + o.Format
	}
	if partName.MatchString(name) {
		return ""
	}
	return map[string]string{
		".qcow2": "a qcow2 image", ".vmdk": "a VMDK image", ".vdi": "a VDI image", ".vhdx": "a VHDX image", ".vhd": "a VHD image",
		".ova": "an OVA file", ".tar": "a tar archive", ".gz": "a gzip file", ".xz": "an xz file", ".zst": "a zstd file",
		".bz2": "a bzip2 file", ".lz4": "an lz4 file", ".zip": "a zip archive", ".7z": "a 7z archive",
	}[filepath.Ext(name)]
}

// openArchive opens the disk in a tar archive in place.
func openArchive(ctx context.Context, e *cli.Env, in *input, o Options) (*source, error) {
	m, err := diskfile.FindMember(in.section(ctx), in.sizeBytes, o.Disk)
	switch {
	case ctx.Err() != nil:
		return nil, context.Cause(ctx)
	case err != nil:
		return nil, err
	case m.Offset < 0:
		return openPacked(ctx, e, in, o)
	case in.depth == diskfile.MaxLayers:
		return nil, fmt.Errorf("it has more than %d layers: %w", diskfile.MaxLayers, scstore.ErrInvalid)
	}
	e.Message("import %q of a tar archive", m.Name)
	o.Disk = ""
	member := &input{file: in.file, path: in.path, name: m.Name, offset: in.offset + m.Offset, sizeBytes: m.Size, depth: in.depth + 1}
	src, err := openFile(ctx, e, member, o)
	if err != nil {
		return nil, fmt.Errorf("%.100q in the archive: %w", m.Name, err)
	}
	return src, nil
}

// rawSource returns the first n bytes of the input as a source.
func (in *input) rawSource(n int64) (*source, error) {
	if err := lockImage(in.file); err != nil {
		return nil, err
	}
	return &source{
		sizeBytes: n, dataBytes: in.dataBytes(n), close: func() { _ = in.file.Close() }, // it was only read
		fill: func(ctx context.Context, out *api.StreamWriter, at func(int64)) error {
			return copyFile(ctx, in.file, in.offset, n, out, at)
		},
	}, nil
}

// dataBytes counts the first n bytes of the input without their holes. It returns 0 after an error.
func (in *input) dataBytes(n int64) (sum int64) {
	for off, end := in.offset, in.offset+n; off < end; {
		data, hole, err := nextData(in.file, off, end)
		if err != nil {
			return 0
		}
		sum += hole - data
		off = hole
	}
	return sum
}

// openStdin opens standard input: a redirected file, or a stream.
func openStdin(ctx context.Context, e *cli.Env, o Options) (*source, error) {
	if f, ok := e.Stdin.(*os.File); ok && o.size == "" {
		if info, err := f.Stat(); err == nil && info.Mode().IsRegular() {
			at, err := f.Seek(0, io.SeekCurrent)
			if err != nil {
				return nil, fmt.Errorf("find the size: %w", err)
			}
			return openFile(ctx, e, &input{file: f, offset: at, sizeBytes: max(0, info.Size()-at)}, o)
		}
	}
	return openPipe(ctx, e, o)
}

// openPipe opens standard input as a stream.
func openPipe(ctx context.Context, e *cli.Env, o Options) (*source, error) {
	readCtx, cancel := context.WithCancelCause(ctx)
	in := &contextReader{readCtx, e.Stdin}
	s := diskfile.Plain(in)
	if o.Format != diskfile.FormatRaw {
		var err error
		s, err = diskfile.Unpack(in, o.Disk)
		if err != nil {
			cancel(nil)
			return nil, contextError(ctx, err)
		}
	}
	src, err := openStream(ctx, e, s, o)
	if err != nil {
		cancel(nil)
		return nil, err
	}
	fill := src.fill
	src.fill = func(ctx context.Context, out *api.StreamWriter, at func(int64)) error {
		defer cancel(nil)
		// The host may answer early. Reads of the pipe must not block then.
		defer context.AfterFunc(ctx, func() { cancel(context.Cause(ctx)) })()
		return fill(ctx, out, at)
	}
	return src, nil
}

// firstSector begins to read a disk as its import does.
func (s *source) firstSector(ctx context.Context) (sector []byte, err error) {
	ctx, cancel := context.WithCancel(ctx)
	from, to := io.Pipe()
	var filling sync.WaitGroup
	defer func() {
		cancel()
		_ = from.Close() // always nil
		filling.Wait()
	}()
	filling.Go(func() {
		out, err := api.NewStreamWriter(to, (s.sizeBytes+scstore.BlockSize-1)/scstore.BlockSize*scstore.BlockSize)
		if err == nil {
			err = s.fill(ctx, out, func(int64) {})
		}
		if err == nil {
			err = out.End()
		}
		_ = to.CloseWithError(err) // always nil
	})
	in, err := api.NewStreamReader(from)
	if err != nil {
		return nil, err
	}
	sector = make([]byte, diskfile.SectorSize)
	first, err := in.Next()
	if err == nil && first.Offset == 0 {
		copy(sector, first.Data)
	} else if errors.Is(err, io.EOF) {
		err = nil
	}
	return sector, err
}
