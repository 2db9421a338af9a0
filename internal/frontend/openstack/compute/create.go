package compute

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
	"sync"

	"scstore/consensus/meta/accounts"
	"scstore/internal/api"
	"scstore/internal/base/userinput"
	"scstore/internal/frontend/openstack/cloud"
	"scstore/internal/frontend/openstack/network"
	"scstore/internal/frontend/openstack/seq"
)

// Limits of a request for servers.
const (
	MaxUserData = 64 << 10 // bytes, decoded
	MaxCount    = 64       // servers at once
)

// serverChange is what a request may say about a server at any time.
type serverChange struct {
	Name        *string                `json:"name"`
	Description cloud.Nullable[string] `json:"description"`
	AccessIPv4  *string                `json:"accessIPv4"`
	AccessIPv6  *string                `json:"accessIPv6"`
	DiskConfig  *string                `json:"OS-DCF:diskConfig"` // the guest grows its own file system in both cases
}

func (req serverChange) apply(s *server) error {
	cloud.Set(&s.Name, req.Name)
	cloud.Set(&s.AccessIPv4, req.AccessIPv4)
	cloud.Set(&s.AccessIPv6, req.AccessIPv6)
	cloud.Set(&s.DiskConfig, req.DiskConfig)
	if req.Description.Given {
		s.Description = req.Description.Value
	}
	v4, _ := netip.ParseAddr(cmp.Or(s.AccessIPv4, "0.0.0.0")) // the zero value is of neither kind
	v6, _ := netip.ParseAddr(cmp.Or(s.AccessIPv6, "::"))
	if !v4.Is4() || !v6.Is6() || !slices.Contains([]string{"", "AUTO", "MANUAL"}, s.DiskConfig) {
		return cloud.Bad("accessIPv4 and accessIPv6 must be addresses of their kind, and OS-DCF:diskConfig AUTO or MANUAL.")
	}
	if s.AccessIPv6 != "" {
		s.AccessIPv6 = v6.String()
	}
	if err := cloud.CheckText("name", s.Name, true); err != nil {
		return err
	}
	return s.Check()
}

// guestRequest is what a request for a server and one for a rebuild have.
type guestRequest struct {
	serverChange
	Image    string                 `json:"imageRef"`
	Metadata *map[string]string     `json:"metadata"`
	KeyName  cloud.Nullable[string] `json:"key_name"`
	UserData cloud.Nullable[string] `json:"user_data"`
	Files    []api.GuestFile        `json:"personality"`
	Password string                 `json:"adminPass"` // as by Nova's default, no guest gets it
}

func (req *guestRequest) apply(c *cloud.Call, s *server, u *userData) (err error) {
	cloud.Set(&s.Metadata, req.Metadata)
	if req.KeyName.Given {
		s.KeyName, u.Key, u.X509 = req.KeyName.Value, "", false
	}
	if req.KeyName.Value != "" {
		k, err := getKeypair(c, s.KeyName)
		if u.Key, u.X509 = k.Key, k.X509; err != nil {
			return cloud.InBody(err)
		}
	}
	if req.UserData.Given {
		if u.Data, err = base64.StdEncoding.DecodeString(req.UserData.Value); err != nil || len(u.Data) > MaxUserData {
			return cloud.Bad("user_data must be base64 of at most %d bytes.", MaxUserData)
		}
	}
	if err := req.addFiles(u); err != nil {
		return err
	}
	if len(u.Data) > 0 && !hasConfigDrives(c) {
		_, err = userinput.UserData(u.Data)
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
	Groups      []cloud.Named     `json:"security_groups"`
	Disks       []json.RawMessage `json:"block_device_mapping_v2"`
	Tags        []string          `json:"tags"`
	ConfigDrive any               `json:"config_drive"` // every guest has one
	Min         *cloud.Number     `json:"min_count"`
	Max         *cloud.Number     `json:"max_count"`
	Reservation cloud.Flag        `json:"return_reservation_id"`
}

// bootRequest is a checked request for servers.
type bootRequest struct {
	server
	guest userData
	disks []blockDevice  // the first one boots
	ports []network.Port // those with a revision exist
	zone  string         // SITE or SITE:HOST
	job   *api.PendingJob
}

// readOrder reads and checks a request.
func readOrder(c *cloud.Call) (req serverRequest, o bootRequest, err error) {
	var hints struct {
		Group string `json:"group"`
	}
	body, err := c.Body()
	for key, into := range map[string]any{"server": &req, "os:scheduler_hints": &hints, "OS-SCH-HNT:scheduler_hints": &hints} {
		if err == nil && (body[key] != nil || key == "server") {
			err = cloud.Decode(body[key], into)
		}
	}
	if err != nil {
		return req, o, err
	}
	o = bootRequest{Head: c.NewHead(""), User: c.UserID(c.User), Family: hints.Group, Reservation: "r-" + cloud.NewID()[:8], zone: req.Zone}
	o.Flavor, err = getFlavor(c, path.Base(fmt.Sprint(req.Flavor)))
	if err == nil && o.Family != "" {
		_, err = serverGroupTable.Get(c, o.Family)
	}
	if err == nil {
		o.Tags, err = cloud.CleanTags(req.Tags)
	}
	if err == nil {
		err = req.apply(c, &o.server, &o.guest)
	}
	if err == nil {
		err = orderDisks(c, &req, &o)
	}
	if err == nil {
		err = orderPorts(c, &req, &o)
	}
	return req, o, cloud.InBody(err)
}

// checkCount returns how many servers a request makes.
func checkCount(c *cloud.Call, req *serverRequest, o *bootRequest) (int, error) {
	least := *cmp.Or(req.Min, new(cloud.Number(1)))
	n := int64(*cmp.Or(req.Max, &least))
	switch {
	case least < 1 || n < int64(least) || n > MaxCount:
		return 0, cloud.Bad("It must hold that 1 <= min_count <= max_count <= %d.", MaxCount)
	case n > 1 && (slices.ContainsFunc(o.ports, func(p network.Port) bool { return p.Address.IsValid() }) || slices.ContainsFunc(o.disks, func(d blockDevice) bool { return d.Source == "volume" })):
		return 0, cloud.Bad("Several servers cannot have one port, address or volume.")
	}
	p, _ := c.ProjectRecord(c.Project)
	if p.Quota == (accounts.Amount{}) {
		return int(n), nil
	}
	now, err := c.QuotaProject() // the guard decides in the end; this spares most clients a server in ERROR
	more := accounts.Amount{Machines: n, CPUs: n * int64(o.Flavor.CPUs), MemoryBytes: n * o.Flavor.MemoryMiB * cloud.MiB}
	if excess := p.Quota.Excess(accounts.Amount(now.Used), more); excess != "" {
		err = cloud.Fail(http.StatusForbidden, "Quota exceeded: %s.", excess)
	}
	return int(n), err
}

func createServers(c *cloud.Call) (any, error) {
	req, o, err := readOrder(c)
	n := 0
	if err == nil {
		n, err = checkCount(c, &req, &o)
	}
	var first string
	if err == nil {
		first, err = createAll(c, o, n)
	}
	if err != nil {
		return nil, err
	} else if req.Reservation {
		return cloud.Object{"reservation_id": o.Reservation}, nil
	}
	links := c.Links("/compute/v2.1/servers/" + first)
	c.Writer.Header().Set("Location", links[0].Href)
	return cloud.Object{"server": cloud.Object{"id": first, "links": links, "adminPass": req.Password, "OS-DCF:diskConfig": cmp.Or(o.DiskConfig, "MANUAL"), "security_groups": seq.OrEmpty(req.Groups)}}, nil
}

// createAll begins to build n servers, and returns the id of the first. All jobs begin first, so that a busy host
// refuses the whole request.
func createAll(c *cloud.Call, o bootRequest, n int) (first string, err error) {
	orders := make([]bootRequest, 0, n)
	for i := 0; i < n && err == nil; i++ {
		each := o
		if each.ID, each.Index = cloud.NewID(), i; n > 1 {
			each.Name = fmt.Sprintf("%s-%d", o.Name, i+1)
		}
		if each.job, err = c.BeginJob("create", each.subject()); err == nil {
			first, orders = cmp.Or(first, each.ID), append(orders, each)
		}
	}
	for i := range orders {
		if err == nil {
			err = createServer(c, &orders[i])
		}
		if err != nil {
			orders[i].job.Discard()
		}
	}
	return first, err
}

// createServer writes the records of a server, and launches its job unless it returns an error.
func createServer(c *cloud.Call, o *bootRequest) error {
	o.Task, o.TaskHost, o.Actions = spawning, c.Host, []action{newAction(c, "create", o.job)}
	err := admitServer(c, o)
	if err != nil {
		return err
	}
	s := &instance{server: o.server}
	s.Revision = 1
	err = keepUserData(c, s, o.guest)
	for _, p := range o.ports {
		if err == nil {
			err = occupy(c, &p, s.ID)
			s.cards = append(s.cards, attachedPort{Port: p})
		}
	}
	if err != nil {
		c.Note("take back a server", forgetServer(c, s))
		return err
	}
	launchTask(c, o.job, s, task{work: func(c *cloud.Call, s *instance) error { return build(c, s, o.disks, o.guest) }})
	return nil
}

// placingLock is held while a server gets its host.
var placingLock cloud.Local[sync.Mutex]

// admitServer chooses a host and writes the record, which the next choice counts.
func admitServer(c *cloud.Call, o *bootRequest) error {
	defer c.Lock(&placingLock)()
	site, host, _ := strings.Cut(o.zone, ":")
	if host = strings.Trim(host, ":"); host != "" && !c.Rights.SeesAll() {
		return cloud.Fail(http.StatusForbidden, "Only those with a role in the cluster may choose a host.")
	}
	to, err := placeNamed(c, site, host)
	if err != nil {
		return err
	}
	if o.Place, err = bestHost(c, &instance{server: o.server}, api.PlaceVM{To: to, Prefer: o.disks[0].origin.Place}); err != nil {
		return err
	}
	o.Zone = site
	return serverTable.Add(c, o.server)
}

// keepUserData keeps what a server's guest is told.
func keepUserData(c *cloud.Call, s *instance, u userData) error {
	if len(u.Data)+len(u.Key) == 0 {
		return userDataTable.Remove(c, s.ID)
	}
	u.Head = cloud.Head{ID: s.ID, Project: s.Project}
	_, err := userDataTable.Update(c, u, func(stored *userData) error { stored.Data, stored.Key, stored.X509 = u.Data, u.Key, u.X509; return nil })
	return err
}
