package host

import (
	"context"
	"os"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/storage/protection"
)

// protecting gives the embedded field of Host a name of its own.
type protecting = protection.Calls

// openProtection returns what keeps the promises of placements.
func (h *Host) openProtection() *protection.Parts {
	return protection.New(protection.Options{
		Here: h.disk(), Log: h.cluster, Placer: h.placer, Flush: h.replicas.FlushToSites, Tell: h.audit.Tell, AwayAfter: h.o.awayAfter, Logger: h.log,
		PlaceCD: func(ctx context.Context, image scstore.VolumeID, of meta.Placement) error {
			return h.Disks.PlaceCD(ctx, image, of)
		},
		DataBytes:  func(id scstore.VolumeID) (int64, bool) { return h.Disks.DataBytes(id) },
		MakeFolder: h.makeFolder,
	})
}

// makeFolder creates the missing folders of a path that ends with a slash, and returns the last one.
func (h *Host) makeFolder(ctx context.Context, path string) (scstore.VolumeID, error) {
	folder, _, err := h.names.MakeFolders(ctx, path, scstore.Inode{UID: uint32(os.Geteuid()), GID: uint32(os.Getegid())})
	return folder, err
}

// Measure returns this host's measurements. It adds the program's version, and says whether the disk is full.
func (h *Host) Measure(ctx context.Context, brief bool) (api.Measurements, error) {
	m, err := h.scheduling.Measure(ctx, brief)
	m.Full, m.RoomBytes = h.diskIsFull(), h.room(ctx)
	m.Version = h.o.Version
	return m, err
}

// HostList adds the version of this host, and whether its disk is full. The other hosts say so in their measurements.
func (h *Host) HostList(ctx context.Context) ([]api.Peer, error) {
	list, err := h.scheduling.HostList(ctx)
	for _, host := range list {
		if host.Here && host.Figures != nil {
			host.Full, host.RoomBytes = h.diskIsFull(), h.room(ctx)
			host.Version = h.o.Version
		}
	}
	return list, err
}

func (h *Host) diskIsFull() bool { return h.cluster.Full() || h.blocks.Stats().Full }

// fullFindings reports a disk that is full for the log. The free space does not show that, because the log has given
// up its reserve by then.
func (h *Host) fullFindings() []api.Finding {
	if !h.cluster.Full() {
		return nil
	}
	return []api.Finding{{
		Severity: api.SeverityWarning, Subject: h.o.Dir, Message: "the disk of host " + h.cluster.Host() + " is full: the host cannot create volumes or take over from other hosts",
		Hint: "free space on this file system, or remove volumes",
	}}
}

// DrainHost drains a host, and adds the placements that do not hold while it is off.
func (h *Host) DrainHost(ctx context.Context, host string, req api.DrainHost) (api.DrainReport, error) {
	out, err := h.scheduling.DrainHost(ctx, host, req)
	if err == nil && !req.Cancel {
		out.Weakened = h.Weakened(host, req.DryRun)
	}
	return out, err
}

// drains returns the hosts that are being drained, with the placements that do not hold while they are off.
func (h *Host) drains(ctx context.Context) []api.Drain {
	list := h.finder.Drains(ctx)
	for i, d := range list {
		if len(d.Dependents) == 0 {
			list[i].Weakened = h.Weakened(d.Host, false)
		}
	}
	return list
}
