package openstack

import (
	"cmp"
	"errors"
	"slices"
	"strings"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
)

// build makes the disks, the ports and the machine of a server, and starts it. The record knows each part at once,
// so that a deletion finds it.
func (c *call) build(s *instance, disks []disk, u userData) error {
	var names []string
	for i, d := range disks {
		name, err := c.buildDisk(s, d, i == 0)
		if err != nil {
			return err
		}
		names = append(names, name)
	}
	if err := c.assemble(s, names, disks[0].origin.hardware, u); err != nil {
		return err
	}
	return c.startMachine(s)
}

// buildDisk makes a disk at the server's host, or brings it there.
func (c *call) buildDisk(s *instance, d disk, first bool) (name string, err error) {
	id, placed := d.ID, d.Source == "volume"
	switch h := s.head; {
	case d.Source == "volume":
		name, err = d.origin.name, c.bring(d.origin.name, s.Place)
	case d.Destination == "local":
		var v api.Volume
		v, err = c.makeVolume(h, "server", d.origin, int64(d.Size), s.Place)
		name, id = v.Name, idOf(v.ID)
	default:
		v := volume{head: c.newHead(""), User: s.User, Type: d.Type}
		v.Project = h.Project
		name, err = c.addVolume(&v, d.origin, int64(d.Size), s.Place)
		t, _ := getType(c, v.Type) // addVolume has reported the error
		id, placed = v.ID, len(placementOf(t.Metadata).Sites) > 0
	}
	if err != nil {
		return "", err
	}
	err = c.save(s, func(r *server) {
		if first {
			r.Boot = id
		}
		if d.Destination != "local" && d.Ephemeral {
			r.Ephemeral = append(slices.Clip(r.Ephemeral), id)
		}
	})
	if err == nil && !placed {
		err = c.place(name, s.Flavor.Metadata)
	}
	return name, err
}

// bring moves a volume to a place, unless it is there.
func (c *call) bring(name, place string) error {
	v, err := c.Service.Get(c.ctx, api.KindVolume, name)
	if err == nil && (stored{real: v}).place() != place {
		_, err = c.Service.Move(c.ctx, name, api.Move{To: place}, func(int64, int64) {})
	}
	return err
}

// assemble makes the machine of disks that are at one host.
func (c *call) assemble(s *instance, disks []string, hardware api.VMSettings, u userData) error {
	for _, k := range s.cards {
		if err := c.connect(k.port, &s.server, disks[0]); err != nil {
			return err
		}
	}
	req := api.CreateVM{CPUs: s.Flavor.CPUs, MemoryBytes: s.Flavor.MemoryMiB * mib, Volumes: disks, UserData: u.Data, VMSettings: hardware}
	if c.hasLayouts() {
		req.SeedCD, req.UUIDSerials = true, true
	}
	if i, _ := c.images.lookup(s.Image); c.hasConfigDrives() && i.Metadata[seedProperty] == "" {
		req.UUID, req.ConfigDrive = s.ID, c.configDrive(s, u)
	} else if u.Key != "" {
		req.SSHKeys = []string{u.Key}
	}
	var vm api.VM
	create := func(name string) (err error) {
		req.Name = name
		vm, err = c.Service.CreateVM(c.ctx, req)
		return err
	}
	err := scstore.ErrExists
	if s.Image != "" { // as in scstore vm create, it has the name of its disk
		err = create(disks[0])
	}
	if errors.Is(err, scstore.ErrExists) {
		err = christen(s.head, "server", create)
	}
	if err != nil {
		return err
	}
	if err := c.save(s, func(r *server) { r.Machine, r.VM = vm.Name, vm.ID }); err != nil {
		return err
	}
	for _, d := range where(vm.Disks, func(d api.VMDisk) bool { return d.Made }) { // it cannot start elsewhere without them
		if err == nil {
			err = c.place(d.Volume, s.Flavor.Metadata)
		}
	}
	if err != nil {
		return err
	}
	return c.join(&s.server)
}

// hasConfigDrives reports whether all hosts know them. Until then a guest gets a NoCloud CD.
func (c *call) hasConfigDrives() bool {
	return c.Log.TryRaise(c.ctx, meta.GroupNamespace, meta.LevelScopes)
}

func (c *call) configDrive(s *instance, u userData) *api.ConfigDrive {
	zone, _, _ := strings.Cut(s.Place, "/")
	d := &api.ConfigDrive{Name: s.Name, Hostname: hostname(s.Name), Zone: zone, Project: c.ownerID(s.Project), Index: s.Index, Metadata: s.Metadata}
	if u.Key != "" {
		d.Keys = []api.GuestKey{{Name: s.KeyName, Type: keyType(u.X509), Data: u.Key}}
	}
	return d
}

// hostname keeps the dots of a name, which may be that of the server in the DNS.
func hostname(name string) string {
	labels := convert(strings.Split(name, "."), func(label string) string { return slug(label, "") })
	joined := strings.Join(where(labels, func(label string) bool { return label != "" }), ".")
	return cmp.Or(strings.Trim(joined[:min(len(joined), meta.MaxLabelBytes)], ".-"), "server")
}

func updateServer(c *call, s *instance) (any, error) {
	var req serverChange
	err := c.read("server", &req)
	changed := *s
	if err == nil {
		changed.server, err = c.servers.update(c, s.server, req.apply)
	}
	changed.Flavor = s.Flavor
	return object{"server": c.describeServer(&changed, false)}, err
}
