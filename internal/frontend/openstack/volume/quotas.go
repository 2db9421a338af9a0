package volume

import (
	"scstore/internal/api"
	"scstore/internal/frontend/openstack/cloud"
)

func volumeUsage(c *cloud.Call, p api.Project) map[string]cloud.Usage {
	return map[string]cloud.Usage{
		"volumes": cloud.Limited(p.Quota.Volumes, p.Used.Volumes, 1), "gigabytes": cloud.Limited(p.Quota.Bytes, p.Used.Bytes, cloud.GiB),
		"snapshots": {Limit: -1, Used: snapshotTable.Count(c, func(h cloud.Head) bool { return h.Project == p.Name })}, "per_volume_gigabytes": {Limit: -1, Used: 0},
		"backups": {}, "backup_gigabytes": {}, "groups": {},
	}
}

func volumeQuota(c *cloud.Call) (any, error) {
	p, err := c.QuotaProject()
	body := cloud.QuotaSet(volumeUsage(c, p), cloud.IsTrue(c.Query.Get("usage")), "in_use")
	body["id"] = p.ID
	return cloud.Object{"quota_set": body}, err
}

func volumeLimits(c *cloud.Call) (any, error) {
	p, err := c.QuotaProject()
	return cloud.Absolute(volumeUsage(c, p), map[string][2]string{
		"volumes": {"maxTotalVolumes", "totalVolumesUsed"}, "gigabytes": {"maxTotalVolumeGigabytes", "totalGigabytesUsed"},
		"snapshots": {"maxTotalSnapshots", "totalSnapshotsUsed"}, "backups": {"maxTotalBackups", "totalBackupsUsed"},
		"backup_gigabytes": {"maxTotalBackupGigabytes", "totalBackupGigabytesUsed"},
	}), err
}
