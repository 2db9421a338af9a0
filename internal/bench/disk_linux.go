package bench

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"scstore"
)

// sectorBytes is the unit of a block device's statistics, whatever its real sectors are.
const sectorBytes = 512

// disk is an empty ext4 file system of a known size on a loop device. The device reads and
// writes its file directly, so that no page is cached twice and a cold read is cold.
type disk struct {
	dir       string   // the mount point
	sizeBytes int64    // of the file system, as statfs reports it
	device    *os.File // the kernel detaches the loop device when this and the mount are gone
	mounted   bool
}

// newDisk makes a disk of sizeBytes in the folder parent. Its file has no name and its device
// detaches itself, so that even a killed benchmark leaves only a mount.
func newDisk(ctx context.Context, parent string, sizeBytes int64) (_ *disk, err error) {
	d := &disk{}
	if d.dir, err = os.MkdirTemp(parent, "scstore-disk-"); err != nil {
		return nil, fmt.Errorf("make a directory for the disk: %w", err)
	}
	defer func() {
		if err != nil {
			err = errors.Join(fmt.Errorf("make the disk: %w", err), d.remove())
		}
	}()
	if err := d.attach(ctx, sizeBytes); err != nil {
		return nil, err
	}
	// Lazy initialisation would write in the background of the first measurement.
	if _, err := output(ctx, "mkfs.ext4", "-q", "-F", "-b", "4096", "-m", "0",
		"-E", "nodiscard,lazy_itable_init=0,lazy_journal_init=0", d.device.Name()); err != nil {
		return nil, scstore.Hint(err, "mkfs.ext4 is part of e2fsprogs")
	}
	if err := unix.Mount(d.device.Name(), d.dir, "ext4", 0, ""); err != nil {
		return nil, fmt.Errorf("mount %s: %w", d.device.Name(), err)
	}
	d.mounted = true
	var st unix.Statfs_t
	if err := unix.Statfs(d.dir, &st); err != nil {
		return nil, fmt.Errorf("examine %q: %w", d.dir, err)
	}
	d.sizeBytes = int64(st.Blocks) * st.Bsize
	return d, nil
}

// attach sets the device up.
func (d *disk) attach(ctx context.Context, sizeBytes int64) (err error) {
	image := filepath.Join(d.dir, "image")
	defer func() { err = errors.Join(err, os.RemoveAll(image)) }()
	if err := writeImage(ctx, image, sizeBytes); err != nil {
		return err
	}
	ctx = context.WithoutCancel(ctx) // an interrupt between these steps would leave the device behind
	name, err := output(ctx, "losetup", "--find", "--show", "--direct-io=on", image)
	if err != nil {
		return scstore.Hint(err, "the disk needs losetup, loop devices, and a directory on a file system with direct I/O")
	}
	d.device, err = os.Open(name)
	_, detach := output(ctx, "losetup", "--detach", name) // takes effect at the last close
	if err := errors.Join(err, detach); err != nil {
		return err
	}
	if strings.TrimSpace(text(d.sys("loop/dio"))) != "1" {
		return scstore.Hint(fmt.Errorf("%s does not use direct I/O: %w", name, scstore.ErrInvalid),
			"name a directory on ext4 or xfs with --dir")
	}
	return nil
}

// writeImage writes every byte of a new file. Otherwise the first target would pay for its allocation.
func writeImage(ctx context.Context, path string, sizeBytes int64) (err error) {
	f, err := os.OpenFile(path, os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	const syncEvery = 256 * fillUnit
	payload := randomPayload(0, fillUnit) // a virtual disk may not store zeros
	for at := int64(fillUnit); at <= sizeBytes; at += fillUnit {
		if _, err := f.Write(payload); err != nil {
			return err
		}
		if at%syncEvery == 0 || at == sizeBytes {
			if err := errors.Join(ctx.Err(), f.Sync(), unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED)); err != nil {
				return err
			}
		}
	}
	return nil
}

// sys returns the path of a file that describes the device.
func (d *disk) sys(name string) string {
	return filepath.Join("/sys/block", filepath.Base(d.device.Name()), name)
}

// remove undoes newDisk, also a part of it.
func (d *disk) remove() (err error) {
	if d.mounted && unix.Unmount(d.dir, 0) != nil { // somebody's shell may be in it
		err = unix.Unmount(d.dir, unix.MNT_DETACH)
	}
	if d.device != nil {
		err = errors.Join(err, d.device.Close())
	}
	if err = errors.Join(err, os.Remove(d.dir)); err != nil {
		return fmt.Errorf("remove the disk %q: %w", d.dir, err)
	}
	return nil
}

// sync writes all dirty pages of the file system.
func (d *disk) sync() error {
	f, err := os.Open(d.dir)
	if err != nil {
		return err
	}
	return errors.Join(unix.Syncfs(int(f.Fd())), f.Close())
}

// writtenBytes syncs, and returns how many bytes the device has written so far.
func (d *disk) writtenBytes() (int64, error) {
	if err := d.sync(); err != nil {
		return 0, err
	}
	fields := strings.Fields(text(d.sys("stat")))
	if len(fields) <= statWrittenSectors {
		return 0, fmt.Errorf("read %s: %w", d.sys("stat"), scstore.ErrNotFound)
	}
	n, err := strconv.ParseInt(fields[statWrittenSectors], 10, 64)
	return n * sectorBytes, err
}

// dropCache removes the pages of all files on the disk from memory, and those of no other file.
func (d *disk) dropCache() error {
	if err := d.sync(); err != nil {
		return err
	}
	return dropCache(d.dir)
}
