package volumes

import (
	"context"
	"errors"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/fs/blockdev"
	"scstore/fs/file"
	"scstore/internal/storage/replica/table"
)

// sizes reads from the content of a volume how large it is.
type sizes struct {
	*state
}

// lengthOf returns the length of a new volume as a file. The clone of a file contains its length.
func (sz *sizes) lengthOf(ctx context.Context, op meta.CreateVolume) (int64, error) {
	if op.SizeBytes != file.Capacity {
		return op.SizeBytes, nil
	}
	t, err := sz.trailer(ctx, op.ID, file.Open)
	return t.Length, err
}

// trailer returns the length and the time of a file's content.
func (sz *sizes) trailer(ctx context.Context, id scstore.VolumeID, open func(blockdev.Device) (*file.File, error)) (file.Trailer, error) {
	d, err := sz.Replicas.OpenNewest(ctx, id)
	if err != nil {
		return file.Trailer{}, err
	}
	defer d.Release()
	f, err := open(d)
	if err != nil {
		return file.Trailer{}, err
	}
	return f.Trailer(), nil
}

// wentBack writes the length and the time of a file's content to its inode, after the content went back to an
// earlier position. A disk has neither in its content, and gets the current time.
func (sz *sizes) wentBack(ctx context.Context, p place) {
	if p.SizeBytes != file.Capacity {
		sz.touch(p.ID)
		return
	}
	open := file.OpenOrEmpty // it may have gone back to before its first length
	if inode, err := sz.Tree.Inode(p.ID); err != nil || inode.SizeBytes == file.Capacity {
		open = file.Open
	}
	t, err := sz.trailer(ctx, p.ID, open)
	if err == nil {
		err = sz.Tree.Wrote(ctx, meta.Written{ID: p.ID, SizeBytes: t.Length, MtimeNs: t.MtimeNs})
	}
	if err != nil {
		sz.Logger.Warn("a file's length may be old until it is written", "file", p.Name, "err", err)
	}
}

// wentBackSoon is wentBack after a change that is decided. It waits only briefly for the file's owner.
func (sz *sizes) wentBackSoon(ctx context.Context, names *Names, name string) {
	soon, cancel := context.WithTimeout(context.WithoutCancel(ctx), currentTimeout)
	defer cancel()
	if p, err := names.findVolume(soon, name); err == nil { // without a name it is no file
		sz.wentBack(soon, p)
	}
}

// dataBytes counts the bytes that a volume stores itself. It returns nil if this takes
// longer than the deadline, or fails.
func (sz *sizes) dataBytes(id scstore.VolumeID, deadline time.Time) *int64 {
	t, err := sz.Replicas.Layout(id)
	if err != nil {
		return nil
	}
	var bytes int64
	late := errors.New("the deadline has passed")
	err = table.EachPiece(t, scstore.Extent{Count: uint64(t.SizeBytes()) / scstore.BlockSize}, func(p scstore.Piece) error {
		if p.State == scstore.PieceData {
			bytes += int64(p.Count) * scstore.BlockSize
		}
		if time.Now().After(deadline) {
			return late
		}
		return nil
	})
	if err != nil {
		return nil
	}
	return &bytes
}
