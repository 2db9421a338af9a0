package diskfile

import (
	"bufio"
	"compress/bzip2"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/klauspost/compress/gzip"
	"github.com/klauspost/compress/zstd"
	"github.com/mikelolasagasti/xz"
	"github.com/pierrec/lz4/v4"

	"scstore"
)

// The codecs of compressed files.
const (
	codecGzip  = "gzip"
	codecXz    = "xz"
	codecZstd  = "zstd"
	codecBzip2 = "bzip2"
	codecLz4   = "lz4"
)

const (
	// MaxLayers bounds the layers around a disk: a tar archive in a compressed file in a
	// tar archive, plus one.
	MaxLayers = 4
	// MaxDictBytes bounds the history that a decompressor keeps in memory. It is the
	// default limit of zstd -d, and twice what xz -9 needs.
	MaxDictBytes = 128 << 20
	// bufferBytes is the size of the buffers between layers.
	bufferBytes = 128 << 10
)

// Stream is a disk, or a file of one of the formats, extracted from its layers. Read
// returns io.EOF only if all layers were complete (I2).
type Stream struct {
	// Kind is Raw, or a Format.
	Kind Kind
	// Name describes for users where in the layers the disk is: "disk.raw in a tar archive
	// in a gzip file". Empty if there are no layers.
	Name string
	// IsPlain: the content was not examined.
	IsPlain bool
	// SizeBytes is -1 if it is unknown before the end.
	SizeBytes int64

	r        *bufio.Reader
	layers   []layer // the outermost first
	archived bool    // one of them is an archive
	err      error   // first error of Read
}

// layer is one layer around the disk.
type layer struct {
	finish func() error // reads and verifies the rest
	close  func()
}

// Plain returns a stream of unmodified bytes.
func Plain(r io.Reader) *Stream {
	return &Stream{Kind: Kind{Class: Raw, Name: "a raw disk"}, IsPlain: true, SizeBytes: -1, r: bufio.NewReaderSize(r, bufferBytes)}
}

// Unpack removes the layers around the disk in r: compression, and tar archives, from which
// it extracts the given member, or the only disk. Errors: ErrInvalid if there is no disk,
// or something is damaged; those of r.
func Unpack(r io.Reader, member string) (*Stream, error) {
	s := &Stream{SizeBytes: -1, r: bufio.NewReaderSize(r, bufferBytes)}
	for {
		head, err := s.r.Peek(HeadBytes)
		if err != nil && !errors.Is(err, io.EOF) {
			err = s.readError(err)
			s.Close()
			return nil, err
		}
		s.Kind = Detect(head)
		switch s.Kind.Class {
		case Raw, Format:
			if member != "" && !s.archived {
				s.Close()
				return nil, NotArchive(s.Kind)
			}
			return s, nil
		case Foreign:
			err := s.refuse()
			s.Close()
			return nil, err
		case Packed:
			err = s.decompress()
		case Tar:
			err = s.enterTar(member)
		}
		if err == nil && len(s.layers) > MaxLayers {
			err = fmt.Errorf("it has more than %d layers: %w", MaxLayers, scstore.ErrInvalid)
		}
		if err != nil {
			s.Close()
			return nil, err
		}
	}
}

// NotArchive is the error for a member name if the file is no archive.
func NotArchive(k Kind) error {
	return scstore.Hint(fmt.Errorf("it is %s, and has no members: %w", k.Name, scstore.ErrInvalid), "run scstore image import without --disk, which is for tar archives and OVA files")
}

// Refuse is the error for a kind of file that is no disk.
func Refuse(k Kind) error {
	return scstore.Hint(fmt.Errorf("it is %s: %w", k.Name, scstore.ErrInvalid), "%s", k.Hint)
}

// refuse is Refuse for a file within layers.
func (s *Stream) refuse() error {
	if s.Name == "" {
		return Refuse(s.Kind)
	}
	return scstore.Hint(fmt.Errorf("it is %s, packed in %s: %w", s.Kind.Name, s.Name, scstore.ErrInvalid), "%s", s.Kind.Hint)
}

// enter replaces the stream with the content of a layer.
func (s *Stream) enter(inside io.Reader, what string, l layer) {
	s.layers = append(s.layers, l)
	s.r = bufio.NewReaderSize(inside, bufferBytes)
	s.Name = join(what, s.Name)
}

// join describes the location of a file.
func join(what, outside string) string {
	if outside == "" {
		return what
	}
	return what + " in " + outside
}

// decompress continues with the content of a compressed file.
func (s *Stream) decompress() error {
	inside, done, err := newDecompressor(s.Kind.ID, s.r)
	if err != nil {
		return damaged(join(s.Kind.Name, s.Name), noEOF(err))
	}
	outside := s.r
	s.SizeBytes = -1
	s.enter(inside, s.Kind.Name, layer{
		finish: func() error { return drained(outside) },
		close:  done,
	})
	return nil
}

// newDecompressor returns a reader for the content of a compressed file; done releases it.
// Concatenated files count as one.
func newDecompressor(codec string, r *bufio.Reader) (inside io.Reader, done func(), err error) {
	done = func() {}
	switch codec {
	case codecGzip:
		z := new(gzip.Reader)
		inside, err = newFrames(r, func() (io.Reader, error) {
			err := z.Reset(r)
			z.Multistream(false)
			return z, err
		})
	case codecXz:
		inside, err = xz.NewReader(r, MaxDictBytes)
	case codecZstd:
		var d *zstd.Decoder
		d, err = zstd.NewReader(r, zstd.WithDecoderMaxWindow(MaxDictBytes), zstd.WithDecoderLowmem(true), zstd.WithDecoderConcurrency(1))
		if err == nil {
			inside, done = d, d.Close
		}
	case codecBzip2:
		inside = bzip2.NewReader(r)
	case codecLz4:
		inside, err = newFrames(r, func() (io.Reader, error) { return lz4.NewReader(r), nil })
	default:
		err = fmt.Errorf("codec %q: %w", codec, scstore.ErrInvalid)
	}
	return inside, done, err
}

// frames reads concatenated compressed files. It skips zeros between and after them.
type frames struct {
	r    *bufio.Reader
	next func() (io.Reader, error) // starts the next file
	cur  io.Reader
}

func newFrames(r *bufio.Reader, next func() (io.Reader, error)) (*frames, error) {
	cur, err := next()
	return &frames{r: r, next: next, cur: cur}, err
}

// Read reads.
func (f *frames) Read(p []byte) (int, error) {
	for {
		n, err := f.cur.Read(p)
		if n > 0 || !errors.Is(err, io.EOF) {
			if errors.Is(err, io.EOF) {
				err = nil // the next call gets it again
			}
			return n, err
		}
		if err := skipZeros(f.r); err != nil {
			return 0, err
		}
		if f.cur, err = f.next(); err != nil {
			return 0, noEOF(err)
		}
	}
}

// skipZeros skips zeros. Errors: io.EOF.
func skipZeros(r *bufio.Reader) error {
	for {
		b, err := r.ReadByte()
		if err != nil {
			return err
		}
		if b != 0 {
			return r.UnreadByte()
		}
	}
}

// noEOF converts an unexpected io.EOF to an error of its own.
func noEOF(err error) error {
	if errors.Is(err, io.EOF) {
		return io.ErrUnexpectedEOF
	}
	return err
}

// drained checks that a decompressor has used all of its input. Zeros after that are
// padding from tapes and block-wise copies.
func drained(r *bufio.Reader) error {
	switch err := skipZeros(r); {
	case errors.Is(err, io.EOF):
		return nil
	case err != nil:
		return err
	}
	return scstore.Hint(fmt.Errorf("there are more bytes after its end: %w", scstore.ErrInvalid), hintPacked)
}

// Read reads the disk.
func (s *Stream) Read(p []byte) (int, error) {
	if s.err != nil {
		return 0, s.err
	}
	n, err := s.r.Read(p)
	if errors.Is(err, io.EOF) {
		err = s.finish()
	}
	if err != nil && !errors.Is(err, io.EOF) {
		err = s.readError(err)
	}
	s.err = err
	return n, err
}

// finish reads the rest of all layers after the disk. It returns io.EOF if they are
// complete.
func (s *Stream) finish() error {
	for _, v := range slices.Backward(s.layers) {
		if err := v.finish(); err != nil {
			return err
		}
	}
	return io.EOF
}

// hintPacked is the hint for incomplete layers.
const hintPacked = "fetch the file again, or unpack it first; to import its bytes unchanged, use scstore image import FILE NAME --format raw"

// readError converts errors of layers to ErrInvalid.
func (s *Stream) readError(err error) error {
	if len(s.layers) == 0 {
		return err // of the input itself
	}
	return damaged(s.Name, err)
}

// damaged converts an error of a decompressor or an archive to ErrInvalid. Errors with a
// sentinel, and those of the system, stay unchanged.
func damaged(where string, err error) error {
	switch {
	case errors.Is(err, xz.ErrMemlimit), errors.Is(err, zstd.ErrWindowSizeExceeded), errors.Is(err, zstd.ErrDecoderSizeExceeded):
		return scstore.Hint(fmt.Errorf("it needs more than %d bytes of memory to unpack: %w", MaxDictBytes, scstore.ErrInvalid),
			"unpack it first: xz -dc, or zstd -dc --long=31")
	case isOther(err):
		return err
	case errors.Is(err, io.ErrUnexpectedEOF), errors.Is(err, xz.ErrBuf):
		return scstore.Hint(fmt.Errorf("it is truncated in the middle of %s: %w", where, scstore.ErrInvalid), hintPacked)
	}
	return scstore.Hint(fmt.Errorf("it is damaged: %s: %v: %w", where, err, scstore.ErrInvalid), hintPacked)
}

// Close releases the decompressors.
func (s *Stream) Close() {
	for _, v := range slices.Backward(s.layers) {
		v.close()
	}
	s.layers = nil
}
