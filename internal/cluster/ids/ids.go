// Package ids finds the names of volumes, VMs, networks, hosts and accounts that are addressed by their ids.
package ids

import (
	"context"
	"strconv"
	"strings"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/cluster"
)

// Volumes knows the names of volumes.
type Volumes interface {
	// NameHere returns the name for a volume's name or id, and whether this host knows it.
	NameHere(id string) (name string, known bool)
	// Refresh applies the decisions so far, and reports false if no leader answers soon.
	Refresh(ctx context.Context, name string) bool
}

// Resolver turns ids into names. Safe for concurrent use.
type Resolver struct {
	View    func(meta.GroupID, func(*meta.State)) error // of the state that this host has applied
	Volumes Volumes
}

// NameOf returns the name of the record with an id, or else the text itself. Another host may
// have created the record a moment ago: then this host first applies the decisions so far.
func (r *Resolver) NameOf(ctx context.Context, kind api.Record, id string) string {
	if !looksLikeID(kind, id) {
		return id
	}
	name, known := r.nameHere(kind, id)
	if !known && ctx.Err() == nil && r.Volumes.Refresh(ctx, "") {
		name, known = r.nameHere(kind, id)
	}
	if !known {
		return id
	}
	return name
}

// looksLikeID reports whether a text has the form of a record's id.
func looksLikeID(kind api.Record, text string) bool {
	if kind == api.RecordNetwork {
		_, err := strconv.ParseUint(text, 10, 32)
		return err == nil
	}
	text, _, _ = strings.Cut(text, "@")
	_, err := scstore.DiskID(text).Store() // volumes and VMs have ids of the same form
	return err == nil
}

// nameHere is NameOf in the state that this host has applied. known is false if the text is
// neither a name nor an id there.
func (r *Resolver) nameHere(kind api.Record, id string) (name string, known bool) {
	switch kind {
	case api.RecordVolume:
		return r.Volumes.NameHere(id)
	case api.RecordVM:
		return r.machineNameHere(id)
	default:
	}
	err := r.View(meta.GroupNamespace, func(s *meta.State) {
		switch kind {
		case api.RecordNetwork:
			name, known = networkName(s.Networks(), id)
		case api.RecordUser:
			name, known = s.Accounts().UserName(id)
		case api.RecordProject:
			name, known = s.Accounts().ProjectName(id)
		default:
			name, known = hostName(s.Hosts(), id, kind == api.RecordPlace)
		}
	})
	return name, known && err == nil
}

// machineNameHere finds a virtual machine.
func (r *Resolver) machineNameHere(id string) (name string, known bool) {
	err := r.View(meta.GroupNamespace, func(s *meta.State) { _, known = s.VMName(id) })
	if known || err != nil {
		return id, known
	}
	var v scstore.VolumeID // the same form
	if v.UnmarshalText([]byte(id)) != nil {
		return "", false
	}
	for _, g := range cluster.VolumeGroupIDs() {
		err := r.View(g, func(s *meta.State) {
			if vm, ok := s.VM(meta.VMID(v)); ok {
				name, known = vm.Name, true
			}
		})
		if known && err == nil {
			return name, true
		}
	}
	return "", false
}

func networkName(list []meta.Network, id string) (name string, known bool) {
	for _, n := range list {
		switch id {
		case n.Name:
			return id, true
		case strconv.Itoa(int(n.VNI)):
			name, known = n.Name, true
		}
	}
	return name, known
}

// hostName returns the name of a host, or SITE/HOST.
func hostName(list []meta.Host, id string, withSite bool) (name string, known bool) {
	for _, host := range list {
		switch {
		case host.Name == id, withSite && string(host.Site) == id:
			return id, true
		case string(host.Disk) == id && withSite:
			name, known = string(host.Site)+"/"+host.Name, true
		case string(host.Disk) == id:
			name, known = host.Name, true
		}
	}
	return name, known
}
