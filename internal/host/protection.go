package host

import (
	"context"
	"os"
	"time"

	"scstore"
	"scstore/internal/api"
	"scstore/internal/base/wallclock"
	"scstore/internal/storage/protection"
)

// protecting gives the embedded field of Host a name of its own.
type protecting = protection.Calls

// makeFolder creates the missing folders of a path that ends with a slash, and returns the last one.
func (h *Host) makeFolder(ctx context.Context, path string) (scstore.VolumeID, error) {
	folder, _, err := h.names.MakeFolders(ctx, path, scstore.Inode{UID: uint32(os.Geteuid()), GID: uint32(os.Getegid())})
	return folder, err
}

// Measure returns this host's measurements.
func (h *Host) Measure(ctx context.Context, brief bool) (m api.Measurements, err error) {
	if h.scheduling != nil {
		m, err = h.scheduling.Measure(ctx, brief)
	}
	h.addFigures(ctx, &m.Figures)
	return m, err
}

// addFigures adds what the scheduler does not know of this host.
func (h *Host) addFigures(ctx context.Context, f *api.Figures) {
	f.Full, f.RoomBytes = h.diskIsFull(), h.room(ctx)
	f.Version, f.Rebuilds = h.o.Version, h.Census.Rebuilds()
	if problems := h.problems.List(); len(problems) > 0 {
		f.Problem = problems[0].Kind.Code
	}
}

// HostList lists the hosts with their figures.
func (h *Host) HostList(ctx context.Context) ([]api.Peer, error) {
	list, err := h.scheduling.HostList(ctx)
	for _, host := range list {
		if host.Here && host.Figures != nil {
			h.addFigures(ctx, host.Figures)
		}
	}
	return list, err
}

func (h *Host) diskIsFull() bool { return h.cluster.Full() || h.blocks.Stats().Full || h.lacksInodes() }

// copyPatience is how long a drain that has succeeded waits for the copies of other hosts' volumes, before it warns of them.
const copyPatience = 15 * time.Second

// DrainHost drains a host, and adds the placements that do not hold while it is off.
func (h *Host) DrainHost(ctx context.Context, host string, req api.DrainHost) (api.DrainReport, error) {
	out, err := h.scheduling.DrainHost(ctx, host, req)
	if err != nil || req.Cancel {
		return out, err
	} else if req.DryRun || out.By == nil {
		out.Weakened = h.Weakened(host, req.DryRun)
	} else {
		out.Weakened = h.WeakenedSoon(ctx, host, min(copyPatience, out.By.Sub(wallclock.Now())/2))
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
