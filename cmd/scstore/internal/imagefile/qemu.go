package imagefile

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"scstore"
	"scstore/internal/api"
	"scstore/internal/storage/diskfile"
	"scstore/internal/storage/qemuimg"
)

// The limits of qemu-img, which reads untrusted files.
const (
	checkTimeout  = 10 * time.Minute // to check the tables of an image
	maxQemuOutput = 64 << 20         // bytes of its output
)

// qemuFormats are the supported formats. Others are rare, and QEMU's code for them is less
// tested.
var qemuFormats = []string{
	diskfile.FormatRaw, diskfile.FormatQcow2, diskfile.FormatVMDK, diskfile.FormatVDI, diskfile.FormatVHDX, diskfile.FormatVHD,
}

// diskImage is a file that qemu-img converts, with the output of qemu-img info.
type diskImage struct {
	in     *input
	format string
	files  []fingerprint // all files of the image

	VirtualSize int64  `json:"virtual-size"`
	Filename    string `json:"filename"`
	Format      string `json:"format"`
	Backing     string `json:"backing-filename"`
	FullBacking string `json:"full-backing-filename"`
	Encrypted   bool   `json:"encrypted"`
	Dirty       bool   `json:"dirty-flag"`
	Specific    struct {
		Data struct {
			DataFile string `json:"data-file"`
			Extents  []struct {
				Filename string `json:"filename"`
			} `json:"extents"`
		} `json:"data"`
	} `json:"format-specific"`
}

// checkFormat refuses unsupported formats.
func checkFormat(format string) error {
	if format == "" || slices.Contains(qemuFormats, format) {
		return nil
	}
	return scstore.Hint(fmt.Errorf("format %q: %w", format, scstore.ErrInvalid), "the formats are %s", strings.Join(qemuFormats, ", "))
}

// openImage opens an image of a format with tables. It refuses one that cannot be imported
// completely. head is the beginning of the file.
func openImage(ctx context.Context, in *input, head []byte, kind diskfile.Kind, o Options) (*source, error) {
	d := &diskImage{in: in, format: o.Format}
	if d.format == "" {
		d.format = kind.ID
	}
	if !o.External && diskfile.Qcow2HasDataFile(head) {
		return nil, external("a data file")
	}
	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	text, err := d.qemuImg(ctx, "info", "--output=json")
	if err != nil {
		return nil, d.explain(ctx, err)
	}
	if err := json.Unmarshal(text, d); err != nil {
		return nil, fmt.Errorf("read the answer of qemu-img: %w", err)
	}
	if err := d.validate(ctx, o); err != nil {
		return nil, err
	}
	return &source{
		sizeBytes: d.VirtualSize, dataBytes: d.dataBytes(ctx), close: func() { _ = in.file.Close() }, // it was only read
		fill: func(ctx context.Context, out *api.StreamWriter, at func(int64)) error {
			return d.convert(ctx, out, at)
		},
	}, nil
}

// dataBytes returns the size that the image would have as an uncompressed qcow2 file, or 0 after an error.
func (d *diskImage) dataBytes(ctx context.Context) int64 {
	var measured struct {
		Required int64 `json:"required"`
	}
	text, err := d.qemuImg(ctx, "measure", "--output=json", "-O", "qcow2")
	if err != nil || json.Unmarshal(text, &measured) != nil {
		return 0
	}
	return measured.Required
}

// explain returns why qemu-img could not open the image: usually because it is truncated.
func (d *diskImage) explain(ctx context.Context, err error) error {
	if !errors.Is(err, scstore.ErrInvalid) || ctx.Err() != nil {
		return err
	}
	if _, checkErr := d.check(ctx, d.layer()); errors.Is(checkErr, scstore.ErrInvalid) {
		return checkErr
	}
	return err
}

// inherited is the path of the first file that qemu-img inherits.
const inherited = "/proc/self/fd/3"

// path returns the path that qemu-img opens.
func (d *diskImage) path() string {
	if d.in.path == "" {
		return inherited
	}
	return d.in.path
}

// inherits returns the open files that qemu-img inherits.
func (d *diskImage) inherits() []*os.File {
	if d.in.path == "" {
		return []*os.File{d.in.file}
	}
	return nil
}

// spec returns the arguments that identify the image. For a VHD it takes the size from the
// footer: the geometry, which QEMU uses by default, may be smaller.
func (d *diskImage) spec() ([]string, error) {
	info, err := d.in.file.Stat()
	if err != nil {
		return nil, fmt.Errorf("examine the file: %w", err)
	}
	isPart := d.in.offset != 0 || info.Mode().IsRegular() && d.in.sizeBytes != info.Size()
	if !isPart && d.format != diskfile.FormatVHD {
		return []string{"-f", d.format, d.path()}, nil
	}
	file := map[string]any{"driver": "file", "filename": d.path()}
	if isPart {
		// In an archive, zeros follow a member up to the next sector.
		size := (d.in.sizeBytes + diskfile.SectorSize - 1) / diskfile.SectorSize * diskfile.SectorSize
		file = map[string]any{"driver": "raw", "offset": d.in.offset, "size": size, "file": file}
	}
	node := map[string]any{"driver": d.format, "file": file}
	if d.format == diskfile.FormatVHD {
		node["force_size_calc"] = "current_size"
	}
	text, err := json.Marshal(node)
	if err != nil {
		return nil, fmt.Errorf("name the image: %w", err)
	}
	return []string{"json:" + string(text)}, nil
}

// qemuImg runs qemu-img on the image.
func (d *diskImage) qemuImg(ctx context.Context, args ...string) ([]byte, error) {
	spec, err := d.spec()
	if err != nil {
		return nil, err
	}
	var out bytes.Buffer
	err = runQemuImg(ctx, qemuimg.Limit(&out, maxQemuOutput), d.inherits(), append(args, spec...)...)
	return out.Bytes(), err
}

// external is the error for an image that refers to other files without permission.
func external(other string) error {
	return scstore.Hint(fmt.Errorf("the image refers to %s: %w", other, scstore.ErrInvalid),
		"if you trust the source of the image, add --allow-external to read both files")
}

// validate refuses an image that cannot be imported completely, or that refers to files
// that the user has not permitted.
func (d *diskImage) validate(ctx context.Context, o Options) error {
	if d.Encrypted {
		return scstore.Hint(fmt.Errorf("the image is encrypted: %w", scstore.ErrInvalid), "decrypt the image first with qemu-img convert")
	}
	layers := []layer{d.layer()}
	for _, name := range d.others() {
		other, err := localFile(name)
		if err != nil {
			return err
		}
		if d.in.path == "" || d.in.depth > 0 {
			return scstore.Hint(fmt.Errorf("the image refers to %q, which cannot be found from here: %w", other, scstore.ErrInvalid),
				"unpack the image, put the missing file beside it, and import the unpacked image")
		}
		if _, err := os.Stat(other); errors.Is(err, os.ErrNotExist) {
			return scstore.Hint(fmt.Errorf("the image refers to %q, which does not exist: %w", other, scstore.ErrInvalid),
				"provide the missing file, or point the image at its new path: qemu-img rebase -u -b NEW FILE")
		}
		if !o.External {
			return external(strconv.Quote(other))
		}
	}
	if d.Backing != "" {
		backing, err := d.backing(ctx)
		if err != nil {
			return err
		}
		layers = append(layers, backing...)
	}
	for _, l := range layers {
		files, err := d.check(ctx, l)
		if err != nil {
			return l.name(err)
		}
		d.files = append(d.files, files...)
	}
	return d.qemuCheck(ctx, layers)
}

// localFile returns the path in a name that QEMU reads: PATH or file:PATH. Errors: ErrInvalid for
// its names of other things.
func localFile(name string) (string, error) {
	path := strings.TrimPrefix(name, "file:")
	if protocol, _, found := strings.Cut(path, ":"); found && !strings.Contains(protocol, "/") {
		return "", scstore.Hint(fmt.Errorf("the image refers to %q, which is not the path of a file: %w", name, scstore.ErrInvalid),
			"if you trust the source of the image, merge it into one file first: qemu-img convert -O qcow2 FILE NEW")
	}
	return path, nil
}

// others returns the other files to which the image refers.
func (d *diskImage) others() []string {
	var list []string
	if d.Backing != "" {
		list = append(list, cmp.Or(d.FullBacking, d.Backing))
	}
	if f := d.Specific.Data.DataFile; f != "" {
		list = append(list, beside(d.path(), f))
	}
	for _, x := range d.Specific.Data.Extents {
		if x.Filename != d.path() && d.in.depth == 0 && d.in.path != "" {
			list = append(list, x.Filename)
		}
	}
	return list
}

// beside resolves a file name in the file at path.
func beside(path, name string) string {
	if filepath.IsAbs(name) {
		return name
	}
	return filepath.Join(filepath.Dir(path), name)
}

// runQemuImg is qemuimg.Run with the hints for a person who has the file.
func runQemuImg(ctx context.Context, out io.Writer, extra []*os.File, args ...string) error {
	err := qemuimg.Run(ctx, out, extra, args...)
	switch e, about := errors.AsType[*qemuimg.Error](err); {
	case !about:
		return err
	case strings.Contains(e.Complaint, "Is another process using the image"):
		return inUse()
	case strings.Contains(e.Complaint, "log that needs to be replayed"):
		return unclean("FILE")
	}
	return scstore.Hint(err, "run qemu-img info or qemu-img check for details; with --format raw the bytes are imported unchanged")
}
