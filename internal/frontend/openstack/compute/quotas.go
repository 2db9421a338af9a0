package compute

import (
	"cmp"
	"slices"
	"time"

	"scstore/internal/api"
	"scstore/internal/frontend/openstack/cloud"
	"scstore/internal/frontend/openstack/seq"
)

func computeUsage(c *cloud.Call, p api.Project) map[string]cloud.Usage {
	own, none := func(h cloud.Head) bool { return h.Project == p.Name }, cloud.Usage{Limit: -1, Used: 0}
	return map[string]cloud.Usage{
		"instances": cloud.Limited(p.Quota.Machines, p.Used.Machines, 1), "cores": cloud.Limited(p.Quota.CPUs, p.Used.CPUs, 1), "ram": cloud.Limited(p.Quota.MemoryBytes, p.Used.MemoryBytes, cloud.MiB),
		"metadata_items": {Limit: cloud.MaxMetadata, Used: 0}, "key_pairs": {Limit: MaxKeypairs, Used: 0}, "server_groups": {Limit: cloud.MaxRecords, Used: serverGroupTable.Count(c, own)}, "server_group_members": {Limit: MaxServerGroup, Used: 0},
		"floating_ips": none, "fixed_ips": none, "security_groups": none, "security_group_rules": none,
		"injected_files": none, "injected_file_content_bytes": {Limit: MaxUserData / 2, Used: 0}, "injected_file_path_bytes": none,
	}
}

func computeQuota(c *cloud.Call) (any, error) {
	p, err := c.QuotaProject()
	body := cloud.QuotaSet(computeUsage(c, p), c.Detailed(), "in_use")
	body["id"] = p.ID
	return cloud.Object{"quota_set": body}, err
}

func computeLimits(c *cloud.Call) (any, error) {
	p, err := c.QuotaProject()
	names := map[string][2]string{
		"instances": {"maxTotalInstances", "totalInstancesUsed"}, "cores": {"maxTotalCores", "totalCoresUsed"}, "ram": {"maxTotalRAMSize", "totalRAMUsed"},
		"metadata_items": {"maxServerMeta"}, "key_pairs": {"maxTotalKeypairs"}, "server_groups": {"maxServerGroups", "totalServerGroupsUsed"},
		"server_group_members": {"maxServerGroupMembers"},
	}
	for _, old := range []struct {
		until int
		name  string
		as    [2]string
	}{
		{36, "floating_ips", [2]string{"maxTotalFloatingIps", "totalFloatingIpsUsed"}}, {36, "security_groups", [2]string{"maxSecurityGroups", "totalSecurityGroupsUsed"}},
		{36, "security_group_rules", [2]string{"maxSecurityGroupRules"}}, {39, "image_metadata", [2]string{"maxImageMeta"}},
		{57, "injected_files", [2]string{"maxPersonality"}}, {57, "injected_file_content_bytes", [2]string{"maxPersonalitySize"}},
	} {
		if c.Minor < old.until {
			names[old.name] = old.as
		}
	}
	limits := computeUsage(c, p)
	limits["image_metadata"] = limits["metadata_items"]
	return cloud.Absolute(limits, names), err
}

// usageBody is what the servers of a project that still exist have used in a time.
type usageBody struct {
	Project string        `json:"tenant_id"`
	Start   string        `json:"start"`
	Stop    string        `json:"stop"`
	Hours   float64       `json:"total_hours"`
	CPUs    float64       `json:"total_vcpus_usage"`
	Memory  float64       `json:"total_memory_mb_usage"`
	Disk    float64       `json:"total_local_gb_usage"`
	Servers []serverUsage `json:"server_usages,omitzero"`
}

type serverUsage struct {
	ID      string  `json:"instance_id"`
	Name    string  `json:"name"`
	Project string  `json:"tenant_id"`
	Flavor  string  `json:"flavor"`
	State   string  `json:"state"`
	Started string  `json:"started_at"`
	Ended   *string `json:"ended_at"`
	Hours   float64 `json:"hours"`
	Uptime  int64   `json:"uptime"`
	CPUs    int     `json:"vcpus"`
	Memory  int64   `json:"memory_mb"`
	Disk    int64   `json:"local_gb"`
}

// period returns the time that a request for usage is about. It ends now at the latest.
func period(c *cloud.Call) (start, stop time.Time, err error) {
	start, err = cloud.ParseTime(cmp.Or(c.Query.Get("start"), "0001-01-01"))
	stop, wrong := cloud.ParseTime(cmp.Or(c.Query.Get("end"), "9999-01-01"))
	if err = cmp.Or(err, wrong); err == nil && !start.Before(stop) {
		err = cloud.Bad("Invalid start time. The start time cannot occur after the end time.")
	}
	if now := cloud.Now(); stop.After(now) {
		stop = now
	}
	return start, stop, err
}

// usageOf returns the usage of one project or, with the empty id, of all. As in Nova, limit and marker count servers.
func usageOf(c *cloud.Call, project string) (list []usageBody, next string, err error) {
	f, err := currentFleet(c)
	start, stop, wrong := period(c)
	refused := c.Only(append(cloud.Paging, "start", "end", "detailed")...)
	if err = cmp.Or(err, wrong, refused); err != nil {
		return nil, "", err
	}
	servers := seq.Where(f.list, func(s *instance) bool {
		return c.Sees(s.Project) && (project == "" || c.OwnerID(s.Project) == project) && s.Created.Before(stop) && start.Before(stop)
	})
	// Clients take their next marker from the end of the last project, so a project's servers must be neighbours.
	slices.SortStableFunc(servers, func(a, b *instance) int { return cmp.Compare(c.OwnerID(a.Project), c.OwnerID(b.Project)) })
	page, next, err := cloud.Page(c, servers, func(s *instance) string { return s.ID })
	for _, s := range page {
		if owner := c.OwnerID(s.Project); len(list) == 0 || list[len(list)-1].Project != owner {
			list = append(list, usageBody{Project: owner, Start: cloud.Micro(start), Stop: cloud.Micro(stop)})
		}
		list[len(list)-1].add(s, min(stop.Sub(s.Created), stop.Sub(start)).Hours())
	}
	if len(page) == 0 && project != "" && !c.Query.Has("marker") {
		list = []usageBody{{Project: project, Start: cloud.Micro(start), Stop: cloud.Micro(stop), Servers: []serverUsage{}}}
	}
	return seq.OrEmpty(list), next, err
}

func (body *usageBody) add(s *instance, hours float64) {
	size := s.Flavor
	body.Hours, body.CPUs = body.Hours+hours, body.CPUs+hours*float64(size.CPUs)
	body.Memory, body.Disk = body.Memory+hours*float64(size.MemoryMiB), body.Disk+hours*float64(size.DiskGiB)
	body.Servers = append(body.Servers, serverUsage{
		s.ID, s.Name, body.Project, size.Name, s.vmState(), cloud.Micro(s.Created), nil, hours, int64(cloud.Now().Sub(s.Created) / time.Second), size.CPUs, size.MemoryMiB, size.DiskGiB,
	})
}

func showUsage(c *cloud.Call) (any, error) {
	p, err := c.QuotaProject()
	if err != nil {
		return nil, err
	}
	list, next, err := usageOf(c, p.ID)
	if len(list) == 0 { // the page after the last one
		return cloud.Object{"tenant_usage": cloud.Object{}}, err
	}
	return c.Listed("tenant_usage", list[0], next), err
}

func listUsage(c *cloud.Call) (any, error) {
	list, next, err := usageOf(c, "")
	detailed, neither := c.Truth("detailed", true)
	for i := 0; i < len(list) && !detailed; i++ {
		list[i].Servers = nil
	}
	return c.Listed("tenant_usages", list, next), cmp.Or(err, neither)
}
