package volumes

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"

	"scstore"
	"scstore/consensus/handoff"
	"scstore/consensus/meta"
	"scstore/fs/block"
	"scstore/fs/blockdev"
	"scstore/internal/api"
	"scstore/internal/api/caller"
	"scstore/internal/base/retry"
	"scstore/internal/cluster"
	"scstore/internal/cluster/peers"
	"scstore/internal/storage/catalog"
	"scstore/internal/storage/guests"
	"scstore/internal/storage/history"
	"scstore/internal/storage/protection"
	"scstore/internal/storage/replica"
)

// VolumeLog has the replicated state. *cluster.Cluster is one, and says more about the methods.
type VolumeLog interface {
	cluster.Log
	PickGroup() meta.GroupID
	Leader(g meta.GroupID) (meta.HostID, bool)
	Voters(g meta.GroupID) []meta.HostID
	HostName(meta.HostID) string
}

// Hosts are the other hosts of the cluster. *peers.Hosts says more.
type Hosts interface {
	Heard(meta.HostID) uint64
	At(ctx context.Context, disk meta.HostID) (peers.Host, error)
	Ask(ctx context.Context, disk meta.HostID, g meta.GroupID, f func(peers.Host) error) error
	Client(ctx context.Context, disk meta.HostID) (*api.Client, error)
	Silent() map[meta.HostID]bool
}

// Store is the local store. Its tables are only counted: content is read through Replicas. *block.Store says more.
type Store interface {
	Create(block.CreateOptions) (*block.Table, error)
	Tables() []block.TableInfo
	Table(scstore.VolumeID) (*block.Table, error)
	Stats() block.Stats
	Room() int64
	Reclaim()
	Recount(context.Context) error
	Unreadable(scstore.VolumeID) map[scstore.Tag][]uint64
}

// Throttles has the throttles of the volumes that guests use. *limits.Enforcer says more.
type Throttles interface {
	Open(id scstore.VolumeID) (t *blockdev.Throttle, done func())
}

// Options are the options of New, which calls none of them.
type Options struct {
	Here       meta.HostID // this host
	Site       meta.SiteID
	Dir        string   // the store's folder
	NBDAddr    api.Addr // of the NBD server
	NBDTLS     string   // its host:port for clients with TLS; empty: none
	Log        VolumeLog
	Tree       *catalog.Catalog
	Replicas   *replica.Set
	Blocks     Store
	Hosts      Hosts
	Placer     Placer
	Protection *protection.Parts
	History    *history.Parts
	Machines   Machines // nil: none, until AttachMachines
	Mount      Mount    // a host gives it with AttachMount
	Throttles  Throttles
	NameOf     func(ctx context.Context, kind api.Record, id string) string // as in api.Names
	Moved      func(ctx context.Context, name, from, to string)             // is told when an announced move has happened
	Diverged   func(ctx context.Context, file, branch string)               // is told when the first bytes of a file have become a branch
	// Migrated records that the work after an upgrade is done. It is nil unless an earlier release has run this host last.
	Migrated func() error
	Logger   *slog.Logger
}

// Calls has the API's calls about volumes.
type Calls struct {
	*Catalog
	*Creator
	*Remover
	*Snapshots
	*Content
	*Placements
	*Mover
	*Flattener
	*Announcer
	*LocalUse
}

// Volumes has the parts of this package, connected.
type Volumes struct {
	Calls
	Names       *Names
	Owners      *Owners
	Exports     *Exports
	FileVolumes *FileVolumes
	Disks       *Disks
	Groups      *Groups
	Census      *Census
	Cleaner     *Cleaner
	Meter       *Meter
	Trash       *Trash
	Restorer    Restorer
	Permitter   *Permitter
	FormerModes *FormerModes
	Watcher     *Watcher
	Guests      *guests.Registry
	VolumeUsers *Users
	Binder      *Binder
	Bypasses    Bypasses
	SavedMemory *SavedMemory
	FileUsers   *FileUsers
	*records
	*uses
}

// New returns the volumes of a host. Each part knows only parts that are made before it.
func New(o Options) *Volumes {
	if o.Machines == nil {
		o.Machines = noMachines{}
	}
	st, v := &state{o}, &Volumes{}
	v.records = &records{st}
	v.Names = &Names{st, v.records}
	v.Owners = &Owners{state: st, records: v.records, names: v.Names}
	making := &making{ids: map[scstore.VolumeID]bool{}}
	locator := &locator{st, v.records}
	sizes := &sizes{st}
	v.Guests = guests.Open(filepath.Join(o.Dir, guestsName), st.announcements().Displaced, o.Logger)
	v.uses = &uses{state: st, guests: v.Guests, slots: map[slotKey]*slot{}, byVolume: map[scstore.VolumeID]map[*use]bool{}}
	v.LocalUse = &LocalUse{state: st, records: v.records, names: v.Names, uses: v.uses, guests: v.Guests}
	v.VolumeUsers = &Users{st, v.LocalUse}
	v.FileUsers = &FileUsers{users: v.VolumeUsers}
	counter := &counter{st, make(chan struct{}, maxCounts)}
	v.Meter = &Meter{st, v.records, v.Names, counter}
	v.Catalog = &Catalog{st, v.records, v.Names, v.Owners, locator, sizes, v.uses, counter, v.VolumeUsers}
	v.FormerModes = newFormerModes(st)
	v.Permitter = &Permitter{st, v.FormerModes}
	v.Creator = &Creator{st, v.Names, making, sizes, v.Catalog, v.Permitter}
	v.Trash, v.Restorer = &Trash{st, v.Names, sizes, v.Permitter}, Restorer{v.Creator}
	v.Remover = &Remover{st, v.records, v.Names, v.Owners, v.uses, v.VolumeUsers, v.Catalog, v.Trash}
	v.Content = &Content{st, v.Names, v.uses, v.Catalog, v.Creator}
	v.Placements = &Placements{st, v.Names, locator}
	v.Watcher = &Watcher{state: st, local: v.LocalUse, wake: make(chan struct{}, 1), watched: map[handoff.Announcement]*watched{}}
	v.SavedMemory = &SavedMemory{state: st, names: v.Names, guests: v.Guests}
	v.Exports = &Exports{st, v.records, v.Names, v.uses, v.VolumeUsers, v.Watcher, v.SavedMemory}
	v.Snapshots = &Snapshots{st, v.Names, v.Owners, locator, sizes, v.uses, v.VolumeUsers, v.Catalog}
	v.Flattener = &Flattener{st, v.records, v.Names, v.Owners}
	v.Groups = &Groups{st}
	v.Binder = &Binder{state: st, records: v.records, owners: v.Owners, groups: v.Groups, guests: v.Guests}
	v.Bypasses = Bypasses{st}
	v.Census = &Census{st, v.records, locator}
	v.Cleaner = &Cleaner{st, v.records, making, v.Groups, v.Census}
	v.FileVolumes = &FileVolumes{state: st, records: v.records, owners: v.Owners, making: making, locator: locator, uses: v.uses, placements: v.Placements}
	v.FileVolumes.removedFiles = newRemovedFiles(st, v.records, v.Trash)
	v.FileVolumes.formerModes = v.FormerModes
	v.FileVolumes.confirmations.log = o.Log
	v.Mover = &Mover{st, v.Names, v.Owners, locator, sizes, v.uses, v.VolumeUsers, v.FileVolumes}
	v.Announcer = &Announcer{st, v.records, v.Names, v.Owners, v.Mover, v.Watcher}
	combiner := &combiner{st, v.Groups, v.Flattener}
	v.Disks = &Disks{st, v.records, v.Names, sizes, v.uses, v.Creator, v.Remover, v.Exports, combiner, v.Snapshots}
	return v
}

// state is what all parts share: the options, and short questions to the replicated state.
type state struct {
	Options
}

// propose proposes an operation. It waits for a leader up to the limit of the user's
// command.
func (st *state) propose(ctx context.Context, g meta.GroupID, op meta.Op) (meta.Result, error) {
	return st.Log.Propose(retry.Ensure(ctx), g, op)
}

// hosts returns the hosts of the cluster, by disk.
func (st *state) hosts() (list []meta.Host, err error) {
	err = st.Log.View(meta.GroupNamespace, func(s *meta.State) { list = s.Hosts() })
	return list, err
}

// removed reports whether the host with a disk was removed from the cluster. If the
// namespace does not know the disk any more, that was long ago.
func (st *state) removed(d meta.HostID) bool {
	gone := false
	if err := st.Log.View(meta.GroupNamespace, func(s *meta.State) {
		h, known := s.Host(d)
		gone = !known || h.State == meta.HostRemoved
	}); err != nil {
		return false
	}
	return gone
}

// hostName returns the name of the host with a disk, or the disk's id.
func (st *state) hostName(d meta.HostID) string {
	name := string(d)
	// If there is no name, the id is shown.
	_ = st.Log.View(meta.GroupNamespace, func(s *meta.State) {
		if h, ok := s.Host(d); ok {
			name = h.Name
		}
	})
	return name
}

// hostsByDisk returns all hosts, including removed ones.
func (st *state) hostsByDisk() (hosts cluster.Hosts, err error) {
	err = st.Log.View(meta.GroupNamespace, func(s *meta.State) { hosts = cluster.HostsOf(s) })
	return hosts, err
}

// Outdated updates this host's state of a group, or returns why that is not possible.
func (st *state) Outdated(ctx context.Context, g meta.GroupID) string {
	if _, passedOn := caller.Host(ctx); passedOn {
		return "" // the host that was asked first does it
	}
	ctx, cancel := context.WithTimeoutCause(ctx, currentTimeout, fmt.Errorf("no leader answered within %v: %w", currentTimeout, scstore.ErrNoMajority))
	defer cancel()
	if err := st.Log.Read(ctx, g, func(*meta.State) {}); err != nil {
		return fmt.Sprintf("this information may be outdated: %v", err)
	}
	return ""
}

// volumeGroups calls f with the state of each volume group.
func (st *state) volumeGroups(f func(*meta.State)) (err error) {
	for _, g := range cluster.VolumeGroupIDs() {
		err = errors.Join(err, st.Log.View(g, f))
	}
	return err
}

// ownedElsewhere reports whether this host does not own the volume of p.
func (st *state) ownedElsewhere(p place) bool {
	return p.Kind == meta.KindVolume && p.branch == nil && p.Holder != st.Here
}

// leads reports whether this host leads a group.
func (st *state) leads(g meta.GroupID) bool {
	leader, ok := st.Log.Leader(g)
	return ok && leader == st.Here
}
