package compute

import (
	"cmp"
	"path"
	"slices"

	"scstore/internal/frontend/openstack/cloud"
	"scstore/internal/frontend/openstack/image"
	"scstore/internal/frontend/openstack/seq"
	"scstore/internal/frontend/openstack/volume"
)

// blockDevice is an entry of block_device_mapping_v2.
type blockDevice struct {
	Source      string        `json:"source_type"`
	Destination string        `json:"destination_type"`
	ID          string        `json:"uuid"`
	Index       *cloud.Number `json:"boot_index"`
	Size        cloud.Number  `json:"volume_size"`
	Ephemeral   cloud.Flag    `json:"delete_on_termination"`
	Device      string        `json:"device_name"` // only a preference, in Nova too
	Kind        string        `json:"device_type"`
	Bus         string        `json:"disk_bus"`
	Type        string        `json:"volume_type"`

	origin image.Origin
}

func orderDisks(c *cloud.Call, req *serverRequest, o *bootRequest) error {
	for _, text := range req.Disks {
		var d blockDevice
		if err := cloud.Decode(text, &d); err != nil {
			return err
		}
		if d.Index != nil && *d.Index == 0 {
			o.disks = slices.Insert(o.disks, 0, d)
		} else {
			o.disks = append(o.disks, d)
		}
	}
	if len(o.disks) == 0 || o.disks[0].Index == nil || *o.disks[0].Index != 0 {
		o.disks = slices.Insert(o.disks, 0, blockDevice{Source: "image", Destination: "local", ID: path.Base(req.Image)})
	}
	for i := range o.disks {
		if err := checkDisk(c, &o.disks[i], i == 0, o.Flavor); err != nil {
			return err
		}
	}
	if o.disks[0].Destination == "local" {
		o.Image = o.disks[0].ID
	}
	return chooseBus(o.disks)
}

// chooseBus gives the first disk's hardware the bus that the disks name. A VM has one for all of them.
func chooseBus(disks []blockDevice) error {
	bus := ""
	for _, d := range seq.Where(disks, func(d blockDevice) bool { return d.Bus != "" }) {
		if bus = cmp.Or(bus, d.Bus); d.Bus != bus || image.HardwareNames["hw_disk_bus"][bus] == "" {
			return cloud.Bad("All disks of a server have one disk_bus: virtio, scsi or sata.")
		}
		disks[0].origin.Hardware.DiskBus = bus
	}
	return nil
}

// checkDisk checks a disk, and sets its origin.
func checkDisk(c *cloud.Call, d *blockDevice, first bool, f flavor) (err error) {
	switch d.Destination = cmp.Or(d.Destination, map[bool]string{true: "local", false: "volume"}[d.Source == "image"]); {
	case cmp.Or(d.Kind, "disk") != "disk", d.Destination != "volume" && (!first || d.Source != "image"):
		return cloud.Bad("Besides its image, a server has only disks with the destination_type volume.")
	case d.Type != "" && (d.Destination != "volume" || d.Source == "volume" || c.Minor < 67):
		return cloud.Bad("A volume_type is for a new volume, from the microversion 2.67 on.")
	case d.Source == "volume":
		v, err := volume.Get(c, d.ID)
		d.origin = image.Origin{Name: v.Native.Name, Place: v.Place(), Hardware: image.HardwareOf(c, v.Image)}
		if err == nil && first {
			err = image.CheckBootable(c, v.Image)
		}
		if err != nil {
			return err
		}
		return v.Attachable()
	case d.Source == "image":
		d.origin, err = image.OriginOf(c, d.ID)
	case d.Source == "snapshot":
		d.origin, err = volume.FromSnapshot(c, d.ID)
	case d.Source != "blank" || d.Size < 1:
		return cloud.Bad("The source_type is image, snapshot, volume, or blank with a volume_size.")
	}
	if d.Destination == "local" {
		d.Size = cloud.Number(f.DiskGiB)
	}
	if err == nil && d.Type != "" {
		_, err = volume.GetType(c, d.Type)
	}
	if err == nil && first {
		err = image.CheckBootable(c, d.origin.Image)
	}
	if err == nil && first && d.origin.MemoryMiB > f.MemoryMiB {
		return cloud.Bad("Flavor's memory is too small for requested image.")
	}
	if err != nil {
		return err
	}
	return d.origin.Fits(int64(d.Size))
}
