package diskfile

import (
	"archive/tar"
	"bytes"
	"errors"
	"io"
	"strings"
	"testing"
	"testing/iotest"

	"github.com/klauspost/compress/gzip"
	"github.com/klauspost/compress/zstd"
	"github.com/pierrec/lz4/v4"

	"scstore"
)

func gzipped(t testing.TB, b []byte) []byte {
	var out bytes.Buffer
	w := gzip.NewWriter(&out)
	closed(t, w, b)
	return out.Bytes()
}

func lz4ed(t testing.TB, b []byte) []byte {
	var out bytes.Buffer
	closed(t, lz4.NewWriter(&out), b)
	return out.Bytes()
}

func zstded(t testing.TB, b []byte) []byte {
	var out bytes.Buffer
	w, err := zstd.NewWriter(&out)
	if err != nil {
		t.Fatal(err)
	}
	closed(t, w, b)
	return out.Bytes()
}

func closed(t testing.TB, w io.WriteCloser, b []byte) {
	t.Helper()
	if _, err := w.Write(b); err != nil {
		t.Fatal(err)
	}
	if err := w.Close(); err != nil {
		t.Fatal(err)
	}
}

// tarred returns an archive of members: name, content, name, content.
func tarred(t testing.TB, members ...string) []byte {
	var out bytes.Buffer
	w := tar.NewWriter(&out)
	for i := 0; i < len(members); i += 2 {
		if err := w.WriteHeader(&tar.Header{Name: members[i], Size: int64(len(members[i+1])), Mode: 0o600}); err != nil {
			t.Fatal(err)
		}
		if _, err := io.WriteString(w, members[i+1]); err != nil {
			t.Fatal(err)
		}
	}
	if err := w.Close(); err != nil {
		t.Fatal(err)
	}
	return out.Bytes()
}

// unpacked returns the disk of a packed file.
func unpacked(b []byte, member string) ([]byte, error) {
	s, err := Unpack(iotest.OneByteReader(bytes.NewReader(b)), member)
	if err != nil {
		return nil, err
	}
	defer s.Close()
	return io.ReadAll(s)
}

var disk = strings.Repeat("a disk of some sectors, or nearly", 1000)

func TestUnpack(t *testing.T) {
	one, two := disk[:10000], disk[10000:]
	for name, packed := range map[string][]byte{
		"nothing around it":        []byte(disk),
		"gzip":                     gzipped(t, []byte(disk)),
		"gzip in parts":            append(gzipped(t, []byte(one)), gzipped(t, []byte(two))...),
		"gzip with padding":        append(gzipped(t, []byte(disk)), make([]byte, 1000)...),
		"gzip in gzip":             gzipped(t, gzipped(t, []byte(disk))),
		"zstd":                     zstded(t, []byte(disk)),
		"zstd in parts":            append(zstded(t, []byte(one)), zstded(t, []byte(two))...),
		"lz4":                      lz4ed(t, []byte(disk)),
		"lz4 in parts":             append(lz4ed(t, []byte(one)), lz4ed(t, []byte(two))...),
		"tar":                      tarred(t, "./disk.raw", disk),
		"OVA":                      tarred(t, "a.ovf", "<xml>", "a.mf", "hash", "a-disk1.vmdk", disk),
		"tar.gz":                   gzipped(t, tarred(t, "readme", "", "disk.raw", disk, "etc/initrd.img", "no disk")),
		"tar of gz":                tarred(t, "a.vmdk.gz", string(gzipped(t, []byte(disk)))),
		"tar with bytes behind it": append(tarred(t, "disk.raw", disk), make([]byte, 10240)...),
	} {
		got, err := unpacked(packed, "")
		if err != nil || string(got) != disk {
			t.Errorf("%s: got %d bytes, %v", name, len(got), err)
		}
	}
	got, err := unpacked(gzipped(t, tarred(t, "a.raw", "no", "folder/b", disk)), "./folder/b")
	if err != nil || string(got) != disk {
		t.Errorf("a member by its name: got %d bytes, %v", len(got), err)
	}
}

func TestUnpack_WhatIsNotWholeOrNoDiskIsRefused(t *testing.T) {
	deep := []byte(disk)
	for range MaxLayers + 1 {
		deep = gzipped(t, deep)
	}
	g := gzipped(t, []byte(disk))
	wrong := bytes.Clone(g)
	wrong[len(wrong)-6] ^= 1
	archive := tarred(t, "disk.raw", disk)
	for name, tt := range map[string]struct {
		packed []byte
		member string
		says   string
	}{
		"gzip, cut":             {g[:len(g)-1], "", "truncated"},
		"gzip, cut in its head": {g[:9], "", "truncated"},
		"gzip, wrong checksum":  {wrong, "", "damaged"},
		"gzip and then others":  {append(bytes.Clone(g), "more"...), "", "invalid"},
		"lz4 and then others":   {append(lz4ed(t, []byte(disk)), "more"...), "", "invalid"},
		"too many layers":       {deep, "", "more than 4 layers"},
		"zip in gzip":           {gzipped(t, []byte("PK\x03\x04")), "", "a zip archive"},
		"zip in tar":            {tarred(t, "disk.img", "PK\x03\x04"), "", "a zip archive"},
		"tar without a disk":    {tarred(t, "etc/passwd", "root"), "", "without a disk"},
		"tar with two disks":    {tarred(t, "a.vmdk", disk, "b.vmdk", disk), "", "several disks"},
		"tar, cut after a disk": {archive[:len(archive)-1024], "", "truncated"},
		"tar, cut in a disk":    {archive[:2000], "", "truncated"},
		"a member of no tar":    {g, "disk.raw", "has no members"},
		"zstd with much memory": {[]byte("\x28\xb5\x2f\xfd\x00\x90\x01\x00\x00"), "", "memory"},
		"xz with much memory":   {hugeXz(), "", "memory"},
	} {
		_, err := unpacked(tt.packed, tt.member)
		_, hinted := errors.AsType[*scstore.HintError](err)
		if !errors.Is(err, scstore.ErrInvalid) || !strings.Contains(err.Error(), tt.says) || !hinted && name != "too many layers" {
			t.Errorf("%s: got %v, want %q, ErrInvalid, with a hint", name, err, tt.says)
		}
	}
	if _, err := unpacked(archive, "nosuch"); !errors.Is(err, scstore.ErrNotFound) {
		t.Errorf("a member that is not there: got %v, want ErrNotFound", err)
	}
}

// hugeXz returns the beginning of an xz file with a dictionary of 1.5 GiB, written by xz -0
// with --lzma2=dict=1536MiB.
func hugeXz() []byte {
	return []byte("\xfd7zXZ\x00\x00\x04\xe6\xd6\xb4F\x02\x00!\x01%\x00\x00\x00;x{A\x01\x00\x03abc\n\x00")
}

func TestUnpack_ErrorsOfTheInputStayWhatTheyAre(t *testing.T) {
	boom := errors.New("the cable broke")
	if _, err := Unpack(iotest.ErrReader(boom), ""); !errors.Is(err, boom) {
		t.Errorf("got %v", err)
	}
}

func TestFindMember(t *testing.T) {
	b := tarred(t, "a.ovf", "<xml>", "a.vmdk", disk, "b.txt", "text")
	m, err := FindMember(bytes.NewReader(b), int64(len(b)), "")
	if err != nil || m.Name != "a.vmdk" || m.Size != int64(len(disk)) || string(b[m.Offset:][:m.Size]) != disk {
		t.Errorf("got %+v, %v", m, err)
	}
	if m, err = FindMember(bytes.NewReader(b), int64(len(b)), "b.txt"); err != nil || string(b[m.Offset:][:m.Size]) != "text" {
		t.Errorf("by name: got %+v, %v", m, err)
	}
	for _, n := range []int{len(b) - 1024, len(b) - 2000, 3000} {
		if _, err := FindMember(bytes.NewReader(b), int64(n), ""); !errors.Is(err, scstore.ErrInvalid) {
			t.Errorf("cut to %d bytes: got %v, want ErrInvalid", n, err)
		}
	}
}

func FuzzUnpack(f *testing.F) {
	f.Add(gzipped(f, []byte(disk[:600])))
	f.Add(zstded(f, []byte(disk[:600])))
	f.Add(lz4ed(f, []byte(disk[:600])))
	f.Add(hugeXz())
	f.Add(tarred(f, "disk.raw", disk[:600]))
	f.Fuzz(func(t *testing.T, b []byte) {
		if s, err := Unpack(bytes.NewReader(b), ""); err == nil {
			_, err = io.CopyN(io.Discard, s, 64<<20)
			if err != nil && !errors.Is(err, io.EOF) && !errors.Is(err, scstore.ErrInvalid) && !errors.Is(err, scstore.ErrNotFound) {
				t.Errorf("read: %v", err)
			}
			s.Close()
		} else if !errors.Is(err, scstore.ErrInvalid) {
			t.Errorf("got %v, want ErrInvalid", err)
		}
		if m, err := FindMember(bytes.NewReader(b), int64(len(b)), ""); err == nil && m.Offset+m.Size > int64(len(b)) {
			t.Errorf("a member beyond the end: %+v", m)
		}
	})
}
