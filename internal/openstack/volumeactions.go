package openstack

import (
	"cmp"
	"encoding/json"
	"net/http"
)

// volumeActors has the actions of volumes.
var volumeActors = map[string]func(c *call, v stored, arguments json.RawMessage) (any, error){
	"os-extend": extendVolume, "os-set_bootable": setBootable, "os-update_readonly_flag": setReadOnly, "os-retype": retype, "os-volume_upload_image": createVolumeImage,
}

func actOnVolume(c *call) (any, error) {
	v, err := owned(c, getVolume, c.id())
	name, arguments, unread := c.readAction()
	if err = cmp.Or(err, unread); err != nil {
		return nil, err
	} else if volumeActors[name] == nil {
		return nil, fail(http.StatusNotImplemented, "scstore does not have the action %.40q. A volume is attached through its server.", name)
	}
	return volumeActors[name](c, v, arguments)
}

func extendVolume(c *call, v stored, arguments json.RawMessage) (any, error) {
	var req struct {
		Size number `json:"new_size"`
	}
	if err := decode(arguments, &req); err != nil || int64(req.Size)*gib <= v.real.SizeBytes {
		return nil, cmp.Or(err, bad("The new_size must be greater than the size."))
	}
	return nothing(c.grow(v.real.Name, int64(req.Size)))
}

func setBootable(c *call, v stored, arguments json.RawMessage) (any, error) {
	var req struct {
		On flag `json:"bootable"`
	}
	if err := decode(arguments, &req); err != nil {
		return nil, err
	}
	c.status = http.StatusOK
	return nothing(c.volumes.update(c, v.volume, func(v *volume) error { v.Bootable = bool(req.On); return nil }))
}

// setReadOnly keeps servers from a volume.
func setReadOnly(c *call, v stored, arguments json.RawMessage) (any, error) {
	var req struct {
		On flag `json:"readonly"`
	}
	if err := decode(arguments, &req); err != nil || v.user != nil {
		return nil, cmp.Or(err, bad("Invalid volume: it is attached to a server."))
	}
	return nothing(c.volumes.update(c, v.volume, func(v *volume) error { v.ReadOnly = new(bool(req.On)); return nil }))
}

func retype(c *call, v stored, arguments json.RawMessage) (any, error) {
	var req struct {
		Type   string `json:"new_type"`
		Policy string `json:"migration_policy"` // no retype moves a volume
	}
	err := decode(arguments, &req)
	t, unknown := getType(c, req.Type)
	if err = cmp.Or(err, unknown); err != nil {
		return nil, err
	}
	p := placementOf(t.Metadata)
	if len(p.Sites) == 0 {
		p.Sites = []string{v.real.Where.Site}
	}
	if _, err := c.Service.SetPlacement(c.ctx, v.real.Name, p); err != nil {
		return nil, err
	}
	return nothing(c.volumes.update(c, v.volume, func(v *volume) error { v.Type = t.ID; return nil }))
}

func createVolumeImage(c *call, v stored, arguments json.RawMessage) (any, error) {
	req := struct {
		Name       string `json:"image_name"`
		Format     string `json:"disk_format"`
		Container  string `json:"container_format"`
		Visibility string `json:"visibility"`
		Protected  bool   `json:"protected"`
		Force      flag   `json:"force"`
	}{}
	err := decode(arguments, &req)
	i := image{head: c.newHead("")}
	if err == nil {
		err = c.setImage(&i, object{"name": req.Name, "visibility": cmp.Or(req.Visibility, "private"), "protected": req.Protected})
	}
	switch {
	case err != nil:
	case cmp.Or(req.Format, "raw") != "raw", cmp.Or(req.Container, "bare") != "bare":
		err = bad("An image of a volume is raw and bare.")
	case v.user != nil && !bool(req.Force):
		err = bad("Invalid volume: it is attached to a server. Use force.")
	default:
		err = c.capture(&i, v)
	}
	return object{"os-volume_upload_image": object{
		"id": v.ID, "image_id": i.ID, "image_name": i.Name, "status": "uploading", "size": wholeGiB(v.real.SizeBytes), "disk_format": "raw", "container_format": "bare",
		"display_description": v.Description, "updated_at": micro(now()), "volume_type": nil,
	}}, err
}
