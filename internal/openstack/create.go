package openstack

import (
	"cmp"
	"crypto/rand"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"net/http"
	"net/netip"
	"path"
	"slices"
	"strings"

	"scstore/consensus/meta/accounts"
	"scstore/internal/api"
	"scstore/internal/typed"
)

// Limits of a request for servers.
const (
	MaxUserData = 64 << 10 // bytes, decoded
	MaxCount    = 64       // servers at once
)

// serverChange is what a request may say about a server at any time.
type serverChange struct {
	Name        *string          `json:"name"`
	Description nullable[string] `json:"description"`
	AccessIPv4  *string          `json:"accessIPv4"`
	AccessIPv6  *string          `json:"accessIPv6"`
	DiskConfig  *string          `json:"OS-DCF:diskConfig"` // the guest grows its own file system in both cases
}

func (req serverChange) apply(s *server) error {
	set(&s.Name, req.Name)
	set(&s.AccessIPv4, req.AccessIPv4)
	set(&s.AccessIPv6, req.AccessIPv6)
	set(&s.DiskConfig, req.DiskConfig)
	if req.Description.given {
		s.Description = req.Description.value
	}
	v4, _ := netip.ParseAddr(cmp.Or(s.AccessIPv4, "0.0.0.0")) // the zero value is of neither kind
	v6, _ := netip.ParseAddr(cmp.Or(s.AccessIPv6, "::"))
	if !v4.Is4() || !v6.Is6() || !slices.Contains([]string{"", "AUTO", "MANUAL"}, s.DiskConfig) {
		return bad("accessIPv4 and accessIPv6 must be addresses of their kind, and OS-DCF:diskConfig AUTO or MANUAL.")
	}
	if s.AccessIPv6 != "" {
		s.AccessIPv6 = v6.String()
	}
	if err := checkText("name", s.Name, true); err != nil {
		return err
	}
	return s.check()
}

// guestRequest is what a request for a server and one for a rebuild have.
type guestRequest struct {
	serverChange
	Image    string             `json:"imageRef"`
	Metadata *map[string]string `json:"metadata"`
	KeyName  nullable[string]   `json:"key_name"`
	UserData nullable[string]   `json:"user_data"`
	Files    []file             `json:"personality"`
	Password string             `json:"adminPass"` // as by Nova's default, no guest gets it
}

// file is a file for a guest.
type file struct {
	Path     string `json:"path"`
	Contents []byte `json:"contents"`
}

// writing returns user data that write files.
func writing(files []file) ([]byte, error) {
	text, _ := json.Marshal(object{"write_files": convert(files, func(f file) object { // plain values; JSON is YAML
		return object{"path": f.Path, "encoding": "b64", "content": f.Contents, "permissions": "0440"}
	})})
	if len(text) > MaxUserData {
		return nil, fail(http.StatusForbidden, "Quota exceeded: the files have more than %d bytes in base64.", MaxUserData)
	}
	return append([]byte("#cloud-config\n"), text...), nil
}

func (req *guestRequest) apply(c *call, s *server, u *userData) (err error) {
	set(&s.Metadata, req.Metadata)
	if req.KeyName.given {
		s.KeyName, u.Key, u.X509 = req.KeyName.value, "", false
	}
	if req.KeyName.value != "" {
		k, err := getKeypair(c, s.KeyName)
		if u.Key, u.X509 = k.Key, k.X509; err != nil {
			return inBody(err)
		}
	}
	if req.UserData.given {
		if u.Data, err = base64.StdEncoding.DecodeString(req.UserData.value); err != nil || len(u.Data) > MaxUserData {
			return bad("user_data must be base64 of at most %d bytes.", MaxUserData)
		}
	}
	if len(req.Files) > 0 {
		if u.Data, err = writing(req.Files); err != nil || req.UserData.value != "" {
			return cmp.Or(err, bad("A server gets personality or user_data. Put the files into write_files of the user data."))
		}
	}
	if len(u.Data) > 0 && !c.hasConfigDrives() {
		_, err = typed.UserData(u.Data)
	}
	req.Password = cmp.Or(req.Password, rand.Text()[:12])
	if err != nil {
		return err
	}
	return req.serverChange.apply(s)
}

type serverRequest struct {
	guestRequest
	Flavor      any               `json:"flavorRef"` // a text or a number
	Zone        string            `json:"availability_zone"`
	Networks    json.RawMessage   `json:"networks"`
	Groups      []named           `json:"security_groups"`
	Disks       []json.RawMessage `json:"block_device_mapping_v2"`
	Tags        []string          `json:"tags"`
	ConfigDrive any               `json:"config_drive"` // every guest has one
	Min         *number           `json:"min_count"`
	Max         *number           `json:"max_count"`
	Reservation flag              `json:"return_reservation_id"`
}

// order is a checked request for servers.
type order struct {
	server
	guest userData
	disks []disk // the first one boots
	ports []port // those with a revision exist
	zone  string // SITE or SITE:HOST
	job   *api.PendingJob
}

// disk is an entry of block_device_mapping_v2.
type disk struct {
	Source      string  `json:"source_type"`
	Destination string  `json:"destination_type"`
	ID          string  `json:"uuid"`
	Index       *number `json:"boot_index"`
	Size        number  `json:"volume_size"`
	Ephemeral   flag    `json:"delete_on_termination"`
	Device      string  `json:"device_name"` // a wish, in Nova too
	Kind        string  `json:"device_type"`
	Bus         string  `json:"disk_bus"`
	Type        string  `json:"volume_type"`

	origin origin
}

// readOrder reads and checks a request.
func (c *call) readOrder() (req serverRequest, o order, err error) {
	var hints struct {
		Group string `json:"group"`
	}
	body, err := c.body()
	for key, into := range map[string]any{"server": &req, "os:scheduler_hints": &hints, "OS-SCH-HNT:scheduler_hints": &hints} {
		if err == nil && (body[key] != nil || key == "server") {
			err = decode(body[key], into)
		}
	}
	if err != nil {
		return req, o, err
	}
	o = order{server: server{head: c.newHead(""), User: c.userID(c.user), Family: hints.Group, Reservation: "r-" + newID()[:8]}, zone: req.Zone}
	o.Flavor, err = getFlavor(c, path.Base(fmt.Sprint(req.Flavor)))
	if err == nil && o.Family != "" {
		_, err = c.families.get(c, o.Family)
	}
	if err == nil {
		o.Tags, err = cleanTags(req.Tags)
	}
	if err == nil {
		err = req.apply(c, &o.server, &o.guest)
	}
	if err == nil {
		err = c.orderDisks(&req, &o)
	}
	if err == nil {
		err = c.orderPorts(&req, &o)
	}
	return req, o, inBody(err)
}

func (c *call) orderDisks(req *serverRequest, o *order) error {
	for _, text := range req.Disks {
		var d disk
		if err := decode(text, &d); err != nil {
			return err
		}
		if d.Index != nil && *d.Index == 0 {
			o.disks = slices.Insert(o.disks, 0, d)
		} else {
			o.disks = append(o.disks, d)
		}
	}
	if len(o.disks) == 0 || o.disks[0].Index == nil || *o.disks[0].Index != 0 {
		o.disks = slices.Insert(o.disks, 0, disk{Source: "image", Destination: "local", ID: path.Base(req.Image)})
	}
	for i := range o.disks {
		if err := c.checkDisk(&o.disks[i], i == 0, o.Flavor); err != nil {
			return err
		}
	}
	if o.disks[0].Destination == "local" {
		o.Image = o.disks[0].ID
	}
	return chooseBus(o.disks)
}

// chooseBus gives the first disk's hardware the bus that the disks name. A VM has one for all of them.
func chooseBus(disks []disk) error {
	bus := ""
	for _, d := range where(disks, func(d disk) bool { return d.Bus != "" }) {
		if bus = cmp.Or(bus, d.Bus); d.Bus != bus || hardwareNames["hw_disk_bus"][bus] == "" {
			return bad("All disks of a server have one disk_bus: virtio, scsi or sata.")
		}
		disks[0].origin.hardware.DiskBus = bus
	}
	return nil
}

// checkDisk checks a disk, and sets its origin.
func (c *call) checkDisk(d *disk, first bool, f flavor) (err error) {
	switch d.Destination = cmp.Or(d.Destination, map[bool]string{true: "local", false: "volume"}[d.Source == "image"]); {
	case cmp.Or(d.Kind, "disk") != "disk", d.Destination != "volume" && (!first || d.Source != "image"):
		return bad("Besides its image, a server has only disks with the destination_type volume.")
	case d.Type != "" && (d.Destination != "volume" || d.Source == "volume" || c.minor < 67):
		return bad("A volume_type is for a new volume, from the microversion 2.67 on.")
	case d.Source == "volume":
		v, err := getVolume(c, d.ID)
		d.origin = origin{name: v.real.Name, place: v.place(), hardware: c.hardwareOf(v.Image)}
		if err == nil && first {
			err = c.boots(v.Image)
		}
		if err != nil {
			return err
		}
		return v.attachable()
	case d.Source == "image":
		d.origin, err = c.fromImage(d.ID)
	case d.Source == "snapshot":
		d.origin, err = c.fromSnapshot(d.ID)
	case d.Source != "blank" || d.Size < 1:
		return bad("The source_type is image, snapshot, volume, or blank with a volume_size.")
	}
	if d.Destination == "local" {
		d.Size = number(f.DiskGiB)
	}
	if err == nil && d.Type != "" {
		_, err = getType(c, d.Type)
	}
	if err == nil && first {
		err = c.boots(d.origin.image)
	}
	if err == nil && first && d.origin.memoryMiB > f.MemoryMiB {
		return bad("Flavor's memory is too small for requested image.")
	}
	if err != nil {
		return err
	}
	return d.origin.fits(int64(d.Size))
}

// wish is an entry of networks.
type wish struct {
	Network string `json:"uuid"`
	Port    string `json:"port"`
	Address string `json:"fixed_ip"`
}

// wishes reads the networks of a request. Without any, a server gets the only one of its project.
func (c *call) wishes(text json.RawMessage) (list []wish, err error) {
	var items []json.RawMessage
	if string(text) == `"none"` {
		return nil, nil
	} else if text != nil && string(text) != `"auto"` {
		err = decode(text, &items)
	}
	list = make([]wish, len(items))
	for i := range items {
		if err == nil {
			err = decode(items[i], &list[i])
		}
	}
	if err != nil || len(list) > 0 {
		return list, err
	}
	all, err := c.usable()
	if all = where(all, func(l lan) bool { return l.Project == c.project && len(l.segments) > 0 }); len(all) > 1 {
		return nil, conflict("Multiple possible networks found, use a Network ID to be more specific.")
	}
	return convert(all, func(l lan) wish { return wish{Network: l.ID} }), err
}

// portFor returns the port that a wish names, or a new one.
func (c *call) portFor(w wish, groups *[]string) (p port, err error) {
	if w.Port != "" {
		if p, err = owned(c, getPort, w.Port); err == nil && (p.Server != "" || p.Router != "" || p.real != nil) {
			err = conflict("Port %s is still in use.", p.ID)
		}
	} else {
		p, err = c.newPort(portRequest{NetworkID: w.Network, Groups: groups, FixedIPs: []fixedIP{{Address: w.Address}}})
		p.Made = true
	}
	l := c.lanWith(p.Network)
	s := l.segmentAt(p.Address)
	if len(l.segments) > 0 && !p.Address.IsValid() { // it gets one later
		if s, _ = find(l.segments, func(s segment) bool { return !s.NoDHCP }); slices.ContainsFunc(l.segments, func(s segment) bool { return s.NoDHCP }) {
			p.subnet, s.NoDHCP = s.ID, s.ID == ""
		}
	}
	switch {
	case err != nil:
	case s.NoDHCP:
		err = errNoDHCP
	case p.Address.IsValid() && p.Address == s.service():
		err = bad("No server can have %s: the hosts answer DHCP and DNS at the first address of a subnet.", p.Address)
	}
	return p, err
}

func (c *call) orderPorts(req *serverRequest, o *order) error {
	var groups *[]string
	for _, asked := range req.Groups {
		g, err := c.groupNamed(c.project, asked.Name)
		if err != nil {
			return err
		}
		groups = new(append(*cmp.Or(groups, new([]string)), g.ID))
	}
	list, err := c.wishes(req.Networks)
	for _, w := range list {
		p, failed := c.portFor(w, groups)
		if slices.ContainsFunc(o.ports, func(other port) bool { return other.Network == p.Network }) {
			failed = cmp.Or(failed, errSameNetwork)
		}
		o.ports, err = append(o.ports, p), cmp.Or(err, failed)
	}
	return err
}

var errSameNetwork = bad("A server of scstore has one port in a network.")

// checkCount returns how many servers a request makes.
func (c *call) checkCount(req *serverRequest, o *order) (int, error) {
	least := *cmp.Or(req.Min, new(number(1)))
	n := int64(*cmp.Or(req.Max, &least))
	switch {
	case least < 1 || n < int64(least) || n > MaxCount:
		return 0, bad("It must hold that 1 <= min_count <= max_count <= %d.", MaxCount)
	case n > 1 && (slices.ContainsFunc(o.ports, func(p port) bool { return p.Address.IsValid() }) || slices.ContainsFunc(o.disks, func(d disk) bool { return d.Source == "volume" })):
		return 0, bad("Several servers cannot have one port, address or volume.")
	}
	p, _ := c.projectRecord(c.project)
	if p.Quota == (accounts.Amount{}) {
		return int(n), nil
	}
	now, err := c.quotaProject() // the guard decides in the end; this spares most clients a server in ERROR
	more := accounts.Amount{Machines: n, CPUs: n * int64(o.Flavor.CPUs), MemoryBytes: n * o.Flavor.MemoryMiB * mib}
	if excess := p.Quota.Excess(accounts.Amount(now.Used), more); excess != "" {
		err = fail(http.StatusForbidden, "Quota exceeded: %s.", excess)
	}
	return int(n), err
}

func createServers(c *call) (any, error) {
	req, o, err := c.readOrder()
	n := 0
	if err == nil {
		n, err = c.checkCount(&req, &o)
	}
	var first string
	if err == nil {
		first, err = c.createAll(o, n)
	}
	if err != nil {
		return nil, err
	} else if req.Reservation {
		return object{"reservation_id": o.Reservation}, nil
	}
	links := c.links("/compute/v2.1/servers/" + first)
	c.w.Header().Set("Location", links[0].Href)
	return object{"server": object{"id": first, "links": links, "adminPass": req.Password, "OS-DCF:diskConfig": cmp.Or(o.DiskConfig, "MANUAL"), "security_groups": orEmpty(req.Groups)}}, nil
}

// createAll begins to build n servers, and returns the id of the first. All jobs begin first, so that a busy host
// refuses the whole request.
func (c *call) createAll(o order, n int) (first string, err error) {
	orders := make([]order, 0, n)
	for i := 0; i < n && err == nil; i++ {
		each := o
		if each.ID, each.Index = newID(), i; n > 1 {
			each.Name = fmt.Sprintf("%s-%d", o.Name, i+1)
		}
		if each.job, err = c.beginJob("create", each.subject()); err == nil {
			first, orders = cmp.Or(first, each.ID), append(orders, each)
		}
	}
	for i := range orders {
		if err == nil {
			err = c.createServer(&orders[i])
		}
		if err != nil {
			orders[i].job.Discard()
		}
	}
	return first, err
}

// createServer writes the records of a server, and launches its job unless it returns an error.
func (c *call) createServer(o *order) error {
	o.Task, o.TaskHost, o.Actions = spawning, c.Host, []action{c.newAction("create", o.job)}
	err := c.admitServer(o)
	if err != nil {
		return err
	}
	s := &instance{server: o.server}
	s.Revision = 1
	err = c.tell(s, o.guest)
	for _, p := range o.ports {
		if err == nil {
			err = c.occupy(&p, s.ID)
			s.cards = append(s.cards, card{port: p})
		}
	}
	if err != nil {
		c.note("take back a server", c.forget(s))
		return err
	}
	c.launch(o.job, s, task{work: func(c *call, s *instance) error { return c.build(s, o.disks, o.guest) }})
	return nil
}

// admitServer chooses a host and writes the record, which the next choice counts.
func (c *call) admitServer(o *order) error {
	c.placing.Lock()
	defer c.placing.Unlock()
	site, host, _ := strings.Cut(o.zone, ":")
	if host = strings.Trim(host, ":"); host != "" && !c.rights.SeesAll() {
		return fail(http.StatusForbidden, "Only those with a role in the cluster may choose a host.")
	}
	to, err := c.target(site, host)
	if err != nil {
		return err
	}
	if o.Place, err = c.bestHost(&instance{server: o.server}, api.PlaceVM{To: to, Prefer: o.disks[0].origin.place}); err != nil {
		return err
	}
	o.Zone = site
	return c.servers.add(c, o.server)
}

// tell keeps what a server's guest is told.
func (c *call) tell(s *instance, u userData) error {
	if len(u.Data)+len(u.Key) == 0 {
		return c.userData.remove(c, s.ID)
	}
	u.head = head{ID: s.ID, Project: s.Project}
	_, err := c.userData.update(c, u, func(stored *userData) error { stored.Data, stored.Key, stored.X509 = u.Data, u.Key, u.X509; return nil })
	return err
}

// occupy gives a port to a server.
func (c *call) occupy(p *port, server string) (err error) {
	if p.Revision == 0 {
		p.ID, p.Server = newID(), server
		return c.reserve(p)
	}
	*p, err = c.ports.update(c, *p, func(p *port) error {
		if p.Server != "" || p.Router != "" {
			return conflict("Port %s is still in use.", p.ID)
		}
		p.Server = server
		return nil
	})
	return err
}
