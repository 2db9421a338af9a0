// Package protection keeps what placements promise, and says where it cannot. Package verdict decides what a loss would
// do; this one gives it the facts, and acts on the answers.
//
//	policy        a placement as people ask for it, checked
//	choose        the sites for a number of copies
//	own           gives a volume a placement of its own, or ends that
//	plan          the operations that give volumes their policies: their own ones, or those of their folders
//	defaults      the policies of folders
//	verdicts      the answers of package verdict, for the API
//	survey        all promises that are not kept, and their metrics
//	secure        makes a command wait for the copies of a sync placement
//	maintenance   suspends takeovers from a host
//	steward       the work in the background
//
// Concurrency: all exported methods are safe for concurrent use.
package protection

import (
	"context"
	"log/slog"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/cluster"
	"scstore/internal/compute/placement"
)

// Membership is this host's part in the cluster. *cluster.Cluster is one, and says more about the methods.
type Membership interface {
	cluster.Log
	Status() cluster.Status
	Leader(g meta.GroupID) (meta.HostID, bool)
}

// Options are the options of New, which calls none of them.
type Options struct {
	Here   meta.HostID
	Log    Membership
	Placer *placement.Placer
	// Flush returns when the in-sync set of a volume has all that this host has written.
	Flush func(context.Context, scstore.VolumeID) error
	// MakeFolder returns a folder, which it creates if necessary. The path ends with a slash.
	MakeFolder func(ctx context.Context, path string) (scstore.VolumeID, error)
	// PlaceCD adds the sites of a VM's placement to that of the image in its drive.
	PlaceCD func(ctx context.Context, image scstore.VolumeID, of meta.Placement) error
	// DataBytes returns the data of a volume, if this host knows that soon.
	DataBytes func(scstore.VolumeID) (int64, bool)
	Tell      func(context.Context, api.Event)
	// AwayAfter is how long a host may be silent before a neighbour takes over its copies; 0: half a minute.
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
	Steward *Steward
}

// New returns the parts of a host.
func New(o Options) *Parts {
	if o.AwayAfter == 0 {
		o.AwayAfter = defaultAwayAfter
	}
	st, p := &state{o}, &Parts{}
	silences := &silences{}
	p.Verdicts, p.Maintainer, p.Securer = &Verdicts{st}, &Maintainer{st}, &Securer{st}
	p.Planner = &Planner{st, silences}
	p.Folders = &Folders{st, p.Planner}
	p.Surveyor, p.Grader = &Surveyor{state: st}, &Grader{state: st}
	p.Steward = &Steward{state: st, planner: p.Planner, surveyor: p.Surveyor, silences: silences}
	return p
}

// state is what all parts share.
type state struct{ Options }

// view reads a group as this host has applied it. That only fails when the host ends.
func (st *state) view(g meta.GroupID, f func(*meta.State)) { _ = st.Log.View(g, f) }

// pathOf returns the name of a volume; empty if it has none.
func (st *state) pathOf(id scstore.VolumeID) (path string) {
	st.view(meta.GroupNamespace, func(s *meta.State) { path, _ = s.Path(id) })
	return path
}

// raise lets all groups follow meta.LevelPromises. Errors: those of Raise.
func (st *state) raise(ctx context.Context) error {
	for _, g := range append([]meta.GroupID{meta.GroupNamespace}, cluster.VolumeGroupIDs()...) {
		if _, err := st.Log.Raise(ctx, g, meta.LevelPromises); err != nil {
			return err
		}
	}
	return nil
}
