// Package lifecycle runs the virtual machines of one host: it carries out the API's calls about them, makes the
// processes here match their records, and moves VMs to other hosts. Package vmm decides, and its
// Hypervisor runs the processes.
//
//	record    the log's records of VMs, and waiting for their changes
//	process   one process: who may act on it, what it needs here
//	run       the loop that brings each process to its record
//	spec      the devices of a process, from its record
//	calls, describe, create, clone, change, snapshot, rollback, screen, usage, move   the API's calls
//	draft, settings                 a record that a command creates or changes: its volumes and ports, its other fields
//	live, memory, arrive, forecast  a move of a running VM: the old host, the streams, the new host, how long it takes
//	disks, seed                     what VMs use, and who else may
//	snapshotdisks, layout           which disks a snapshot has; how a guest sees its disks
//	needs                           the placement of its parts, and its CD
//	size                            what a move of each VM would send
//	takeover                        VMs whose disks have automatic failover
//	nameless                        removes records whose creation was interrupted
//	hardware                        its processor, machine type and firmware
//	shutdown, autostart             when the host shuts down, and after its boot
//
// Concurrency: all methods of Manager are safe for concurrent use.
package lifecycle

import (
	"context"
	"log/slog"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"scstore"
	"scstore/consensus"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/cluster"
	"scstore/internal/cluster/placement"
	"scstore/internal/network"
	"scstore/internal/storage/history"
	"scstore/internal/storage/history/rules"
	"scstore/internal/storage/replica"
	"scstore/internal/storage/replica/core"
	"scstore/internal/storage/users"
	"scstore/nbd"
	"scstore/propagate/quicnet"
	"scstore/vmm"
)

var _ api.VMService = (*Manager)(nil)

// WatchedLog has the replicated state. *cluster.Cluster is one, and says more about the methods.
type WatchedLog interface {
	cluster.Log
	Watch(g meta.GroupID) (*consensus.Watcher, error)
}

// Volumes are the volumes of the cluster, by name.
type Volumes interface {
	Find(ctx context.Context, name string) (meta.Record, meta.GroupID, error)
	Image(ctx context.Context, name string) (scstore.VolumeID, error)
	// Create creates a volume, in a certain group unless that is 0.
	Create(ctx context.Context, req api.CreateVolume, g meta.GroupID) (api.Volume, error)
	// Remove removes one whose VM had a history policy, or none. A dry run only returns why that is impossible, apart from its VM.
	Remove(ctx context.Context, name string, o api.RemoveOptions, former rules.Policy) (api.Removal, error)
	// Discard removes a volume or a snapshot for good that a command has made before it failed.
	Discard(ctx context.Context, name string) error
	// Grow enlarges one of which no guest knows.
	Grow(ctx context.Context, name string, sizeBytes int64) error
	// Gather moves the records of volumes into one group, and flattens clones if that needs it. The notes tell the user so.
	// Errors: ErrInvalid, ErrNoSpace, ErrBusy.
	Gather(ctx context.Context, names []string) (g meta.GroupID, notes []string, err error)
	// Join is Gather for a certain group.
	Join(ctx context.Context, names []string, g meta.GroupID) (notes []string, err error)
	// PlanJoin is the dry run of Join.
	PlanJoin(ctx context.Context, names []string, g meta.GroupID) (notes []string, err error)
	// PlaceCD adds the sites of a VM's placement to that of the image in its drive, unless that is zero.
	PlaceCD(ctx context.Context, image scstore.VolumeID, of meta.Placement) error
	// KeepPlacements comes before a VM gets some volumes, the first disk first. Those that would inherit a weaker placement from it
	// get the one that they have as their own.
	KeepPlacements(ctx context.Context, ids []scstore.VolumeID, g meta.GroupID) error
	// Protect gives the VM of a volume the default placement of its folder, if it has no other. With mode sync it then
	// waits until the copy has what was done to the VM. placed are volumes that have just got a placement.
	Protect(ctx context.Context, id scstore.VolumeID, g meta.GroupID, placed ...scstore.VolumeID) error
	// KeepCopies makes this site keep copies of volumes that have just gone to a site of their placement.
	KeepCopies(ctx context.Context, ids []scstore.VolumeID, g meta.GroupID)
	// IfLost says what the loss of its host would do to the VM of a volume.
	IfLost(ctx context.Context, id scstore.VolumeID, g meta.GroupID) *api.IfLost
	// Takeover returns the report of a volume's last takeover, or nil.
	Takeover(id scstore.VolumeID, g meta.GroupID) *api.Takeover
}

// Snapshots are those of the volumes that this host owns.
type Snapshots interface {
	Snapshot(ctx context.Context, volume, snapshot string) error
	// PrepareRollback fetches the data that a rollback to VOLUME@SNAPSHOT needs. The volume may be in use.
	PrepareRollback(ctx context.Context, name string) error
	// ReserveRollback reserves the space for the rollbacks to some VOLUME@SNAPSHOT. Errors: ErrNoSpace.
	ReserveRollback(ctx context.Context, names []string, dryRun bool) (release func(), err error)
	// Rollback returns a volume to VOLUME@SNAPSHOT.
	Rollback(ctx context.Context, name string, dryRun bool) (api.Rollback, error)
}

// Trash keeps removed VMs. *undelete.Service says more.
type Trash interface {
	KeepVM(ctx context.Context, vm *meta.VM, g meta.GroupID, cards []network.Card, p rules.Policy, o api.RemoveOptions) (*api.InTrash, error)
}

// Disks are the volumes at this host.
type Disks interface {
	// Open opens an export: a volume by name, or by ByID and its id.
	Open(ctx context.Context, export string) (nbd.Export, error)
	// CheckUsers returns those whom a change of some volumes would interrupt, apart from their VM. It asks their owner,
	// and the other hosts that are named. Errors: ErrBusy if a user prevents the change.
	CheckUsers(ctx context.Context, change users.Change, ids []scstore.VolumeID, also ...meta.HostID) ([]api.VolumeUser, error)
	// DataBytes returns how much data a volume stores itself, if that is known soon.
	DataBytes(id scstore.VolumeID) (bytes int64, known bool)
	// Waited returns how long a volume's requests have waited for blocks of other hosts.
	Waited(id scstore.VolumeID) time.Duration
	// Full reports whether guests' writes wait for space.
	Full() bool
}

// Replicas hands volumes over to another host, all or none. *replica.Set does.
type Replicas interface {
	MoveTogether(ctx context.Context, ids []scstore.VolumeID, to meta.HostID, o replica.MoveOptions, progress func(done, total int64)) (replica.MoveReport, error)
	// AwaitArrival waits after a move until the new owner has all of those volumes that have mode sync, or that
	// this host relays.
	AwaitArrival(ctx context.Context, ids ...scstore.VolumeID) error
	// Acquire makes this host hold a complete copy.
	Acquire(ctx context.Context, id scstore.VolumeID, progress func(done, total int64)) error
	// Stalled reports whether the requests of a volume wait, because this host's lease is over.
	Stalled(id scstore.VolumeID) bool
}

// Hosts are the other hosts of the cluster.
type Hosts interface {
	// At returns the API of a host, and connects first if necessary.
	At(ctx context.Context, host meta.HostID) (api.VMHost, error)
	// Client is At for newer calls. Errors: ErrNotFound for a release without them.
	Client(ctx context.Context, host meta.HostID) (*api.Client, error)
	// AskOwner calls f with the API of a volume's owner. Its error names that host, and says what can be done
	// without it. Afterwards this host has applied what the other one has changed.
	AskOwner(ctx context.Context, owner meta.HostID, volume scstore.VolumeID, g meta.GroupID, f func(api.VMHost) error) error
}

// Net carries the memory of VMs. *quicnet.Net is one.
type Net interface {
	OpenStream(ctx context.Context, to scstore.StoreID, class quicnet.Class, kind quicnet.Kind) (*quicnet.Stream, error)
	Fill(ctx context.Context, to scstore.StoreID)
	RTT(to scstore.StoreID) time.Duration
}

// Networks are the tenants' networks.
type Networks interface {
	Cards(volumes ...scstore.VolumeID) ([]network.Card, error)
	Port(ctx context.Context, network, name string) (p api.Port, known bool, err error)
	AttachPort(ctx context.Context, network, name string, req api.AttachPort) (api.Port, error)
	CopyRules(ctx context.Context, from network.Card, network, port string) error
	DetachPort(ctx context.Context, network, name string) error
	Flows(ctx context.Context) ([]api.Flow, error)
}

// Options are the options of New.
type Options struct {
	Self       core.Self // this host
	Log        WatchedLog
	Volumes    Volumes
	Snapshots  Snapshots
	History    *history.Parts
	Trash      Trash
	Disks      Disks
	Replicas   Replicas
	Placer     *placement.Placer
	Hosts      Hosts
	Net        Net
	Networks   Networks
	Hypervisor vmm.Hypervisor
	Reported   func(context.Context, meta.VM, meta.VMReport) // is told what the log knows of a run now
	// PausedForSpace is told of a guest that waits for space, at most once in pauseReportInterval. It may be nil.
	PausedForSpace func(context.Context, meta.VM)
	// WaiveLimits lets the requests of a guest pass their limits until end is called. It surrounds whatever waits until
	// the hypervisor or the guest has completed them.
	WaiveLimits func(*meta.VM) (end func())
	Logger      *slog.Logger
	Registerer  prometheus.Registerer
}

// Manager is this host's part of the virtual machines.
type Manager struct {
	*processes
	runner
	history     migrations
	movedByHand func(ctx context.Context, name string, to meta.HostID)
	counts      counts
}

// New returns the VMs of a host, whose processes stay as they are until Serve.
func New(o Options) *Manager {
	p := &processes{records: records{o}, turns: newTurns(), arrivals: arrivals{list: map[string]*arrival{}}}
	o.Registerer.MustRegister(collector{p})
	return &Manager{processes: p, runner: runner{
		processes: p, rests: map[meta.VMID]rest{}, pauses: map[meta.VMID]time.Time{}, revivals: revivals{times: map[meta.VMID]revival{}},
	}}
}

// Findings reports whether virtual machines can run here. If this host has none, a missing QEMU is
// only mentioned.
func (m *Manager) Findings(ctx context.Context) (list []api.Finding) {
	here, err := m.anyHere()
	if err == nil {
		err = m.Hypervisor.Installed()
	}
	var accel vmm.Accel
	if err == nil && here {
		accel, err = m.Hypervisor.Check(ctx)
	}
	const subject = "virtual machines"
	if err != nil {
		e, _ := api.NewError(err)
		f := api.Finding{Severity: api.SeverityInfo, Subject: subject, Message: "VMs cannot run on this host: " + e.Message, Hint: e.Hint}
		if here {
			f.Severity = api.SeverityWarning
		}
		return []api.Finding{f}
	}
	if here && accel.Name != vmm.KVM {
		list = append(list, api.Finding{
			Severity: api.SeverityInfo, Subject: subject, Message: "VMs run on emulated processors, which are slow: " + accel.Why,
			Hint: "use a machine with KVM, or turn on nested virtualization",
		})
	}
	if accel.TPMRemedy != "" {
		list = append(list, api.Finding{
			Severity: api.SeverityInfo, Subject: subject,
			Message: "VMs with a TPM may fail to start: the AppArmor profile of swtpm has no rules for their directory",
			Hint:    "run this: " + accel.TPMRemedy,
		})
	}
	if len(accel.Unconfined) > 0 {
		list = append(list, api.Finding{
			Severity: api.SeverityInfo, Subject: subject, Message: "VMs are not fully confined: " + strings.Join(accel.Unconfined, "; "),
			Hint: "to host untrusted guests, run scstore as root, with the QEMU and kernel of a current distribution",
		})
	}
	return list
}

// AttachScheduler connects the scheduler, which is built on the VMs. It is told of each move from here that it has not asked
// for. This has to be called before the Manager is used.
func (m *Manager) AttachScheduler(movedByHand func(ctx context.Context, name string, to meta.HostID)) {
	m.movedByHand = movedByHand
}
