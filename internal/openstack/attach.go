package openstack

import (
	"cmp"
	"errors"
	"net/http"
	"slices"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
)

func attachRoutes(r router) {
	r.get("/os-volume_attachments", about(func(_ *call, s *instance) (any, error) { return object{"volumeAttachments": orEmpty(s.volumes())}, nil }))
	r.get("/os-volume_attachments/{volume}", about(func(c *call, s *instance) (any, error) {
		a, err := s.attachment(c.r.PathValue("volume"))
		return object{"volumeAttachment": a}, err
	}))
	r.member("POST /os-volume_attachments", http.StatusOK, at(attachVolume))
	r.member("DELETE /os-volume_attachments/{volume}", http.StatusAccepted, at(detachVolume))
	r.get("/os-interface", about(func(c *call, s *instance) (any, error) {
		return object{"interfaceAttachments": convert(s.cards, func(k card) interfaceBody { return c.describeCard(k.port) })}, nil
	}))
	r.get("/os-interface/{port}", about(func(c *call, s *instance) (any, error) {
		k, err := s.card(c.r.PathValue("port"))
		return object{"interfaceAttachment": c.describeCard(k.port)}, err
	}))
	r.member("POST /os-interface", http.StatusOK, at(attachPort))
	r.member("DELETE /os-interface/{port}", http.StatusAccepted, at(detachPort))
}

// attachment is a volume at a server. It has the volume's id.
type attachment struct {
	ID     string `json:"id"`
	Volume string `json:"volumeId"`
	Server string `json:"serverId"`
	Device string `json:"device"`
}

func (s *instance) attachment(volume string) (attachment, error) {
	a, found := find(s.volumes(), func(a attachment) bool { return a.Volume == volume })
	if !found {
		return a, missing("Volume attachment", volume)
	}
	return a, nil
}

func (s *instance) card(id string) (card, error) {
	k, found := find(s.cards, func(k card) bool { return k.ID == id })
	if !found {
		return k, missing("Port", id)
	}
	return k, nil
}

// alter changes the devices of a server. Clients such as Terraform ask for several changes at once, so it waits for
// the others.
func (c *call) alter(s *instance, name string, work func(c *call, s *instance) error) error {
	waiting, cancel := c.within(taskPatience)
	defer cancel()
	for {
		if s.vm == nil {
			return conflict("Instance %s is not ready: it has no machine.", s.ID)
		}
		began := false
		err := c.await(s, task{name: name, state: changing, from: []string{active, shutOff, verifyResize, shelved}, work: func(c *call, s *instance) error {
			began = true
			return work(c, s)
		}})
		r, _ := c.servers.lookup(s.ID)
		r.settle(s.ended)
		if began || r.Task != changing && r.Revision == s.Revision || r.Task != changing && r.Task != "" || !waiting.sleep(pollPeriod) {
			return err
		}
		if s, err = getServer(c, s.ID); err != nil {
			return err
		}
	}
}

func attachVolume(c *call, s *instance) (any, error) {
	var req struct {
		Volume string `json:"volumeId"`
		Device string `json:"device"` // a wish, in Nova too
	}
	err := c.read("volumeAttachment", &req)
	v, unknown := owned(c, getVolume, req.Volume)
	err = cmp.Or(err, unknown)
	if err == nil {
		err = v.attachable()
	}
	if err != nil {
		return nil, err
	}
	var a attachment
	err = c.alter(s, "attach_volume", func(c *call, s *instance) error {
		if err := c.bring(v.real.Name, s.vm.Host); err != nil {
			return err
		}
		vm, err := c.changeMachine(s, api.ChangeVM{Attach: []string{v.real.Name}, UUIDSerials: c.hasLayouts()})
		a, _ = (&instance{server: s.server, vm: &vm}).attachment(v.ID)
		return err
	})
	return object{"volumeAttachment": a}, err
}

func detachVolume(c *call, s *instance) (any, error) {
	a, err := s.attachment(c.r.PathValue("volume"))
	if err != nil {
		return nil, err
	} else if a.Volume == idOf(s.vm.Disks[0].ID) {
		return nil, bad("Cannot detach a root device volume.")
	}
	return nil, c.alter(s, "detach_volume", func(c *call, s *instance) error {
		if _, err := c.changeMachine(s, api.ChangeVM{Detach: []string{c.pathOf(a.Volume)}}); err != nil {
			return err
		}
		return c.save(s, func(r *server) { r.Ephemeral = where(r.Ephemeral, func(id string) bool { return id != a.Volume }) })
	})
}

type interfaceBody struct {
	Port     string    `json:"port_id"`
	Network  string    `json:"net_id"`
	MAC      string    `json:"mac_addr"`
	State    string    `json:"port_state"`
	FixedIPs []fixedIP `json:"fixed_ips"`
}

func (c *call) describeCard(p port) interfaceBody {
	s := c.segmentOf(p)
	return interfaceBody{p.ID, p.Network, s.mac(p), p.status(), s.fixedIPs(p)}
}

func attachPort(c *call, s *instance) (any, error) {
	var req struct {
		Network  string    `json:"net_id"`
		Port     string    `json:"port_id"`
		FixedIPs []fixedIP `json:"fixed_ips"`
	}
	if err := c.read("interfaceAttachment", &req); err != nil {
		return nil, err
	}
	p, err := c.portFor(wish{req.Network, req.Port, append(req.FixedIPs, fixedIP{})[0].Address}, nil)
	if err != nil {
		return nil, err
	} else if p.Made {
		p.Project = s.Project
	}
	err = c.alter(s, "attach_interface", func(c *call, s *instance) error {
		if slices.ContainsFunc(s.cards, func(k card) bool { return k.Network == p.Network }) {
			return errSameNetwork
		}
		if err := c.occupy(&p, s.ID); err != nil {
			return err
		}
		err := c.connect(p, &s.server, s.vm.Disks[0].Volume)
		if err == nil { // its rules hold before the guest gets it
			_, err = c.changeMachine(s, api.ChangeVM{})
		}
		if now, unknown := getPort(c, p.ID); unknown == nil {
			p = now
		}
		if err != nil {
			err = errors.Join(err, c.removeCard(s, p))
		}
		return err
	})
	return object{"interfaceAttachment": c.describeCard(p)}, err
}

func detachPort(c *call, s *instance) (any, error) {
	k, err := s.card(c.r.PathValue("port"))
	if err != nil {
		return nil, err
	}
	return nil, c.unplug(k.port)
}

// unplug takes a port from its server.
func (c *call) unplug(p port) error {
	s, err := getServer(c, p.Server)
	if err == nil {
		err = c.unlocked(s)
	}
	if err != nil {
		return err
	}
	if p.real != nil && p.real.RestrictedBy > scstore.RankOperator { // before its floating IP is taken
		return fail(http.StatusForbidden, "The port has a firewall rule of an admin. scstore net rule rm removes that.")
	}
	return c.alter(s, "detach_interface", func(c *call, s *instance) error { return c.removeCard(s, p) })
}

func (c *call) removeCard(s *instance, p port) error {
	if err := c.disconnect(p, func(network string) error {
		_, err := c.Service.ChangeVM(c.elevated(scstore.RoleOperator), s.Machine, api.ChangeVM{RemoveNetworks: []string{network}})
		return err
	}); err != nil {
		return err
	}
	return c.release(p)
}

// hasLayouts reports whether all hosts can show a guest its disks as Nova does.
func (c *call) hasLayouts() bool {
	return c.Log.TryRaise(c.ctx, meta.GroupNamespace, meta.LevelOrigins)
}
