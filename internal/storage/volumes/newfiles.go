package volumes

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/base/retry"
)

// The first bytes of a new file may be only at the host that made the file (package files). So whoever opens a file
// without content asks that host, which publishes them. The end of the file's id says which host that is.

const (
	makerBytes = 4 // of an id
	// publishPatience is how long an open waits for a packet from the host that made a file. Without one, that host
	// is not asked again until one comes, at most for silentFor.
	publishPatience = 2 * time.Second
	silentFor       = 10 * time.Second
)

// makerOf returns how the ids of files end that a host made. Other hosts' ids rarely end so, which costs a question.
func makerOf(disk meta.HostID) []byte {
	digest := sha256.Sum256([]byte(disk))
	return digest[:makerBytes]
}

func madeBy(id scstore.VolumeID, disk meta.HostID) bool { return bytes.HasSuffix(id[:], makerOf(disk)) }

// NewID returns an id for a file that this host makes.
func (v *FileVolumes) NewID() scstore.VolumeID {
	id := newID()
	copy(id[len(id)-makerBytes:], makerOf(v.Here))
	return id
}

// MadeHere reports whether this host made a file.
func (v *FileVolumes) MadeHere(id scstore.VolumeID) bool { return madeBy(id, v.Here) }

// Publish asks the host that made a file to publish its first bytes, and reports whether the file has content now.
// It waits for as long as packets come from that host. If none do, the file seems to be empty. Errors: ErrNoMajority
// at the limit of the command; a lasting one in that host's answer.
func (v *FileVolumes) Publish(ctx context.Context, id scstore.VolumeID) (has bool, err error) {
	hosts, err := v.hosts()
	maker := slices.IndexFunc(hosts, func(h meta.Host) bool {
		return h.State != meta.HostRemoved && h.Disk != v.Here && madeBy(id, h.Disk)
	})
	if err != nil || maker < 0 {
		return false, err
	}
	what := retry.For{What: "host " + hosts[maker].Name + " to publish a new file", Err: scstore.ErrNoMajority}
	err = retry.Do(retry.Ensure(ctx), what, retry.Repeatable, func(ctx context.Context) (err error) {
		if inode, err := v.Tree.Inode(id); err == nil && inode.Group != 0 { // maybe from a third host
			has = true
			return nil
		}
		has, err = v.publishAt(ctx, hosts[maker], id)
		return err
	})
	if err == nil && has {
		err = v.Tree.CatchUp(ctx)
	}
	return has, err
}

// publishAt asks a host once. Errors: ErrNoMajority if the host is there, but has not finished.
func (v *FileVolumes) publishAt(ctx context.Context, h meta.Host, id scstore.VolumeID) (has bool, err error) {
	heard := v.Hosts.Heard(h.Disk)
	if last, ok := v.silent.Load(h.Disk); ok && last.(silence).lasts(heard) { //nolint:forcetypeassert // it has nothing else
		return false, nil
	}
	asking, cancel := context.WithTimeout(ctx, publishPatience)
	defer cancel()
	var published api.Published
	maker, err := v.Hosts.At(asking, h.Disk)
	if err == nil {
		published, err = maker.Publish(asking, id)
	}
	switch {
	case err == nil:
		return published.Content, nil
	case ctx.Err() != nil:
		return false, context.Cause(ctx)
	case v.Hosts.Heard(h.Disk) == heard:
		v.silent.Store(h.Disk, silence{time.Now(), heard})
		v.Logger.Info("new files of a silent host may seem to be empty here", "host", h.Name, "err", err)
		return false, nil
	case asking.Err() != nil || retry.Repeatable(err) || errors.Is(err, scstore.ErrClosed):
		return false, fmt.Errorf("%v: %w", err, scstore.ErrNoMajority)
	case errors.Is(err, scstore.ErrVersion) || errors.Is(err, scstore.ErrNotFound): // its release has no such call
		return false, nil
	}
	return false, fmt.Errorf("ask host %s for a new file: %w", h.Name, err)
}

// silence is a question that a host has not answered, after heard packets.
type silence struct {
	since time.Time
	heard uint64
}

func (s silence) lasts(heard uint64) bool { return heard == s.heard && time.Since(s.since) < silentFor }
