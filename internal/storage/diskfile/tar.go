package diskfile

import (
	"archive/tar"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path"
	"slices"
	"strings"

	"scstore"
)

// MaxMembers bounds the members of an archive that are read.
const MaxMembers = 1 << 20

// diskSuffixes are the suffixes of disks in archives.
var diskSuffixes = []string{".vmdk", ".vhd", ".vhdx", ".vdi", ".qcow2", ".raw", ".img"}

// packedSuffixes may follow one of them.
var packedSuffixes = []string{".gz", ".xz", ".zst", ".bz2", ".lz4"}

// isDisk reports whether a member of an archive is a disk, judging by its name. A member in
// a folder is more likely a file of some system, so the user has to name it.
func isDisk(h *tar.Header) bool {
	name := path.Clean(h.Name)
	if !isFile(h) || strings.Contains(name, "/") {
		return false
	}
	name = strings.ToLower(name)
	for _, s := range packedSuffixes {
		name = strings.TrimSuffix(name, s)
	}
	return slices.ContainsFunc(diskSuffixes, func(s string) bool { return strings.HasSuffix(name, s) })
}

// isFile reports whether a member is a regular file, sparse or not.
func isFile(h *tar.Header) bool { return h.Typeflag == tar.TypeReg || h.Typeflag == tar.TypeGNUSparse }

// isSparse reports whether the archive stores the member in another form than its content.
func isSparse(h *tar.Header) bool {
	if h.Typeflag == tar.TypeGNUSparse {
		return true
	}
	for key := range h.PAXRecords {
		if strings.HasPrefix(key, "GNU.sparse.") {
			return true
		}
	}
	return false
}

// eofReader records whether its input has ended. An archive ends before its input does.
type eofReader struct {
	io.Reader
	ended bool
}

// Read reads.
func (r *eofReader) Read(p []byte) (int, error) {
	n, err := r.Reader.Read(p)
	if errors.Is(err, io.EOF) {
		r.ended = true
	}
	return n, err
}

// archive iterates over the members of a tar archive.
type archive struct {
	t       *tar.Reader
	in      *eofReader
	member  string // name of the disk; empty: the only one
	disks   []string
	members int
}

func newArchive(in *eofReader, member string) *archive {
	return &archive{t: tar.NewReader(in), in: in, member: member}
}

// next returns the next possible disk. Errors: io.EOF after the last one,
// io.ErrUnexpectedEOF if the archive has no end.
func (a *archive) next() (*tar.Header, error) {
	for {
		h, err := a.t.Next()
		switch {
		case errors.Is(err, io.EOF) && a.in.ended:
			return nil, io.ErrUnexpectedEOF
		case err != nil:
			return nil, err
		}
		if a.members++; a.members > MaxMembers {
			return nil, fmt.Errorf("the archive has more than %d members: %w", MaxMembers, scstore.ErrInvalid)
		}
		wanted := isDisk(h)
		if a.member != "" {
			wanted = isFile(h) && path.Clean(h.Name) == path.Clean(a.member)
		}
		if wanted {
			a.disks = append(a.disks, h.Name)
			return h, nil
		}
	}
}

// verdict returns the error for an archive without exactly one disk.
func (a *archive) verdict() error {
	switch {
	case len(a.disks) == 0 && a.member != "":
		return fmt.Errorf("the tar archive has no file %q: %w", a.member, scstore.ErrNotFound)
	case len(a.disks) == 0:
		return scstore.Hint(fmt.Errorf("it is a tar archive without a disk: %w", scstore.ErrInvalid),
			"list the archive with tar -t, and select the disk with scstore image import FILE NAME --disk MEMBER")
	case len(a.disks) > 1:
		return scstore.Hint(fmt.Errorf("the tar archive has several disks: %s: %w", strings.Join(quoted(a.disks), ", "), scstore.ErrInvalid), "select one disk with scstore image import FILE NAME --disk MEMBER")
	}
	return nil
}

// maxListed bounds the disks that an error lists.
const maxListed = 10

func quoted(names []string) []string {
	var list []string
	for _, n := range names[:min(len(names), maxListed)] {
		list = append(list, fmt.Sprintf("%.100q", n))
	}
	if len(names) > maxListed {
		list = append(list, "and more")
	}
	return list
}

// rest searches the rest of the archive for further disks.
func (a *archive) rest() error {
	for len(a.disks) <= maxListed {
		if _, err := a.next(); errors.Is(err, io.EOF) {
			break
		} else if err != nil {
			return err
		}
	}
	return a.verdict()
}

// enterTar continues with the disk in an archive.
func (s *Stream) enterTar(member string) error {
	in := &eofReader{Reader: s.r}
	a := newArchive(in, member)
	h, err := a.next()
	if errors.Is(err, io.EOF) {
		return a.verdict()
	}
	if err != nil {
		return damaged(join("a tar archive", s.Name), err)
	}
	s.archived = true
	s.enter(a.t, fmt.Sprintf("%.100q in a tar archive", h.Name), layer{
		finish: func() error {
			if err := a.rest(); err != nil {
				return err
			}
			_, err := io.Copy(io.Discard, in) // the archive's padding
			return err
		},
		close: func() {},
	})
	s.SizeBytes = h.Size
	return nil
}

// Member is a file in an archive.
type Member struct {
	Name   string
	Offset int64 // in the archive; -1 if the file is not stored contiguously
	Size   int64
}

// FindMember returns the disk in an archive that Unpack would choose. Errors: ErrInvalid if
// there is none or more than one, or the archive is truncated; ErrNotFound.
func FindMember(r io.ReaderAt, sizeBytes int64, member string) (Member, error) {
	section := io.NewSectionReader(r, 0, sizeBytes)
	in := &seekEOFReader{eofReader{Reader: section}, section}
	a := &archive{t: tar.NewReader(in), in: &in.eofReader, member: member}
	h, err := a.next()
	var m Member
	if err == nil {
		m = Member{Name: h.Name, Offset: -1, Size: h.Size}
		if !isSparse(h) {
			m.Offset, err = section.Seek(0, io.SeekCurrent)
		}
	}
	if errors.Is(err, io.EOF) {
		return Member{}, a.verdict()
	}
	if err == nil {
		err = a.rest()
	}
	if err != nil {
		return Member{}, damaged("a tar archive", err)
	}
	return m, nil
}

// seekEOFReader lets the archive skip unneeded members.
type seekEOFReader struct {
	eofReader
	io.Seeker
}

// isOther reports whether an error does not concern the content: it is the system's or the
// caller's, or has a hint already.
func isOther(err error) bool {
	_, hinted := errors.AsType[*scstore.HintError](err)
	_, system := errors.AsType[*fs.PathError](err)
	return hinted || system || errors.Is(err, scstore.ErrInvalid) || errors.Is(err, scstore.ErrNotFound) ||
		errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded)
}
