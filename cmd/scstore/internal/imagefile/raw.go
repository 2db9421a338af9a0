package imagefile

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"

	"scstore"
	"scstore/internal/api"
)

// copyBytes is how much of a file is read at a time, in bytes.
const copyBytes = api.MaxFrameData

// zeroBlock is a block of zeros.
var zeroBlock [scstore.BlockSize]byte

// copyFile writes the data of a raw disk that begins at base in a file. It skips holes and
// zeros.
func copyFile(ctx context.Context, f *os.File, base, size int64, out *api.StreamWriter, at func(int64)) error {
	before, err := f.Stat()
	if err != nil {
		return fmt.Errorf("examine the file: %w", err)
	}
	buf := make([]byte, copyBytes)
	for off := int64(0); off < size; {
		data, hole, err := nextData(f, base+off, base+size)
		if err != nil {
			return fmt.Errorf("find the holes of %q: %w", f.Name(), err)
		}
		// Start at a block boundary, so that whole blocks of zeros are recognized.
		for off = max(off, data-base) &^ (scstore.BlockSize - 1); off < hole-base; {
			if ctx.Err() != nil {
				return context.Cause(ctx)
			}
			p := buf[:min(int64(len(buf)), size-off)]
			if _, err := f.ReadAt(p, base+off); errors.Is(err, io.EOF) {
				return changed(f.Name())
			} else if err != nil {
				return fmt.Errorf("read: %w", err)
			}
			if err := writeData(out, p, off); err != nil {
				return err
			}
			off += int64(len(p))
			at(off)
		}
	}
	after, err := f.Stat()
	if err != nil {
		return fmt.Errorf("examine the file: %w", err)
	}
	if after.Size() != before.Size() || !after.ModTime().Equal(before.ModTime()) {
		return changed(f.Name())
	}
	return nil
}

// changed is the error for a file that changed while it was read.
func changed(name string) error {
	return scstore.Hint(fmt.Errorf("import %q: it changed while it was read: %w", name, scstore.ErrBusy),
		"stop the program that writes to the file, then import it again")
}

// writeData writes p without its blocks of zeros. off is a multiple of the block size.
func writeData(out *api.StreamWriter, p []byte, off int64) error {
	start := 0 // of the run of data that ends at i
	for i := 0; i < len(p); i += scstore.BlockSize {
		end := min(i+scstore.BlockSize, len(p))
		if !bytes.Equal(p[i:end], zeroBlock[:end-i]) {
			continue
		}
		if err := out.Data(p[start:i], off+int64(start)); err != nil {
			return err
		}
		start = end
	}
	if start >= len(p) {
		return nil
	}
	return out.Data(p[start:], off+int64(start))
}
