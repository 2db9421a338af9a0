package openstack

import (
	"context"
	"encoding/hex"
	"errors"
	"slices"
	"strings"
	"sync"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/consensus/meta/accounts"
	"scstore/internal/api"
	"scstore/internal/asker"
	"scstore/internal/retry"
)

// freshFor is how long a list is used again while the log stands still. Some of it comes from other hosts.
const freshFor = 2 * time.Second

// cluster has the lists of the whole cluster, for all projects (I1). Requests share them, so that a client that
// polls costs no more than one that does not.
type cluster struct {
	service   api.Service
	vms       cached[[]api.VM]
	volumes   cached[[]api.Volume]
	images    cached[[]api.Volume]
	networks  cached[[]api.Network]
	addresses cached[[]api.Address]
	hosts     cached[[]api.Peer]
	servers   cached[*fleet]
	lans      cached[[]lan]
	stored    cached[[]stored]
}

// cached is a value that was read at one end of the log.
type cached[T any] struct {
	mu    sync.Mutex
	ends  string
	at    time.Time
	value T
}

// get returns the value, which must not be changed. It is as new as the log of this host was at the call.
func (v *cached[T]) get(c *call, read func(context.Context) (T, error)) (T, error) {
	v.mu.Lock()
	defer v.mu.Unlock()
	ends := c.Service.LogEnds()
	if ends == v.ends && time.Since(v.at) < freshFor {
		return v.value, nil
	}
	value, err := read(asker.As(c.life, "", asker.Rights{Cluster: scstore.RoleReader}))
	if err == nil {
		v.ends, v.at, v.value = ends, time.Now(), value
	}
	return value, err
}

func (c *call) allVMs() ([]api.VM, error) { return c.cluster.vms.get(c, c.Service.VMs) }

func (c *call) allVolumes() ([]api.Volume, error) {
	return c.cluster.volumes.get(c, func(ctx context.Context) ([]api.Volume, error) { return c.Service.List(ctx, api.KindVolume) })
}

func (c *call) allImages() ([]api.Volume, error) {
	return c.cluster.images.get(c, func(ctx context.Context) ([]api.Volume, error) { return c.Service.List(ctx, api.KindImage) })
}

func (c *call) allNetworks() ([]api.Network, error) {
	return c.cluster.networks.get(c, c.Service.Networks)
}

func (c *call) allAddresses() ([]api.Address, error) {
	return c.cluster.addresses.get(c, c.Service.Addresses)
}

// allHosts returns the active hosts. One without Figures does not answer.
func (c *call) allHosts() ([]api.Peer, error) {
	return c.cluster.hosts.get(c, func(ctx context.Context) ([]api.Peer, error) {
		list, err := c.Service.HostList(ctx)
		return where(list, func(h api.Peer) bool { return h.State == "active" }), err
	})
}

// hostNamed returns a host that a request names.
func (c *call) hostNamed(name string) (api.Peer, error) {
	hosts, err := c.allHosts()
	h, found := find(hosts, func(h api.Peer) bool { return h.Name == name })
	if err == nil && !found {
		err = bad("Compute host %.80s could not be found.", name)
	}
	return h, err
}

func placeOf(h api.Peer) string { return h.Site + "/" + h.Name }

// zones returns the sites that have hosts, by name.
func zones(hosts []api.Peer) []string {
	return slices.Compact(slices.Sorted(slices.Values(convert(hosts, func(h api.Peer) string { return h.Site }))))
}

// upgraded returns an error while a host runs a release that would misread a record, which has a part of this level.
func (c *call) upgraded(level meta.Level) error {
	_, err := c.Log.Raise(retry.Ensure(c.ctx), meta.GroupNamespace, level)
	return err
}

// namespace reads the state that this host has applied. That only fails when the host ends.
func (c *cloud) namespace(f func(*meta.State)) { _ = c.Log.View(meta.GroupNamespace, f) }

func (c *cloud) projectRecord(name string) (p accounts.Project, found bool) {
	c.namespace(func(s *meta.State) { p, found = s.Accounts().Project(name) })
	return p, found
}

// projectID returns the id of a project; empty if there is none.
func (c *cloud) projectID(name string) string { return projectID(c.Log, name) }

func projectID(log Log, name string) (id string) {
	_ = log.View(meta.GroupNamespace, func(s *meta.State) { // the log only fails when the host ends
		if p, found := s.Accounts().Project(name); found {
			id = p.ID.String()
		}
	})
	return id
}

// projectName is the reverse of projectID.
func (c *cloud) projectName(id string) (name string) {
	c.namespace(func(s *meta.State) { name, _ = s.Accounts().ProjectName(id) })
	return name
}

func (c *cloud) projectNames() (names []string) {
	c.namespace(func(s *meta.State) {
		names = convert(s.Accounts().Projects(), func(p accounts.Project) string { return p.Name })
	})
	return names
}

// userID is projectID for a user.
func (c *cloud) userID(name string) (id string) {
	c.namespace(func(s *meta.State) {
		if u, found := s.Accounts().User(name); found {
			id = u.ID.String()
		}
	})
	return id
}

// projectOf returns the project of a machine or a volume; empty if it is in none.
func (c *cloud) projectOf(name string) string {
	if folder := asker.ProjectOf(name); folder != "" && c.projectID(folder) != "" {
		return folder
	}
	return ""
}

// epoch stands for a time that is not known.
var epoch = time.Unix(0, 0).UTC()

// headOf returns the head of an object that has no record.
func (c *cloud) headOf(id, name string, created *time.Time) head {
	h := head{ID: id, Project: c.projectOf(name), Name: name, Created: epoch}
	if h.Project != "" {
		h.Name = strings.TrimPrefix(name, h.Project+"/")
	}
	set(&h.Created, created)
	h.Updated = h.Created
	return h
}

// christen calls create with a name in scstore for a new object: its shown name in the project's folder, and if that
// is taken, with the beginning of its id.
func christen(h head, otherwise string, create func(name string) error) error {
	name := h.Project + "/" + slug(h.Name, otherwise)
	if err := create(name); !errors.Is(err, scstore.ErrExists) {
		return err
	}
	return create(name + "-" + h.ID[:8])
}

// maxSlug leaves room for the beginning of an id in a label of the DNS.
const maxSlug = meta.MaxLabelBytes - 9

// pathOf returns the name of a volume or an image; empty if it does not exist.
func (c *cloud) pathOf(id string) (name string) {
	var v scstore.VolumeID
	if b, err := hex.DecodeString(strings.ReplaceAll(id, "-", "")); err == nil && copy(v[:], b) == len(v) {
		c.namespace(func(s *meta.State) { name, _ = s.Path(v) })
	}
	return name
}

func idOf(v scstore.VolumeID) string { return asID(v[:]) }

const (
	mib = 1 << 20
	gib = 1 << 30
)

func wholeGiB(bytes int64) int64 { return (bytes + gib - 1) / gib }
