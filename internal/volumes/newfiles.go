package volumes

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/retry"
)

// The first bytes of a new file may be only at the host that made the file (package files). So whoever opens a file
// without content asks that host, which publishes them. The end of the file's id says which host that is.

const (
	makerBytes = 4 // of an id
	// publishPatience is how long an open waits for the host that made a file. If that does not answer, it is not
	// asked again for silentFor.
	publishPatience = 2 * time.Second
	silentFor       = 10 * time.Second
)

// makerOf returns how the ids of files end that a host made. Other hosts' ids rarely end so, which costs a question.
func makerOf(disk meta.DiskID) []byte {
	digest := sha256.Sum256([]byte(disk))
	return digest[:makerBytes]
}

func madeBy(id scstore.VolumeID, disk meta.DiskID) bool { return bytes.HasSuffix(id[:], makerOf(disk)) }

// NewID returns an id for a file that this host makes.
func (v *FileVolumes) NewID() scstore.VolumeID {
	id := newID()
	copy(id[len(id)-makerBytes:], makerOf(v.Here))
	return id
}

// MadeHere reports whether this host made a file.
func (v *FileVolumes) MadeHere(id scstore.VolumeID) bool { return madeBy(id, v.Here) }

// Publish asks the host that made a file to publish its first bytes, and reports whether the file has content now.
func (v *FileVolumes) Publish(ctx context.Context, id scstore.VolumeID) bool {
	hosts, err := v.hosts()
	if err != nil {
		return false // the caller's next step returns the error
	}
	for _, h := range hosts {
		if h.State == meta.HostRemoved || h.Disk == v.Here || !madeBy(id, h.Disk) {
			continue
		}
		if since, ok := v.silent.Load(h.Disk); ok && time.Since(since.(time.Time)) < silentFor { //nolint:forcetypeassert // it has only times
			return false
		}
		ctx, cancel := context.WithTimeout(ctx, publishPatience)
		defer cancel()
		has, err := v.publishAt(ctx, h.Disk, id)
		if err != nil && !errors.Is(err, scstore.ErrBusy) { // it is gone, or of an older release
			v.silent.Store(h.Disk, time.Now())
			v.Logger.Info("new files of another host may seem to be empty here", "host", h.Name, "for", silentFor, "err", err)
		}
		return err == nil && has
	}
	return false
}

// publishAt asks one host. If the file has content, this host knows that afterwards.
func (v *FileVolumes) publishAt(ctx context.Context, at meta.DiskID, id scstore.VolumeID) (has bool, err error) {
	busy := func(err error) bool { return errors.Is(err, scstore.ErrBusy) }
	err = retry.Do(ctx, retry.Host(v.Log.HostName(at)), busy, func(ctx context.Context) error {
		maker, err := v.Hosts.At(ctx, at)
		if err != nil {
			return err
		}
		published, err := maker.Publish(ctx, id)
		has = published.Content
		return err
	})
	if err == nil && has {
		err = v.Tree.CatchUp(ctx)
	}
	return has, err
}
