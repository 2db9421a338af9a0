package replica

import (
	"context"
	"log/slog"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"scstore"
	"scstore/consensus"
	"scstore/consensus/meta"
	"scstore/fs/block"
	"scstore/internal/cluster/verdict"
	"scstore/internal/storage/replica/lease"
	"scstore/internal/storage/replica/stock"
	"scstore/internal/storage/space/budget"
	"scstore/propagate"
	"scstore/propagate/quicnet"
)

// Consensus is the cluster's log, by groups. Package consensus documents the errors.
type Consensus interface {
	Propose(ctx context.Context, g meta.GroupID, op meta.Op) (meta.Result, error)
	ProposeSoon(ctx context.Context, g meta.GroupID, op meta.Op) (meta.Result, error)
	ProposeAll(ctx context.Context, g meta.GroupID, ops []meta.Op) ([]meta.Result, error)
	View(g meta.GroupID, f func(*meta.State)) error
	Read(ctx context.Context, g meta.GroupID, f func(*meta.State)) error
	Watch(g meta.GroupID) (Watcher, error)
	// Lead makes one of the disks lead the group, if none of them does.
	Lead(ctx context.Context, g meta.GroupID, disks ...meta.DiskID) error
	// PassLead gives a disk the lead of a group, if this host has it and the group prefers that disk.
	PassLead(ctx context.Context, g meta.GroupID, to meta.DiskID) error
}

// Watcher delivers the entries that this host applied.
type Watcher interface {
	Next(ctx context.Context) (consensus.Event, error)
	Close()
}

// Net is the network between hosts. Package quicnet documents the errors.
type Net interface {
	Request(ctx context.Context, to meta.DiskID, class quicnet.Class, kind quicnet.Kind, payload []byte) ([]byte, error)
	OpenStream(ctx context.Context, to meta.DiskID, class quicnet.Class, kind quicnet.Kind) (propagate.Stream, error)
	RTT(to meta.DiskID) time.Duration // 0 if it is not known
	Version(to meta.DiskID) uint16    // of the wire; 0 if it is not known
	// Answer and Handle register before the network is started.
	Answer(kind quicnet.Kind, f func(ctx context.Context, from meta.DiskID, request []byte) ([]byte, error))
	Handle(kind quicnet.Kind, f func(ctx context.Context, from meta.DiskID, class quicnet.Class, s propagate.Stream) error)
}

// Options configures a Set. Those up to Net are required.
type Options struct {
	Disk   meta.DiskID
	Site   meta.SiteID
	Boot   uint64 // number of this start
	Dir    string // for the files of facts; made if it does not exist
	Groups []meta.GroupID
	Blocks *block.Store
	Log    Consensus
	Net    Net

	// FilesEqual says that the last process has closed the store, so that the files of facts are the
	// same as the notes in it. Open then reads no file beside a whole note.
	FilesEqual   bool
	Recoveries   uint64                       // of the cluster from a lost majority
	Witness      bool                         // this host creates no volumes, and no placement gives it copies
	Laggings     map[scstore.VolumeID]Lagging // from before the restart; may be nil
	HostName     func(meta.DiskID) string     // the name of a disk's host, for messages; nil: the disk. It must not block
	SealInterval time.Duration                // between two epochs, if other sites have copies; default DefaultSealInterval
	ReplaceAfter time.Duration                // default DefaultReplaceAfter
	LeaseClock   func() time.Duration         // default lease.Now
	// Wanted reports whether a VM of this host has an image in its drive. Then a copy of it stays. It is
	// asked again every few seconds. It may read the applied state, and must neither wait nor call the Set. nil: none has.
	Wanted func(scstore.VolumeID) bool
	// Successors ranks those of some hosts that may take a volume over, with its VM. nil: all may.
	Successors func(ctx context.Context, id scstore.VolumeID, g meta.GroupID, holders []meta.DiskID) []verdict.Successor
	// Hears reports whether packets of a host arrive. It must not wait. nil: those of all hosts do.
	Hears func(meta.DiskID) bool
	// CheckLogSpace is budget.Options.CheckLog.
	CheckLogSpace func() error
	// Raise brings a group to a level, if all hosts know it. nil: no group is raised.
	Raise      func(context.Context, meta.GroupID, meta.Level) (bool, error)
	Projects   Projects     // nil: all volumes are in one
	TraceDir   string       // for the traces of boots; default: beside Dir
	Logger     *slog.Logger // nil discards
	Registerer prometheus.Registerer
	Services
}

// Services are built on the replicas, and are called by them. Those that need the Set come through Set.Attach.
type Services struct {
	Holders  []budget.Holder // have data that the host can give up for space, besides those of the replicas
	Backups  Backups         // nil: no volume is restored
	Audience Audience        // nil: nobody is told
}

// DefaultSealInterval is how long an epoch stays open if other sites have copies.
const DefaultSealInterval = time.Second

func (o *Options) setDefaults() {
	o.Groups = slices.DeleteFunc(slices.Clone(o.Groups), func(g meta.GroupID) bool { return g == meta.GroupNamespace })
	if o.Witness {
		o.Site = "/" // the name of no site
	}
	if o.SealInterval == 0 {
		o.SealInterval = DefaultSealInterval
	}
	if o.ReplaceAfter == 0 {
		o.ReplaceAfter = DefaultReplaceAfter
	}
	if o.HostName == nil {
		o.HostName = func(d meta.DiskID) string { return string(d) }
	}
	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	}
	if o.LeaseClock == nil {
		o.LeaseClock = lease.Now
	}
	if o.Wanted == nil {
		o.Wanted = func(scstore.VolumeID) bool { return false }
	}
	if o.Successors == nil {
		o.Successors = func(context.Context, scstore.VolumeID, meta.GroupID, []meta.DiskID) []verdict.Successor { return nil }
	}
	if o.Hears == nil {
		o.Hears = func(meta.DiskID) bool { return true }
	}
	if o.Raise == nil {
		o.Raise = func(context.Context, meta.GroupID, meta.Level) (bool, error) { return false, scstore.ErrBusy }
	}
	if o.Projects == nil {
		o.Projects = oneProject{}
	}
	if o.TraceDir == "" {
		o.TraceDir = o.Dir + "-traces"
	}
	if o.Audience == nil {
		o.Audience = nobody{}
	}
}

// Projects says which volumes may share content.
type Projects = stock.Projects

// oneProject is a cluster without projects.
type oneProject struct{}

func (oneProject) Of(scstore.VolumeID) string { return "" }

func (oneProject) IsPublic(scstore.VolumeID) bool { return false }
