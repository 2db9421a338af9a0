package volume

import (
	"cmp"
	"encoding/json"
	"net/http"

	"scstore/internal/frontend/openstack/cloud"
	"scstore/internal/frontend/openstack/image"
)

// volumeActors has the actions of volumes.
var volumeActors = map[string]func(c *cloud.Call, v Volume, arguments json.RawMessage) (any, error){
	"os-extend": extendVolume, "os-set_bootable": setBootable, "os-update_readonly_flag": setReadOnly, "os-retype": retype, "os-volume_upload_image": createVolumeImage,
}

func actOnVolume(c *cloud.Call) (any, error) {
	v, err := cloud.Owned(c, Get, c.ID())
	name, arguments, unread := c.ReadAction()
	if err = cmp.Or(err, unread); err != nil {
		return nil, err
	} else if volumeActors[name] == nil {
		return nil, cloud.Fail(http.StatusNotImplemented, "scstore does not have the action %.40q. A volume is attached through its server.", name)
	}
	return volumeActors[name](c, v, arguments)
}

func extendVolume(c *cloud.Call, v Volume, arguments json.RawMessage) (any, error) {
	var req struct {
		Size cloud.Number `json:"new_size"`
	}
	if err := cloud.Decode(arguments, &req); err != nil || int64(req.Size)*cloud.GiB <= v.Native.SizeBytes {
		return nil, cmp.Or(err, cloud.Bad("The new_size must be greater than the size."))
	}
	return cloud.Nothing(c.Grow(v.Native.Name, int64(req.Size)))
}

func setBootable(c *cloud.Call, v Volume, arguments json.RawMessage) (any, error) {
	var req struct {
		On cloud.Flag `json:"bootable"`
	}
	if err := cloud.Decode(arguments, &req); err != nil {
		return nil, err
	}
	c.Status = http.StatusOK
	return cloud.Nothing(Table.Update(c, v.Record, func(v *Record) error { v.Bootable = bool(req.On); return nil }))
}

// setReadOnly keeps servers from a volume.
func setReadOnly(c *cloud.Call, v Volume, arguments json.RawMessage) (any, error) {
	var req struct {
		On cloud.Flag `json:"readonly"`
	}
	if err := cloud.Decode(arguments, &req); err != nil || v.Use != nil {
		return nil, cmp.Or(err, cloud.Bad("Invalid volume: it is attached to a server."))
	}
	return cloud.Nothing(Table.Update(c, v.Record, func(v *Record) error { v.ReadOnly = new(bool(req.On)); return nil }))
}

func retype(c *cloud.Call, v Volume, arguments json.RawMessage) (any, error) {
	var req struct {
		Type   string `json:"new_type"`
		Policy string `json:"migration_policy"` // no retype moves a volume
	}
	err := cloud.Decode(arguments, &req)
	t, unknown := GetType(c, req.Type)
	if err = cmp.Or(err, unknown); err != nil {
		return nil, err
	}
	p := cloud.PlacementOf(t.Metadata)
	if len(p.Sites) == 0 {
		p.Sites = []string{v.Native.Where.Site}
	}
	if _, err := c.Service.SetPlacement(c.Ctx, v.Native.Name, p); err != nil {
		return nil, err
	}
	return cloud.Nothing(Table.Update(c, v.Record, func(v *Record) error { v.Type = t.ID; return nil }))
}

func createVolumeImage(c *cloud.Call, v Volume, arguments json.RawMessage) (any, error) {
	req := struct {
		Name       string     `json:"image_name"`
		Format     string     `json:"disk_format"`
		Container  string     `json:"container_format"`
		Visibility string     `json:"visibility"`
		Protected  bool       `json:"protected"`
		Force      cloud.Flag `json:"force"`
	}{}
	err := cloud.Decode(arguments, &req)
	i := image.Image{Head: c.NewHead("")}
	if err == nil {
		err = image.Set(c, &i, cloud.Object{"name": req.Name, "visibility": cmp.Or(req.Visibility, "private"), "protected": req.Protected})
	}
	switch {
	case err != nil:
	case cmp.Or(req.Format, "raw") != "raw", cmp.Or(req.Container, "bare") != "bare":
		err = cloud.Bad("An image of a volume is raw and bare.")
	case v.Use != nil && !bool(req.Force):
		err = cloud.Bad("Invalid volume: it is attached to a server. Use force.")
	default:
		err = Capture(c, &i, v)
	}
	return cloud.Object{"os-volume_upload_image": cloud.Object{
		"id": v.ID, "image_id": i.ID, "image_name": i.Name, "status": "uploading", "size": cloud.WholeGiB(v.Native.SizeBytes), "disk_format": "raw", "container_format": "bare",
		"display_description": v.Description, "updated_at": cloud.Micro(cloud.Now()), "volume_type": nil,
	}}, err
}
