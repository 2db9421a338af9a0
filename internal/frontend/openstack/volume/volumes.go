package volume

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"strings"

	"scstore/internal/api"
	"scstore/internal/frontend/openstack/cloud"
	"scstore/internal/frontend/openstack/image"
	"scstore/internal/frontend/openstack/seq"
)

// Record is the record of a volume, and has its id.
type Record struct {
	cloud.Head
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

// Table has the records.
var Table = &cloud.Table[Record]{Kind: "Volume"}

// Volume is a volume with what the cluster says about it.
type Volume struct {
	Record
	Native api.Volume
	Use    *DiskUse // nil if no server has it
}

// DiskUse says how a server uses a volume.
type DiskUse struct {
	Server, Project string
	Attached        bool // as a volume like any other
	Device          string
	Part            bool // of the server, and so not shown
}

// diskUses returns them by the id of the volume.
type diskUses func(*cloud.Call) (map[string]*DiskUse, error)

var diskUsers cloud.Local[diskUses]

// Place returns SITE/HOST of its owner.
func (v Volume) Place() string {
	w := cmp.Or(v.Native.Where, &api.Where{})
	return w.Site + "/" + w.Owner
}

// Attachable returns an error unless a server can get it.
func (v Volume) Attachable() error {
	switch {
	case v.Use != nil:
		return cloud.Bad("Invalid volume: it is attached to a server.")
	case v.ReadOnly != nil && *v.ReadOnly:
		return cloud.Bad("Invalid volume: it is read-only, and every disk of a VM can be written.")
	}
	return nil
}

// Routes adds the routes of the API.
func Routes(r cloud.Router, uses diskUses) {
	*diskUsers.Of(r.Local()) = uses
	r.Versions(http.StatusMultipleChoices)
	r = r.Below("/v3")
	r.Add(cloud.Public, "GET ", http.StatusOK, func(c *cloud.Call) (any, error) {
		return cloud.Object{"versions": []cloud.Version{c.DescribeVersion(cloud.Cinder)}}, nil
	})
	r.Extensions("os-availability-zone", "os-volume-actions", "os-quota-sets", "os-types-extra-specs")
	r.Get("/os-availability-zone", cloud.Unfiltered(func(c *cloud.Call) (any, error) {
		list, err := c.DescribeZones()
		return cloud.Object{"availabilityZoneInfo": seq.Map(list, func(z cloud.ZoneBody) cloud.Object { return cloud.Object{"zoneName": z.Name, "zoneState": z.State} })}, err
	}))
	r.Admin("GET /os-services", http.StatusOK, cloud.ListServices)
	r.Get("/limits", volumeLimits)
	r.Get("/os-quota-sets/{id}", volumeQuota)
	r.Get("/os-quota-sets/{id}/defaults", volumeQuota)
	r.Admin("PUT /os-quota-sets/{id}", http.StatusOK, cloud.SetQuota(volumeQuota, volumeUsage))
	for _, none := range []string{"backups", "groups", "group_snapshots"} { // pages ask for them
		r.Get("/"+none+"/detail", cloud.Fixed(cloud.Object{none: []cloud.Object{}}))
	}
	r.Get("/os-volume-transfer/detail", cloud.Fixed(cloud.Object{"transfers": []cloud.Object{}}))
	r.Get("/volumes", listVolumes)
	r.Get("/volumes/detail", listVolumes)
	r.Member("POST /volumes", http.StatusAccepted, createVolume)
	r.Get("/volumes/{id}", func(c *cloud.Call) (any, error) { return showVolume(c, c.ID(), true) })
	r.Member("PUT /volumes/{id}", http.StatusOK, updateVolume)
	r.Member("DELETE /volumes/{id}", http.StatusAccepted, deleteVolume)
	r.Member("POST /volumes/{id}/action", http.StatusAccepted, actOnVolume)
	r.Metadata("/volumes/{id}/metadata", cloud.EditorOf(Table, func(c *cloud.Call, id string) (Record, error) {
		v, err := Get(c, id)
		return v.Record, err
	}), http.StatusOK)
	snapshotRoutes(r)
	typeRoutes(r)
}

var volumeCache cloud.Local[cloud.Cached[[]Volume]]

// All returns the volumes of all projects (I1), the newest first.
func All(c *cloud.Call) ([]Volume, error) {
	return volumeCache.Of(c).Get(c, func(context.Context) (list []Volume, err error) {
		all, err := c.AllVolumes()
		users, unread := (*diskUsers.Of(c))(c)
		records := map[string]Record{}
		for _, v := range Table.All(c) {
			records[v.ID] = v
		}
		for _, real := range all {
			id := cloud.IDOf(real.ID)
			v, found := records[id]
			if !found {
				v.Head = c.HeadOf(id, real.Name, real.CreatedAt)
			}
			if v.Project = c.ProjectOf(real.Name); !v.Dropped { // a rename may have given it to another project
				list = append(list, Volume{v, real, users[id]})
			}
		}
		slices.SortFunc(list, cloud.NewestFirst)
		return list, cmp.Or(err, unread)
	})
}

func shownVolumes(c *cloud.Call) ([]Volume, error) {
	list, err := All(c)
	return seq.Where(list, func(v Volume) bool { return v.Use == nil || !v.Use.Part }), err
}

// Get returns a volume that the request may see.
func Get(c *cloud.Call, id string) (Volume, error) {
	list, err := shownVolumes(c)
	if err != nil {
		return Volume{}, err
	}
	return cloud.Seen(c, "Volume", list, id)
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
	Links       []cloud.Link      `json:"links"`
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

func describeVolume(c *cloud.Call, v Volume, detail bool) volumeBody {
	t, _ := GetType(c, cmp.Or(v.Type, defaultType.ID)) // it cannot be deleted while a volume has it
	w := cmp.Or(v.Native.Where, &api.Where{})
	body := volumeBody{
		ID: v.ID, Name: v.Name, Description: cloud.OrNull(v.Description), Status: "available", Size: cloud.WholeGiB(v.Native.SizeBytes), Zone: w.Site, Type: t.Name,
		User: cmp.Or(v.User, strings.Repeat("0", 32)), Bootable: map[bool]string{true: "true", false: "false"}[v.Bootable], Snapshot: cloud.OrNull(v.Snapshot), Source: cloud.OrNull(v.Source),
		Replication: map[bool]string{true: "enabled", false: "disabled"}[len(w.Copies) > 1], Created: cloud.Micro(v.Created), Updated: cloud.Micro(v.Updated),
		Metadata: maps.Clone(v.Items()), Attachments: []attachmentBody{}, Links: c.Links("/volume/v3/" + c.Scope + "/volumes/" + v.ID),
	}
	if v.ReadOnly != nil {
		body.Metadata["readonly"] = map[bool]string{true: "True", false: "False"}[*v.ReadOnly]
	}
	if v.Use != nil {
		body.Status = "in-use"
		if a := v.Use; a.Attached && c.Sees(a.Project) {
			body.Attachments = append(body.Attachments, attachmentBody{v.ID, cloud.DerivedID(v.ID, a.Server), v.ID, a.Server, a.Device, nil})
		}
	}
	if detail {
		if body.Project = c.OwnerID(v.Project); c.Rights.SeesAll() {
			body.Host = w.Owner
		}
		if v.Image != "" {
			body.Image = imageMetadata(c, v.Image)
		}
	}
	return body
}

// imageMetadata returns what Cinder shows of the image that a volume was made of, and what glance_metadata filters by.
// The details are missing once the image is gone, or hidden from the request.
func imageMetadata(c *cloud.Call, id string) map[string]string {
	i, found := image.Table.Lookup(c, id)
	items := map[string]string{}
	if found && (i.Visibility == "public" || c.Sees(i.Project)) {
		maps.Copy(items, i.Metadata)
		maps.Copy(items, map[string]string{
			"disk_format": i.Format, "container_format": cmp.Or(i.Container, "bare"), "checksum": i.MD5,
			"size": strconv.FormatInt(i.SizeBytes, 10), "min_disk": strconv.FormatInt(i.MinDisk, 10), "min_ram": strconv.FormatInt(i.MinRAM, 10),
		})
	}
	items["image_id"], items["image_name"] = id, i.Name
	return items
}

func showVolume(c *cloud.Call, id string, detail bool) (any, error) {
	v, err := Get(c, id)
	return cloud.Object{"volume": describeVolume(c, v, detail)}, err
}

func listVolumes(c *cloud.Call) (any, error) {
	list, err := shownVolumes(c)
	if err != nil {
		return nil, err
	}
	return cloud.Brief(c, "volumes", seq.Map(cloud.Visible(c, list), func(v Volume) volumeBody { return describeVolume(c, v, true) }), cloud.ByProject, "id", "name", "links")
}

// labels is what a request may say about a volume or a snapshot at any time.
type labels struct {
	Name        cloud.Nullable[string] `json:"name"`
	Description cloud.Nullable[string] `json:"description"`
	OldName     string                 `json:"display_name"`
	OldText     string                 `json:"display_description"`
	Metadata    *map[string]string     `json:"metadata"`
}

func (req labels) apply(h *cloud.Head) error {
	if req.Name.Given || req.OldName != "" {
		h.Name = cmp.Or(req.Name.Value, req.OldName)
	}
	if req.Description.Given || req.OldText != "" {
		h.Description = cmp.Or(req.Description.Value, req.OldText)
	}
	cloud.Set(&h.Metadata, req.Metadata)
	return h.Check()
}

type volumeRequest struct {
	labels
	Size     cloud.Number `json:"size"`
	Zone     string       `json:"availability_zone"`
	Type     string       `json:"volume_type"`
	Image    string       `json:"imageRef"`
	Snapshot string       `json:"snapshot_id"`
	Source   string       `json:"source_volid"`
	Status   string       `json:"status"` // old clients send these two
	Attached string       `json:"attach_status"`
}

// originOf returns what a request names. A source volume has no snapshot yet.
func originOf(c *cloud.Call, req *volumeRequest) (o image.Origin, source Volume, err error) {
	switch {
	case len(seq.Where([]string{req.Image, req.Snapshot, req.Source}, func(id string) bool { return id != "" })) > 1:
		err = cloud.Bad("A volume has one origin: imageRef, snapshot_id or source_volid.")
	case req.Image != "":
		o, err = image.OriginOf(c, req.Image)
		err = cloud.InBody(err)
	case req.Snapshot != "":
		o, err = FromSnapshot(c, req.Snapshot)
	case req.Source != "":
		source, err = cloud.Owned(c, Get, req.Source)
		o = image.Origin{Place: source.Place(), SizeBytes: source.Native.SizeBytes, Image: source.Image, VolumeType: source.Type}
	}
	if err == nil && req.Size < 1 && (req.Size < 0 || o.SizeBytes == 0 || req.Image != "") {
		err = cloud.Bad("Invalid input for the size: a volume has 1 GiB or more.")
	}
	if err != nil {
		return o, source, err
	}
	return o, source, o.Fits(int64(req.Size))
}

func createVolume(c *cloud.Call) (any, error) {
	var req volumeRequest
	v := Record{Head: c.NewHead(""), User: c.UserID(c.User)}
	err := c.Read("volume", &req)
	if err == nil {
		err = req.apply(&v.Head)
	}
	if err != nil {
		return nil, err
	}
	o, source, err := originOf(c, &req)
	t, unknown := GetType(c, cmp.Or(req.Type, o.VolumeType, defaultType.ID))
	hosts, unread := c.AllHosts()
	switch err = cmp.Or(err, unknown, unread); {
	case err != nil:
	case req.Zone != "" && !slices.Contains(cloud.Zones(hosts), req.Zone):
		err = cloud.Bad("Availability zone %.60q is invalid. The zones are %s.", req.Zone, strings.Join(cloud.Zones(hosts), ", "))
	case req.Source != "":
		o.Name, err = hiddenSnapshot(c, source, v.ID)
	}
	if v.Type, v.Source = t.ID, req.Source; err == nil {
		_, err = Add(c, &v, o, cmp.Or(int64(req.Size), cloud.WholeGiB(o.SizeBytes)), cmp.Or(req.Zone, o.Place))
	}
	if err != nil {
		return nil, err
	}
	return showVolume(c, v.ID, false)
}

// Anchor returns the name of this API's oldest image or volume; empty if there is none. All that it makes is
// beside it, because clones stay in the group of their base, and the disks of a VM must be in one group.
func Anchor(c *cloud.Call) string {
	if name := image.Oldest(c); name != "" {
		return name
	}
	for _, v := range slices.Backward(Table.All(c)) {
		if name := c.PathOf(v.ID); name != "" && !v.Dropped {
			return name
		}
	}
	return ""
}

// Make makes the cluster's volume for an object. With the size 0 it is as large as its origin.
func Make(c *cloud.Call, h cloud.Head, otherwise string, o image.Origin, sizeGiB int64, place string) (v api.Volume, err error) {
	if sizeGiB == 0 {
		sizeGiB = cloud.WholeGiB(o.SizeBytes)
	}
	req := api.CreateVolume{From: o.Name, SizeBytes: sizeGiB * cloud.GiB, At: place}
	if o.Name == "" {
		req.Beside = Anchor(c)
	}
	err = cloud.CreateNamed(h, otherwise, func(name string) (err error) {
		req.Name = name
		v, err = c.Service.CreateVolume(c.Reading(cmp.Or(req.From, req.Beside)), req)
		return err
	})
	return v, err
}

// Add makes a volume with its record and the placement of its type, and returns its name in scstore.
func Add(c *cloud.Call, v *Record, o image.Origin, sizeGiB int64, place string) (string, error) {
	t, err := GetType(c, cmp.Or(v.Type, o.VolumeType, defaultType.ID))
	if v.Type = t.ID; err != nil {
		return "", err
	}
	made, err := Make(c, v.Head, "volume", o, sizeGiB, place)
	if err != nil {
		return "", err
	}
	v.ID, v.Image, v.Snapshot, v.Bootable = cloud.IDOf(made.ID), o.Image, o.Snapshot, o.Image != ""
	if err := Table.Add(c, *v); err != nil {
		_, undone := c.Service.Remove(c.Ctx, api.KindVolume, made.Name, api.RemoveOptions{})
		return "", errors.Join(err, undone)
	}
	if err := c.ApplySpecs(made.Name, t.Metadata); err != nil {
		return "", errors.Join(err, DropVolume(c, *v))
	}
	return made.Name, nil
}

func updateVolume(c *cloud.Call) (any, error) {
	var req labels
	v, err := cloud.Owned(c, Get, c.ID())
	if err == nil {
		err = c.Read("volume", &req)
	}
	if err == nil {
		_, err = Table.Update(c, v.Record, func(v *Record) error { return req.apply(&v.Head) })
	}
	if err != nil {
		return nil, err
	}
	return showVolume(c, v.ID, false)
}

func deleteVolume(c *cloud.Call) (any, error) {
	v, err := cloud.Owned(c, Get, c.ID())
	snapshots := SnapshotsOf(c, v)
	switch {
	case err != nil:
		return nil, err
	case v.Use != nil, v.Native.Connections > 0, len(snapshots) > 0 && !cloud.IsTrue(c.Query.Get("cascade")):
		return nil, cloud.Bad("Invalid volume: it must not be attached or in use, and have no snapshots.")
	case len(cmp.Or(v.Native.Where, &api.Where{}).Branches) > 0:
		return nil, cloud.Conflict("The volume has a branch with writes of a lost host. See scstore volume info.")
	}
	for _, s := range snapshots {
		if err := dropSnapshot(c, s); err != nil {
			return nil, err
		}
	}
	return nil, DropVolume(c, v.Record)
}
