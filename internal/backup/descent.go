package backup

import (
	"context"
	"encoding/json"
	"slices"
	"strings"

	"scstore"
	"scstore/consensus/meta"
	"scstore/consensus/meta/annex"
	"scstore/internal/backup/archive"
	"scstore/internal/cluster"
)

// descentKey, with the id of a restored volume, is the entry of the annex with its descent. The settings have the zero id.
const descentKey = "backup/descent/"

// descent says from what a volume or the settings were restored. It is stored as JSON, so the names of its fields there must
// not change.
type descent struct {
	archive.Origin
	ID   scstore.VolumeID `json:"id,omitzero"`
	Disk scstore.VolumeID `json:"disk,omitzero"` // its id in the backup
	// Postponed has some of the policies of folders that were left for a repetition, because a site or a target was missing.
	Postponed []folderField `json:"postponed,omitempty"`
	// Noted says that the log has an entry for each setting that was restored. Release 0.5 has made none.
	Noted bool `json:"noted,omitempty"`
}

const maxPostponed = 16

type folderField struct {
	Path string          `json:"path"` // as in policyTable
	Tag  meta.SettingTag `json:"tag"`
}

func (st *state) lacksField(f folderField) (lacks bool) {
	st.view(meta.GroupNamespace, func(s *meta.State) {
		folder, _, _ := s.Resolve(strings.TrimSuffix(f.Path, "/")) // a missing one has no settings
		lacks = s.Settings().Value(folder.ID, f.Tag) == ""
	})
	return lacks
}

// descentOf returns the zero value for what was never restored.
func (st *state) descentOf(id scstore.VolumeID) descent {
	d, _ := entry[descent](st, descentKey+id.String())
	return d
}

// recordDescent comes after the volume exists. A crash before it leaves a volume that counts as a new one.
func (r *restoration) recordDescent(ctx context.Context, d descent) {
	d.Origin = archive.Origin{Cluster: r.manifest.Cluster, Backup: r.manifest.Backup}
	if err := changeEntry(ctx, r.state, descentKey+d.ID.String(), func(stored *descent) { *stored = d }); err != nil {
		r.warn("the cluster has not recorded where this came from, so add --cluster to later restores of it: %v", err)
	}
}

// forgetDescents removes some entries of volumes that have been purged. Each restore does that for more than it has added.
func (st *state) forgetDescents(ctx context.Context, most int) {
	var entries []annex.Entry
	st.view(meta.GroupNamespace, func(s *meta.State) { entries = s.Annex().Unordered(descentKey) })
	needed := func(e annex.Entry) bool {
		d, _ := entry[descent](st, e.Key)
		return d.ID.IsZero() || slices.ContainsFunc(cluster.VolumeGroupIDs(), func(g meta.GroupID) (exists bool) {
			st.view(g, func(s *meta.State) {
				r, known := s.Get(d.ID)
				exists = known && r.Life == meta.Live
			})
			return exists
		})
	}
	if entries = slices.DeleteFunc(entries, needed); len(entries) == 0 || !st.look(ctx) {
		return
	}
	for _, e := range entries[:min(len(entries), most)] {
		if !needed(e) { // this host may not have known the volume yet
			_ = putEntry[descent](ctx, st, e.Key, e.Version, nil) // otherwise the next restore does it
		}
	}
}

// restoredFromOthers returns the sorted names of the volumes that were restored from the backups of other clusters.
func (st *state) restoredFromOthers() (names []string) {
	st.view(meta.GroupNamespace, func(s *meta.State) {
		for _, e := range s.Annex().Unordered(descentKey) {
			var d descent
			_ = json.Unmarshal([]byte(e.Value), &d) // then it names no volume
			if path, _ := s.Path(d.ID); path != "" && d.Cluster != s.Cluster().ID.String() {
				names = append(names, path)
			}
		}
	})
	slices.Sort(names)
	return names
}
