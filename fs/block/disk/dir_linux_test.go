package disk_test

import (
	"bytes"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"testing"

	"scstore"
	"scstore/fs/block/disk"
	"scstore/fs/block/disk/disktest"
)

func openDir(t testing.TB) *disk.Dir {
	t.Helper()
	d, err := disk.OpenDir(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	return d
}

func TestDir_Conformance(t *testing.T) {
	disktest.Run(t, func(t *testing.T) disk.FS { return openDir(t) })
}

func TestOpenDir_RefusesWhatIsNoFolder(t *testing.T) {
	dir := t.TempDir()
	if _, err := disk.OpenDir(filepath.Join(dir, "missing")); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("a missing folder: %v", err)
	}
	path := filepath.Join(dir, "file")
	if err := os.WriteFile(path, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := disk.OpenDir(path); !errors.Is(err, scstore.ErrInvalid) {
		t.Errorf("a file: %v", err)
	}
}

func TestDir_ListsFilesOnlyAndFollowsNoLink(t *testing.T) {
	d := openDir(t)
	if err := os.Mkdir(filepath.Join(d.Path(), "sub"), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.Symlink("/etc/passwd", filepath.Join(d.Path(), "link")); err != nil {
		t.Fatal(err)
	}
	if names, err := d.List(); err != nil || len(names) != 0 {
		t.Errorf("names %q, %v", names, err)
	}
	if f, err := d.Open("link"); !errors.Is(err, scstore.ErrInvalid) {
		t.Errorf("opened a link: %v, %v", f, err)
	}
}

func TestDir_HotCallsDoNotAllocate(t *testing.T) {
	f, err := openDir(t).Create("x")
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	p := bytes.Repeat([]byte{1}, 1<<16)
	bufs := make([][]byte, disk.MaxVecBuffers)
	for i := range bufs {
		bufs[i] = p[:1024]
	}
	for name, call := range map[string]func() error{
		"ReadAt":    func() error { _, err := f.ReadAt(p, 0); return err },
		"ReadNowAt": func() error { _, err := f.ReadNowAt(p, 0); return err },
		"WriteVec":  func() error { return f.WriteVec(bufs, 0) },
		"WriteAt":   func() error { _, err := f.WriteAt(p, 0); return err },
	} {
		if _, err := f.WriteAt(p, 0); err != nil {
			t.Fatal(err)
		}
		var failed error
		if got := testing.AllocsPerRun(100, func() { failed = errors.Join(failed, call()) }); got != 0 || failed != nil {
			t.Errorf("%s: %v allocations, %v", name, got, failed)
		}
	}
}

func TestDir_CachedBytesAreReadNow(t *testing.T) {
	f, err := openDir(t).Create("x")
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	want := bytes.Repeat([]byte{7}, 1<<16)
	if _, err := f.WriteAt(want, 0); err != nil {
		t.Fatal(err)
	}
	got := make([]byte, len(want))
	if ok, err := f.ReadNowAt(got, 0); !ok || err != nil || !bytes.Equal(got, want) {
		t.Errorf("just written, and not read at once: %t, %v", ok, err)
	}
	if ok, err := f.ReadNowAt(got, 1); ok || err != nil {
		t.Errorf("a read over the end: %t, %v; want false", ok, err)
	}
}

func TestDir_FullDiskIsErrNoSpace(t *testing.T) {
	d, err := disk.OpenDir("/dev")
	if err != nil {
		t.Fatal(err)
	}
	f, err := d.Open("full") // answers every write with ENOSPC
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	if _, err := f.WriteAt(make([]byte, 4096), 0); !errors.Is(err, scstore.ErrNoSpace) {
		t.Errorf("write: %v, want %v", err, scstore.ErrNoSpace)
	}
	if err := f.WriteVec([][]byte{make([]byte, 10), make([]byte, 10)}, 0); !errors.Is(err, scstore.ErrNoSpace) {
		t.Errorf("write vector: %v, want %v", err, scstore.ErrNoSpace)
	}
}

// Reads go to an aligned address first. Whatever the caller's address and the file's length, the bytes
// are those of the file, and no others change.
func TestDir_ReadsToAnyAddress(t *testing.T) {
	f, err := openDir(t).Create("x")
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	content := make([]byte, 3*scstore.BlockSize+100)
	for i := range content {
		content[i] = byte(i * 7 >> 3)
	}
	if _, err := f.WriteAt(content, 0); err != nil {
		t.Fatal(err)
	}
	const margin = 80
	for at := range margin {
		for _, length := range []int{0, 1, 511, 512, 600, scstore.BlockSize, len(content) - 10, len(content) - 9, len(content) + 20, len(content) + 70} {
			want := bytes.Repeat([]byte{0xee}, at+length+margin)
			buf := bytes.Clone(want)
			n, err := f.ReadAt(buf[at:at+length], 10)
			if fits := copy(want[at:at+length], content[10:]); n != fits || (err == nil) != (fits == length) {
				t.Errorf("%d bytes to address %d: read %d, %v; want %d", length, at, n, err, fits)
			}
			if !bytes.Equal(buf[:at+n], want[:at+n]) || !bytes.Equal(buf[at+length:], want[at+length:]) {
				t.Errorf("%d bytes to address %d: other content", length, at)
			}
			clear(buf[at : at+length])
			if ok, err := f.ReadNowAt(buf[at:at+length], 10); ok != (n == length) || err != nil || ok && !bytes.Equal(buf, want) {
				t.Errorf("now, %d bytes to address %d: %v, %v, or other content", length, at, ok, err)
			}
		}
	}
}

func TestDir_HintsChangeNoByte(t *testing.T) {
	f, err := openDir(t).Create("x")
	if err != nil {
		t.Fatal(err)
	}
	want := bytes.Repeat([]byte("seven b"), 1<<19)
	if _, err := f.WriteAt(want, 0); err != nil {
		t.Fatal(err)
	}
	for _, when := range []string{"before a sync", "after it"} {
		f.(disk.Dropper).Drop(0, int64(len(want)))
		for off := int64(0); off <= 4<<20; off += 2 << 20 { // the last ones reach beyond the end
			if _, err := f.(disk.Loader).Load(off, 2<<20); err != nil {
				t.Errorf("%s: %v", when, err)
			}
		}
		got := make([]byte, len(want))
		if _, err := f.ReadAt(got, 0); err != nil || !bytes.Equal(got, want) {
			t.Errorf("%s: the bytes differ: %v", when, err)
		}
		if err := f.Datasync(); err != nil {
			t.Fatal(err)
		}
	}
	if err := f.Close(); err != nil {
		t.Fatal(err)
	}
	if _, err := f.(disk.Loader).Load(0, 1<<20); err == nil {
		t.Error("a closed file was loaded")
	}
}
