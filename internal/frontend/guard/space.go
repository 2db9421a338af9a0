package guard

import "scstore/internal/api"

// space removes the figures of hosts, which count other projects, and those of hidden names.
func (s redactor) space(result any) (known bool) {
	v, known := result.(*api.Space)
	if known {
		v.Hosts = []api.HostSpace{}
		keep(s, &v.Projects, func(p api.ProjectSpace) bool { return s.In(p.Name) >= reader })
		keep(s, &v.Volumes, func(v api.VolumeSpace) bool { return s.Sees(v.Name) })
		keep(s, &v.Snapshots, func(v api.SnapshotSpace) bool { return s.Sees(v.Name) })
	}
	return known
}
