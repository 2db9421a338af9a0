package volume

import (
	"errors"
	"net/http"
	"slices"

	"scstore"
	"scstore/internal/api"
	"scstore/internal/frontend/openstack/cloud"
	"scstore/internal/frontend/openstack/image"
	"scstore/internal/frontend/openstack/seq"
)

// snapshot is the record of a snapshot. Its id follows from its volume and its label.
type snapshot struct {
	cloud.Head
	Volume  string // id
	Label   string // its name in scstore
	Dropped bool   `json:",omitempty"` // see reap
	For     string `json:",omitempty"`

	of        Volume
	sizeBytes int64
}

// snapshotTable has the records.
var snapshotTable = &cloud.Table[snapshot]{Kind: "Snapshot"}

func snapshotRoutes(r cloud.Router) {
	r.Get("/snapshots", listSnapshots)
	r.Get("/snapshots/detail", listSnapshots)
	r.Member("POST /snapshots", http.StatusAccepted, createSnapshot)
	r.Get("/snapshots/{id}", func(c *cloud.Call) (any, error) { return showSnapshot(c, c.ID(), true) })
	r.Member("PUT /snapshots/{id}", http.StatusOK, updateSnapshot)
	r.Member("DELETE /snapshots/{id}", http.StatusAccepted, func(c *cloud.Call) (any, error) {
		s, err := cloud.Owned(c, getSnapshot, c.ID())
		if err != nil {
			return nil, err
		}
		return nil, dropSnapshot(c, s)
	})
	r.Metadata("/snapshots/{id}/metadata", cloud.EditorOf(snapshotTable, getSnapshot), http.StatusOK)
}

// SnapshotsOf returns the snapshots of a volume that clients see. Those of a history policy are not among them: a client
// cannot delete a volume with snapshots, and has not made these.
func SnapshotsOf(c *cloud.Call, v Volume) (list []snapshot) {
	for _, real := range v.Native.Snapshots {
		if real.Scheduled {
			continue
		}
		id := cloud.DerivedID(v.ID, real.Name)
		s, found := snapshotTable.Lookup(c, id)
		if !found {
			s = snapshot{Head: c.HeadOf(id, real.Name, real.CreatedAt), Volume: v.ID, Label: real.Name}
		}
		if s.Project, s.of, s.sizeBytes = v.Project, v, real.SizeBytes; !s.Dropped {
			list = append(list, s)
		}
	}
	return list
}

func allSnapshots(c *cloud.Call) (list []snapshot, err error) {
	volumes, err := shownVolumes(c)
	for _, v := range seq.Where(volumes, func(v Volume) bool { return c.Sees(v.Project) }) {
		list = append(list, SnapshotsOf(c, v)...)
	}
	slices.SortFunc(list, cloud.NewestFirst)
	return list, err
}

func getSnapshot(c *cloud.Call, id string) (snapshot, error) {
	list, err := allSnapshots(c)
	if err != nil {
		return snapshot{}, err
	}
	return cloud.Seen(c, "Snapshot", list, id)
}

// FromSnapshot returns a snapshot as the origin of a volume.
func FromSnapshot(c *cloud.Call, id string) (image.Origin, error) {
	s, err := getSnapshot(c, id)
	return image.Origin{Name: s.of.Native.Name + "@" + s.Label, Place: s.of.Place(), SizeBytes: s.sizeBytes, Hardware: image.HardwareOf(c, s.of.Image), Image: s.of.Image, Snapshot: id, VolumeType: s.of.Type}, err
}

type snapshotBody struct {
	ID          string            `json:"id"`
	Name        string            `json:"name"`
	Description *string           `json:"description"`
	Status      string            `json:"status"`
	Size        int64             `json:"size"`
	Volume      string            `json:"volume_id"`
	Created     string            `json:"created_at"`
	Updated     string            `json:"updated_at"`
	Metadata    map[string]string `json:"metadata"`
	Project     string            `json:"os-extended-snapshot-attributes:project_id,omitempty"`
	Progress    string            `json:"os-extended-snapshot-attributes:progress,omitempty"`
}

func describeSnapshot(c *cloud.Call, s snapshot, detail bool) snapshotBody {
	body := snapshotBody{s.ID, s.Name, cloud.OrNull(s.Description), "available", cloud.WholeGiB(s.sizeBytes), s.Volume, cloud.Micro(s.Created), cloud.Micro(s.Updated), s.Items(), "", ""}
	if detail {
		body.Project, body.Progress = c.OwnerID(s.Project), "100%"
	}
	return body
}

func showSnapshot(c *cloud.Call, id string, detail bool) (any, error) {
	s, err := getSnapshot(c, id)
	return cloud.Object{"snapshot": describeSnapshot(c, s, detail)}, err
}

func listSnapshots(c *cloud.Call) (any, error) {
	list, err := allSnapshots(c)
	if err != nil {
		return nil, err
	}
	return cloud.Searched(c, "snapshots", seq.Map(cloud.Visible(c, list), func(s snapshot) snapshotBody { return describeSnapshot(c, s, c.Detailed()) }), cloud.ByProject...)
}

// addSnapshot writes the record first, so that a dropped one is never shown.
func addSnapshot(c *cloud.Call, s *snapshot, v Volume) error {
	s.Label = cloud.Slug(s.Name, "snapshot")
	if _, used := snapshotTable.Lookup(c, cloud.DerivedID(v.ID, s.Label)); used || s.Dropped || slices.ContainsFunc(v.Native.Snapshots, func(other api.Snapshot) bool { return other.Name == s.Label }) {
		s.Label += "-" + s.ID[:8]
	}
	s.ID, s.Project, s.Volume = cloud.DerivedID(v.ID, s.Label), v.Project, v.ID
	if err := snapshotTable.Add(c, *s); err != nil {
		return err
	}
	_, err := c.Service.CreateSnapshot(c.Ctx, v.Native.Name+"@"+s.Label, func(int64, int64) {})
	if err != nil && !errors.Is(err, scstore.ErrIndeterminate) {
		return errors.Join(err, snapshotTable.Remove(c, s.ID))
	}
	return err
}

// hiddenSnapshot makes a snapshot that no client sees, for a copy, and returns its name in scstore.
func hiddenSnapshot(c *cloud.Call, v Volume, id string) (string, error) {
	s := snapshot{Head: c.NewHead("copy"), Dropped: true, For: id}
	err := addSnapshot(c, &s, v)
	return v.Native.Name + "@" + s.Label, err
}

func createSnapshot(c *cloud.Call) (any, error) {
	var req struct {
		labels
		Volume string     `json:"volume_id"`
		Force  cloud.Flag `json:"force"`
	}
	s := snapshot{Head: c.NewHead("")}
	err := c.Read("snapshot", &req)
	if err == nil {
		err = req.apply(&s.Head)
	}
	if err != nil {
		return nil, err
	}
	v, err := cloud.Owned(c, Get, req.Volume)
	if err == nil && v.Use != nil && !req.Force {
		err = cloud.Bad("Invalid volume: it is attached to a server. With force, the snapshot is as after a loss of power.")
	}
	if err == nil {
		err = addSnapshot(c, &s, v)
	}
	if err != nil {
		return nil, err
	}
	return showSnapshot(c, s.ID, false)
}

func updateSnapshot(c *cloud.Call) (any, error) {
	var req labels
	s, err := cloud.Owned(c, getSnapshot, c.ID())
	if err == nil {
		err = c.Read("snapshot", &req)
	}
	if err == nil {
		_, err = snapshotTable.Update(c, s, func(s *snapshot) error { return req.apply(&s.Head) })
	}
	if err != nil {
		return nil, err
	}
	return showSnapshot(c, s.ID, false)
}
