package compute

import (
	"cmp"
	"errors"
	"slices"
	"strings"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/frontend/openstack/cloud"
	"scstore/internal/frontend/openstack/image"
	"scstore/internal/frontend/openstack/network"
	"scstore/internal/frontend/openstack/seq"
	"scstore/internal/frontend/openstack/volume"
)

// build makes the disks, the ports and the VM of a server, and starts it. The record knows each part at once,
// so that a deletion finds it.
func build(c *cloud.Call, s *instance, disks []blockDevice, u userData) error {
	var names []string
	for i, d := range disks {
		name, err := buildDisk(c, s, d, i == 0)
		if err != nil {
			return err
		}
		names = append(names, name)
	}
	if err := assemble(c, s, names, disks[0].origin.Hardware, u); err != nil {
		return err
	}
	return startMachine(c, s)
}

// buildDisk makes a disk at the server's host, or brings it there.
func buildDisk(c *cloud.Call, s *instance, d blockDevice, first bool) (name string, err error) {
	id, placed := d.ID, d.Source == "volume"
	switch h := s.Head; {
	case d.Source == "volume":
		name, err = d.origin.Name, moveVolume(c, d.origin.Name, s.Place)
	case d.Destination == "local":
		var v api.Volume
		v, err = volume.Make(c, h, "server", d.origin, int64(d.Size), s.Place)
		name, id = v.Name, cloud.IDOf(v.ID)
	default:
		v := volume.Record{Head: c.NewHead(""), User: s.User, Type: d.Type}
		v.Project = h.Project
		name, err = volume.Add(c, &v, d.origin, int64(d.Size), s.Place)
		t, _ := volume.GetType(c, v.Type) // addVolume has reported the error
		id, placed = v.ID, len(cloud.PlacementOf(t.Metadata).Sites) > 0
	}
	if err != nil {
		return "", err
	}
	err = saveServer(c, s, func(r *server) {
		if first {
			r.Boot = id
		}
		if d.Destination != "local" && d.Ephemeral {
			r.Ephemeral = append(slices.Clip(r.Ephemeral), id)
		}
	})
	if err == nil && !placed {
		err = c.ApplySpecs(name, s.Flavor.Metadata)
	}
	return name, err
}

// moveVolume moves a volume to a place, unless it is there.
func moveVolume(c *cloud.Call, name, place string) error {
	v, err := c.Service.Get(c.Ctx, api.KindVolume, name)
	if err == nil && (volume.Volume{Native: v}).Place() != place {
		_, err = c.Service.Move(c.Ctx, name, api.Move{To: place}, func(int64, int64) {})
	}
	return err
}

// assemble makes the VM of disks that are at one host.
func assemble(c *cloud.Call, s *instance, disks []string, hardware api.VMSettings, u userData) error {
	for _, k := range s.cards {
		if err := network.Connect(c, k.Port, s.Name, disks[0]); err != nil {
			return err
		}
	}
	req := api.CreateVM{CPUs: s.Flavor.CPUs, MemoryBytes: s.Flavor.MemoryMiB * cloud.MiB, Volumes: disks, UserData: u.Data, VMSettings: hardware}
	if order := seq.Map(s.cards, func(k attachedPort) string { return network.SubnetOf(c, k.Port).Native.Name }); !slices.IsSorted(order) {
		req.CardOrder = order
	}
	if hasLayouts(c) {
		req.SeedCD, req.UUIDSerials = true, true
	}
	if i, _ := image.Table.Lookup(c, s.Image); hasConfigDrives(c) && i.Metadata[image.SeedProperty] == "" {
		req.UUID, req.ConfigDrive = s.ID, configDrive(c, s, u)
	} else if err := u.addNoCloud(&req); err != nil {
		return err
	}
	var vm api.VM
	create := func(name string) (err error) {
		req.Name = name
		vm, err = c.Service.CreateVM(c.Ctx, req)
		if errors.Is(err, scstore.ErrInvalid) && strings.Contains(err.Error(), `"card_order"`) { // its host has an earlier release
			c.Note("order the cards of a server", err)
			req.CardOrder = nil
			vm, err = c.Service.CreateVM(c.Ctx, req)
		}
		return err
	}
	err := scstore.ErrExists
	if s.Image != "" { // as in scstore vm create, it has the name of its disk
		err = create(disks[0])
	}
	if errors.Is(err, scstore.ErrExists) {
		err = cloud.CreateNamed(s.Head, "server", create)
	}
	if err != nil {
		return err
	}
	if err := saveServer(c, s, func(r *server) { r.Machine, r.VM = vm.Name, vm.ID }); err != nil {
		return err
	}
	for _, d := range seq.Where(vm.Disks, func(d api.VMDisk) bool { return d.Made }) { // it cannot start elsewhere without them
		if err == nil {
			err = c.ApplySpecs(d.Volume, s.Flavor.Metadata)
		}
	}
	if err != nil {
		return err
	}
	return joinServerGroup(c, &s.server)
}

// addNoCloud adds the user data, keys and files to the request for a VM without a config drive.
func (u userData) addNoCloud(req *api.CreateVM) (err error) {
	if u.Key != "" {
		req.SSHKeys = []string{u.Key}
	}
	req.UserData, err = u.forNoCloud()
	return err
}

// hasConfigDrives reports whether all hosts know them. Until then a guest gets a NoCloud CD.
func hasConfigDrives(c *cloud.Call) bool {
	return c.Log.TryRaise(c.Ctx, meta.GroupNamespace, meta.LevelScopes)
}

func configDrive(c *cloud.Call, s *instance, u userData) *api.ConfigDrive {
	zone, _, _ := strings.Cut(s.Place, "/")
	d := &api.ConfigDrive{Name: s.Name, Hostname: hostname(s.Name), Zone: zone, Project: c.OwnerID(s.Project), Index: s.Index, Metadata: s.Metadata, Files: u.files}
	if u.Key != "" {
		d.Keys = []api.GuestKey{{Name: s.KeyName, Type: keyType(u.X509), Data: u.Key}}
	}
	return d
}

// hostname keeps the dots of a name, which may be that of the server in the DNS.
func hostname(name string) string {
	labels := seq.Map(strings.Split(name, "."), func(label string) string { return cloud.Slug(label, "") })
	joined := strings.Join(seq.Where(labels, func(label string) bool { return label != "" }), ".")
	return cmp.Or(strings.Trim(joined[:min(len(joined), meta.MaxLabelBytes)], ".-"), "server")
}

func updateServer(c *cloud.Call, s *instance) (any, error) {
	var req serverChange
	err := c.Read("server", &req)
	changed := *s
	if err == nil {
		changed.server, err = serverTable.Update(c, s.server, req.apply)
	}
	changed.Flavor = s.Flavor
	return cloud.Object{"server": describeServer(c, &changed, false)}, err
}
