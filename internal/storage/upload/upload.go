// Package upload turns a file that a client has sent into an image. The command scstore unpacks files before it sends
// them. A browser cannot, so the host does it here.
//
// A raw disk or an ISO of known length goes straight into the store. Any other file is staged on the host's disk first,
// because an import begins with the size of the disk, and qemu-img needs to seek.
//
// Invariants:
//
//	I1 An image is committed only after the whole file has arrived and has passed the checks of package diskfile.
//	I2 A file cannot make the host read another file: qemu-img is confined, and references are refused.
//	I3 Staged files have no name, so a crash leaves none behind.
package upload

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"

	"scstore"
	"scstore/internal/api"
	"scstore/internal/base/share"
	"scstore/internal/storage/diskfile"
)

const (
	// MaxStaged is how many uploads a host stages at once.
	MaxStaged = 4
	// SpaceShares says which part of the host's free space one staged file may take. An upload has at most two of them.
	SpaceShares = 10

	pieceBytes = 256 << 10
)

// Unpacker is an api.Unpacker. Safe for concurrent use.
type Unpacker struct {
	dir       string
	freeBytes func() int64
	staged    *share.Pool
}

// New returns an unpacker that stages files in a folder.
func New(dir string, freeBytes func() int64) *Unpacker {
	return &Unpacker{dir, freeBytes, share.New(MaxStaged)}
}

// Unpack is that of api.Unpacker.
func (u *Unpacker) Unpack(ctx context.Context, file api.Upload) (api.Volume, error) {
	stream, err := diskfile.Unpack(file, "")
	if err != nil {
		return api.Volume{}, err
	}
	defer stream.Close()
	// The footer of a fixed VHD is no part of its disk, and it comes last. That changes the size of the image only if the
	// footer begins a block.
	if stream.Kind.Class == diskfile.Raw && stream.Name == "" && file.SizeBytes >= 0 && file.SizeBytes%scstore.BlockSize != diskfile.TailBytes {
		return store(ctx, file, file.SizeBytes, func(to api.Import) error { return copyRaw(ctx, to, stream, file.SizeBytes) })
	}
	release, ok := u.staged.Take(file.Tenant)
	if !ok {
		return api.Volume{}, scstore.Hint(fmt.Errorf("this host unpacks %d uploads at once, and reserves one for other users: %w", MaxStaged, scstore.ErrBusy),
			"try again when one of them has finished")
	}
	defer release()
	trial, err := file.Begin(scstore.BlockSize) // a bad name is refused before the client has sent gigabytes
	if err == nil {
		err = trial.Abort()
	}
	if err != nil {
		return api.Volume{}, err
	}
	disk, err := Stage{Dir: u.dir, MaxBytes: u.freeBytes() / SpaceShares}.unpack(ctx, stream)
	if err != nil {
		return api.Volume{}, err
	}
	defer disk.Close()
	return store(ctx, file, disk.sizeBytes, func(to api.Import) error { return disk.copyTo(ctx, to) })
}

// store commits an image if fill succeeds (I1).
func store(ctx context.Context, file api.Upload, sizeBytes int64, fill func(api.Import) error) (v api.Volume, err error) {
	if sizeBytes == 0 {
		return v, scstore.Hint(fmt.Errorf("the file is empty: %w", scstore.ErrInvalid), "download it again")
	}
	padding := (scstore.BlockSize - sizeBytes%scstore.BlockSize) % scstore.BlockSize
	to, err := file.Begin(sizeBytes + padding)
	if err != nil {
		return v, err
	}
	if err = fill(to); err == nil {
		v, err = to.Commit(ctx)
	}
	if err != nil {
		return v, errors.Join(err, to.Abort())
	}
	v.PaddedBytes = padding
	return v, nil
}

// copyRaw copies a raw disk of known length, and checks both of its ends on the way.
func copyRaw(ctx context.Context, to api.Import, from io.Reader, sizeBytes int64) error {
	r := bufio.NewReaderSize(from, diskfile.LengthBytes)
	head, err := r.Peek(int(min(diskfile.LengthBytes, sizeBytes)))
	if err == nil {
		err = checkLength(head, sizeBytes)
	}
	if err != nil {
		return err
	}
	n, err := copyData(ctx, io.LimitReader(r, sizeBytes-diskfile.TailBytes), 0, to.WriteAt)
	if err != nil {
		return err
	}
	tail := make([]byte, diskfile.TailBytes)
	if _, err := io.ReadFull(r, tail); err != nil {
		return fmt.Errorf("read the end of the file: %w", err)
	}
	if diskBytes, err := diskfile.Tail(tail, sizeBytes); err != nil || diskBytes < sizeBytes {
		return err
	}
	_, err = copyData(ctx, bytes.NewReader(tail), n, to.WriteAt)
	return err
}

// checkLength refuses a raw disk that was cut off.
func checkLength(head []byte, sizeBytes int64) error {
	if err := diskfile.Whole(head, sizeBytes); err != nil {
		return err
	}
	return diskfile.Check(diskfile.Image{Format: diskfile.FormatRaw, File: diskfile.File{Size: sizeBytes}})
}

var zeroBlock [scstore.BlockSize]byte

// copyData passes everything but blocks of zeros to write, from an offset on. It returns the offset of the end.
func copyData(ctx context.Context, from io.Reader, off int64, write func(p []byte, off int64) error) (int64, error) {
	r := bufio.NewReaderSize(from, pieceBytes)
	for ctx.Err() == nil {
		piece, ended := r.Peek(pieceBytes)
		if ended != nil && ended != io.EOF { // an error that wraps io.EOF is no regular end
			return off, ended
		}
		for rest := piece; len(rest) > 0; {
			n, zero := leadingRun(rest)
			if !zero {
				if err := write(rest[:n], off); err != nil {
					return off, err
				}
			}
			rest, off = rest[n:], off+int64(n)
		}
		if ended != nil {
			return off, nil
		}
		_, _ = r.Discard(len(piece)) // these bytes are buffered
	}
	return off, context.Cause(ctx)
}

// leadingRun returns the length of the first blocks of p that are all zero, or of which none is.
func leadingRun(p []byte) (n int, zero bool) {
	for n < len(p) {
		block := p[n:min(n+scstore.BlockSize, len(p))]
		isZero := bytes.Equal(block, zeroBlock[:len(block)])
		if n > 0 && isZero != zero {
			break
		}
		n, zero = n+len(block), isZero
	}
	return n, zero
}
