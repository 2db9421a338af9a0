package openstack

import (
	"bytes"
	"cmp"
	"context"
	"crypto/md5" //nolint:gosec // the checksum of Glance
	"crypto/sha512"
	"encoding/binary"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"strconv"
	"time"

	"scstore"
	"scstore/internal/api"
	"scstore/internal/diskfile"
	"scstore/internal/job"
	"scstore/internal/qemuimg"
)

// MaxUploads is how many files of images a host takes at once. Each may fill a part of its free space meanwhile.
const MaxUploads = 4

const (
	pieceBytes  = 1 << 20
	convertTime = time.Hour
)

// content is the disk of a new image.
type content struct {
	io.ReaderAt
	sizeBytes int64
	status    func(off, length int64, dst []scstore.Range) ([]scstore.Range, error) // nil: all may be data
}

// store writes the disk of an image, and makes its record active.
func (c *call) store(i image, from content, done func(*image)) error {
	var v api.Volume
	size := (from.sizeBytes + scstore.BlockSize - 1) / scstore.BlockSize * scstore.BlockSize
	err := christen(i.head, "image", func(name string) error {
		beside := c.anchor()
		to, err := c.Service.BeginImport(c.reading(beside), name, beside, size)
		if err != nil {
			return err
		}
		if err = c.pour(to, from); err == nil {
			v, err = to.Commit(c.ctx)
		}
		return errors.Join(err, to.Abort())
	})
	if err != nil {
		return err
	}
	if _, err = c.images.update(c, i, func(i *image) error {
		i.Volume, i.Saver, i.Killed = idOf(v.ID), "", false
		done(i)
		return nil
	}); err != nil {
		_, undone := c.Service.Remove(c.ctx, api.KindImage, v.Name, api.RemoveOptions{})
		return errors.Join(err, undone)
	}
	return nil
}

// pour copies all but the zeros.
func (c *call) pour(to api.Import, from content) error {
	piece, zeros := make([]byte, pieceBytes), make([]byte, pieceBytes)
	for off := int64(0); off < from.sizeBytes; {
		if from.status != nil {
			ranges, err := from.status(off, from.sizeBytes-off, nil)
			if err != nil {
				return err
			} else if ranges[0].State != scstore.RangeData {
				off += ranges[0].Length
				continue
			}
		}
		p := piece[:min(pieceBytes, from.sizeBytes-off)]
		_, err := from.ReadAt(p, off)
		if err = cmp.Or(err, c.ctx.Err()); err == nil && !bytes.Equal(p, zeros[:len(p)]) {
			err = to.WriteAt(p, off)
		}
		if off += int64(len(p)); err != nil {
			return err
		}
	}
	return nil
}

// abandon ends the saving of an image. An upload can be repeated then.
func (c *call) abandon(i image) error {
	_, err := c.images.update(c, i, func(r *image) error {
		if r.Saver == i.Saver && r.Began.Equal(i.Began) { // else it is complete, or another upload has begun
			r.Saver, r.Killed = "", r.Copy
		}
		return nil
	})
	return gone(err)
}

// scratch returns a file without a name.
func (c *call) scratch() (*os.File, error) {
	f, err := os.CreateTemp(c.Dir, "upload-")
	if err != nil {
		return nil, err
	}
	return f, os.Remove(f.Name())
}

// room returns how many bytes an upload may take at this host.
func (c *call) room() (int64, error) {
	h, err := c.hostNamed(c.Host)
	return cmp.Or(h.Figures, &api.Figures{}).FreeBytes / (2 * MaxUploads), err
}

// importMethod is the only one: no host fetches a URL that a tenant names.
const importMethod = "glance-direct"

// importImage ends a staged upload, which has done all the work.
func importImage(c *call) (any, error) {
	var req struct {
		Method      named `json:"method"`
		AllStores   any   `json:"all_stores"` // there is one
		MustSucceed any   `json:"all_stores_must_succeed"`
	}
	var text json.RawMessage
	i, err := owned(c, getImage, c.id())
	if err = cmp.Or(err, c.readInto(&text)); err == nil {
		err = decode(text, &req)
	}
	if err != nil || req.Method.Name != importMethod {
		return nil, cmp.Or(err, bad("The only import method is %s. Download the file, and upload it.", importMethod))
	}
	return nothing(c.images.update(c, i, func(i *image) error {
		if i.status() != "uploading" {
			return conflict("The image needs to be staged before it is imported.")
		}
		i.Staged = false
		return nil
	}))
}

func uploadImage(staged bool) handler {
	return func(c *call) (any, error) {
		i, err := owned(c, getImage, c.id())
		if err != nil {
			return nil, err
		}
		return nil, c.upload(i, staged)
	}
}

func (c *call) upload(i image, staged bool) (err error) {
	release, ok := c.uploads.Take(i.Project)
	if !ok {
		return fail(http.StatusServiceUnavailable, "This host takes %d uploads at once, and keeps one for other projects. Try again.", MaxUploads)
	}
	defer release()
	if i, err = c.images.update(c, i, func(i *image) error {
		if i.status() != "queued" {
			return conflict("The image has data, or is getting them.")
		} else if i.Format == "" {
			return bad("Set the image's disk_format first.")
		}
		i.Saver, i.Began, i.Staged = c.Host, now(), staged
		return nil
	}); err != nil {
		return err
	}
	if err = c.receive(i); err != nil { // also if the client has left
		c.note("end an upload", c.with(context.WithoutCancel(c.ctx)).abandon(i))
	}
	return err
}

// patient is a request's body that ends if its client is silent.
type patient struct{ *call }

func (p patient) Read(b []byte) (int, error) {
	_ = http.NewResponseController(p.w).SetReadDeadline(time.Now().Add(idleTimeout)) // only tests have no connection
	return p.r.Body.Read(b)
}

// receive keeps the file until it is complete, because an import begins with the size.
func (c *call) receive(i image) error {
	room, err := c.room()
	if err != nil {
		return err
	}
	file, err := c.scratch()
	if err != nil {
		return err
	}
	defer file.Close()
	short, long := md5.New(), sha512.New() //nolint:gosec // as above
	n, err := io.Copy(io.MultiWriter(file, short, long), io.LimitReader(patient{c}, room+1))
	_ = http.NewResponseController(c.w).SetReadDeadline(time.Time{})
	switch {
	case err != nil:
		return bad("The upload has ended early: %v.", err)
	case n > room:
		return tooLarge(room)
	case n == 0:
		return bad("The file is empty.")
	}
	disk, err := c.unpack(file, i.Format, room)
	if err != nil {
		return err
	}
	defer disk.Close()
	info, err := disk.Stat()
	if err != nil {
		return err
	}
	return c.store(i, content{disk, info.Size(), nil}, func(i *image) {
		i.SizeBytes, i.MD5, i.SHA512 = n, hex.EncodeToString(short.Sum(nil)), hex.EncodeToString(long.Sum(nil))
	})
}

func tooLarge(room int64) error {
	return fail(http.StatusRequestEntityTooLarge, "This host has room for an upload of %d MiB now. scstore image import needs none.", room/mib)
}

// unpack returns the raw disk in a file. It refuses a file that is not what its format says, and one that names
// other files. Source: docs/interop/qcow2.txt of QEMU.
func (c *call) unpack(file *os.File, format string, room int64) (*os.File, error) {
	head := make([]byte, diskfile.HeadBytes)
	n, _ := file.ReadAt(head, 0) // a short file is found out below
	switch kind := diskfile.Detect(head[:n]); {
	case format != "qcow2" && (kind.Class == diskfile.Format || kind.Class == diskfile.Packed):
		return nil, bad("The file is %s, and the image's disk_format is %s.", kind.Name, format)
	case format != "qcow2":
		return file, nil
	case kind.ID != diskfile.FormatQcow2:
		return nil, bad("The image's disk_format is qcow2, and the file is not.")
	case binary.BigEndian.Uint64(head[8:]) != 0 || diskfile.Qcow2HasDataFile(head):
		return nil, bad("The file refers to another one. Join them first: qemu-img convert -O qcow2 FILE NEW.")
	}
	disk, err := c.scratch()
	if err != nil {
		return nil, err
	}
	if err = c.convert(file, disk, room); err != nil {
		return nil, errors.Join(err, disk.Close())
	}
	return disk, nil
}

func (c *call) convert(file, disk *os.File, room int64) error {
	c, cancel := c.within(convertTime)
	defer cancel()
	const from, to = "/proc/self/fd/3", "/proc/self/fd/4"
	var out bytes.Buffer
	var needs struct{ Required int64 }
	run := func(args ...string) error {
		return qemuimg.RunConfined(c.ctx, qemuimg.Limit(&out, MaxBodyBytes), []*os.File{file, disk}, args...)
	}
	info, err := file.Stat()
	if err == nil {
		err = diskfile.Check(diskfile.Image{Format: diskfile.FormatQcow2, File: diskfile.File{ReaderAt: file, Size: info.Size()}})
	}
	if err == nil {
		err = run("measure", "--output=json", "-O", "qcow2", "-f", "qcow2", from)
	}
	if err == nil {
		err = json.Unmarshal(out.Bytes(), &needs)
	}
	if err != nil {
		return err
	} else if needs.Required > room {
		return tooLarge(room)
	}
	return run("convert", "-q", "-f", "qcow2", "-O", "raw", from, to)
}

// source reads a volume like a file.
type source struct{ api.Source }

func (s source) ReadAt(p []byte, off int64) (int, error) {
	_, err := s.Source.ReadAt(p, off, nil)
	return len(p), err
}

// downloadImage sends the file that was uploaded. Of a qcow2 file only the disk is left, which has other checksums.
func downloadImage(c *call) (any, error) {
	i, err := getImage(c, c.id())
	switch {
	case err != nil:
		return nil, err
	case i.status() != "active":
		c.status = http.StatusNoContent
		return nothing(0, nil)
	case i.Format == "qcow2":
		return nil, conflict("scstore keeps the disk, not the qcow2 file. scstore image export writes the disk.")
	}
	from, err := c.Service.OpenSource(c.reading(i.real.Name), api.KindImage, i.real.Name)
	if err != nil {
		return nil, err
	}
	defer from.Close()
	h := c.w.Header()
	h.Set("Content-Type", "application/octet-stream")
	if h.Set("Content-Length", strconv.FormatInt(i.SizeBytes, 10)); i.MD5 != "" {
		h.Set("Content-Md5", i.MD5)
	}
	_, _ = io.CopyBuffer(struct{ io.Writer }{c.w}, io.NewSectionReader(source{from}, 0, i.SizeBytes), make([]byte, pieceBytes)) // the client misses the rest
	return nothing(0, nil)
}

// capture begins an image of a volume as it is now.
func (c *call) capture(i *image, v stored) error {
	i.Project, i.Format, i.Container, i.Saver, i.Began, i.Copy = cmp.Or(v.Project, i.Project), "raw", "bare", c.Host, now(), true
	if err := i.check(); err != nil {
		return err
	}
	j, err := c.beginJob("image", i.Project+"/"+slug(i.Name, "image"))
	if err != nil {
		return err
	}
	i.Job = j.ID()
	if err := c.images.add(c, *i); err != nil {
		j.Discard()
		return err
	}
	i.Revision = 1
	moment, err := c.moment(v, i.ID)
	if err != nil {
		j.Discard()
		return errors.Join(err, c.images.remove(c, i.ID))
	}
	c.runJob(j, func(c *call) (api.Result, error) {
		err := c.with(job.Step(c.ctx)).copyImage(*i, moment)
		if c.life.Err() != nil {
			return api.Result{}, err
		}
		if c = c.with(job.Step(context.WithoutCancel(c.ctx))); err != nil {
			c.note("abandon an image", c.abandon(*i))
		}
		c.note("remove what an image was made of", c.reap())
		return api.Result{}, err
	})
	return nil
}

// copyImage reads a snapshot through a clone at this host.
func (c *call) copyImage(i image, snapshot string) error {
	clone, err := c.Service.CreateVolume(c.ctx, api.CreateVolume{Name: fmt.Sprintf("%s/copy-%s", i.Project, i.ID), From: snapshot})
	if err != nil {
		return err
	}
	v := volume{head: c.newHead(""), Dropped: true, For: i.ID}
	v.ID = idOf(clone.ID)
	if err := c.volumes.add(c, v); err != nil {
		return err
	}
	from, err := c.Service.OpenSource(c.ctx, api.KindVolume, clone.Name)
	if err != nil {
		return err
	}
	defer from.Close()
	return c.store(i, content{source{from}, from.Size(), from.Status}, func(i *image) { i.SizeBytes = from.Size() })
}

// createServerImage makes an image of a server's first disk, as after a loss of power.
func createServerImage(c *call, s *instance, arguments json.RawMessage) (any, error) {
	var req struct {
		Name     string            `json:"name"`
		Metadata map[string]string `json:"metadata"`
	}
	list, err := c.storedVolumes()
	v, found := find(list, func(v stored) bool { return v.real.ID == s.vm.Disks[0].ID && c.sees(v.Project) })
	if err == nil {
		err = decode(arguments, &req)
	}
	if err == nil {
		err = checkText("name", req.Name, true)
	}
	if err != nil || !found {
		return nil, cmp.Or(err, missing("Volume", s.Boot))
	}
	base, _ := c.images.lookup(cmp.Or(s.Image, v.Image))
	i, body := image{head: c.newHead("")}, object{"name": req.Name, "visibility": "private", "min_ram": base.MinRAM, "min_disk": wholeGiB(v.real.SizeBytes)}
	for _, properties := range []map[string]string{base.Metadata, {"image_type": "snapshot", "instance_uuid": s.ID}, req.Metadata} {
		for key, value := range properties {
			body[key] = value
		}
	}
	if err := c.setImage(&i, body); err != nil {
		return nil, err
	}
	if err := c.await(s, task{name: "createImage", state: snapshotting, from: append([]string{paused, suspended}, idle...), work: func(c *call, _ *instance) error { return c.capture(&i, v) }}); err != nil {
		return nil, err
	}
	if c.minor >= 45 {
		return object{"image_id": i.ID}, nil
	}
	c.w.Header().Set("Location", c.url("/image/v2/images/"+i.ID))
	return nothing(0, nil)
}
