package compute

import (
	"cmp"
	"net"
	"net/http"
	"slices"
	"strings"

	"scstore/internal/api"
	"scstore/internal/frontend/openstack/cloud"
	"scstore/internal/frontend/openstack/image"
	"scstore/internal/frontend/openstack/seq"
)

// Routes adds those of the API.
func Routes(r cloud.Router) {
	r.Versions(http.StatusOK)
	r.Add(cloud.Public, "GET /v2", http.StatusOK, func(c *cloud.Call) (any, error) { return cloud.Object{"version": c.OldCompute()}, nil })
	r = r.Below("/v2.1")
	r.Add(cloud.Public, "GET ", http.StatusOK, func(c *cloud.Call) (any, error) { return cloud.Object{"version": c.DescribeVersion(cloud.Nova)}, nil })
	flavorRoutes(r)
	keypairRoutes(r)
	serverRoutes(r)
	serverGroupRoutes(r)
	r.Get("/images/{id}", showComputeImage)
	r.Member("DELETE /images/{id}", http.StatusNoContent, image.Delete)
	r.Extensions()
	r.Get("/os-availability-zone", cloud.Unfiltered(listZones))
	r.Admin("GET /os-availability-zone/detail", http.StatusOK, cloud.Unfiltered(listZones))
	r.Admin("GET /os-aggregates", http.StatusOK, cloud.Fixed(cloud.Object{"aggregates": []cloud.Object{}}))
	r.Admin("GET /os-services", http.StatusOK, cloud.ListServices)
	r.Admin("GET /os-hypervisors", http.StatusOK, listHypervisors)
	r.Admin("GET /os-hypervisors/detail", http.StatusOK, listHypervisors)
	r.Admin("GET /os-hypervisors/statistics", http.StatusOK, sumHypervisors)
	r.Admin("GET /os-hypervisors/{id}", http.StatusOK, showHypervisor)
	r.Admin("GET /os-migrations", http.StatusOK, listMigrations)
	r.Get("/limits", computeLimits)
	r.Get("/os-quota-sets/{id}", computeQuota)
	r.Get("/os-quota-sets/{id}/defaults", computeQuota)
	r.Get("/os-quota-sets/{id}/detail", computeQuota)
	r.Admin("PUT /os-quota-sets/{id}", http.StatusOK, cloud.SetQuota(computeQuota, computeUsage))
	r.Admin("GET /os-simple-tenant-usage", http.StatusOK, listUsage)
	r.Get("/os-simple-tenant-usage/{id}", showUsage)
}

func listZones(c *cloud.Call) (any, error) {
	list, err := c.DescribeZones()
	return cloud.Object{"availabilityZoneInfo": list}, err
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
	for _, h := range seq.Where(hosts, func(h api.Peer) bool { return h.Figures != nil }) {
		sum.CPUs, sum.Memory, sum.MemoryUsed = sum.CPUs+h.CPUs, sum.Memory+h.MemoryBytes/cloud.MiB, sum.MemoryUsed+h.VMMemoryBytes/cloud.MiB
		sum.DiskFree += h.FreeBytes / cloud.GiB
		for _, vm := range seq.Where(vms, func(vm api.VM) bool { return vm.Host == cloud.PlaceOf(h) }) {
			if sum.DiskUsed += cloud.WholeGiB(vm.Disks[0].SizeBytes); runs(&vm) {
				sum.Running, sum.CPUsUsed = sum.Running+1, sum.CPUsUsed+vm.CPUs
			}
		}
	}
	sum.MemoryFree, sum.Disk, sum.DiskLeast = sum.Memory-sum.MemoryUsed, sum.DiskFree+sum.DiskUsed, sum.DiskFree
	return sum
}

type hypervisorBody struct {
	ID      any                `json:"id"`
	Name    string             `json:"hypervisor_hostname"`
	Type    string             `json:"hypervisor_type"`
	Version int                `json:"hypervisor_version"`
	IP      string             `json:"host_ip"`
	State   string             `json:"state"`
	Status  string             `json:"status"`
	CPUInfo any                `json:"cpu_info"`
	Service cloud.Object       `json:"service"`
	Servers []hypervisorServer `json:"servers,omitempty"` // only for with_servers
	capacity
}

type hypervisorServer struct {
	ID   string `json:"uuid"`
	Name string `json:"name"`
}

// serversByHost returns the servers of each host, if the request asks for them.
func serversByHost(c *cloud.Call) (map[string][]hypervisorServer, error) {
	all := map[string][]hypervisorServer{}
	if asked, err := c.Truth("with_servers", false); !asked {
		return all, err
	}
	f, err := currentFleet(c)
	for _, s := range f.list {
		_, host := s.place()
		all[host] = append(all[host], hypervisorServer{s.ID, cmp.Or(s.Machine, s.Name)})
	}
	return all, err
}

func allHypervisors(c *cloud.Call) ([]hypervisorBody, error) {
	servers, err := serversByHost(c)
	if err != nil {
		return nil, err
	}
	hosts, err := c.AllHosts()
	vms, unread := c.AllVMs()
	return seq.Map(hosts, func(h api.Peer) hypervisorBody {
		body := hypervisorBody{ID: c.HostID(h), Name: h.Name, Type: "QEMU", CPUInfo: "{}", Servers: servers[h.Name], capacity: capacityOf([]api.Peer{h}, vms)}
		body.State, body.Status = cloud.HostState(h)
		body.Service = cloud.Object{"id": body.ID, "host": h.Name, "disabled_reason": nil}
		if body.IP, _, _ = net.SplitHostPort(append(slices.Clip(h.Addresses), "127.0.0.1:0")[0]); c.Minor >= 28 {
			body.CPUInfo = cloud.Object{}
		}
		return body
	}), cmp.Or(err, unread)
}

func listHypervisors(c *cloud.Call) (any, error) {
	list, err := allHypervisors(c)
	if err != nil {
		return nil, err
	}
	pattern := c.Query.Get("hypervisor_hostname_pattern")
	list = seq.Where(list, func(h hypervisorBody) bool {
		return strings.Contains(strings.ToLower(h.Name), strings.ToLower(pattern))
	})
	if len(list) == 0 && pattern != "" {
		return nil, cloud.Fail(http.StatusNotFound, "No hypervisor matching %.80q could be found.", pattern)
	}
	return cloud.Searched(c, "hypervisors", list, "hypervisor_hostname_pattern", "with_servers")
}

func showHypervisor(c *cloud.Call) (any, error) {
	list, err := allHypervisors(c)
	h, found := seq.Find(list, func(h hypervisorBody) bool { return cloud.Equal(cloud.Members(h)["id"], c.ID()) })
	if !found {
		err = cmp.Or(err, cloud.Missing("Hypervisor", c.ID()))
	}
	return cloud.Object{"hypervisor": h}, err
}

func sumHypervisors(c *cloud.Call) (any, error) {
	hosts, err := c.AllHosts()
	vms, unread := c.AllVMs()
	return cloud.Object{"hypervisor_statistics": struct {
		Count int `json:"count"`
		capacity
	}{len(hosts), capacityOf(hosts, vms)}}, cmp.Or(err, unread)
}
