package cluster

import (
	"slices"

	"scstore/consensus/meta"
)

// Hosts has hosts by disk, also removed ones.
type Hosts map[meta.HostID]meta.Host

// HostsOf returns the hosts of the cluster. s is the state of the namespace.
func HostsOf(s *meta.State) Hosts {
	m := Hosts{}
	for _, h := range s.Hosts() {
		m[h.Disk] = h
	}
	return m
}

// Name returns the name of a host; empty for no disk, and the disk for an unknown one.
func (m Hosts) Name(d meta.HostID) string {
	if h, ok := m[d]; ok {
		return h.Name
	}
	return string(d)
}

// Place returns a host as SITE/HOST, the form that flags accept.
func (m Hosts) Place(d meta.HostID) string { return string(m[d].Site) + "/" + m.Name(d) }

// Names returns the names of hosts, sorted.
func (m Hosts) Names(disks []meta.HostID) []string {
	list := []string{}
	for _, d := range disks {
		list = append(list, m.Name(d))
	}
	slices.Sort(list)
	return list
}
