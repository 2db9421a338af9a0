package volumes

import (
	"context"
	"slices"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/base/retry"
)

// reportLimit is how long an import waits for this host's report.
const reportLimit = 20 * time.Second

// awaitCopy waits until the log says that this host has a new image. Until then a drain would not know that the image
// depends on it. The report is repeated in the background anyway.
func (st *state) awaitCopy(ctx context.Context, id scstore.VolumeID, g meta.GroupID, at scstore.Position) {
	retry.Until(ctx, reportLimit, func() (known bool) {
		err := st.Log.View(g, func(s *meta.State) { known = slices.Contains(s.CompleteHolders(id, at), st.Here) })
		return known || err != nil
	})
}

// placeImage gives a new image a second copy if the cluster has another host for it: at another site if it can. VMs
// that are based on an image need it wherever they run. The copy is made in the background.
func (st *state) placeImage(ctx context.Context, id scstore.VolumeID, g meta.GroupID, name string) error {
	for _, except := range []meta.SiteID{st.Site, ""} {
		hosts, err := st.Placer.HostsForCopy(ctx, HostQuery{Name: name, Volume: id, Group: g}, except)
		if err != nil {
			return err
		}
		for _, h := range hosts {
			if h.Disk != st.Here && !h.Transient() {
				return st.placeAsync(ctx, id, g, []meta.SiteID{st.Site, h.Site})
			}
		}
	}
	return nil
}

// placeCD adds the sites of a VM's placement to that of the image in its drive, as far as the image's rules allow: the
// VM may have to start there after its host is lost.
func (st *state) placeCD(ctx context.Context, image scstore.VolumeID, of meta.Placement) error {
	if image.IsZero() || !of.Copies() {
		return nil
	}
	var inode scstore.Inode
	var name string
	if err := st.Log.View(meta.GroupNamespace, func(s *meta.State) {
		inode, _ = s.Inode(image)
		name, _ = s.Path(image)
	}); err != nil || name == "" {
		return err
	}
	var has meta.Placement
	if err := st.Log.View(inode.Group, func(s *meta.State) { has, _ = s.PlacementOf(image) }); err != nil {
		return err
	}
	if has.Mode == meta.ModeLazy {
		has.Sites = nil // they have no data, and were not asked to
	}
	more := slices.DeleteFunc(slices.Clone(of.Sites), func(site meta.SiteID) bool {
		unneeded := slices.Contains(has.Sites, site) || of.ModeAt(site) == meta.ModeLazy
		return unneeded || st.Placer.CheckSites(image, inode.Group, name, []meta.SiteID{site}) != nil
	})
	if len(more) == 0 {
		return nil
	}
	return st.placeAsync(ctx, image, inode.Group, append(has.Sites, more...))
}

func (st *state) placeAsync(ctx context.Context, id scstore.VolumeID, g meta.GroupID, sites []meta.SiteID) error {
	p := meta.Placement{Sites: slices.Compact(slices.Sorted(slices.Values(sites))), Mode: meta.ModeAsync, Failover: meta.FailoverManual}
	_, err := st.propose(ctx, g, meta.SetPlacement{ID: id, Placement: p})
	return err
}
