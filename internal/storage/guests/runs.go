package guests

import (
	"maps"

	"scstore"
)

// maxEndedRuns limits the runs that are kept for domains whose hook never reports their end.
const maxEndedRuns = 1024

// Disks has the volume that a process has got for each export, by ExportSum. It is zero if the process has lost it.
type Disks map[uint64]scstore.VolumeID

// run is one process of a domain. It outlasts its uses, because libvirt's hook comes after these have ended.
type run struct {
	Process
	disks Disks
}

// noteInRun records a use that is new or has changed. mu is held.
func (r *Registry) noteInRun(u *Use) {
	if u.Domain == "" || !u.Alive() {
		return
	}
	if len(r.runs) > len(r.uses)+maxEndedRuns {
		maps.DeleteFunc(r.runs, func(_ string, each run) bool { return !each.Alive() })
	}
	if r.runs[u.Domain].Process != u.Process {
		r.runs[u.Domain] = run{u.Process, Disks{}}
	}
	if u.Displaced {
		r.runs[u.Domain].disks[u.Export] = scstore.VolumeID{}
	} else {
		r.runs[u.Domain].disks[u.Export] = u.Volume
	}
}

// EndRun returns the disks of a domain that has just ended, and forgets them.
func (r *Registry) EndRun(domain string) Disks {
	r.mu.Lock()
	defer r.mu.Unlock()
	defer delete(r.runs, domain)
	return r.runs[domain].disks
}
