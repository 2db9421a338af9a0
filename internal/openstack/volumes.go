package openstack

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"net/http"
	"slices"
	"strings"

	"scstore/internal/api"
)

// volume is the record of a volume, and has its id.
type volume struct {
	head
	User     string `json:",omitempty"`
	Type     string `json:",omitempty"` // its id
	Image    string `json:",omitempty"` // ids of what it was made of
	Snapshot string `json:",omitempty"`
	Source   string `json:",omitempty"`
	Bootable bool   `json:",omitempty"`
	ReadOnly *bool  `json:",omitempty"`
	Dropped  bool   `json:",omitempty"` // see reap
	For      string `json:",omitempty"`
}

// stored is a volume with what the cluster says about it.
type stored struct {
	volume
	real api.Volume
	user *instance // that has it as a disk
	part bool      // of its server, and so not shown
}

func (v stored) place() string {
	w := cmp.Or(v.real.Where, &api.Where{})
	return w.Site + "/" + w.Owner
}

func (v stored) attachable() error {
	switch {
	case v.user != nil:
		return bad("Invalid volume: it is attached to a server.")
	case v.ReadOnly != nil && *v.ReadOnly:
		return bad("Invalid volume: it is read-only, and every disk of a machine can be written.")
	}
	return nil
}

func volumeRoutes(r router) {
	r.versions(http.StatusMultipleChoices)
	r = r.below("/v3")
	r.add(Public, "GET ", http.StatusOK, func(c *call) (any, error) { return object{"versions": []version{c.version(cinder)}}, nil })
	r.extensions("os-availability-zone", "os-volume-actions", "os-quota-sets", "os-types-extra-specs")
	r.get("/os-availability-zone", func(c *call) (any, error) {
		list, err := c.describeZones()
		return object{"availabilityZoneInfo": convert(list, func(z zoneBody) object { return object{"zoneName": z.Name, "zoneState": z.State} })}, err
	})
	r.admin("GET /os-services", http.StatusOK, listServices)
	r.get("/limits", volumeLimits)
	r.get("/os-quota-sets/{id}", volumeQuota)
	r.get("/os-quota-sets/{id}/defaults", volumeQuota)
	r.admin("PUT /os-quota-sets/{id}", http.StatusOK, setQuota(volumeQuota))
	for _, none := range []string{"backups", "groups", "group_snapshots"} { // pages ask for them
		r.get("/"+none+"/detail", fixed(object{none: []object{}}))
	}
	r.get("/os-volume-transfer/detail", fixed(object{"transfers": []object{}}))
	r.get("/volumes", listVolumes)
	r.get("/volumes/detail", listVolumes)
	r.member("POST /volumes", http.StatusAccepted, createVolume)
	r.get("/volumes/{id}", func(c *call) (any, error) { return c.showVolume(c.id(), true) })
	r.member("PUT /volumes/{id}", http.StatusOK, updateVolume)
	r.member("DELETE /volumes/{id}", http.StatusAccepted, deleteVolume)
	r.member("POST /volumes/{id}/action", http.StatusAccepted, actOnVolume)
	r.metadata("/volumes/{id}/metadata", editorOf(func(c *call) *table[volume] { return c.volumes }, func(c *call, id string) (volume, error) {
		v, err := getVolume(c, id)
		return v.volume, err
	}), http.StatusOK)
	snapshotRoutes(r)
	typeRoutes(r)
}

// storedVolumes returns the volumes of all projects (I1), the newest first.
func (c *call) storedVolumes() ([]stored, error) {
	return c.cluster.stored.get(c, func(context.Context) (list []stored, err error) {
		all, err := c.allVolumes()
		f, unread := c.fleet()
		records, users, parts := map[string]volume{}, map[string]*instance{}, map[string]bool{}
		for _, v := range c.volumes.all() {
			records[v.ID] = v
		}
		for _, s := range slices.Concat(f.list, f.dropped) {
			if s.Image != "" && s.Place != "" {
				users[s.Boot], parts[s.Boot] = s, true
			}
			for _, d := range cmp.Or(s.vm, &api.VM{}).Disks {
				users[idOf(d.ID)], parts[idOf(d.ID)] = s, d.Made || parts[idOf(d.ID)]
			}
		}
		for _, real := range all {
			id := idOf(real.ID)
			v, found := records[id]
			if !found {
				v.head = c.headOf(id, real.Name, real.CreatedAt)
			}
			if v.Project = c.projectOf(real.Name); !v.Dropped { // a rename may have given it to another project
				list = append(list, stored{v, real, users[id], parts[id]})
			}
		}
		slices.SortFunc(list, newestFirst)
		return list, cmp.Or(err, unread)
	})
}

func (c *call) shownVolumes() ([]stored, error) {
	list, err := c.storedVolumes()
	return where(list, func(v stored) bool { return !v.part }), err
}

func getVolume(c *call, id string) (stored, error) {
	list, err := c.shownVolumes()
	if err != nil {
		return stored{}, err
	}
	return seen(c, "Volume", list, id)
}

type volumeBody struct {
	ID          string            `json:"id"`
	Name        string            `json:"name"`
	Description *string           `json:"description"`
	Status      string            `json:"status"`
	Size        int64             `json:"size"`
	Zone        string            `json:"availability_zone"`
	Type        string            `json:"volume_type"`
	User        string            `json:"user_id"`
	Bootable    string            `json:"bootable"`
	Encrypted   bool              `json:"encrypted"`
	Multiattach bool              `json:"multiattach"`
	Snapshot    *string           `json:"snapshot_id"`
	Source      *string           `json:"source_volid"`
	Group       *string           `json:"consistencygroup_id"`
	Replication string            `json:"replication_status"`
	Created     string            `json:"created_at"`
	Updated     string            `json:"updated_at"`
	Metadata    map[string]string `json:"metadata"`
	Attachments []attachmentBody  `json:"attachments"`
	Links       []link            `json:"links"`
	Project     string            `json:"os-vol-tenant-attr:tenant_id,omitempty"`
	Host        string            `json:"os-vol-host-attr:host,omitempty"`
	Image       map[string]string `json:"volume_image_metadata,omitempty"`
}

type attachmentBody struct {
	ID         string  `json:"id"`
	Attachment string  `json:"attachment_id"`
	Volume     string  `json:"volume_id"`
	Server     string  `json:"server_id"`
	Device     string  `json:"device"`
	Host       *string `json:"host_name"`
}

func (c *call) describeVolume(v stored, detail bool) volumeBody {
	t, _ := getType(c, cmp.Or(v.Type, defaultType.ID)) // it cannot be deleted while a volume has it
	w := cmp.Or(v.real.Where, &api.Where{})
	body := volumeBody{
		ID: v.ID, Name: v.Name, Description: orNull(v.Description), Status: "available", Size: wholeGiB(v.real.SizeBytes), Zone: w.Site, Type: t.Name,
		User: cmp.Or(v.User, strings.Repeat("0", 32)), Bootable: map[bool]string{true: "true", false: "false"}[v.Bootable], Snapshot: orNull(v.Snapshot), Source: orNull(v.Source),
		Replication: map[bool]string{true: "enabled", false: "disabled"}[len(w.Copies) > 1], Created: micro(v.Created), Updated: micro(v.Updated),
		Metadata: maps.Clone(v.metadata()), Attachments: []attachmentBody{}, Links: c.links("/volume/v3/" + c.scope + "/volumes/" + v.ID),
	}
	if v.ReadOnly != nil {
		body.Metadata["readonly"] = map[bool]string{true: "True", false: "False"}[*v.ReadOnly]
	}
	if v.user != nil {
		body.Status = "in-use"
		if a, err := v.user.attachment(v.ID); err == nil && c.sees(v.user.Project) {
			body.Attachments = append(body.Attachments, attachmentBody{v.ID, derivedID(v.ID, a.Server), v.ID, a.Server, a.Device, nil})
		}
	}
	if detail {
		if body.Project = c.ownerID(v.Project); c.rights.SeesAll() {
			body.Host = w.Owner
		}
		if i, _ := c.images.lookup(v.Image); v.Image != "" {
			body.Image = map[string]string{"image_id": v.Image, "image_name": i.Name}
		}
	}
	return body
}

func (c *call) showVolume(id string, detail bool) (any, error) {
	v, err := getVolume(c, id)
	return object{"volume": c.describeVolume(v, detail)}, err
}

// brief returns a searched list, with only some members unless details are asked for.
func brief[T any](c *call, key string, answers []T, own []string, kept ...string) (any, error) {
	list, next, err := search(c, new(T), answers, own...)
	for _, o := range list {
		maps.DeleteFunc(o, func(name string, _ any) bool { return !c.detailed() && !slices.Contains(kept, name) })
	}
	return c.listed(key, list, next), err
}

func listVolumes(c *call) (any, error) {
	list, err := c.shownVolumes()
	if err != nil {
		return nil, err
	}
	return brief(c, "volumes", convert(visible(c, list), func(v stored) volumeBody { return c.describeVolume(v, true) }), byProject, "id", "name", "links")
}

// labels is what a request may say about a volume or a snapshot at any time.
type labels struct {
	Name        nullable[string]   `json:"name"`
	Description nullable[string]   `json:"description"`
	OldName     string             `json:"display_name"`
	OldText     string             `json:"display_description"`
	Metadata    *map[string]string `json:"metadata"`
}

func (req labels) apply(h *head) error {
	if req.Name.given || req.OldName != "" {
		h.Name = cmp.Or(req.Name.value, req.OldName)
	}
	if req.Description.given || req.OldText != "" {
		h.Description = cmp.Or(req.Description.value, req.OldText)
	}
	set(&h.Metadata, req.Metadata)
	return h.check()
}

type volumeRequest struct {
	labels
	Size     number `json:"size"`
	Zone     string `json:"availability_zone"`
	Type     string `json:"volume_type"`
	Image    string `json:"imageRef"`
	Snapshot string `json:"snapshot_id"`
	Source   string `json:"source_volid"`
	Status   string `json:"status"` // old clients send these two
	Attached string `json:"attach_status"`
}

// originOf returns what a request names. A source volume has no snapshot yet.
func (c *call) originOf(req *volumeRequest) (o origin, source stored, err error) {
	switch {
	case len(where([]string{req.Image, req.Snapshot, req.Source}, func(id string) bool { return id != "" })) > 1:
		err = bad("A volume has one origin: imageRef, snapshot_id or source_volid.")
	case req.Image != "":
		o, err = c.fromImage(req.Image)
		err = inBody(err)
	case req.Snapshot != "":
		o, err = c.fromSnapshot(req.Snapshot)
	case req.Source != "":
		source, err = owned(c, getVolume, req.Source)
		o = origin{place: source.place(), sizeBytes: source.real.SizeBytes, image: source.Image, volumeType: source.Type}
	}
	if err == nil && req.Size < 1 && (req.Size < 0 || o.sizeBytes == 0 || req.Image != "") {
		err = bad("Invalid input for the size: a volume has 1 GiB or more.")
	}
	if err != nil {
		return o, source, err
	}
	return o, source, o.fits(int64(req.Size))
}

func createVolume(c *call) (any, error) {
	var req volumeRequest
	v := volume{head: c.newHead(""), User: c.userID(c.user)}
	err := c.read("volume", &req)
	if err == nil {
		err = req.apply(&v.head)
	}
	if err != nil {
		return nil, err
	}
	o, source, err := c.originOf(&req)
	t, unknown := getType(c, cmp.Or(req.Type, o.volumeType, defaultType.ID))
	hosts, unread := c.allHosts()
	switch err = cmp.Or(err, unknown, unread); {
	case err != nil:
	case req.Zone != "" && !slices.Contains(zones(hosts), req.Zone):
		err = bad("Availability zone %.60q is invalid. The zones are %s.", req.Zone, strings.Join(zones(hosts), ", "))
	case req.Source != "":
		o.name, err = c.moment(source, v.ID)
	}
	if v.Type, v.Source = t.ID, req.Source; err == nil {
		_, err = c.addVolume(&v, o, cmp.Or(int64(req.Size), wholeGiB(o.sizeBytes)), cmp.Or(req.Zone, o.place))
	}
	if err != nil {
		return nil, err
	}
	return c.showVolume(v.ID, false)
}

// anchor returns the name of the door's oldest image or volume; empty if there is none. All that the door makes is
// beside it, because clones stay in the group of their base, and the disks of a machine must be in one group.
func (c *cloud) anchor() string {
	for _, i := range slices.Backward(c.images.all()) {
		if name := c.pathOf(i.Volume); name != "" && !i.Dropped {
			return name
		}
	}
	for _, v := range slices.Backward(c.volumes.all()) {
		if name := c.pathOf(v.ID); name != "" && !v.Dropped {
			return name
		}
	}
	return ""
}

// makeVolume makes the cluster's volume for an object. With the size 0 it is as large as its origin.
func (c *call) makeVolume(h head, otherwise string, o origin, sizeGiB int64, place string) (v api.Volume, err error) {
	if sizeGiB == 0 {
		sizeGiB = wholeGiB(o.sizeBytes)
	}
	req := api.CreateVolume{From: o.name, SizeBytes: sizeGiB * gib, At: place}
	if o.name == "" {
		req.Beside = c.anchor()
	}
	err = christen(h, otherwise, func(name string) (err error) {
		req.Name = name
		v, err = c.Service.CreateVolume(c.reading(cmp.Or(req.From, req.Beside)), req)
		return err
	})
	return v, err
}

// addVolume makes a volume with its record and the placement of its type, and returns its name in scstore.
func (c *call) addVolume(v *volume, o origin, sizeGiB int64, place string) (string, error) {
	t, err := getType(c, cmp.Or(v.Type, o.volumeType, defaultType.ID))
	if v.Type = t.ID; err != nil {
		return "", err
	}
	made, err := c.makeVolume(v.head, "volume", o, sizeGiB, place)
	if err != nil {
		return "", err
	}
	v.ID, v.Image, v.Snapshot, v.Bootable = idOf(made.ID), o.image, o.snapshot, o.image != ""
	if err := c.volumes.add(c, *v); err != nil {
		_, undone := c.Service.Remove(c.ctx, api.KindVolume, made.Name, api.RemoveOptions{})
		return "", errors.Join(err, undone)
	}
	if err := c.place(made.Name, t.Metadata); err != nil {
		return "", errors.Join(err, c.drop(*v))
	}
	return made.Name, nil
}

func updateVolume(c *call) (any, error) {
	var req labels
	v, err := owned(c, getVolume, c.id())
	if err == nil {
		err = c.read("volume", &req)
	}
	if err == nil {
		_, err = c.volumes.update(c, v.volume, func(v *volume) error { return req.apply(&v.head) })
	}
	if err != nil {
		return nil, err
	}
	return c.showVolume(v.ID, false)
}

func deleteVolume(c *call) (any, error) {
	v, err := owned(c, getVolume, c.id())
	snapshots := c.snapshotsOf(v)
	switch {
	case err != nil:
		return nil, err
	case v.user != nil, v.real.Connections > 0, len(snapshots) > 0 && !isTrue(c.query.Get("cascade")):
		return nil, bad("Invalid volume: it must not be attached or in use, and have no snapshots.")
	case len(cmp.Or(v.real.Where, &api.Where{}).Branches) > 0:
		return nil, conflict("The volume has a branch with writes of a lost host. See scstore volume info.")
	}
	for _, s := range snapshots {
		if err := c.dropSnapshot(s); err != nil {
			return nil, err
		}
	}
	return nil, c.drop(v.volume)
}
