package openstack

import (
	"errors"
	"net/http"
	"slices"

	"scstore"
	"scstore/internal/api"
)

// snapshot is the record of a snapshot. Its id follows from its volume and its label.
type snapshot struct {
	head
	Volume  string // id
	Label   string // its name in scstore
	Dropped bool   `json:",omitempty"` // see reap
	For     string `json:",omitempty"`

	of        stored
	sizeBytes int64
}

func snapshotRoutes(r router) {
	r.get("/snapshots", listSnapshots)
	r.get("/snapshots/detail", listSnapshots)
	r.member("POST /snapshots", http.StatusAccepted, createSnapshot)
	r.get("/snapshots/{id}", func(c *call) (any, error) { return c.showSnapshot(c.id(), true) })
	r.member("PUT /snapshots/{id}", http.StatusOK, updateSnapshot)
	r.member("DELETE /snapshots/{id}", http.StatusAccepted, func(c *call) (any, error) {
		s, err := owned(c, getSnapshot, c.id())
		if err != nil {
			return nil, err
		}
		return nil, c.dropSnapshot(s)
	})
	r.metadata("/snapshots/{id}/metadata", editorOf(func(c *call) *table[snapshot] { return c.snapshots }, getSnapshot), http.StatusOK)
}

func (c *call) snapshotsOf(v stored) (list []snapshot) {
	for _, real := range v.real.Snapshots {
		id := derivedID(v.ID, real.Name)
		s, found := c.snapshots.lookup(id)
		if !found {
			s = snapshot{head: c.headOf(id, real.Name, real.CreatedAt), Volume: v.ID, Label: real.Name}
		}
		if s.Project, s.of, s.sizeBytes = v.Project, v, real.SizeBytes; !s.Dropped {
			list = append(list, s)
		}
	}
	return list
}

func (c *call) allSnapshots() (list []snapshot, err error) {
	volumes, err := c.shownVolumes()
	for _, v := range where(volumes, func(v stored) bool { return c.sees(v.Project) }) {
		list = append(list, c.snapshotsOf(v)...)
	}
	slices.SortFunc(list, newestFirst)
	return list, err
}

func getSnapshot(c *call, id string) (snapshot, error) {
	list, err := c.allSnapshots()
	if err != nil {
		return snapshot{}, err
	}
	return seen(c, "Snapshot", list, id)
}

func (c *call) fromSnapshot(id string) (origin, error) {
	s, err := getSnapshot(c, id)
	return origin{name: s.of.real.Name + "@" + s.Label, place: s.of.place(), sizeBytes: s.sizeBytes, hardware: c.hardwareOf(s.of.Image), image: s.of.Image, snapshot: id, volumeType: s.of.Type}, err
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

func (c *call) describeSnapshot(s snapshot, detail bool) snapshotBody {
	body := snapshotBody{s.ID, s.Name, orNull(s.Description), "available", wholeGiB(s.sizeBytes), s.Volume, micro(s.Created), micro(s.Updated), s.metadata(), "", ""}
	if detail {
		body.Project, body.Progress = c.ownerID(s.Project), "100%"
	}
	return body
}

func (c *call) showSnapshot(id string, detail bool) (any, error) {
	s, err := getSnapshot(c, id)
	return object{"snapshot": c.describeSnapshot(s, detail)}, err
}

func listSnapshots(c *call) (any, error) {
	list, err := c.allSnapshots()
	if err != nil {
		return nil, err
	}
	return searched(c, "snapshots", convert(visible(c, list), func(s snapshot) snapshotBody { return c.describeSnapshot(s, c.detailed()) }), byProject...)
}

// addSnapshot writes the record first, so that a dropped one is never shown.
func (c *call) addSnapshot(s *snapshot, v stored) error {
	s.Label = slug(s.Name, "snapshot")
	if _, used := c.snapshots.lookup(derivedID(v.ID, s.Label)); used || s.Dropped || slices.ContainsFunc(v.real.Snapshots, func(other api.Snapshot) bool { return other.Name == s.Label }) {
		s.Label += "-" + s.ID[:8]
	}
	s.ID, s.Project, s.Volume = derivedID(v.ID, s.Label), v.Project, v.ID
	if err := c.snapshots.add(c, *s); err != nil {
		return err
	}
	_, err := c.Service.CreateSnapshot(c.ctx, v.real.Name+"@"+s.Label, func(int64, int64) {})
	if err != nil && !errors.Is(err, scstore.ErrIndeterminate) {
		return errors.Join(err, c.snapshots.remove(c, s.ID))
	}
	return err
}

// moment makes a snapshot that no client sees, for a copy, and returns its name in scstore.
func (c *call) moment(v stored, id string) (string, error) {
	s := snapshot{head: c.newHead("copy"), Dropped: true, For: id}
	err := c.addSnapshot(&s, v)
	return v.real.Name + "@" + s.Label, err
}

func createSnapshot(c *call) (any, error) {
	var req struct {
		labels
		Volume string `json:"volume_id"`
		Force  flag   `json:"force"`
	}
	s := snapshot{head: c.newHead("")}
	err := c.read("snapshot", &req)
	if err == nil {
		err = req.apply(&s.head)
	}
	if err != nil {
		return nil, err
	}
	v, err := owned(c, getVolume, req.Volume)
	if err == nil && v.user != nil && !req.Force {
		err = bad("Invalid volume: it is attached to a server. With force, the snapshot is as after a loss of power.")
	}
	if err == nil {
		err = c.addSnapshot(&s, v)
	}
	if err != nil {
		return nil, err
	}
	return c.showSnapshot(s.ID, false)
}

func updateSnapshot(c *call) (any, error) {
	var req labels
	s, err := owned(c, getSnapshot, c.id())
	if err == nil {
		err = c.read("snapshot", &req)
	}
	if err == nil {
		_, err = c.snapshots.update(c, s, func(s *snapshot) error { return req.apply(&s.head) })
	}
	if err != nil {
		return nil, err
	}
	return c.showSnapshot(s.ID, false)
}
