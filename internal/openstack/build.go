package openstack

import (
	"cmp"
	"errors"
	"net/http"
	"slices"
	"strings"
	"time"

	"scstore"
	"scstore/internal/api"
)

// choose returns the host for a server: in a site and of a name, unless these are empty, and not the one where it
// is. It takes the preferred place if it can, and else the host with the most free memory.
func (c *call) choose(s *instance, site, host, preferred string) (api.Peer, error) {
	hosts, err := c.allHosts()
	policies, unread := c.Service.Policies(c.elevated(scstore.RoleReader))
	f, unknown := c.fleet()
	if err = cmp.Or(err, unread, unknown); err != nil {
		return api.Peer{}, err
	}
	if site != "" && !slices.Contains(zones(hosts), site) {
		return api.Peer{}, bad("The requested availability zone is not available. The zones are %s.", strings.Join(zones(hosts), ", "))
	}
	free, forbidden := map[string]int64{}, func(h api.Peer) bool {
		return slices.ContainsFunc(policies, func(p api.Policy) bool {
			return (p.Name == "/" || p.Name == s.Project+"/" || p.Name == s.Machine) && len(p.Sites) > 0 && !slices.Contains(p.Sites, h.Site)
		})
	}
	oneSite := len(zones(hosts)) == 1
	hosts = where(hosts, func(h api.Peer) bool {
		return h.Figures != nil && h.Leaving == nil && cmp.Or(site, h.Site) == h.Site && cmp.Or(host, h.Name) == h.Name && !forbidden(h) && (s.vm == nil || s.vm.Host != placeOf(h))
	})
	for _, other := range where(f.list, func(other *instance) bool { return other.Task == spawning || runs(other.vm) }) {
		_, at := other.place()
		free[at] -= other.Flavor.MemoryMiB * mib
	}
	if hosts, err = c.withFamily(s, f, hosts, oneSite); err == nil && len(hosts) == 0 {
		err = bad("No valid host was found: none that was asked for answers, stays, and is allowed by the rules of scstore schedule rules and of the server's group.")
	}
	if h, found := find(hosts, func(h api.Peer) bool { return placeOf(h) == preferred }); found || err != nil {
		return h, err
	}
	return slices.MaxFunc(hosts, func(a, b api.Peer) int { return cmp.Compare(a.MemoryBytes+free[a.Name], b.MemoryBytes+free[b.Name]) }), nil
}

// withFamily returns the hosts that a server's group allows. As for the scheduler, near is the same site, and apart
// is another one; in a cluster of one site, another host.
func (c *call) withFamily(s *instance, all *fleet, hosts []api.Peer, oneSite bool) ([]api.Peer, error) {
	f, found := c.families.lookup(s.Family)
	others := where(all.list, func(other *instance) bool { return found && other.Family == f.ID && other.ID != s.ID })
	if len(others) >= MaxFamily {
		return nil, fail(http.StatusForbidden, "Quota exceeded, too many servers in group.")
	}
	allowed := where(hosts, func(h api.Peer) bool {
		return !slices.ContainsFunc(others, func(other *instance) bool {
			site, host := other.place()
			return f.apart() == (site == h.Site && (host == h.Name || !oneSite))
		})
	})
	if len(allowed) == 0 && f.soft() {
		return hosts, nil
	}
	return allowed, nil
}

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
		v := volume{head: c.newHead(""), User: s.User}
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
	if u.Key != "" {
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

func deleteServer(c *call, s *instance) (any, error) {
	if s.vm != nil && s.silent && s.vm.Host != "" {
		return nil, conflict("The server's host does not answer. Evacuate the server first.")
	}
	if err := c.hasRoom(); err != nil {
		return nil, err
	}
	if _, err := c.servers.update(c, s.server, func(r *server) error { r.Deleter = c.Host; return nil }); err != nil {
		return nil, err
	}
	return nil, c.later(func(c *call) { c.destroy(s.ID) })
}

// taskPatience is how long a deletion waits for a task.
const taskPatience = 5 * time.Minute

// destroy removes a server once its task has ended.
func (c *call) destroy(id string) {
	for until := time.Now().Add(taskPatience); time.Now().Before(until); {
		if r, _ := c.servers.lookup(id); r.Task == "" || !c.sleep(pollPeriod) {
			break
		}
	}
	s, err := getServer(c, id)
	if err == nil {
		err = c.takeApart(s)
	}
	if err == nil {
		err = c.forget(s)
	}
	if s.ID != "" && err != nil && c.life.Err() == nil {
		_, err = c.servers.update(c, s.server, func(r *server) error {
			a := action{Name: "delete", Request: "req-" + newID(), User: c.userID(c.user), Start: now()}
			r.Deleter, r.Actions = "", slices.Insert(r.Actions[:min(len(r.Actions), maxActions-1)], 0, a)
			r.end(a, err, true)
			return nil
		})
	}
	c.note("delete a server", gone(err))
}

// takeApart removes the machine of a server and the cluster's ports. Disks that the door has made stay.
func (c *call) takeApart(s *instance) error {
	remove := func(k card) func(string) error {
		return func(network string) error {
			if s.vm != nil { // a running machine keeps its cards until it is removed
				return nil
			}
			return c.Service.DetachPort(c.elevated(scstore.RoleOperator), network, k.real.Name)
		}
	}
	for _, k := range s.cards {
		if err := c.disconnect(k.port, remove(k)); err != nil {
			return err
		}
	}
	if s.vm == nil {
		return nil
	}
	_, err := c.Service.RemoveVM(c.ctx, s.vm.Name, api.RemoveOptions{Force: true})
	return gone(err)
}

// forget removes the ports, disks and records of a server that has no machine any more.
func (c *call) forget(s *instance) (err error) {
	for _, p := range where(c.ports.all(), func(p port) bool { return p.Server == s.ID }) {
		err = errors.Join(err, c.release(p))
	}
	for _, id := range s.Ephemeral {
		err = errors.Join(err, c.dropDisk(s, id))
	}
	if s.Image != "" && s.Place != "" {
		err = errors.Join(err, c.dropDisk(s, s.Boot))
	}
	if err == nil {
		err = c.userData.remove(c, s.ID)
	}
	if err != nil {
		return err
	}
	return c.servers.remove(c, s.ID)
}

// dropDisk removes a former disk of a server. One with snapshots, or in another project by now, stays as a volume.
func (c *call) dropDisk(s *instance, id string) error {
	list, err := c.storedVolumes()
	v, found := find(list, func(v stored) bool { return v.ID == id })
	if err != nil || !found || v.Project != s.Project || len(c.snapshotsOf(v)) > 0 || v.user != nil && v.user.ID != s.ID {
		return err
	}
	return c.drop(v.volume)
}
