package imagefile

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"syscall"

	"scstore"
	"scstore/cmd/scstore/internal/cli"
	"scstore/cmd/scstore/internal/flags"
	"scstore/internal/api"
	"scstore/internal/storage/diskfile"
)

// contextReader is a reader that ends with a context. A blocked read of a terminal or a
// pipe cannot be cancelled; its goroutine stays until the process ends.
type contextReader struct {
	ctx context.Context //nolint:containedctx // of one import
	r   io.Reader
}

// Read reads. After the context has ended, p may still be written to.
func (c *contextReader) Read(p []byte) (int, error) {
	type result struct {
		n   int
		err error
	}
	done := make(chan result, 1)
	go func() {
		n, err := c.r.Read(p)
		done <- result{n, err}
	}()
	select {
	case r := <-done:
		return r.n, r.err
	case <-c.ctx.Done():
		return 0, context.Cause(c.ctx)
	}
}

// openPacked opens the disk in a compressed file or an archive as a stream. If the size is
// unknown before the end, it reads the stream twice.
func openPacked(ctx context.Context, e *cli.Env, in *input, o Options) (src *source, err error) {
	s, err := diskfile.Unpack(in.section(ctx), o.Disk)
	if err != nil {
		return nil, contextError(ctx, err)
	}
	if o.Format == "" && s.Kind.Class == diskfile.Raw && o.size == "" && (s.SizeBytes < 0 || strings.Contains(s.Name, ".vhd")) {
		e.Message("import: it is %s; reading it twice, first to find the size of the disk", s.Name)
		n, dataBytes, err := measure(ctx, s)
		s.Close()
		if err != nil {
			return nil, contextError(ctx, err)
		}
		s, err = diskfile.Unpack(in.section(ctx), o.Disk)
		if err != nil {
			return nil, contextError(ctx, err)
		}
		s.SizeBytes = n
		if src, err = openStream(ctx, e, s, o); err == nil {
			src.dataBytes = dataBytes
		}
		return src, err
	}
	return openStream(ctx, e, s, o)
}

// contextError returns why ctx ended if it did, and err otherwise.
func contextError(ctx context.Context, err error) error {
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return err
}

// measure reads a stream, and returns the size of the disk in it and an upper bound of its part that is not zero.
func measure(ctx context.Context, s *diskfile.Stream) (size, dataBytes int64, _ error) {
	var tail []byte
	buf := make([]byte, copyBytes)
	for {
		n, err := readFull(ctx, s, buf)
		size += int64(n)
		for block := range slices.Chunk(buf[:n], scstore.BlockSize) {
			if !bytes.Equal(block, zeroBlock[:len(block)]) {
				dataBytes += scstore.BlockSize
			}
		}
		tail = append(tail, buf[max(0, n-diskfile.TailBytes):n]...)
		tail = tail[max(0, len(tail)-diskfile.TailBytes):]
		switch {
		case errors.Is(err, io.EOF):
			size, err = diskfile.Tail(tail, size)
			return size, dataBytes, err
		case err != nil:
			return 0, 0, err
		case size > scstore.MaxVolumeBytes:
			_, err := checkSize(size)
			return 0, 0, err
		}
	}
}

// openStream opens a disk in a stream. Formats with tables need a file.
func openStream(ctx context.Context, e *cli.Env, s *diskfile.Stream, o Options) (*source, error) {
	if s.Name != "" {
		e.Message("import %s", s.Name)
	}
	if s.Kind.Class == diskfile.Format || o.Format != "" && o.Format != diskfile.FormatRaw {
		in, err := spool(ctx, e, s)
		s.Close()
		if err != nil {
			return nil, contextError(ctx, err)
		}
		src, err := openFile(ctx, e, in, Options{Format: o.Format, size: o.size})
		closeOnError(in.file, &err)
		return src, err
	}
	size := s.SizeBytes
	if size < 0 {
		if o.size == "" {
			s.Close()
			return nil, scstore.Hint(fmt.Errorf("the size of the disk in the pipe is unknown: %w", scstore.ErrInvalid),
				"give the exact size with --size, or write the data to a file first")
		}
		var err error
		size, _, err = flags.ParseSize(o.size, diskfile.SectorSize)
		if err != nil {
			s.Close()
			return nil, err
		}
	}
	return &source{
		sizeBytes: size, close: s.Close,
		fill: func(ctx context.Context, out *api.StreamWriter, at func(int64)) error {
			return copyStream(ctx, s, size, out, at)
		},
	}, nil
}

// spool writes a stream to an unnamed file in the scratch folder. The file disappears when it is
// closed, however this process ends.
func spool(ctx context.Context, e *cli.Env, s *diskfile.Stream) (in *input, err error) {
	where := scratchFor(ctx, e)
	f, err := os.CreateTemp(where.dir, "scstore-import-*")
	if err != nil {
		return nil, fmt.Errorf("make a temporary file: %w", err)
	}
	defer closeOnError(f, &err)
	if err := os.Remove(f.Name()); err != nil {
		return nil, fmt.Errorf("make a temporary file: %w", err)
	}
	e.Message("import: it is %s, which needs random access: writing it to %s first", s.Kind.Name, where.dir)
	buf := make([]byte, copyBytes)
	in = &input{file: f}
	for {
		n, err := readFull(ctx, s, buf)
		if err != nil && !errors.Is(err, io.EOF) {
			return nil, err
		}
		if in.sizeBytes+int64(n) > where.maxBytes {
			return nil, where.writeError(syscall.ENOSPC)
		}
		if werr := writeBlocks(io.NewOffsetWriter(f, in.sizeBytes), buf[:n]); werr != nil {
			return nil, where.writeError(werr)
		}
		in.sizeBytes += int64(n)
		switch {
		case in.sizeBytes > scstore.MaxVolumeBytes:
			_, err := checkSize(in.sizeBytes)
			return nil, err
		case err != nil:
			return in, where.writeError(f.Truncate(in.sizeBytes))
		}
	}
}

// writeBlocks writes the blocks of p that are not zero.
func writeBlocks(w io.WriterAt, p []byte) error {
	for off := 0; off < len(p); off += scstore.BlockSize {
		block := p[off:min(off+scstore.BlockSize, len(p))]
		if bytes.Equal(block, zeroBlock[:len(block)]) {
			continue
		}
		if _, err := w.WriteAt(block, int64(off)); err != nil {
			return err
		}
	}
	return nil
}

// readFull fills p. Errors: io.EOF if the stream ended, complete, after n bytes; the reason
// why ctx ended.
func readFull(ctx context.Context, in io.Reader, p []byte) (n int, err error) {
	for n < len(p) && err == nil {
		if ctx.Err() != nil {
			return n, context.Cause(ctx)
		}
		var k int
		k, err = in.Read(p[n:])
		n += k
	}
	return n, err
}

// copyStream writes exactly size bytes of a stream. A VHD footer may follow.
func copyStream(ctx context.Context, in *diskfile.Stream, size int64, out *api.StreamWriter, at func(int64)) error {
	buf := make([]byte, copyBytes)
	tail := make([]byte, 0, diskfile.TailBytes)
	for off := int64(0); off < size; {
		p := buf[:min(int64(len(buf)), size-off)]
		n, err := readFull(ctx, in, p)
		switch {
		case ctx.Err() != nil:
			return context.Cause(ctx)
		case n < len(p) && errors.Is(err, io.EOF):
			return scstore.Hint(fmt.Errorf("import: the input ended after %d of %d bytes: %w", off+int64(n), size, scstore.ErrInvalid),
				"check that --size is the exact size of the disk; if it is, the input is truncated")
		case err != nil && !errors.Is(err, io.EOF):
			return fmt.Errorf("read: %w", err)
		}
		if off == 0 && !in.IsPlain {
			if err := diskfile.Whole(p[:min(n, diskfile.LengthBytes)], size); err != nil {
				return err
			}
		}
		if err := writeData(out, p, off); err != nil {
			return err
		}
		off += int64(n)
		at(off)
		tail = append(tail[:0], p[max(0, n-diskfile.TailBytes):]...)
	}
	return checkEnd(ctx, in, tail, size)
}

// checkEnd checks the bytes after a disk of size bytes. tail has the disk's last bytes.
func checkEnd(ctx context.Context, in *diskfile.Stream, tail []byte, size int64) error {
	rest := make([]byte, diskfile.TailBytes+1)
	n, err := readFull(ctx, in, rest)
	switch {
	case err != nil && !errors.Is(err, io.EOF):
		return contextError(ctx, err)
	case n == 0:
		if in.IsPlain {
			return nil
		}
		disk, err := diskfile.Tail(tail, size)
		if err == nil && disk != size {
			err = scstore.Hint(fmt.Errorf("import: it is a VHD: its last %d bytes are not part of the disk: %w",
				diskfile.TailBytes, scstore.ErrInvalid),
				"give the size of the disk, --size %d; the bytes after it are then ignored", disk)
		}
		return err
	case n == diskfile.TailBytes:
		if disk, err := diskfile.Tail(rest[:n], size+int64(n)); err == nil && disk == size {
			return nil
		}
	}
	return scstore.Hint(fmt.Errorf("import: the input has more than %d bytes: %w", size, scstore.ErrInvalid),
		"set --size to the exact size of the disk")
}
