package openstack

import (
	"cmp"
	"net"
	"net/http"
	"slices"
	"strconv"
	"strings"

	"scstore/internal/api"
)

func computeRoutes(r router) {
	r.versions(http.StatusOK)
	r.add(Public, "GET /v2", http.StatusOK, func(c *call) (any, error) { return object{"version": c.oldCompute()}, nil })
	r = r.below("/v2.1")
	r.add(Public, "GET ", http.StatusOK, func(c *call) (any, error) { return object{"version": c.version(nova)}, nil })
	flavorRoutes(r)
	keypairRoutes(r)
	serverRoutes(r)
	familyRoutes(r)
	r.get("/images/{id}", showComputeImage)
	r.member("DELETE /images/{id}", http.StatusNoContent, deleteImage)
	r.extensions()
	r.get("/os-availability-zone", listZones)
	r.admin("GET /os-availability-zone/detail", http.StatusOK, listZones)
	r.admin("GET /os-aggregates", http.StatusOK, fixed(object{"aggregates": []object{}}))
	r.admin("GET /os-services", http.StatusOK, listServices)
	r.admin("GET /os-hypervisors", http.StatusOK, listHypervisors)
	r.admin("GET /os-hypervisors/detail", http.StatusOK, listHypervisors)
	r.admin("GET /os-hypervisors/statistics", http.StatusOK, sumHypervisors)
	r.admin("GET /os-hypervisors/{id}", http.StatusOK, showHypervisor)
	r.admin("GET /os-migrations", http.StatusOK, listMigrations)
	r.get("/limits", computeLimits)
	r.get("/os-quota-sets/{id}", computeQuota)
	r.get("/os-quota-sets/{id}/defaults", computeQuota)
	r.get("/os-quota-sets/{id}/detail", computeQuota)
	r.admin("PUT /os-quota-sets/{id}", http.StatusOK, setQuota(computeQuota))
	r.admin("GET /os-simple-tenant-usage", http.StatusOK, listUsage)
	r.get("/os-simple-tenant-usage/{id}", showUsage)
}

type extension struct {
	Alias       string `json:"alias"`
	Name        string `json:"name"`
	Description string `json:"description"`
	Namespace   string `json:"namespace"`
	Updated     string `json:"updated"`
	Links       []link `json:"links"`
}

// extensions adds the list of a service's optional parts.
func (r router) extensions(aliases ...string) {
	list := convert(aliases, func(alias string) extension { return extension{alias, alias, alias, "scstore", released, []link{}} })
	r.get("/extensions", fixed(object{"extensions": list}))
	r.get("/extensions/{id}", func(c *call) (any, error) {
		if i := slices.Index(aliases, c.id()); i >= 0 {
			return object{"extension": list[i]}, nil
		}
		return nil, missing("Extension", c.id())
	})
}

type zoneBody struct {
	Name  string `json:"zoneName"`
	State struct {
		Available bool `json:"available"`
	} `json:"zoneState"`
	Hosts object `json:"hosts"`
}

func (c *call) describeZones() ([]zoneBody, error) {
	hosts, err := c.allHosts()
	return convert(zones(hosts), func(site string) zoneBody {
		z := zoneBody{Name: site}
		if c.detailed() {
			z.Hosts = object{}
		}
		for _, h := range where(hosts, func(h api.Peer) bool { return h.Site == site }) {
			if z.State.Available = z.State.Available || h.Figures != nil; z.Hosts != nil {
				z.Hosts[h.Name] = object{"nova-compute": object{"available": h.Figures != nil, "active": h.Leaving == nil, "updated_at": micro(now())}}
			}
		}
		return z
	}), err
}

func listZones(c *call) (any, error) {
	list, err := c.describeZones()
	return object{"availabilityZoneInfo": list}, err
}

// numberOf returns a small number that follows from an id, for answers that have no place for a text.
func numberOf(id string) int64 {
	n, _ := strconv.ParseInt(derivedID(id)[:7], 16, 64) // it is hexadecimal
	return n
}

func (c *call) hostID(h api.Peer) any {
	if c.minor < 53 {
		return numberOf(h.ID)
	}
	return derivedID("host", h.ID)
}

func hostState(h api.Peer) (state, status string) {
	return map[bool]string{true: "up", false: "down"}[h.Figures != nil], map[bool]string{true: "enabled", false: "disabled"}[h.Leaving == nil]
}

type serviceBody struct {
	ID         any     `json:"id"`
	Binary     string  `json:"binary"`
	Host       string  `json:"host"`
	Zone       string  `json:"zone"`
	State      string  `json:"state"`
	Status     string  `json:"status"`
	UpdatedAt  string  `json:"updated_at"`
	Reason     *string `json:"disabled_reason"`
	ForcedDown *bool   `json:"forced_down,omitempty"`
}

// listServices shows each host as the service of the API that is asked.
func listServices(c *call) (any, error) {
	hosts, err := c.allHosts()
	if err != nil {
		return nil, err
	}
	return searched(c, "services", convert(hosts, func(h api.Peer) serviceBody {
		state, status := hostState(h)
		binary := map[service]string{nova: "nova-compute", cinder: "cinder-volume"}[serviceOf(c.r)]
		return serviceBody{c.hostID(h), binary, h.Name, h.Site, state, status, micro(now()), nil, since(c, 11, false)}
	}))
}

// capacity is the resources of a hypervisor, and their use.
type capacity struct {
	CPUs       int   `json:"vcpus"`
	CPUsUsed   int   `json:"vcpus_used"`
	Memory     int64 `json:"memory_mb"`
	MemoryUsed int64 `json:"memory_mb_used"`
	MemoryFree int64 `json:"free_ram_mb"`
	Disk       int64 `json:"local_gb"`
	DiskUsed   int64 `json:"local_gb_used"`
	DiskFree   int64 `json:"free_disk_gb"`
	DiskLeast  int64 `json:"disk_available_least"`
	Running    int   `json:"running_vms"`
	Workload   int   `json:"current_workload"`
}

// capacityOf adds up hosts. Disks count with the size that guests see.
func capacityOf(hosts []api.Peer, vms []api.VM) (sum capacity) {
	for _, h := range where(hosts, func(h api.Peer) bool { return h.Figures != nil }) {
		sum.CPUs, sum.Memory, sum.MemoryUsed = sum.CPUs+h.CPUs, sum.Memory+h.MemoryBytes/mib, sum.MemoryUsed+h.VMMemoryBytes/mib
		sum.DiskFree += h.FreeBytes / gib
		for _, vm := range where(vms, func(vm api.VM) bool { return vm.Host == placeOf(h) }) {
			if sum.DiskUsed += wholeGiB(vm.Disks[0].SizeBytes); runs(&vm) {
				sum.Running, sum.CPUsUsed = sum.Running+1, sum.CPUsUsed+vm.CPUs
			}
		}
	}
	sum.MemoryFree, sum.Disk, sum.DiskLeast = sum.Memory-sum.MemoryUsed, sum.DiskFree+sum.DiskUsed, sum.DiskFree
	return sum
}

type hypervisorBody struct {
	ID      any    `json:"id"`
	Name    string `json:"hypervisor_hostname"`
	Type    string `json:"hypervisor_type"`
	Version int    `json:"hypervisor_version"`
	IP      string `json:"host_ip"`
	State   string `json:"state"`
	Status  string `json:"status"`
	CPUInfo any    `json:"cpu_info"`
	Service object `json:"service"`
	capacity
}

func (c *call) hypervisors() ([]hypervisorBody, error) {
	hosts, err := c.allHosts()
	vms, unread := c.allVMs()
	return convert(hosts, func(h api.Peer) hypervisorBody {
		body := hypervisorBody{ID: c.hostID(h), Name: h.Name, Type: "QEMU", CPUInfo: "{}", capacity: capacityOf([]api.Peer{h}, vms)}
		body.State, body.Status = hostState(h)
		body.Service = object{"id": body.ID, "host": h.Name, "disabled_reason": nil}
		if body.IP, _, _ = net.SplitHostPort(append(slices.Clip(h.Addresses), "127.0.0.1:0")[0]); c.minor >= 28 {
			body.CPUInfo = object{}
		}
		return body
	}), cmp.Or(err, unread)
}

func listHypervisors(c *call) (any, error) {
	list, err := c.hypervisors()
	if err != nil {
		return nil, err
	}
	return searched(c, "hypervisors", where(list, func(h hypervisorBody) bool {
		return strings.Contains(h.Name, c.query.Get("hypervisor_hostname_pattern"))
	}), "hypervisor_hostname_pattern", "with_servers")
}

func showHypervisor(c *call) (any, error) {
	list, err := c.hypervisors()
	h, found := find(list, func(h hypervisorBody) bool { return equal(members(h)["id"], c.id()) })
	if !found {
		err = cmp.Or(err, missing("Hypervisor", c.id()))
	}
	return object{"hypervisor": h}, err
}

func sumHypervisors(c *call) (any, error) {
	hosts, err := c.allHosts()
	vms, unread := c.allVMs()
	return object{"hypervisor_statistics": struct {
		Count int `json:"count"`
		capacity
	}{len(hosts), capacityOf(hosts, vms)}}, cmp.Or(err, unread)
}
