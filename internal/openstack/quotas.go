package openstack

import (
	"cmp"
	"encoding/json"
	"maps"
	"slices"
	"time"

	"scstore/internal/api"
)

// usage is a limit, -1 for none, and how much of it is used.
type usage struct{ limit, used int64 }

// limited returns the usage of a quota of scstore, in a unit.
func limited(limit, used, unit int64) usage {
	if limit == 0 {
		return usage{-1, (used + unit - 1) / unit}
	}
	return usage{limit / unit, (used + unit - 1) / unit}
}

// quotaSet returns the limits; in detail, with their use under the name that the service has for it.
func quotaSet(limits map[string]usage, detail bool, used string) object {
	body := object{}
	for name, u := range limits {
		if body[name] = u.limit; detail {
			body[name] = object{"limit": u.limit, used: u.used, "reserved": 0}
		}
	}
	return body
}

// quotaProject returns the project that a request names, or that of its token.
func (c *call) quotaProject() (api.Project, error) {
	id := cmp.Or(c.id(), c.query.Get("tenant_id"), c.query.Get("project_id"), c.scope)
	list, err := c.Service.Projects(c.ctx)
	p, found := find(list, func(p api.Project) bool { return (p.ID == id || p.Name == id) && c.sees(p.Name) })
	if !found {
		err = cmp.Or(err, missing("Project", id))
	}
	return p, err
}

func (c *call) computeUsage(p api.Project) map[string]usage {
	own, none := func(h head) bool { return h.Project == p.Name }, usage{-1, 0}
	return map[string]usage{
		"instances": limited(p.Quota.Machines, p.Used.Machines, 1), "cores": limited(p.Quota.CPUs, p.Used.CPUs, 1), "ram": limited(p.Quota.MemoryBytes, p.Used.MemoryBytes, mib),
		"metadata_items": {MaxMetadata, 0}, "key_pairs": {MaxKeypairs, 0}, "server_groups": {MaxRecords, count(c.families, own)}, "server_group_members": {MaxFamily, 0},
		"floating_ips": none, "fixed_ips": none, "security_groups": none, "security_group_rules": none,
		"injected_files": none, "injected_file_content_bytes": {MaxUserData / 2, 0}, "injected_file_path_bytes": none,
	}
}

func computeQuota(c *call) (any, error) {
	p, err := c.quotaProject()
	body := quotaSet(c.computeUsage(p), c.detailed(), "in_use")
	body["id"] = p.ID
	return object{"quota_set": body}, err
}

// absolute returns limits under other names: for each, that of the limit and that of its use.
func absolute(limits map[string]usage, names map[string][2]string) object {
	body := object{}
	for name, as := range names {
		if body[as[0]] = limits[name].limit; as[1] != "" {
			body[as[1]] = limits[name].used
		}
	}
	return object{"limits": object{"rate": []object{}, "absolute": body}}
}

func computeLimits(c *call) (any, error) {
	p, err := c.quotaProject()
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
		if c.minor < old.until {
			names[old.name] = old.as
		}
	}
	limits := c.computeUsage(p)
	limits["image_metadata"] = limits["metadata_items"]
	return absolute(limits, names), err
}

func (c *call) volumeUsage(p api.Project) map[string]usage {
	return map[string]usage{
		"volumes": limited(p.Quota.Volumes, p.Used.Volumes, 1), "gigabytes": limited(p.Quota.Bytes, p.Used.Bytes, gib),
		"snapshots": {-1, count(c.snapshots, func(h head) bool { return h.Project == p.Name })}, "per_volume_gigabytes": {-1, 0},
		"backups": {}, "backup_gigabytes": {}, "groups": {},
	}
}

func volumeQuota(c *call) (any, error) {
	p, err := c.quotaProject()
	body := quotaSet(c.volumeUsage(p), isTrue(c.query.Get("usage")), "in_use")
	body["id"] = p.ID
	return object{"quota_set": body}, err
}

func volumeLimits(c *call) (any, error) {
	p, err := c.quotaProject()
	return absolute(c.volumeUsage(p), map[string][2]string{
		"volumes": {"maxTotalVolumes", "totalVolumesUsed"}, "gigabytes": {"maxTotalVolumeGigabytes", "totalGigabytesUsed"},
		"snapshots": {"maxTotalSnapshots", "totalSnapshotsUsed"}, "backups": {"maxTotalBackups", "totalBackupsUsed"},
		"backup_gigabytes": {"maxTotalBackupGigabytes", "totalBackupGigabytesUsed"},
	}), err
}

// setQuota changes the five quotas that scstore has, and answers with show.
func setQuota(show handler) handler {
	return func(c *call) (any, error) {
		var req map[string]json.RawMessage
		p, err := c.quotaProject()
		if err == nil {
			err = c.read("quota_set", &req)
		}
		for _, name := range slices.Sorted(maps.Keys(req)) {
			if err == nil && name != "force" && name != "tenant_id" && string(req[name]) != "null" {
				err = c.setLimit(&p, name, req[name])
			}
		}
		if err != nil {
			return nil, err
		}
		if _, err = c.Service.SetProject(c.ctx, api.SetProject{Name: p.Name, Networks: p.Networks, Quota: p.Quota}); err != nil {
			return nil, err
		}
		return show(c)
	}
}

// setLimit changes one quota. One that scstore does not have can only be set to what it is.
func (c *call) setLimit(p *api.Project, name string, value json.RawMessage) error {
	var n number
	q, fixed := &p.Quota, c.computeUsage(*p)
	maps.Copy(fixed, c.volumeUsage(*p))
	field := map[string]*int64{"instances": &q.Machines, "cores": &q.CPUs, "ram": &q.MemoryBytes, "volumes": &q.Volumes, "gigabytes": &q.Bytes}[name]
	now, shown := fixed[name]
	switch err := decode(value, &n); {
	case err != nil:
		return err
	case field == nil && (!shown || now.limit != int64(n)):
		return bad("scstore does not support a quota of %.60q, and will not ignore it.", name)
	case field == nil:
	case n == 0, n < -1:
		return bad("A quota of scstore is at least 1, or -1 for none.")
	default:
		*field = max(0, int64(n)) * cmp.Or(map[string]int64{"ram": mib, "gigabytes": gib}[name], 1)
	}
	return nil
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
	Servers []serverUsage `json:"server_usages"`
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

func (c *call) usageOf(project string) (usageBody, error) {
	f, err := c.fleet()
	start, _ := parseTime(c.query.Get("start")) // the zero time if there is none
	stop, unparsed := parseTime(c.query.Get("end"))
	if unparsed != nil || stop.After(now()) {
		stop = now()
	}
	body := usageBody{Project: project, Start: micro(start), Stop: micro(stop), Servers: []serverUsage{}}
	for _, s := range where(f.list, func(s *instance) bool {
		return c.sees(s.Project) && c.ownerID(s.Project) == project && s.Created.Before(stop)
	}) {
		hours, size := min(stop.Sub(s.Created), stop.Sub(start)).Hours(), s.Flavor
		body.Hours, body.CPUs = body.Hours+hours, body.CPUs+hours*float64(size.CPUs)
		body.Memory, body.Disk = body.Memory+hours*float64(size.MemoryMiB), body.Disk+hours*float64(size.DiskGiB)
		body.Servers = append(body.Servers, serverUsage{
			s.ID, s.Name, project, size.Name, s.vmState(), micro(s.Created), nil, hours, int64(now().Sub(s.Created) / time.Second), size.CPUs, size.MemoryMiB, size.DiskGiB,
		})
	}
	return body, err
}

// Both lists have a single page.

func showUsage(c *call) (any, error) {
	p, err := c.quotaProject()
	if err != nil || c.query.Has("marker") {
		return object{"tenant_usage": object{}}, err
	}
	body, err := c.usageOf(p.ID)
	return object{"tenant_usage": body}, err
}

func listUsage(c *call) (any, error) {
	list := []usageBody{}
	for _, name := range c.projectNames() {
		body, err := c.usageOf(c.projectID(name))
		if err != nil {
			return nil, err
		} else if len(body.Servers) > 0 && !c.query.Has("marker") {
			list = append(list, body)
		}
	}
	return object{"tenant_usages": list}, nil
}
