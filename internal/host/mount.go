package host

import (
	"context"
	"errors"
	"syscall"

	"scstore"
	"scstore/internal/api/openstack/compute"
	"scstore/internal/base/systemd"
	"scstore/internal/storage/mount"
)

// ErrRestart is the cause with which the context of Serve ends if another process is going to serve the same store.
var ErrRestart = errors.New("for a restart")

// KeepMount is the process that Options.MountKeeper starts.
func KeepMount(ctx context.Context) error { return mount.Keep(ctx) }

// openMount opens the mount point. It comes last, because it asks the VMs before it lets a program change one of their disks.
func (h *Host) openMount() {
	h.mountKeeper.CountStarts(h.blocks.Stats().Incarnation)
	h.Point = mount.New(mount.Options{
		Dir: h.o.Dir, Namespace: h.o.MountNamespace, Tree: h.names, Volumes: h.FileVolumes, Machines: h.Names.Machines, Users: h.FileUsers,
		Here: h.disk(), Restrictions: compute.NewRestrictions(h.cluster), Keeper: h.mountKeeper, Logger: h.log,
	})
	h.AttachMount(h.Point)
	h.mountPoint.Store(h.Point)
	if h.blocks.Stats().Poisoned != nil {
		h.WritesLost()
	}
}

// diskFailed is block.Options.Failed.
func (h *Host) diskFailed() {
	if point := h.mountPoint.Load(); point != nil {
		point.WritesLost()
	}
}

// logFailed is called when the cluster's log cannot go on. It shares the disk with the volumes, and may be the first to
// notice that the disk is gone. Only a lack of space is known to lose nothing.
func (h *Host) logFailed(err error) {
	if !errors.Is(err, scstore.ErrNoSpace) && !errors.Is(err, syscall.ENOSPC) {
		h.diskFailed()
	}
}

// restarts reports whether another process is expected after this one. asked is the context of Serve. A host that ends
// without being asked has failed, which is like a crash. In doubt the mount is kept, because its keeper ends it in time.
func (h *Host) restarts(asked context.Context) bool {
	if asked.Err() == nil || errors.Is(context.Cause(asked), ErrRestart) {
		return true
	}
	restarts, err := systemd.Own().Restarts()
	if err != nil {
		h.log.Warn("systemd does not say whether the service restarts", "err", err)
	}
	return restarts || err != nil
}
