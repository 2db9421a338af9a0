package cluster

import (
	"time"

	"scstore"
	"scstore/consensus/meta"
)

// A state is locked only while entries are applied, so a few short pauses are enough to read it.
const (
	nameAttempts = 3
	namePause    = 200 * time.Microsecond
)

// LogNames finds names for the lines of a host's log. It waits for no lock, because its caller may hold any.
type LogNames struct{ Cluster *Cluster }

// Of returns the name of the host, the volume or the VM with an id, or "".
func (n LogNames) Of(text string) (name string) {
	if h, known := n.Cluster.view.Load().Hosts[meta.HostID(text)]; known {
		return h.Name
	}
	var id scstore.VolumeID // the id of a VM has the same form
	if id.UnmarshalText([]byte(text)) != nil {
		return ""
	}
	n.view(meta.GroupNamespace, func(s *meta.State) { name, _ = s.Path(id) })
	for _, g := range VolumeGroupIDs() {
		if name != "" {
			break
		}
		n.view(g, func(s *meta.State) {
			vm, _ := s.VM(meta.VMID(id))
			name = vm.Name
		})
	}
	return name
}

func (n LogNames) view(g meta.GroupID, f func(*meta.State)) {
	for attempt := 1; !n.Cluster.raft.TryView(g, f) && attempt < nameAttempts; attempt++ {
		time.Sleep(namePause)
	}
}
