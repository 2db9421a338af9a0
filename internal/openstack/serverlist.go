package openstack

import (
	"bytes"
	"cmp"
	"compress/gzip"
	"encoding/json"
	"fmt"
	"net/http"
	"path"
	"slices"
	"strconv"
	"strings"
	"sync"

	"scstore/internal/api"
)

func serverRoutes(r router) {
	r.get("/servers", listServers)
	r.get("/servers/detail", listServers)
	r.member("POST /servers", http.StatusAccepted, createServers)
	r = r.below("/servers/{id}")
	r.get("", about(func(c *call, s *instance) (any, error) { return object{"server": c.describeServer(s, true)}, nil }))
	r.member("PUT ", http.StatusOK, at(updateServer))
	r.member("DELETE ", http.StatusNoContent, at(deleteServer))
	r.member("POST /action", http.StatusAccepted, about(act))
	r.get("/ips", about(func(_ *call, s *instance) (any, error) { return object{"addresses": s.addresses(false)}, nil }))
	r.get("/ips/{network}", about(showAddresses))
	r.get("/os-security-groups", about(listServerGroups))
	r.get("/os-server-password", about(func(*call, *instance) (any, error) { return object{"password": ""}, nil }))
	r.get("/os-instance-actions", about(listActions))
	r.get("/os-instance-actions/{request}", about(showAction))
	r.member("POST /remote-consoles", http.StatusOK, about(openConsole))
	edit := editorOf(func(c *call) *table[server] { return c.servers }, serverRecord)
	r.metadata("/metadata", edit, http.StatusNoContent)
	r.tags("/tags", edit, http.StatusCreated)
	attachRoutes(r)
}

// about returns a handler for the server in the path.
func about(h func(*call, *instance) (any, error)) handler {
	return func(c *call) (any, error) {
		s, err := getServer(c, c.id())
		if err != nil {
			return nil, err
		}
		return h(c, s)
	}
}

// at is about for a change.
func at(h func(*call, *instance) (any, error)) handler {
	return about(func(c *call, s *instance) (any, error) {
		if err := c.unlocked(s); err != nil {
			return nil, err
		}
		return h(c, s)
	})
}

// unlocked returns an error unless the request may change a server.
func (c *call) unlocked(s *instance) error {
	if s.Locked && !c.isAdmin() {
		return conflict("Instance %s is locked.", s.ID)
	}
	return c.changes(s.Project)
}

type reference struct {
	ID    string `json:"id"`
	Name  string `json:"name,omitempty"`
	Links []link `json:"links"`
}

type addressBody struct {
	Version int    `json:"version"`
	Address string `json:"addr"`
	Type    string `json:"OS-EXT-IPS:type,omitempty"`
	MAC     string `json:"OS-EXT-IPS-MAC:mac_addr,omitempty"`
}

func (s *instance) addresses(detail bool) map[string][]addressBody {
	all := map[string][]addressBody{}
	for _, k := range s.cards {
		name := cmp.Or(k.network, k.Network)
		for _, a := range []addressBody{{4, k.Address.String(), "fixed", k.mac}, {4, k.public, "floating", k.mac}} {
			if !detail {
				a.Type, a.MAC = "", ""
			}
			if a.Address != "" {
				all[name] = append(all[name], a)
			}
		}
	}
	return all
}

func showAddresses(c *call, s *instance) (any, error) {
	name := c.r.PathValue("network")
	if list := s.addresses(false)[name]; list != nil {
		return object{name: list}, nil
	}
	return nil, missing("Network", name)
}

// serverBody is what the answer to a change has.
type serverBody struct {
	ID           string                   `json:"id"`
	Name         string                   `json:"name"`
	Status       string                   `json:"status"`
	Project      string                   `json:"tenant_id"`
	User         string                   `json:"user_id"`
	Created      string                   `json:"created"`
	Updated      string                   `json:"updated"`
	HostID       string                   `json:"hostId"`
	Image        any                      `json:"image"`
	Flavor       any                      `json:"flavor"`
	Addresses    map[string][]addressBody `json:"addresses"`
	Metadata     map[string]string        `json:"metadata"`
	Links        []link                   `json:"links"`
	Progress     *int                     `json:"progress,omitempty"`
	AccessIPv4   string                   `json:"accessIPv4"`
	AccessIPv6   string                   `json:"accessIPv6"`
	DiskConfig   string                   `json:"OS-DCF:diskConfig"`
	Fault        *faultBody               `json:"fault,omitempty"`
	Locked       *bool                    `json:"locked,omitempty"`
	Description  **string                 `json:"description,omitempty"`
	Tags         *[]string                `json:"tags,omitempty"`
	Password     string                   `json:"adminPass,omitempty"`
	Certificates *[]string                `json:"trusted_image_certificates,omitempty"`
	*serverDetail
	*serverPlace
}

type faultBody struct {
	Code    int    `json:"code"`
	Created string `json:"created"`
	Message string `json:"message"`
}

type serverDetail struct {
	KeyName     *string        `json:"key_name"`
	ConfigDrive string         `json:"config_drive"`
	Groups      []named        `json:"security_groups,omitempty"`
	Zone        string         `json:"OS-EXT-AZ:availability_zone"`
	Task        *string        `json:"OS-EXT-STS:task_state"`
	State       string         `json:"OS-EXT-STS:vm_state"`
	Power       int            `json:"OS-EXT-STS:power_state"`
	Launched    *string        `json:"OS-SRV-USG:launched_at"`
	Terminated  *string        `json:"OS-SRV-USG:terminated_at"`
	Volumes     []attachedBody `json:"os-extended-volumes:volumes_attached"`
}

type attachedBody struct {
	ID        string `json:"id"`
	Ephemeral *bool  `json:"delete_on_termination,omitempty"`
}

// serverPlace is for those with a role in the cluster.
type serverPlace struct {
	Host        string  `json:"OS-EXT-SRV-ATTR:host"`
	Hypervisor  string  `json:"OS-EXT-SRV-ATTR:hypervisor_hostname"`
	Machine     string  `json:"OS-EXT-SRV-ATTR:instance_name"`
	Hostname    *string `json:"OS-EXT-SRV-ATTR:hostname,omitempty"`
	Reservation *string `json:"OS-EXT-SRV-ATTR:reservation_id,omitempty"`
	Index       *int    `json:"OS-EXT-SRV-ATTR:launch_index,omitempty"`
}

type embeddedFlavor struct {
	Name      string            `json:"original_name"`
	CPUs      int               `json:"vcpus"`
	Memory    int64             `json:"ram"`
	Disk      int64             `json:"disk"`
	Ephemeral int               `json:"ephemeral"`
	Swap      int               `json:"swap"`
	Specs     map[string]string `json:"extra_specs"`
}

// hostID tells a project which of its servers share a host.
func hostID(project, host string) string {
	return strings.ReplaceAll(derivedID(project, host), "-", "")
}

// isTerraform reports whether the client is the provider of Terraform or OpenTofu. It refuses to plan anything once a
// server has the status UNKNOWN, and leaves one with ERROR alone.
func (c *call) isTerraform() bool { return strings.Contains(c.r.UserAgent(), "Terraform") }

func (c *call) describeServer(s *instance, detail bool) serverBody {
	site, host := s.place()
	f, owner := s.Flavor, c.ownerID(s.Project)
	body := serverBody{
		ID: s.ID, Name: s.Name, Status: s.status(), Project: owner, User: s.User, Created: zulu(s.Created), Updated: zulu(s.Updated),
		HostID: hostID(owner, host), Image: "", Flavor: embeddedFlavor{f.Name, f.CPUs, f.MemoryMiB, f.DiskGiB, 0, 0, f.metadata()},
		Addresses: s.addresses(detail), Metadata: s.metadata(), Links: c.links("/compute/v2.1/servers/" + s.ID), AccessIPv4: s.AccessIPv4, AccessIPv6: s.AccessIPv6,
		DiskConfig: cmp.Or(s.DiskConfig, "MANUAL"), Locked: since(c, 9, s.Locked), Description: since(c, 19, orNull(s.Description)), Tags: since(c, 26, orEmpty(s.Tags)),
	}
	if c.minor < 47 {
		body.Flavor = reference{ID: f.ID, Links: c.links("/compute/v2.1/flavors/" + escaped(f.ID))[1:]}
	}
	if s.Image != "" {
		body.Image = reference{ID: s.Image, Links: c.links("/image/v2/images/" + s.Image)[1:]}
	}
	if body.Status != shutOff && body.Status != failed {
		body.Progress = new(0)
	}
	if body.Status == failed {
		body.Fault = &faultBody{http.StatusInternalServerError, zulu(s.Updated), cmp.Or(s.Fault, cmp.Or(s.vm, &api.VM{}).Detail)}
	}
	if body.Status == unknown && c.isTerraform() {
		body.Status, body.Fault = failed, &faultBody{http.StatusServiceUnavailable, zulu(s.Updated), "Its host does not answer."}
	}
	if body.Certificates = since(c, 63, []string(nil)); detail {
		if body.serverDetail = c.detailOf(s, site); c.rights.SeesAll() {
			body.serverPlace = &serverPlace{host, host, s.Machine, since(c, 3, path.Base(s.Machine)), since(c, 3, s.Reservation), since(c, 3, s.Index)}
		}
	}
	return body
}

func (c *call) detailOf(s *instance, site string) *serverDetail {
	d := &serverDetail{KeyName: orNull(s.KeyName), Zone: site, Task: orNull(s.Task), State: s.vmState(), Volumes: []attachedBody{}}
	if s.Deleter != "" {
		d.Task = new("deleting")
	}
	if s.vm != nil {
		d.Launched, d.Power = new(micro(s.Created)), map[bool]int{true: 1, false: 4}[runs(s.vm)]
		if s.vm.State == api.VMPaused {
			d.Power = map[bool]int{true: 7, false: 3}[s.Rest == suspended]
		}
		if slices.ContainsFunc(s.vm.Disks, func(d api.VMDisk) bool { return d.Seed }) {
			d.ConfigDrive = "True"
		}
	}
	for _, g := range c.groupsOf(s) {
		d.Groups = append(d.Groups, named{Name: g.Name})
	}
	for _, a := range s.volumes() {
		d.Volumes = append(d.Volumes, attachedBody{a.Volume, since(c, 3, slices.Contains(s.Ephemeral, a.Volume))})
	}
	return d
}

// groupsOf returns the security groups of a server's ports.
func (c *call) groupsOf(s *instance) []group {
	if c.known == nil && len(s.cards) > 0 {
		c.known = map[string]group{}
		for _, g := range c.shownGroups() {
			c.known[g.ID] = g
		}
	}
	var ids []string
	for _, k := range s.cards {
		ids = append(ids, k.groupIDs()...)
	}
	return where(convert(slices.Compact(slices.Sorted(slices.Values(ids))), func(id string) group { return c.known[id] }), func(g group) bool { return c.sees(g.Project) })
}

func listServerGroups(c *call, s *instance) (any, error) {
	return object{"security_groups": convert(c.groupsOf(s), func(g group) object {
		return object{"id": g.ID, "name": g.Name, "description": g.Description, "tenant_id": c.ownerID(g.Project), "rules": []object{}}
	})}, nil
}

func (c *call) describeServers(f *fleet) (any, error) {
	matches, err := c.serverFilter()
	if err != nil {
		return nil, err
	}
	list := where(f.list, matches)
	err = c.sortServers(list)
	list, next, uncut := page(c, list, func(s *instance) string { return s.ID })
	return c.listed("servers", convert(list, func(s *instance) any {
		if c.detailed() {
			return c.describeServer(s, true)
		}
		return reference{s.ID, s.Name, c.links("/compute/v2.1/servers/" + s.ID)}
	}), next), cmp.Or(err, uncut)
}

// listServers is what clients poll. So equal requests share an answer, compressed if they take that.
func listServers(c *call) (any, error) {
	f, err := c.fleet()
	if err != nil {
		return nil, err
	}
	packed := strings.Contains(c.r.Header.Get("Accept-Encoding"), "gzip")
	text, err := f.answers.get(fmt.Sprintf("%q", []any{c.r.Host, c.r.URL.RequestURI(), c.project, c.minor, c.rights.Cluster, packed, c.isTerraform()}), func() ([]byte, error) {
		body, err := c.describeServers(f)
		text, _ := json.Marshal(body) // answers are plain values
		if packed {
			text = pack(text)
		}
		return text, err
	})
	if err != nil {
		return nil, err
	}
	h := c.w.Header()
	if h.Set("Content-Type", "application/json"); packed {
		h.Set("Content-Encoding", "gzip")
	}
	h.Set("Content-Length", strconv.Itoa(len(text)))
	c.status = 0
	_, _ = c.w.Write(text) // the client may be gone
	return nil, nil        //nolint:nilnil // it is written
}

func pack(text []byte) []byte {
	var out bytes.Buffer
	w, _ := gzip.NewWriterLevel(&out, gzip.BestSpeed) // the level is valid, and a buffer takes all
	_, _ = w.Write(text)
	_ = w.Close()
	return out.Bytes()
}

// maxAnswerBytes limits the answers that are kept.
const maxAnswerBytes = 32 << 20

// answers are encoded answers, by all that they depend on. Safe for concurrent use.
type answers struct {
	mu    sync.Mutex
	texts map[string][]byte
	bytes int
}

func (a *answers) get(key string, encode func() ([]byte, error)) ([]byte, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if text, found := a.texts[key]; found {
		return text, nil
	}
	text, err := encode()
	if a.bytes += len(key) + len(text); a.texts == nil || a.bytes > maxAnswerBytes {
		a.texts, a.bytes = map[string][]byte{}, len(key)+len(text)
	}
	if err == nil {
		a.texts[key] = text
	}
	return text, err
}
