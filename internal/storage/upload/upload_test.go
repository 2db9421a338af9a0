package upload

import (
	"bytes"
	"context"
	"errors"
	"io"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"testing/iotest"

	"scstore"
	"scstore/internal/api"
)

// image is an api.Import in memory.
type image struct {
	api.Import
	content      []byte
	writtenBytes int
	committed    bool
}

func (i *image) WriteAt(p []byte, off int64) error {
	i.writtenBytes += copy(i.content[off:][:len(p)], p)
	return nil
}
func (i *image) Commit(context.Context) (api.Volume, error) {
	i.committed = true
	return api.Volume{}, nil
}
func (i *image) Abort() error { return nil }

const diskBytes, dataBytes = 2 << 20, 512 << 10

// sampleDisk has data at both ends.
func sampleDisk() []byte {
	disk, random := make([]byte, diskBytes), rand.NewChaCha8([32]byte{1})
	_, _ = random.Read(disk[:dataBytes/2])
	_, _ = random.Read(disk[diskBytes-dataBytes/2:])
	return disk
}

// saved returns the file "out" that a script makes of the file "disk.raw".
func saved(t *testing.T, script string) []byte {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), "sh", "-ec", "cat > disk.raw; "+script)
	cmd.Dir, cmd.Stdin = t.TempDir(), bytes.NewReader(sampleDisk())
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%s: %v: %s", script, err, out)
	}
	file, err := os.ReadFile(filepath.Join(cmd.Dir, "out"))
	if err != nil {
		t.Fatal(err)
	}
	return file
}

func send(t *testing.T, file io.Reader, sizeBytes int, freeBytes int64) (*image, error) {
	t.Helper()
	got, dir := &image{}, t.TempDir()
	_, err := New(dir, func() int64 { return freeBytes }).Unpack(t.Context(), api.Upload{
		Reader: file, SizeBytes: int64(sizeBytes),
		Begin: func(n int64) (api.Import, error) { got.content = make([]byte, n); return got, nil },
	})
	if left, _ := os.ReadDir(dir); len(left) > 0 || got.committed != (err == nil) {
		t.Errorf("after %v: committed is %v, and the folder has %v", err, got.committed, left)
	}
	return got, err
}

func TestUnpack_StoresTheDiskOfEachKindOfFileOrNothing(t *testing.T) {
	for _, script := range []string{
		"cp disk.raw out", "gzip < disk.raw > out", "tar czf out disk.raw",
		"qemu-img convert -c -O qcow2 disk.raw out", "qemu-img convert -O qcow2 disk.raw q; gzip < q > out",
		"qemu-img convert -O vdi disk.raw out", "qemu-img convert -O vhdx disk.raw out", "qemu-img convert -O vmdk disk.raw out",
		"qemu-img convert -O vmdk -o subformat=streamOptimized disk.raw a.vmdk; echo '<Envelope/>' > a.ovf; tar cf out a.ovf a.vmdk",
		"qemu-img convert -O vpc -o force_size=on disk.raw out", "qemu-img convert -O vpc -o force_size=on,subformat=fixed disk.raw out",
	} {
		file := saved(t, script)
		for _, length := range []int{len(file), -1} {
			if got, err := send(t, bytes.NewReader(file), length, 1<<30); err != nil || !bytes.Equal(got.content, sampleDisk()) || got.writtenBytes != dataBytes {
				t.Errorf("%s, length %d: %d bytes, %d of them written: %v", script, length, len(got.content), got.writtenBytes, err)
			}
			broken := io.MultiReader(bytes.NewReader(file[:len(file)/2&^4095]), iotest.ErrReader(scstore.ErrUnreachable))
			if _, err := send(t, broken, length, 1<<30); err == nil {
				t.Errorf("%s, length %d: half an upload became an image", script, length)
			}
		}
	}
}

func TestUnpack_RefusesFilesThatAreNoWholeDisk(t *testing.T) {
	for script, want := range map[string]string{
		": > out": "empty",
		"echo '<!DOCTYPE html><html>Not found</html>' > out":                                           "it is ",
		"head -c 100000 disk.raw > out":                                                                "truncated",
		"qemu-img convert -O qcow2 disk.raw q; head -c 524288 q > out":                                 "truncated",
		"qemu-img create -f qcow2 -F raw -b $PWD/disk.raw out":                                         "another file",
		"qemu-img create -f qcow2 -o data_file=$PWD/data out 1M":                                       "another file",
		"qemu-img convert -O vmdk -o subformat=monolithicFlat disk.raw out":                            "another file",
		"qemu-img convert -O vmdk disk.raw a.vmdk; qemu-img create -f vmdk -F vmdk -b $PWD/a.vmdk out": "another file",
	} {
		file := saved(t, script)
		if _, err := send(t, bytes.NewReader(file), len(file), 1<<30); !errors.Is(err, scstore.ErrInvalid) || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %q", script, err, want)
		}
	}
}

func TestUnpack_StagesNoMoreThanItsShareOfTheFreeSpace(t *testing.T) {
	for script, want := range map[string]error{
		"cp disk.raw out":       nil,
		"gzip < disk.raw > out": scstore.ErrNoSpace,
		"yes | head -c 4194304 > y; qemu-img convert -c -O qcow2 y out": scstore.ErrNoSpace,
	} {
		file := saved(t, script)
		if _, err := send(t, bytes.NewReader(file), len(file), SpaceShares*(dataBytes-1)); !errors.Is(err, want) {
			t.Errorf("%s: %v, want %v", script, err, want)
		}
	}
}
