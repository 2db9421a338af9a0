// Package protection keeps what placements promise, and says where it cannot. Package verdict decides what a loss would
// do; this one gives it the facts, and acts on the answers.
//
//	policy        a placement as people ask for it, checked
//	choose        the sites for a number of copies
//	own           gives a volume a placement of its own, or ends that
//	plan          the operations that give volumes their policies: their own ones, or those of their folders
//	defaults      the policies of folders
//	verdicts      the answers of package verdict, for the API
//	units         what a failover or a failback of a whole site has to move
//	survey        all promises that are not kept, and their metrics
//	secure        makes a command wait for the copies of a sync placement
//	firstcopy     makes the flushes of a new volume wait for its first copies
//	replacement   keeps the copies of former sites until those of new sites are complete
//	naming        protects a file before it replaces another one in a mount
//	renamed       gives renamed volumes the defaults of their new folders
//	maintenance   suspends takeovers from a host
//	expect        the policy that a volume has or is about to get, and where it comes from
//	hosts         in the background: follows which hosts answer
//	reconcile     in the background: gives volumes the placements that they lack
//
// Concurrency: all exported methods are safe for concurrent use.
package protection

import (
	"cmp"
	"context"
	"log/slog"
	"slices"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/cluster/verdict"
	"scstore/internal/control"
	"scstore/internal/control/family"
	"scstore/internal/control/policy"
	"scstore/internal/control/problem"
)

// Placer knows the rules of volumes and VMs, and what the hosts can take. *placement.Placer is one, and says more.
type Placer interface {
	CheckSites(id scstore.VolumeID, g meta.GroupID, name string, sites []meta.SiteID) error
	AllowedSites(id scstore.VolumeID, g meta.GroupID, name string) func(meta.SiteID) bool
	IsFull(meta.HostID) bool
	Room(meta.HostID) int64
	RefreshRoom(ctx context.Context, hosts []meta.HostID)
	RefreshOffers(ctx context.Context, answers func(meta.HostID) bool)
	Successors(ctx context.Context, id scstore.VolumeID, g meta.GroupID, holders []meta.HostID) []verdict.Successor
	KnownSuccessors(id scstore.VolumeID, g meta.GroupID, holders []meta.HostID) []verdict.Successor
}

// Volumes are the volumes and images of the cluster. *volumes.Disks is one.
type Volumes interface {
	// PlaceCD adds the sites of a VM's placement to that of the image in its drive.
	PlaceCD(ctx context.Context, image scstore.VolumeID, of meta.Placement) error
	// DataBytes returns the data of a volume, if this host knows that soon.
	DataBytes(scstore.VolumeID) (int64, bool)
	// Unpublished returns the new files of a mount whose first bytes may be only at one of some hosts, each with that host.
	Unpublished(hosts []meta.HostID) map[scstore.VolumeID]meta.HostID
}

// Options are the options of New, which calls none of them.
type Options struct {
	Here   meta.HostID
	Log    control.Membership
	Placer Placer
	// Flush returns when the in-sync set of a volume has all that this host has written.
	Flush func(context.Context, scstore.VolumeID) error
	// AwaitFirstCopies makes the flushes of a volume of this host wait for some sites, until each is in its in-sync set.
	AwaitFirstCopies func(scstore.VolumeID, []meta.SiteID) error
	// MakeFolder returns a folder, which it creates if necessary. The path ends with a slash.
	MakeFolder func(ctx context.Context, path string) (scstore.VolumeID, error)
	Problems   *problem.Board
	// AwayAfter is how long a host may be silent before its neighbours get the new copies of its site; 0: half a minute.
	AwayAfter time.Duration
	Logger    *slog.Logger
}

// Calls has the API's calls.
type Calls struct {
	*Verdicts
	*Surveyor
	*Grader
	*Folders
	*Maintainer
}

var _ api.Protecting = Calls{}

// Parts has the parts of this package, connected.
type Parts struct {
	Calls
	Planner *Planner
	Securer *Securer
	// Tasks are the work in the background, for a control.Loop.
	Tasks []control.Runnable
}

// New returns the parts of a host. Attach has to follow.
func New(o Options) *Parts {
	if o.AwayAfter == 0 {
		o.AwayAfter = defaultAwayAfter
	}
	log := policy.Log{Log: o.Log, MakeFolder: o.MakeFolder}
	st := &state{Options: o, defaults: policy.NewStore(log, meta.TagPlacement, decodePolicy)}
	p := &Parts{Planner: &Planner{state: st, silences: &silences{}}}
	p.Securer = &Securer{st, p.Planner}
	p.Calls = Calls{&Verdicts{st}, newSurveyor(st), &Grader{state: st}, &Folders{st, p.Planner}, &Maintainer{st}}

	reconciler := &reconciler{state: st, planner: p.Planner, lackingSince: map[family.Key]time.Time{}}
	placements := family.Finder{Log: o.Log}.NewQueue(reconciler.task())
	surveys := control.NewQueue(p.surveyTask())
	hosts := &hostWatcher{state: st, planner: p.Planner, changed: func(pl *planning) {
		reconciler.hosts.Store(pl)
		placements.WakeAll()
		surveys.WakeAll()
	}}
	p.Tasks = []control.Runnable{placements, surveys, control.NewQueue(control.Every("hosts", hostsInterval, hosts.check))}
	return p
}

// Attach connects the volumes, which are built on these parts. It is called once, before the parts are used.
func (p *Parts) Attach(volumes Volumes) { p.Planner.volumes = volumes }

// state is what all parts share.
type state struct {
	Options
	defaults *policy.Store[Policy]
	volumes  Volumes
}

// view reads a group as this host has applied it.
func (st *state) view(g meta.GroupID, f func(*meta.State)) { control.View(st.Log, g, f) }

// pathOf returns the name of a volume; empty if it has none. Of several names it is the one whose folder has the strongest default,
// so that a link never weakens a file.
func (st *state) pathOf(id scstore.VolumeID) (path string) {
	var paths []string
	st.view(meta.GroupNamespace, func(s *meta.State) {
		if inode, _ := s.Inode(id); inode.Type != scstore.FileRegular || inode.Links < 2 {
			path, _ = s.Path(id)
			return
		}
		s.Files(func(each string, inode scstore.Inode) {
			if inode.ID == id {
				paths = append(paths, each)
			}
		})
	})
	if len(paths) == 0 {
		return path
	}
	defaults := st.defaults.Tree()
	strength := func(path string) int {
		_, policy, _ := defaultFor(defaults, path)
		return policy.strength()
	}
	return slices.MaxFunc(paths, func(a, b string) int { return cmp.Compare(strength(a), strength(b)) })
}

// raise lets all groups follow meta.LevelPromises. Errors: those of Raise.
func (st *state) raise(ctx context.Context) error {
	return control.RaiseAll(ctx, st.Log, meta.LevelPromises)
}
