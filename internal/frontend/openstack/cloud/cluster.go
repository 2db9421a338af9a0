package cloud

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
	"scstore/internal/api/caller"
	"scstore/internal/base/retry"
	"scstore/internal/frontend/openstack/seq"
)

// freshFor is how long a list is used again while the log stands still. Some of it comes from other hosts.
const freshFor = 2 * time.Second

// listings has the lists of the whole cluster, for all projects (I1). Requests share them, so that a client that
// polls costs no more than one that does not.
type listings struct {
	vms       Cached[[]api.VM]
	volumes   Cached[[]api.Volume]
	images    Cached[[]api.Volume]
	networks  Cached[[]api.Network]
	addresses Cached[[]api.Address]
	hosts     Cached[[]api.Peer]
}

// Cached is a value that was read at one end of the log.
type Cached[T any] struct {
	mu    sync.Mutex
	ends  string
	at    time.Time
	value T
}

// Get returns the value, which must not be changed. It is as new as the log of this host was at the call.
func (v *Cached[T]) Get(c *Call, read func(context.Context) (T, error)) (T, error) {
	v.mu.Lock()
	defer v.mu.Unlock()
	ends := c.Service.LogEnds()
	if ends == v.ends && time.Since(v.at) < freshFor {
		return v.value, nil
	}
	value, err := read(caller.As(c.Life, "", caller.Rights{Cluster: scstore.RoleReader}))
	if err == nil {
		v.ends, v.at, v.value = ends, time.Now(), value
	}
	return value, err
}

// AllVMs returns those of all projects (I1).
func (c *Call) AllVMs() ([]api.VM, error) { return c.listings.vms.Get(c, c.Service.VMs) }

// AllVolumes returns those of all projects (I1).
func (c *Call) AllVolumes() ([]api.Volume, error) {
	return c.listings.volumes.Get(c, func(ctx context.Context) ([]api.Volume, error) { return c.Service.List(ctx, api.KindVolume) })
}

// AllImages returns those of all projects (I1).
func (c *Call) AllImages() ([]api.Volume, error) {
	return c.listings.images.Get(c, func(ctx context.Context) ([]api.Volume, error) { return c.Service.List(ctx, api.KindImage) })
}

// AllNetworks returns scstore's networks, of all projects (I1).
func (c *Call) AllNetworks() ([]api.Network, error) {
	return c.listings.networks.Get(c, c.Service.Networks)
}

// AllAddresses returns the public addresses, of all projects (I1).
func (c *Call) AllAddresses() ([]api.Address, error) {
	return c.listings.addresses.Get(c, c.Service.Addresses)
}

// AllHosts returns the active hosts. One without Figures does not answer.
func (c *Call) AllHosts() ([]api.Peer, error) {
	return c.listings.hosts.Get(c, func(ctx context.Context) ([]api.Peer, error) {
		list, err := c.Service.HostList(ctx)
		return seq.Where(list, func(h api.Peer) bool { return h.State == "active" }), err
	})
}

// HostNamed returns a host that a request names.
func (c *Call) HostNamed(name string) (api.Peer, error) {
	hosts, err := c.AllHosts()
	h, found := seq.Find(hosts, func(h api.Peer) bool { return h.Name == name })
	if err == nil && !found {
		err = Bad("Compute host %.80s could not be found.", name)
	}
	return h, err
}

// PlaceOf returns SITE/HOST.
func PlaceOf(h api.Peer) string { return h.Site + "/" + h.Name }

// Zones returns the sites that have hosts, by name.
func Zones(hosts []api.Peer) []string {
	return slices.Compact(slices.Sorted(slices.Values(seq.Map(hosts, func(h api.Peer) string { return h.Site }))))
}

// Upgraded returns an error while a host runs a release that would misread a record, which has a part of this level.
func (c *Call) Upgraded(level meta.Level) error {
	_, err := c.Log.Raise(retry.Ensure(c.Ctx), meta.GroupNamespace, level)
	return err
}

// Namespace reads the state that this host has applied. That only fails when the host ends.
func (c *Call) Namespace(f func(*meta.State)) { _ = c.Log.View(meta.GroupNamespace, f) }

// ProjectRecord returns the project with a name.
func (c *Call) ProjectRecord(name string) (p accounts.Project, found bool) {
	c.Namespace(func(s *meta.State) { p, found = s.Accounts().Project(name) })
	return p, found
}

// ProjectID returns the id of a project; empty if there is none.
func (c *Call) ProjectID(name string) string {
	if p, found := c.ProjectRecord(name); found {
		return p.ID.String()
	}
	return ""
}

// ProjectName is the reverse of projectID.
func (c *Call) ProjectName(id string) (name string) {
	c.Namespace(func(s *meta.State) { name, _ = s.Accounts().ProjectName(id) })
	return name
}

// ProjectNames returns those of all projects (I1).
func (c *Call) ProjectNames() (names []string) {
	c.Namespace(func(s *meta.State) {
		names = seq.Map(s.Accounts().Projects(), func(p accounts.Project) string { return p.Name })
	})
	return names
}

// UserID is projectID for a user.
func (c *Call) UserID(name string) (id string) {
	c.Namespace(func(s *meta.State) {
		if u, found := s.Accounts().User(name); found {
			id = u.ID.String()
		}
	})
	return id
}

// ProjectOf returns the project of a VM or a volume; empty if it is in none.
func (c *Call) ProjectOf(name string) string {
	if folder := caller.ProjectOf(name); folder != "" && c.ProjectID(folder) != "" {
		return folder
	}
	return ""
}

// Epoch stands for a time that is not known.
var Epoch = time.Unix(0, 0).UTC()

// HeadOf returns the head of an object that has no record.
func (c *Call) HeadOf(id, name string, created *time.Time) Head {
	h := Head{ID: id, Project: c.ProjectOf(name), Name: name, Created: Epoch}
	if h.Project != "" {
		h.Name = strings.TrimPrefix(name, h.Project+"/")
	}
	Set(&h.Created, created)
	h.Updated = h.Created
	return h
}

// CreateNamed calls create with a name in scstore for a new object: its shown name in the project's folder, and if that
// is taken, with the beginning of its id.
func CreateNamed(h Head, otherwise string, create func(name string) error) error {
	name := h.Project + "/" + Slug(h.Name, otherwise)
	if err := create(name); !errors.Is(err, scstore.ErrExists) {
		return err
	}
	return create(name + "-" + h.ID[:8])
}

// maxSlug leaves room for the beginning of an id in a label of the DNS.
const maxSlug = meta.MaxLabelBytes - 9

// PathOf returns the name of a volume or an image; empty if it does not exist.
func (c *Call) PathOf(id string) (name string) {
	var v scstore.VolumeID
	if b, err := hex.DecodeString(strings.ReplaceAll(id, "-", "")); err == nil && copy(v[:], b) == len(v) {
		c.Namespace(func(s *meta.State) { name, _ = s.Path(v) })
	}
	return name
}

// IDOf returns the UUID of a volume or an image.
func IDOf(v scstore.VolumeID) string { return asID(v[:]) }

// Units.
const (
	MiB = 1 << 20
	GiB = 1 << 30
)

// WholeGiB rounds up.
func WholeGiB(bytes int64) int64 { return (bytes + GiB - 1) / GiB }
