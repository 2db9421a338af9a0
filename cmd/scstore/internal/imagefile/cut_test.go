package imagefile

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"

	"scstore"
	"scstore/cmd/scstore/internal/cli"
	"scstore/internal/api"
)

// imported imports a file like the command does, and returns the bytes that the host would
// get.
func imported(ctx context.Context, stdin io.Reader, file string, o Options) ([]byte, error) {
	e := &cli.Env{Getenv: func(string) string { return "" }, Stdin: stdin, Stdout: cli.NewOutput(io.Discard), Stderr: io.Discard,
		Quiet: true}
	if err := checkFormat(o.Format); err != nil {
		return nil, err
	}
	src, err := openSource(ctx, e, file, o)
	if err != nil {
		return nil, err
	}
	defer src.close()
	if err := checkSizeFlag(e, o.size, src.sizeBytes); err != nil {
		return nil, err
	}
	padded, err := checkSize(src.sizeBytes)
	if err != nil {
		return nil, err
	}
	var stream bytes.Buffer
	out, err := api.NewStreamWriter(&stream, padded)
	if err == nil {
		err = src.fill(ctx, out, func(int64) {})
	}
	if err == nil {
		err = out.End()
	}
	if err != nil {
		return nil, err
	}
	return contents(&stream)
}

// contents returns the content of the disk in a stream.
func contents(r io.Reader) ([]byte, error) {
	in, err := api.NewStreamReader(r)
	if err != nil {
		return nil, err
	}
	disk := make([]byte, in.Size())
	for {
		f, err := in.Next()
		switch {
		case errors.Is(err, io.EOF):
			return disk, nil
		case err != nil:
			return nil, err
		case f.Data == nil:
			clear(disk[f.Offset:][:f.Length])
		default:
			copy(disk[f.Offset:], f.Data)
		}
	}
}

// randomDisk returns a disk of data that cannot be compressed, data that can, and
// holes.
func randomDisk(seed uint64, size int) []byte {
	rng := rand.New(rand.NewPCG(seed, 7))
	random := rand.NewChaCha8([32]byte{byte(seed)})
	disk := make([]byte, size)
	for at := 0; at < size; {
		part := disk[at:min(at+1+rng.IntN(200_000), size)]
		switch rng.IntN(3) {
		case 0:
			_, _ = random.Read(part) // it never fails
		case 1:
			copy(part, bytes.Repeat([]byte("the same again "), len(part)/15+1))
		}
		at += len(part)
	}
	_, _ = random.Read(disk[size-8192:]) // the end must not be zeros
	return disk
}

// tool runs a program.
func tool(t *testing.T, name string, args ...string) {
	t.Helper()
	if out, err := exec.Command(name, args...).CombinedOutput(); err != nil {
		t.Fatalf("%s %v: %v\n%s", name, args, err, out)
	}
}

// write makes a file.
func write(t *testing.T, file string, b []byte) string {
	t.Helper()
	if err := os.WriteFile(file, b, 0o600); err != nil {
		t.Fatal(err)
	}
	return file
}

// cutDiskBytes is no multiple of any cluster size.
const cutDiskBytes = 3<<20 + 8192

// cuttable is an image, with all files that it needs.
type cuttable struct {
	name string
	// build makes the image from a raw file, in the folder of that file, and returns the
	// file to import.
	build func(t *testing.T, raw string) string
}

// converted makes an image with qemu-img.
func converted(format, options string, args ...string) func(*testing.T, string) string {
	return func(t *testing.T, raw string) string {
		file := filepath.Join(filepath.Dir(raw), "disk."+format)
		all := append([]string{"convert", "-f", "raw", "-O", format}, args...)
		if options != "" {
			all = append(all, "-o", options)
		}
		tool(t, "qemu-img", append(all, raw, file)...)
		return file
	}
}

// packedBy makes a packed file of the raw file, or of what build makes.
func packedBy(build func(*testing.T, string) string, suffix, script string) func(*testing.T, string) string {
	return func(t *testing.T, raw string) string {
		if build != nil {
			raw = build(t, raw)
		}
		dir, name := filepath.Split(raw)
		tool(t, "sh", "-ec", "cd "+dir+"; f="+name+"; "+script)
		if build != nil {
			tool(t, "rm", raw)
		}
		return dir + name + suffix
	}
}

// overlay makes an image whose base holds half of the data.
func overlay(t *testing.T, raw string) string {
	file := filepath.Join(filepath.Dir(raw), "over.qcow2")
	base := converted("qcow2", "")(t, raw)
	tool(t, "qemu-img", "create", "-q", "-f", "qcow2", "-b", base, "-F", "qcow2", file)
	tool(t, "qemu-io", "-f", "qcow2", "-c", "write -P 7 70000 200000", file)
	tool(t, "qemu-img", "convert", "-f", "qcow2", "-O", "raw", file, raw)
	return file
}

// writtenQcow2 is an image that a guest wrote to: its clusters are in no order.
func writtenQcow2(t *testing.T, raw string) string {
	file := filepath.Join(filepath.Dir(raw), "written.qcow2")
	tool(t, "qemu-img", "create", "-q", "-f", "qcow2", "-o", "extended_l2=on,cluster_size=128k", file, fmt.Sprint(cutDiskBytes))
	tool(t, "qemu-io", "-f", "qcow2", "-c", "write -P 1 2M 4k", "-c", "write -P 2 0 1M", "-c", "write -z 512k 64k",
		"-c", "discard 64k 128k", "-c", "write -P 3 3149824 4k", "-c", "write -P 4 1300k 12k", file)
	tool(t, "qemu-img", "convert", "-f", "qcow2", "-O", "raw", file, raw)
	return file
}

func dataFile(t *testing.T, raw string) string {
	data := filepath.Join(filepath.Dir(raw), "data")
	return converted("qcow2", "data_file="+data)(t, raw)
}

var cuttables = []cuttable{
	{"qcow2", converted("qcow2", "")},
	{"qcow2 small clusters", converted("qcow2", "cluster_size=512")},
	{"qcow2 large clusters", converted("qcow2", "cluster_size=2M")},
	{"qcow2 compressed", converted("qcow2", "", "-c")},
	{"qcow2 zstd", converted("qcow2", "compression_type=zstd", "-c")},
	{"qcow2 version 2", converted("qcow2", "compat=0.10")},
	{"qcow2 preallocated", converted("qcow2", "preallocation=falloc")},
	{"qcow2 extended L2", writtenQcow2},
	{"qcow2 with a base", overlay},
	{"qcow2 with a data file", dataFile},
	{"vmdk", converted("vmdk", "")},
	{"vmdk stream", converted("vmdk", "subformat=streamOptimized")},
	{"vmdk flat", converted("vmdk", "subformat=monolithicFlat")},
	{"vmdk extents", converted("vmdk", "subformat=twoGbMaxExtentSparse")},
	{"vmdk flat extents", converted("vmdk", "subformat=twoGbMaxExtentFlat")},
	{"vdi", converted("vdi", "")},
	{"vdi static", converted("vdi", "static=on")},
	{"vhdx", converted("vhdx", "block_size=1M")},
	{"vhdx fixed", converted("vhdx", "subformat=fixed")},
	{"vpc", converted("vpc", "force_size=on")},
	{"vpc fixed", fixedVHD},
	{"gzip", packedBy(nil, ".gz", "gzip -k $f")},
	{"xz", packedBy(nil, ".xz", "xz -0 -k $f")},
	{"zstd", packedBy(nil, ".zst", "zstd -q $f")},
	{"bzip2", packedBy(nil, ".bz2", "bzip2 -1 -k $f")},
	{"lz4", packedBy(nil, ".lz4", "lz4 -q $f $f.lz4")},
	{"qcow2.xz", packedBy(converted("qcow2", ""), ".xz", "xz -0 -k $f")},
	{"tar", packedBy(nil, ".tar", "tar cf $f.tar $f")},
	{"tar with holes", packedBy(nil, ".tar", "tar cSf $f.tar $f")},
	{"tar.gz with holes", packedBy(nil, ".tar.gz", "tar czSf $f.tar.gz $f")},
	{"tar.zst of qcow2", packedBy(converted("qcow2", ""), ".tar.zst", "tar c $f | zstd -q > $f.tar.zst")},
	{"OVA", packedBy(converted("vmdk", "subformat=streamOptimized"), ".ova", "echo x > a.ovf; tar cf $f.ova a.ovf $f; rm a.ovf")},
	{
		"OVA with a compressed disk",
		packedBy(converted("vmdk", ""), ".ova", "echo x > a.ovf; gzip -k $f; tar cf $f.ova a.ovf $f.gz; rm a.ovf $f.gz"),
	},
}

// fixedVHD makes a VHD of fixed size with the usual name.
func fixedVHD(t *testing.T, raw string) string {
	file := filepath.Join(filepath.Dir(raw), "disk.vhd")
	tool(t, "qemu-img", "convert", "-f", "raw", "-O", "vpc", "-o", "subformat=fixed,force_size=on", raw, file)
	return file
}

// cuts returns lengths to cut a file of size bytes to.
func cuts(size int64, rng *rand.Rand) []int64 {
	list := []int64{0, 1, 100, 511, 512, 1024, 4096, 65535, 65536, 200 << 10, 300 << 10, 1 << 20, size / 2, size/2 + 1}
	for _, n := range []int64{1, 2, 100, 511, 512, 513, 1024, 1536, 4095, 4096, 65536, 65537, 1 << 20} {
		list = append(list, size-n)
	}
	for range 5 {
		list = append(list, rng.Int64N(size), rng.Int64N(size)&^511, rng.Int64N(size)&^0xffff)
	}
	list = slices.DeleteFunc(list, func(n int64) bool { return n < 0 || n >= size })
	slices.Sort(list)
	return slices.Compact(list)
}

// TestImport_ImagesThatWereCutOffAreRefused truncates each file of an image of each format
// at many places. The import must either return all bytes or fail.
//
//test:slow
func TestImport_ImagesThatWereCutOffAreRefused(t *testing.T) {
	for i, c := range cuttables {
		t.Run(c.name, func(t *testing.T) {
			dir := t.TempDir()
			t.Setenv("TMPDIR", t.TempDir())
			raw := write(t, filepath.Join(dir, "disk.raw"), randomDisk(uint64(i), cutDiskBytes))
			file := c.build(t, raw)
			want, err := os.ReadFile(raw)
			if err != nil {
				t.Fatal(err)
			}
			if err := os.Rename(raw, filepath.Join(t.TempDir(), "disk")); err != nil {
				t.Fatal(err)
			}
			o := Options{External: true}
			got, err := imported(t.Context(), nil, file, o)
			if err != nil || !bytes.Equal(got, want) {
				t.Fatalf("the whole image: %v, %d bytes, the same: %v", err, len(got), bytes.Equal(got, want))
			}
			others, err := os.ReadDir(dir)
			if err != nil {
				t.Fatal(err)
			}
			for _, other := range others {
				testCuts(t, filepath.Join(dir, other.Name()), file, want)
			}
			if left, err := os.ReadDir(os.Getenv("TMPDIR")); err != nil || len(left) > 0 {
				t.Errorf("temporary files are left: %v, %v", left, err)
			}
		})
	}
}

// testCuts cuts one file of an image.
func testCuts(t *testing.T, victim, file string, want []byte) {
	whole, err := os.ReadFile(victim)
	if err != nil {
		t.Fatal(err)
	}
	defer write(t, victim, whole)
	refused := 0
	for _, n := range cuts(int64(len(whole)), rand.New(rand.NewPCG(1, uint64(len(whole))))) {
		write(t, victim, whole[:n])
		got, err := imported(t.Context(), nil, file, Options{External: true})
		switch {
		case err == nil && !bytes.Equal(got, want):
			t.Errorf("%s, cut to %d of %d bytes: imported, but not what it was", filepath.Base(victim), n, len(whole))
		case err != nil && !errors.Is(err, scstore.ErrInvalid) && !errors.Is(err, scstore.ErrCorrupt):
			t.Errorf("%s, cut to %d of %d bytes: %v, want ErrInvalid", filepath.Base(victim), n, len(whole), err)
		case err != nil:
			refused++
			if _, ok := errors.AsType[*scstore.HintError](err); !ok {
				t.Errorf("%s, cut to %d of %d bytes: no hint: %v", filepath.Base(victim), n, len(whole), err)
			}
		}
	}
	if refused == 0 && len(whole) > 0 {
		t.Errorf("%s: not one of its cuts was refused", filepath.Base(victim))
	}
}
