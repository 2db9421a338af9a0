package host

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strconv"
	"syscall"

	"scstore"
	"scstore/internal/api"
	"scstore/internal/base/shell"
	"scstore/internal/base/systemd"
	"scstore/internal/control/problem"
	"scstore/internal/frontend/openstack/compute"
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
		Asked: h.o.Mount, Needs: h.o.needs(), AwaitReplay: h.cluster.AwaitReplay, Safeguard: h.safeguard,
		Targets: func() []string { return h.backups.Folders() },
	})
	h.AttachMount(h.Point)
	h.mountPoint.Store(h.Point)
	if h.blocks.Stats().Poisoned != nil {
		h.WritesLost()
	}
}

// needs returns the files and folders that a host uses, apart from backup targets.
func (o *Options) needs() []mount.Need {
	needs := append(mount.ProcessNeeds(), mount.Need{What: "its data directory", Path: o.Dir})
	for _, part := range []string{"segments", "index", "replicas", "raft", "keys", "open", "vms", "guests", "events", "traces"} {
		needs = append(needs, mount.Need{What: "its data directory", Path: filepath.Join(o.Dir, part)})
	}
	for _, addr := range []api.Addr{o.apiAddr, o.nbdAddr} {
		if addr.Network == "unix" {
			needs = append(needs, mount.Need{What: "its socket", Path: addr.Address})
		}
	}
	for _, path := range []string{o.TLSCert, o.TLSKey, o.Prices} {
		if path != "" {
			needs = append(needs, mount.Need{What: "its file", Path: path})
		}
	}
	return needs
}

// outsideMount is the target.Guard of a host, which exists before its mount.
type outsideMount struct{ h *Host }

// Check is that of target.Guard.
func (g outsideMount) Check(folder string) error {
	if point := g.h.mountPoint.Load(); point != nil {
		return point.CheckOutside(folder)
	}
	return mount.CheckStart(g.h.o.Dir, g.h.o.Mount, []mount.Need{{What: "the backup target", Path: folder}})
}

// mountProblems reports files that were written to the mount point while nothing was mounted there.
func (h *Host) mountProblems() []problem.Problem {
	point := h.mountPoint.Load()
	if point == nil {
		return nil
	}
	dir, names := point.HiddenFiles()
	if len(names) == 0 {
		return nil
	}
	values := problem.Values{"dir": dir, "name": strconv.Quote(slices.Min(names)), "operand": shell.Operand(dir)}
	return []problem.Problem{problem.MountHidesFiles.OfHost(h.cluster.Host(), dir, values)}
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

// tellOfFirstBytes tells that the first bytes of a file have lost to those of another host.
func (h *Host) tellOfFirstBytes(ctx context.Context, file, branch string) {
	const format = "volume %s was taken over before host %s had published its first bytes, which are now the branch %s"
	h.audit.Tell(ctx, api.Event{
		Kind: string(api.KindVolume), Subject: file, Text: fmt.Sprintf(format, file, h.cluster.Host(), branch),
		Fields: map[string]string{"branch": branch},
	})
}
