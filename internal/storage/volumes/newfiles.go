package volumes

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/base/failpoint"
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

// signatureOf returns how the ids of files end that a host made. Other hosts' ids rarely end so, which costs a question.
func signatureOf(disk meta.HostID) []byte {
	digest := sha256.Sum256([]byte(disk))
	return digest[:makerBytes]
}

func madeBy(id scstore.VolumeID, disk meta.HostID) bool {
	return bytes.HasSuffix(id[:], signatureOf(disk))
}

// NewID returns an id for a file that this host makes.
func (v *FileVolumes) NewID() scstore.VolumeID {
	id := newID()
	copy(id[len(id)-makerBytes:], signatureOf(v.Here))
	return id
}

// MadeHere reports whether this host made a file.
func (v *FileVolumes) MadeHere(id scstore.VolumeID) bool { return madeBy(id, v.Here) }

// Publish is that of files.Volumes. It waits for as long as packets come from the host that made the file.
func (v *FileVolumes) Publish(ctx context.Context, id scstore.VolumeID) error {
	if err := v.Tree.CatchUp(retry.Look(ctx)); err != nil { // any host may just have given it a volume
		return err
	}
	maker, found, err := v.makerOf(id)
	if err != nil || !found {
		return err
	}
	has := false
	what := retry.For{What: "host " + maker.Name + " to publish a new file", Err: scstore.ErrNoMajority}
	unfinished := func(err error) bool { return retry.Repeatable(err) && !errors.Is(err, scstore.ErrUnreachable) }
	err = retry.Do(retry.Ensure(ctx), what, unfinished, func(ctx context.Context) (err error) {
		if v.Tree.IsPublished(id) {
			return nil
		}
		has, err = v.publishAt(ctx, maker, id)
		return err
	})
	if err == nil && has {
		err = v.Tree.CatchUp(ctx)
	}
	if errors.Is(err, scstore.ErrUnreachable) && failpoint.Planted("first-bytes-have-no-fence") {
		return nil
	}
	return err
}

// makerOf returns the host that made a file, if that is another member.
func (v *FileVolumes) makerOf(id scstore.VolumeID) (maker meta.Host, found bool, err error) {
	hosts, err := v.hosts()
	for _, h := range hosts {
		if h.State != meta.HostRemoved && h.Disk != v.Here && madeBy(id, h.Disk) {
			return h, true, nil
		}
	}
	return maker, false, err
}

// publishAt asks a host once. Errors: ErrNoMajority if the host is there, but has not finished; ErrUnreachable if it is silent.
func (v *FileVolumes) publishAt(ctx context.Context, h meta.Host, id scstore.VolumeID) (has bool, err error) {
	heard := v.Hosts.Heard(h.Disk)
	if last, ok := v.silent.Load(h.Disk); ok && last.(silence).lasts(heard) { //nolint:forcetypeassert // it has nothing else
		return false, errSilentMaker(h)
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
		return false, errSilentMaker(h)
	case asking.Err() != nil || retry.Repeatable(err) || errors.Is(err, scstore.ErrClosed):
		return false, fmt.Errorf("%v: %w", err, scstore.ErrNoMajority)
	case errors.Is(err, scstore.ErrVersion) || errors.Is(err, scstore.ErrNotFound): // its release has no such call
		return false, nil
	}
	return false, fmt.Errorf("ask host %s for a new file: %w", h.Name, err)
}

func errSilentMaker(h meta.Host) error {
	err := fmt.Errorf("host %s has made this file and may have its first bytes, but does not answer: %w", h.Name, scstore.ErrUnreachable)
	return scstore.Hint(err, "start that host, or go on with an empty file: scstore volume promote NAME --lose-everything")
}

// silence is a question that a host has not answered, after heard packets.
type silence struct {
	since time.Time
	heard uint64
}

func (s silence) lasts(heard uint64) bool { return heard == s.heard && time.Since(s.since) < silentFor }
