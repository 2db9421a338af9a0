package compute

import (
	"cmp"
	"encoding/json"

	"scstore/internal/frontend/openstack/cloud"
	"scstore/internal/frontend/openstack/image"
	"scstore/internal/frontend/openstack/seq"
	"scstore/internal/frontend/openstack/volume"
)

// showComputeImage is how Nova showed an image before the microversion 2.36.
func showComputeImage(c *cloud.Call) (any, error) {
	i, err := image.Get(c, c.ID())
	status := map[string]string{"active": active, "killed": failed}[i.Status()]
	return cloud.Object{"image": cloud.Object{
		"id": i.ID, "name": i.Name, "status": cmp.Or(status, "SAVING"), "progress": map[string]int{active: 100}[status], "created": cloud.Zulu(i.Created), "updated": cloud.Zulu(i.Updated),
		"minDisk": i.MinDisk, "minRam": i.MinRAM, "metadata": i.Items(), "OS-EXT-IMG-SIZE:size": i.SizeBytes, "links": c.Links("/compute/v2.1/images/" + i.ID),
	}}, err
}

// createServerImage makes an image of a server's first disk, as after a loss of power.
func createServerImage(c *cloud.Call, s *instance, arguments json.RawMessage) (any, error) {
	var req struct {
		Name     string            `json:"name"`
		Metadata map[string]string `json:"metadata"`
	}
	list, err := volume.All(c)
	v, found := seq.Find(list, func(v volume.Volume) bool { return v.Native.ID == s.vm.Disks[0].ID && c.Sees(v.Project) })
	if err == nil {
		err = cloud.Decode(arguments, &req)
	}
	if err == nil {
		err = cloud.CheckText("name", req.Name, true)
	}
	if err != nil || !found {
		return nil, cmp.Or(err, cloud.Missing("Volume", s.Boot))
	}
	base, _ := image.Table.Lookup(c, cmp.Or(s.Image, v.Image))
	i, body := image.Image{Head: c.NewHead("")}, cloud.Object{"name": req.Name, "visibility": "private", "min_ram": base.MinRAM, "min_disk": cloud.WholeGiB(v.Native.SizeBytes)}
	for _, properties := range []map[string]string{base.Metadata, {"image_type": "snapshot", "instance_uuid": s.ID}, req.Metadata} {
		for key, value := range properties {
			body[key] = value
		}
	}
	if err := image.Set(c, &i, body); err != nil {
		return nil, err
	}
	if err := awaitTask(c, s, task{name: "createImage", state: snapshotting, from: append([]string{paused, suspended}, idle...), work: func(c *cloud.Call, _ *instance) error { return volume.Capture(c, &i, v) }}); err != nil {
		return nil, err
	}
	if c.Minor >= 45 {
		return cloud.Object{"image_id": i.ID}, nil
	}
	c.Writer.Header().Set("Location", c.URL("/image/v2/images/"+i.ID))
	return cloud.Nothing(0, nil)
}
