package compute

import (
	"cmp"
	"errors"
	"net/http"
	"slices"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/frontend/openstack/cloud"
	"scstore/internal/frontend/openstack/network"
	"scstore/internal/frontend/openstack/seq"
	"scstore/internal/frontend/openstack/volume"
)

func attachRoutes(r cloud.Router) {
	r.Get("/os-volume_attachments", about(func(c *cloud.Call, s *instance) (any, error) {
		list, _, err := cloud.Search(c, attachment{}, s.volumes()) // as in Nova, a page has no link to the next
		return cloud.Object{"volumeAttachments": list}, err
	}))
	r.Get("/os-volume_attachments/{volume}", about(func(c *cloud.Call, s *instance) (any, error) {
		a, err := s.attachment(c.Request.PathValue("volume"))
		return cloud.Object{"volumeAttachment": a}, err
	}))
	r.Member("POST /os-volume_attachments", http.StatusOK, at(attachVolume))
	r.Member("DELETE /os-volume_attachments/{volume}", http.StatusAccepted, at(detachVolume))
	r.Get("/os-interface", about(func(c *cloud.Call, s *instance) (any, error) {
		return cloud.Object{"interfaceAttachments": seq.Map(s.cards, func(k attachedPort) interfaceBody { return describeCard(c, k.Port) })}, c.Only()
	}))
	r.Get("/os-interface/{port}", about(func(c *cloud.Call, s *instance) (any, error) {
		k, err := s.nic(c.Request.PathValue("port"))
		return cloud.Object{"interfaceAttachment": describeCard(c, k.Port)}, err
	}))
	r.Member("POST /os-interface", http.StatusOK, at(attachPort))
	r.Member("DELETE /os-interface/{port}", http.StatusAccepted, at(detachPort))
}

// attachment is a volume at a server. It has the volume's id.
type attachment struct {
	ID     string `json:"id"`
	Volume string `json:"volumeId"`
	Server string `json:"serverId"`
	Device string `json:"device"`
}

func (s *instance) attachment(volume string) (attachment, error) {
	a, found := seq.Find(s.volumes(), func(a attachment) bool { return a.Volume == volume })
	if !found {
		return a, cloud.Missing("Volume attachment", volume)
	}
	return a, nil
}

func (s *instance) nic(id string) (attachedPort, error) {
	k, found := seq.Find(s.cards, func(k attachedPort) bool { return k.ID == id })
	if !found {
		return k, cloud.Missing("Port", id)
	}
	return k, nil
}

// changeDevices changes the devices of a server. Clients such as Terraform ask for several changes at once, so it waits for
// the others.
func changeDevices(c *cloud.Call, s *instance, name string, work func(c *cloud.Call, s *instance) error) error {
	waiting, cancel := c.Within(taskPatience)
	defer cancel()
	for {
		if s.vm == nil {
			return cloud.Conflict("Instance %s is not ready: it has no VM.", s.ID)
		}
		began := false
		err := awaitTask(c, s, task{name: name, state: changing, from: []string{active, shutOff, verifyResize, shelved}, work: func(c *cloud.Call, s *instance) error {
			began = true
			return work(c, s)
		}})
		r, _ := serverTable.Lookup(c, s.ID)
		r.settle(s.ended)
		if began || r.Task != changing && r.Revision == s.Revision || r.Task != changing && r.Task != "" || !waiting.Sleep(cloud.PollPeriod) {
			return err
		}
		if s, err = getServer(c, s.ID); err != nil {
			return err
		}
	}
}

func attachVolume(c *cloud.Call, s *instance) (any, error) {
	var req struct {
		Volume string `json:"volumeId"`
		Device string `json:"device"` // only a preference, in Nova too
	}
	err := c.Read("volumeAttachment", &req)
	v, unknown := cloud.Owned(c, volume.Get, req.Volume)
	err = cmp.Or(err, unknown)
	if err == nil {
		err = v.Attachable()
	}
	if err != nil {
		return nil, err
	}
	var a attachment
	err = changeDevices(c, s, "attach_volume", func(c *cloud.Call, s *instance) error {
		if err := moveVolume(c, v.Native.Name, s.vm.Host); err != nil {
			return err
		}
		vm, err := changeMachine(c, s, api.ChangeVM{Attach: []string{v.Native.Name}, UUIDSerials: hasLayouts(c)})
		a, _ = (&instance{server: s.server, vm: &vm}).attachment(v.ID)
		return err
	})
	return cloud.Object{"volumeAttachment": a}, err
}

func detachVolume(c *cloud.Call, s *instance) (any, error) {
	a, err := s.attachment(c.Request.PathValue("volume"))
	if err != nil {
		return nil, err
	} else if a.Volume == cloud.IDOf(s.vm.Disks[0].ID) {
		return nil, cloud.Bad("Cannot detach a root device volume.")
	}
	return nil, changeDevices(c, s, "detach_volume", func(c *cloud.Call, s *instance) error {
		if _, err := changeMachine(c, s, api.ChangeVM{Detach: []string{c.PathOf(a.Volume)}}); err != nil {
			return err
		}
		return saveServer(c, s, func(r *server) { r.Ephemeral = seq.Where(r.Ephemeral, func(id string) bool { return id != a.Volume }) })
	})
}

type interfaceBody struct {
	Port     string            `json:"port_id"`
	Network  string            `json:"net_id"`
	MAC      string            `json:"mac_addr"`
	State    string            `json:"port_state"`
	FixedIPs []network.FixedIP `json:"fixed_ips"`
}

func describeCard(c *cloud.Call, p network.Port) interfaceBody {
	s := network.SubnetOf(c, p)
	return interfaceBody{p.ID, p.Network, s.MAC(p), p.Status(), s.FixedIPs(p)}
}

func attachPort(c *cloud.Call, s *instance) (any, error) {
	var req struct {
		Network  string            `json:"net_id"`
		Port     string            `json:"port_id"`
		FixedIPs []network.FixedIP `json:"fixed_ips"`
	}
	if err := c.Read("interfaceAttachment", &req); err != nil {
		return nil, err
	}
	p, err := portFor(c, requestedNetwork{req.Network, req.Port, append(req.FixedIPs, network.FixedIP{})[0].Address}, nil)
	if err != nil {
		return nil, err
	} else if p.Made {
		p.Project = s.Project
	}
	err = changeDevices(c, s, "attach_interface", func(c *cloud.Call, s *instance) error {
		if slices.ContainsFunc(s.cards, func(k attachedPort) bool { return k.Network == p.Network }) {
			return errSameNetwork
		}
		if err := occupy(c, &p, s.ID); err != nil {
			return err
		}
		err := network.Connect(c, p, s.Name, s.vm.Disks[0].Volume)
		if err == nil { // its rules hold before the guest gets it
			_, err = changeMachine(c, s, api.ChangeVM{})
		}
		if now, unknown := network.GetPort(c, p.ID); unknown == nil {
			p = now
		}
		if err != nil {
			err = errors.Join(err, removeCard(c, s, p))
		}
		return err
	})
	return cloud.Object{"interfaceAttachment": describeCard(c, p)}, err
}

func detachPort(c *cloud.Call, s *instance) (any, error) {
	k, err := s.nic(c.Request.PathValue("port"))
	if err != nil {
		return nil, err
	}
	return nil, unplug(c, k.Port)
}

// unplug takes a port from its server.
func unplug(c *cloud.Call, p network.Port) error {
	s, err := getServer(c, p.Server)
	if err == nil {
		err = unlocked(c, s)
	}
	if err != nil {
		return err
	}
	if p.Native != nil && p.Native.RestrictedBy > scstore.RankOperator { // before its floating IP is taken
		return cloud.Fail(http.StatusForbidden, "The port has a firewall rule of an admin. scstore net rule rm removes that.")
	}
	return changeDevices(c, s, "detach_interface", func(c *cloud.Call, s *instance) error { return removeCard(c, s, p) })
}

func removeCard(c *cloud.Call, s *instance, p network.Port) error {
	if err := network.Disconnect(c, p, func(network string) error {
		_, err := c.Service.ChangeVM(c.Elevated(scstore.RoleOperator), s.Machine, api.ChangeVM{RemoveNetworks: []string{network}})
		return err
	}); err != nil {
		return err
	}
	return network.Release(c, p)
}

// hasLayouts reports whether all hosts can show a guest its disks as Nova does.
func hasLayouts(c *cloud.Call) bool {
	return c.Log.TryRaise(c.Ctx, meta.GroupNamespace, meta.LevelOrigins)
}
