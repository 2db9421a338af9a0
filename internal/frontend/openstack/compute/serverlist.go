package compute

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
	"scstore/internal/frontend/openstack/cloud"
	"scstore/internal/frontend/openstack/network"
	"scstore/internal/frontend/openstack/seq"
)

func serverRoutes(r cloud.Router) {
	r.Get("/servers", listServers)
	r.Get("/servers/detail", listServers)
	r.Member("POST /servers", http.StatusAccepted, createServers)
	r = r.Below("/servers/{id}")
	r.Get("", about(func(c *cloud.Call, s *instance) (any, error) {
		return cloud.Object{"server": describeServer(c, s, true)}, nil
	}))
	r.Member("PUT ", http.StatusOK, at(updateServer))
	r.Member("DELETE ", http.StatusNoContent, at(deleteServer))
	r.Member("POST /action", http.StatusAccepted, about(act))
	r.Get("/ips", cloud.Unfiltered(about(func(_ *cloud.Call, s *instance) (any, error) {
		return cloud.Object{"addresses": s.addresses(false)}, nil
	})))
	r.Get("/ips/{network}", cloud.Unfiltered(about(showAddresses)))
	r.Get("/os-security-groups", cloud.Unfiltered(about(listServerGroups)))
	r.Get("/os-server-password", about(func(*cloud.Call, *instance) (any, error) { return cloud.Object{"password": ""}, nil }))
	r.Get("/os-instance-actions", about(listActions))
	r.Get("/os-instance-actions/{request}", about(showAction))
	r.Member("POST /remote-consoles", http.StatusOK, about(openConsole))
	edit := cloud.EditorOf(serverTable, serverRecord)
	r.Metadata("/metadata", edit, http.StatusNoContent)
	r.Tags("/tags", edit, http.StatusCreated)
	attachRoutes(r)
}

// about returns a handler for the server in the path.
func about(h func(*cloud.Call, *instance) (any, error)) cloud.Handler {
	return func(c *cloud.Call) (any, error) {
		s, err := getServer(c, c.ID())
		if err != nil {
			return nil, err
		}
		return h(c, s)
	}
}

// at is about for a change.
func at(h func(*cloud.Call, *instance) (any, error)) cloud.Handler {
	return about(func(c *cloud.Call, s *instance) (any, error) {
		if err := unlocked(c, s); err != nil {
			return nil, err
		}
		return h(c, s)
	})
}

// unlocked returns an error unless the request may change a server.
func unlocked(c *cloud.Call, s *instance) error {
	if s.Locked && !c.IsAdmin() {
		return cloud.Conflict("Instance %s is locked.", s.ID)
	}
	return c.Changes(s.Project)
}

type reference struct {
	ID    string       `json:"id"`
	Name  string       `json:"name,omitempty"`
	Links []cloud.Link `json:"links"`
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

func showAddresses(c *cloud.Call, s *instance) (any, error) {
	name := c.Request.PathValue("network")
	if list := s.addresses(false)[name]; list != nil {
		return cloud.Object{name: list}, nil
	}
	return nil, cloud.Missing("Network", name)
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
	Links        []cloud.Link             `json:"links"`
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
	Groups      []cloud.Named  `json:"security_groups,omitempty"`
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
	return strings.ReplaceAll(cloud.DerivedID(project, host), "-", "")
}

// isTerraform reports whether the client is the provider of Terraform or OpenTofu. It refuses to plan anything once a
// server has the status UNKNOWN, and leaves one with ERROR alone.
func isTerraform(c *cloud.Call) bool { return strings.Contains(c.Request.UserAgent(), "Terraform") }

func describeServer(c *cloud.Call, s *instance, detail bool) serverBody {
	site, host := s.place()
	f, owner := s.Flavor, c.OwnerID(s.Project)
	body := serverBody{
		ID: s.ID, Name: s.Name, Status: s.status(), Project: owner, User: s.User, Created: cloud.Zulu(s.Created), Updated: cloud.Zulu(s.Updated),
		HostID: hostID(owner, host), Image: "", Flavor: embeddedFlavor{f.Name, f.CPUs, f.MemoryMiB, f.DiskGiB, 0, 0, f.Items()},
		Addresses: s.addresses(detail), Metadata: s.Items(), Links: c.Links("/compute/v2.1/servers/" + s.ID), AccessIPv4: s.AccessIPv4, AccessIPv6: s.AccessIPv6,
		DiskConfig: cmp.Or(s.DiskConfig, "MANUAL"), Locked: cloud.Since(c, 9, s.Locked), Description: cloud.Since(c, 19, cloud.OrNull(s.Description)), Tags: cloud.Since(c, 26, seq.OrEmpty(s.Tags)),
	}
	if c.Minor < 47 {
		body.Flavor = reference{ID: f.ID, Links: c.Links("/compute/v2.1/flavors/" + cloud.Escape(f.ID))[1:]}
	}
	if s.Image != "" {
		body.Image = reference{ID: s.Image, Links: c.Links("/image/v2/images/" + s.Image)[1:]}
	}
	if body.Status != shutOff && body.Status != failed {
		body.Progress = new(0)
	}
	if body.Status == failed {
		body.Fault = &faultBody{http.StatusInternalServerError, cloud.Zulu(s.Updated), cmp.Or(s.Fault, cmp.Or(s.vm, &api.VM{}).Detail)}
	}
	if body.Status == unknown && isTerraform(c) {
		body.Status, body.Fault = failed, &faultBody{http.StatusServiceUnavailable, cloud.Zulu(s.Updated), "Its host does not answer."}
	}
	if body.Certificates = cloud.Since(c, 63, []string(nil)); detail {
		if body.serverDetail = detailOf(c, s, site); c.Rights.SeesAll() {
			body.serverPlace = &serverPlace{host, host, s.Machine, cloud.Since(c, 3, path.Base(s.Machine)), cloud.Since(c, 3, s.Reservation), cloud.Since(c, 3, s.Index)}
		}
	}
	return body
}

func (s *instance) taskState() string {
	if s.Deleter != "" {
		return "deleting"
	}
	return s.Task
}

func detailOf(c *cloud.Call, s *instance, site string) *serverDetail {
	d := &serverDetail{KeyName: cloud.OrNull(s.KeyName), Zone: site, Task: cloud.OrNull(s.taskState()), State: s.vmState(), Volumes: []attachedBody{}}
	if s.vm != nil {
		d.Launched, d.Power = new(cloud.Micro(s.Created)), map[bool]int{true: 1, false: 4}[runs(s.vm)]
		if s.vm.State == api.VMPaused {
			d.Power = map[bool]int{true: 7, false: 3}[s.Rest == suspended]
		}
		if slices.ContainsFunc(s.vm.Disks, func(d api.VMDisk) bool { return d.Seed }) {
			d.ConfigDrive = "True"
		}
	}
	for _, g := range groupsOf(c, s) {
		d.Groups = append(d.Groups, cloud.Named{Name: g.Name})
	}
	for _, a := range s.volumes() {
		d.Volumes = append(d.Volumes, attachedBody{a.Volume, cloud.Since(c, 3, slices.Contains(s.Ephemeral, a.Volume))})
	}
	return d
}

// groupsOf returns the security groups of a server's ports.
func groupsOf(c *cloud.Call, s *instance) []network.SecurityGroup {
	return seq.Where(s.groups, func(g network.SecurityGroup) bool { return c.Sees(g.Project) })
}

func listServerGroups(c *cloud.Call, s *instance) (any, error) {
	return cloud.Object{"security_groups": seq.Map(groupsOf(c, s), func(g network.SecurityGroup) cloud.Object {
		return cloud.Object{"id": g.ID, "name": g.Name, "description": g.Description, "tenant_id": c.OwnerID(g.Project), "rules": network.NovaRules(c, g)}
	})}, nil
}

func describeServers(c *cloud.Call, f *fleet) (any, error) {
	matches, err := serverFilter(c)
	if err != nil {
		return nil, err
	}
	list := seq.Where(f.list, matches)
	err = sortServers(c, list)
	list, next, uncut := cloud.Page(c, list, func(s *instance) string { return s.ID })
	return c.Listed("servers", seq.Map(list, func(s *instance) any {
		if c.Detailed() {
			return describeServer(c, s, true)
		}
		return reference{s.ID, s.Name, c.Links("/compute/v2.1/servers/" + s.ID)}
	}), next), cmp.Or(err, uncut)
}

// listServers is what clients poll. So equal requests share an answer, compressed if they take that.
func listServers(c *cloud.Call) (any, error) {
	f, err := currentFleet(c)
	if err != nil {
		return nil, err
	}
	packed := strings.Contains(c.Request.Header.Get("Accept-Encoding"), "gzip")
	text, err := f.answers.get(fmt.Sprintf("%q", []any{c.Request.Host, c.Request.URL.RequestURI(), c.Project, c.Minor, c.Rights.Cluster, packed, isTerraform(c)}), func() ([]byte, error) {
		body, err := describeServers(c, f)
		text, _ := json.Marshal(body) // answers are plain values
		if packed {
			text = pack(text)
		}
		return text, err
	})
	if err != nil {
		return nil, err
	}
	h := c.Writer.Header()
	if h.Set("Content-Type", "application/json"); packed {
		h.Set("Content-Encoding", "gzip")
	}
	h.Set("Content-Length", strconv.Itoa(len(text)))
	c.Status = 0
	_, _ = c.Writer.Write(text) // the client may be gone
	return nil, nil             //nolint:nilnil // it is written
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
