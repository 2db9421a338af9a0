package image

import (
	"bytes"
	"cmp"
	"context"
	"crypto/md5"
	"crypto/sha512"
	"encoding/hex"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"os"
	"strconv"
	"time"

	"scstore"
	"scstore/internal/api"
	"scstore/internal/base/share"
	"scstore/internal/frontend/openstack/cloud"
	"scstore/internal/storage/diskfile"
	"scstore/internal/storage/upload"
)

// MaxUploads is how many files of images a host takes at once. Each may fill a part of its free space meanwhile.
const MaxUploads = 4

const pieceBytes = 1 << 20

// uploads are those that a host takes now, by project.
var uploads = cloud.Local[share.Pool]{New: func() *share.Pool { return share.New(MaxUploads) }}

// Content is the disk of a new image.
type Content struct {
	io.ReaderAt
	SizeBytes int64
	Status    func(off, length int64, dst []scstore.Range) ([]scstore.Range, error) // nil: all may be data
}

// StoreDisk writes the disk of an image, and makes its record active.
func StoreDisk(c *cloud.Call, i Image, from Content, done func(*Image)) error {
	var v api.Volume
	size := (from.SizeBytes + scstore.BlockSize - 1) / scstore.BlockSize * scstore.BlockSize
	err := cloud.CreateNamed(i.Head, "image", func(name string) error {
		beside := (*anchorOf.Of(c))(c)
		to, err := c.Service.BeginImport(c.Reading(beside), name, beside, size)
		if err != nil {
			return err
		}
		if err = copyData(c, to, from); err == nil {
			v, err = to.Commit(c.Ctx)
		}
		return errors.Join(err, to.Abort())
	})
	if err != nil {
		return err
	}
	if _, err = Table.Update(c, i, func(i *Image) error {
		i.Volume, i.Saver, i.Killed = cloud.IDOf(v.ID), "", false
		done(i)
		return nil
	}); err != nil {
		_, undone := c.Service.Remove(c.Ctx, api.KindImage, v.Name, api.RemoveOptions{})
		return errors.Join(err, undone)
	}
	return nil
}

// copyData copies all but the zeros.
func copyData(c *cloud.Call, to api.Import, from Content) error {
	piece, zeros := make([]byte, pieceBytes), make([]byte, pieceBytes)
	for off := int64(0); off < from.SizeBytes; {
		if from.Status != nil {
			ranges, err := from.Status(off, from.SizeBytes-off, nil)
			if err != nil {
				return err
			} else if ranges[0].State != scstore.RangeData {
				off += ranges[0].Length
				continue
			}
		}
		p := piece[:min(pieceBytes, from.SizeBytes-off)]
		_, err := from.ReadAt(p, off)
		if err = cmp.Or(err, c.Ctx.Err()); err == nil && !bytes.Equal(p, zeros[:len(p)]) {
			err = to.WriteAt(p, off)
		}
		if off += int64(len(p)); err != nil {
			return err
		}
	}
	return nil
}

// Abandon ends the saving of an image. An upload can be repeated then.
func Abandon(c *cloud.Call, i Image) error {
	_, err := Table.Update(c, i, func(r *Image) error {
		if r.Saver == i.Saver && r.Began.Equal(i.Began) { // else it is complete, or another upload has begun
			r.Saver, r.Killed = "", r.Copy
		}
		return nil
	})
	return cloud.Gone(err)
}

// uploadSpace returns how many bytes an upload may take at this host.
func uploadSpace(c *cloud.Call) (int64, error) {
	h, err := c.HostNamed(c.Host)
	return cmp.Or(h.Figures, &api.Figures{}).FreeBytes / (2 * MaxUploads), err
}

// importMethod is the only one: no host fetches a URL that a tenant names.
const importMethod = "glance-direct"

// importImage ends a staged upload, which has done all the work.
func importImage(c *cloud.Call) (any, error) {
	var req struct {
		Method      cloud.Named `json:"method"`
		AllStores   any         `json:"all_stores"` // there is one
		MustSucceed any         `json:"all_stores_must_succeed"`
	}
	var text json.RawMessage
	i, err := cloud.Owned(c, Get, c.ID())
	if err == nil {
		err = c.ReadInto(&text)
	}
	if err == nil {
		err = cloud.Decode(text, &req)
	}
	if err != nil || req.Method.Name != importMethod {
		return nil, cmp.Or(err, cloud.Bad("The only import method is %s. Download the file, and upload it.", importMethod))
	}
	return cloud.Nothing(Table.Update(c, i, func(i *Image) error {
		if i.Status() != "uploading" {
			return cloud.Conflict("The image needs to be staged before it is imported.")
		}
		i.Staged = false
		return nil
	}))
}

func uploadImage(staged bool) cloud.Handler {
	return func(c *cloud.Call) (any, error) {
		i, err := cloud.Owned(c, Get, c.ID())
		if err != nil {
			return nil, err
		}
		return nil, takeUpload(c, i, staged)
	}
}

func takeUpload(c *cloud.Call, i Image, staged bool) (err error) {
	release, ok := uploads.Of(c).Take(i.Project)
	if !ok {
		return cloud.Fail(http.StatusServiceUnavailable, "This host takes %d uploads at once, and keeps one for other projects. Try again.", MaxUploads)
	}
	defer release()
	if i, err = Table.Update(c, i, func(i *Image) error {
		if i.Status() != "queued" {
			return cloud.Conflict("The image has data, or is getting them.")
		} else if i.Format == "" {
			return cloud.Bad("Set the image's disk_format first.")
		}
		i.Saver, i.Began, i.Staged = c.Host, cloud.Now(), staged
		return nil
	}); err != nil {
		return err
	}
	if err = receive(c, i); err != nil { // also if the client has left
		c.Note("end an upload", Abandon(c.With(context.WithoutCancel(c.Ctx)), i))
	}
	return err
}

// patient is a request's body that ends if its client is silent.
type patient struct{ *cloud.Call }

func (p patient) Read(b []byte) (int, error) {
	_ = http.NewResponseController(p.Writer).SetReadDeadline(time.Now().Add(cloud.IdleTimeout)) // only tests have no connection
	return p.Request.Body.Read(b)
}

// receive keeps the file until it is complete, because an import begins with the size.
func receive(c *cloud.Call, i Image) error {
	room, err := uploadSpace(c)
	if err != nil {
		return err
	}
	file, err := upload.Stage{Dir: c.Dir}.NewFile()
	if err != nil {
		return err
	}
	defer file.Close()
	short, long := md5.New(), sha512.New() //nolint:gosec // as above
	n, err := io.Copy(io.MultiWriter(file, short, long), io.LimitReader(patient{c}, room+1))
	_ = http.NewResponseController(c.Writer).SetReadDeadline(time.Time{})
	switch {
	case err != nil:
		return cloud.Bad("The upload has ended early: %v.", err)
	case n > room:
		return tooLarge(room)
	case n == 0:
		return cloud.Bad("The file is empty.")
	}
	disk, err := unpack(c, file, i.Format, room)
	if err != nil {
		return err
	}
	defer disk.Close()
	info, err := disk.Stat()
	if err != nil {
		return err
	}
	return StoreDisk(c, i, Content{disk, info.Size(), nil}, func(i *Image) {
		i.SizeBytes, i.MD5, i.SHA512 = n, hex.EncodeToString(short.Sum(nil)), hex.EncodeToString(long.Sum(nil))
	})
}

func tooLarge(room int64) error {
	return cloud.Fail(http.StatusRequestEntityTooLarge, "This host has room for an upload of %d MiB now. scstore image import needs none.", room/cloud.MiB)
}

// unpack returns the raw disk in a file. It refuses a file that is not what its format says, and one that names
// other files.
func unpack(c *cloud.Call, file *os.File, format string, room int64) (*os.File, error) {
	head := make([]byte, diskfile.HeadBytes)
	n, _ := file.ReadAt(head, 0) // a short file is found out below
	switch kind := diskfile.Detect(head[:n]); {
	case format != "qcow2" && (kind.Class == diskfile.Format || kind.Class == diskfile.Packed):
		return nil, cloud.Bad("The file is %s, and the image's disk_format is %s.", kind.Name, format)
	case format != "qcow2":
		return file, nil
	case kind.ID != diskfile.FormatQcow2:
		return nil, cloud.Bad("The image's disk_format is qcow2, and the file is not.")
	}
	disk, _, err := upload.Stage{Dir: c.Dir, MaxBytes: room}.Convert(c.Ctx, file, diskfile.FormatQcow2)
	switch {
	case errors.Is(err, upload.ErrNotAlone):
		return nil, cloud.Bad("The file refers to another one. Join them first: qemu-img convert -O qcow2 FILE NEW.")
	case errors.Is(err, scstore.ErrNoSpace):
		return nil, tooLarge(room)
	}
	return disk, err
}

// Source reads a volume like a file.
type Source struct{ api.Source }

// ReadAt is that of io.ReaderAt.
func (s Source) ReadAt(p []byte, off int64) (int, error) {
	_, err := s.Source.ReadAt(p, off, nil)
	return len(p), err
}

// downloadImage sends the file that was uploaded. Of a qcow2 file only the disk is left, which has other checksums.
func downloadImage(c *cloud.Call) (any, error) {
	i, err := Get(c, c.ID())
	switch {
	case err != nil:
		return nil, err
	case i.Status() != "active":
		c.Status = http.StatusNoContent
		return cloud.Nothing(0, nil)
	case i.Format == "qcow2":
		return nil, cloud.Conflict("scstore keeps the disk, not the qcow2 file. scstore image export writes the disk.")
	}
	from, err := c.Service.OpenSource(c.Reading(i.Native.Name), api.KindImage, i.Native.Name)
	if err != nil {
		return nil, err
	}
	defer from.Close()
	h := c.Writer.Header()
	h.Set("Content-Type", "application/octet-stream")
	if h.Set("Content-Length", strconv.FormatInt(i.SizeBytes, 10)); i.MD5 != "" {
		h.Set("Content-Md5", i.MD5)
	}
	_, _ = io.CopyBuffer(struct{ io.Writer }{c.Writer}, io.NewSectionReader(Source{from}, 0, i.SizeBytes), make([]byte, pieceBytes)) // the client misses the rest
	return cloud.Nothing(0, nil)
}
