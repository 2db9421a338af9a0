// Package health says how a host and its cluster are: the status, the problems that it names, and what
// doctor finds. It changes nothing, except that GC returns space.
package health

import (
	"context"
	"fmt"
	"log/slog"
	"slices"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/cluster"
	"scstore/internal/control/problem"
)

// Cluster is this host's membership.
type Cluster interface {
	Status() cluster.Status
	Failure() error // why this host must leave the cluster, or nil
}

// Volumes is what the host knows about its volumes and images.
type Volumes interface {
	Count() (volumes, images int, err error)
	Writers() (map[meta.DiskID]int, error) // how many volumes each disk owns
	Named() ([]Volume, error)              // all that have a name
	Problems() []problem.Problem
	Doubts() []Doubt
	Lacking() []api.Lacking
	Rebuilds() *api.Rebuilds
}

// Volume is the record of a volume or an image.
type Volume struct {
	meta.Record
	Name      string
	Snapshots []meta.Snap
}

// Doubt is a volume that this host does not serve, because its facts about it are unusable.
type Doubt struct {
	ID   scstore.VolumeID
	Name string // or its id
	Err  error
}

// Options are the options of New.
type Options struct {
	About     func() api.Status // returns the fields that describe the process
	Conns     func() int        // connections of guests
	Entrances []Entrance
	Store     Store
	Cluster   Cluster
	Volumes   Volumes
	Problems  *problem.Board
	// HostProblems returns those that other services know about this host. It is called often, and must be cheap.
	HostProblems func() []problem.Problem
	// Examine returns the findings of other services for doctor. It may run programs.
	Examine func(context.Context) []api.Finding
	Traffic func() []api.VolumeTraffic // by ids, in any order
	NameOf  func(id string) string     // of a volume, or else the id
	Drains  func(context.Context) []api.Drain
	Losses  *Losses
	Logger  *slog.Logger
}

// Health carries out the API's calls about the state of a host.
//
// Concurrency: all methods are safe for concurrent use.
type Health struct {
	o      Options
	probe  *problem.Probe
	damage damageWatch
}

// New returns the health of a host.
func New(o Options) *Health {
	h := &Health{o: o}
	h.probe = o.Problems.AddProbe(h.check)
	return h
}

// Status describes the host.
func (h *Health) Status(ctx context.Context) (api.Status, error) {
	st := h.o.About()
	st.Drains = h.o.Drains(ctx)
	var err error
	if st.Volumes, st.Images, err = h.o.Volumes.Count(); err != nil {
		return api.Status{}, err
	}
	problems := h.o.Problems.Current()
	st.Store, st.Cluster, st.Lacking, st.Conns = h.o.Store.Status(), h.summary(problems), h.o.Volumes.Lacking(), h.o.Conns()
	st.Rebuilds = h.o.Volumes.Rebuilds()
	st.Alerts = problem.Findings(problems[:min(len(problems), api.MaxAlerts)])
	st.Hints = firstHints(st.Alerts)
	return st, nil
}

// GC returns space to the file system that the log keeps but does not need.
func (h *Health) GC(ctx context.Context, progress func(done, total int64)) (api.GC, error) {
	freed, err := h.o.Store.Blocks.GCWithProgress(ctx, progress)
	if err != nil {
		return api.GC{}, fmt.Errorf("free space: %w", err)
	}
	h.o.Logger.Info("space freed", "bytes", freed)
	return api.GC{FreedBytes: freed, DiskFreeBytes: int64(h.o.Store.Blocks.Stats().FreeBytes)}, nil
}

// Doctor checks the host while it runs. It lists the problems that Status shows, and then what the examination has found.
func (h *Health) Doctor(ctx context.Context, progress func(done, total int64)) (api.Report, error) {
	report, err := h.o.Store.Examine(ctx, h.o.Volumes.Named, progress)
	if err != nil {
		return api.Report{}, err
	}
	report.Online, report.Encryption = true, map[string]api.Encryption{}
	for _, host := range h.o.Cluster.Status().Hosts {
		if host.State != meta.HostRemoved {
			report.Encryption[host.Name] = EncryptionOf(host.Host)
		}
	}
	for _, d := range h.o.Entrances {
		report.Findings = append(report.Findings, d.check()...)
	}
	h.afterElections(ctx)
	examined := func(p problem.Problem) bool { return p.Kind == problem.BlocksDamaged } // the examination says more about these
	problems := slices.DeleteFunc(h.o.Problems.Current(), examined)
	report.Findings = slices.Concat(problem.Findings(problems), report.Findings, h.o.Examine(ctx))
	return report, nil
}
