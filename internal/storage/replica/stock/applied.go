package stock

import (
	"slices"

	"scstore"
	"scstore/consensus/meta"
)

// Applied is the Cluster as the state shows it that a host has applied. Reading that fails only when the host
// ends, and then nothing is known.
type Applied struct {
	Disk   meta.DiskID
	Site   meta.SiteID
	Groups []meta.GroupID // with volumes
	View   func(g meta.GroupID, f func(*meta.State)) error
}

func (a Applied) record(id scstore.VolumeID) (rec meta.Record) {
	for _, g := range a.Groups {
		found := false
		if _ = a.View(g, func(st *meta.State) { rec, found = st.Get(id) }); found {
			break
		}
	}
	return rec
}

// IsImage is that of Cluster.
func (a Applied) IsImage(id scstore.VolumeID) bool { return a.record(id).Kind == meta.KindImage }

// Owns is that of Cluster.
func (a Applied) Owns(id scstore.VolumeID) bool { return a.record(id).Holder == a.Disk }

// Awaited is that of Cluster.
func (a Applied) Awaited(id scstore.VolumeID) (yes bool) {
	for _, g := range a.Groups {
		_ = a.View(g, func(st *meta.State) {
			_, inSync := st.PlacementOf(id)
			yes = yes || slices.Contains(inSync, a.Site)
		})
	}
	return yes
}

// Neighbours is that of Cluster.
func (a Applied) Neighbours(source meta.DiskID) (list []meta.DiskID) {
	_ = a.View(meta.GroupNamespace, func(st *meta.State) {
		if h, _ := st.Host(source); h.Site == a.Site {
			return
		}
		for _, h := range st.Hosts() {
			if h.Site == a.Site && h.Disk != a.Disk && !h.Witness && h.State != meta.HostRemoved {
				list = append(list, h.Disk)
			}
		}
	})
	return list
}
