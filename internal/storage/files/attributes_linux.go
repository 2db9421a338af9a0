package files

import (
	"context"
	"errors"
	"fmt"

	"golang.org/x/sys/unix"

	"scstore"
	"scstore/consensus/meta"
	"scstore/fs/file"
)

// The attributes of a new file without a volume are set on this machine, like its content.
// tar sets the time, the owner and the mode of each file before it closes the file. That
// would be three entries in the log of the namespace, one after the other. Instead, one
// entry has all of them once the file has its volume.
//
// The mark has them as an extended attribute, so they survive the end of this process.
const attributes = "user.scstore.attributes"

// setAttr sets attributes, on this machine if the file is new.
func (fs *FS) setAttr(ctx context.Context, op meta.SetAttr) error {
	c := fs.opened(op.ID)
	if c != nil && c.staging.Load() != nil {
		if done, err := c.setHere(op); done || err != nil {
			return err
		}
	}
	if c != nil && op.Set&timesOfContent != 0 { // else tell could write an earlier time after this one
		c.turn.Lock()
		defer c.turn.Unlock()
	}
	n, err := fs.o.Catalog.SetAttr(ctx, op)
	if c := fs.opened(op.ID); c != nil && err == nil { // perhaps only since the change began
		c.changed(n, op.Set)
	}
	return err
}

// timesOfContent are the attributes that set the time of modification, which the content has too.
const timesOfContent = meta.AttrMtime | meta.AttrSize

// changed updates an open file after its attributes were set. While the file has a mark, the next process would take the time
// from the content, so it is saved there too. If that fails, the inode has it all the same.
func (c *content) changed(n scstore.Inode, which meta.Attrs) {
	f := c.file.Load()
	if f == nil || which&timesOfContent == 0 {
		return
	}
	f.SetMtime(n.MtimeNs)
	if c.marked.Load() {
		_, _ = c.try(func(current *file.File) error {
			if current != f {
				return nil
			}
			return f.Save()
		})
	}
}

// setHere sets attributes on this machine. It reports false if the file has its volume, or if
// the marks cannot have extended attributes.
func (c *content) setHere(op meta.SetAttr) (done bool, err error) {
	c.turn.Lock()
	defer c.turn.Unlock()
	if c.staging.Load() == nil {
		return false, nil
	}
	op.AtNs = nowNs()
	op.Set &^= meta.AttrSize // the content has it
	if op.Set&meta.AttrMtime != 0 {
		_, err = c.try(func(f *file.File) error {
			f.SetMtime(op.MtimeNs)
			return f.Save()
		})
	}
	if earlier := c.attributes.Load(); earlier != nil {
		op = earlier.Then(op)
	}
	if err == nil {
		err = unix.Setxattr(c.fs.markPath(c.id), attributes, meta.Command{Op: op}.AppendTo(nil), 0)
	}
	if errors.Is(err, unix.ENOTSUP) {
		return false, nil
	}
	if err != nil {
		return false, fmt.Errorf("set attributes of a new file: %w", err)
	}
	c.attributes.Store(&op)
	c.ctimeNs.Store(op.AtNs)
	return true, nil
}

// publish publishes the attributes of a new file, which is like any other from then on.
func (c *content) publish(ctx context.Context) error {
	c.turn.Lock()
	defer c.turn.Unlock()
	if set := c.attributes.Load(); set != nil {
		if err := c.fs.publish(ctx, *set); err != nil {
			return err
		}
		c.attributes.Store(nil)
	}
	c.staging.Store(nil)
	return nil
}

func (fs *FS) publish(ctx context.Context, set meta.SetAttr) error {
	inode, err := fs.o.Catalog.Inode(set.ID)
	if err == nil {
		set.AtNs = max(set.AtNs, inode.CtimeNs) // it may have got another name since
		_, err = fs.o.Catalog.SetAttr(ctx, set)
	}
	if err != nil && !errors.Is(err, scstore.ErrNotFound) {
		return err
	}
	if err = unix.Removexattr(fs.markPath(set.ID), attributes); errors.Is(err, unix.ENOENT) {
		return nil
	}
	return err
}

// savedAttributes returns the attributes that the last process did not publish, or nil.
func (fs *FS) savedAttributes(id scstore.VolumeID) (*meta.SetAttr, error) {
	b := make([]byte, 256)
	n, err := unix.Getxattr(fs.markPath(id), attributes, b)
	if errors.Is(err, unix.ENODATA) || errors.Is(err, unix.ENOTSUP) || errors.Is(err, unix.ENOENT) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("read the attributes of a new file: %w", err)
	}
	command, _, err := meta.ParseCommand(b[:n])
	if set, ok := command.Op.(meta.SetAttr); ok {
		return &set, nil
	}
	return nil, err
}

// recoverAttributes publishes the attributes that the last process did not.
func (fs *FS) recoverAttributes(ctx context.Context, id scstore.VolumeID) error {
	set, err := fs.savedAttributes(id)
	if set == nil {
		return err
	}
	return fs.publish(ctx, *set)
}
