// Package health says how a host and its cluster are: the status, the problems that it names, and what
// doctor finds. It changes nothing, except that GC returns space.
package health

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/cluster"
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
	Problems() []string                    // one sentence for each volume that has one
	Doubts() []Doubt
	Lacking() []api.Lacking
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
	About      api.Status // the fields that never change
	Conns      func() int // connections of guests
	Entrances  []Entrance
	Store      Store
	Cluster    Cluster
	Volumes    Volumes
	Machines   func(context.Context) []api.Finding
	Prices     func() []api.Finding
	Alerts     func() []api.Finding       // about notices of a provider and about the settings; each is an event too
	Shortfalls func() []api.Finding       // the placements that do not hold
	Traffic    func() []api.VolumeTraffic // by ids, in any order
	NameOf     func(id string) string     // of a volume, or else the id
	Drains     func(context.Context) []api.Drain
	Losses     *Losses
	Logger     *slog.Logger
}

// Health carries out the API's calls about the state of a host.
//
// Concurrency: all methods are safe for concurrent use.
type Health struct{ o Options }

// New returns the health of a host.
func New(o Options) *Health { return &Health{o} }

// Status describes the host.
func (h *Health) Status(ctx context.Context) (api.Status, error) {
	st := h.o.About
	st.Drains = h.o.Drains(ctx)
	var err error
	if st.Volumes, st.Images, err = h.o.Volumes.Count(); err != nil {
		return api.Status{}, err
	}
	st.Store, st.Cluster, st.Lacking, st.Conns = h.o.Store.Status(), h.summary(), h.o.Volumes.Lacking(), h.o.Conns()
	if st.Cluster.Problem != "" {
		st.Alerts = h.findings()
	}
	for _, f := range st.Alerts {
		if f.Hint != "" && len(st.Hints) < maxHints && !slices.Contains(st.Hints, f.Hint) {
			st.Hints = append(st.Hints, f.Hint)
		}
	}
	return st, nil
}

// maxHints keeps a status on one screen.
const maxHints = 3

// findings returns the problems that doctor sees without reading data.
func (h *Health) findings() []api.Finding {
	st := h.o.Cluster.Status()
	findings := slices.Concat(checkPasts(st), h.check(st), checkHosts(st), checkClocks(st), h.o.Store.checkSpace(), h.o.Prices(), h.o.Alerts())
	for _, d := range h.o.Volumes.Doubts() {
		findings = slices.Insert(findings, 0, d.finding())
	}
	findings = slices.DeleteFunc(findings, func(f api.Finding) bool { return f.Severity == api.SeverityInfo })
	return findings[:min(len(findings), api.MaxAlerts)]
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

// Doctor checks the host while it runs.
func (h *Health) Doctor(ctx context.Context, progress func(done, total int64)) (api.Report, error) {
	report, err := h.o.Store.Examine(ctx, h.o.Volumes.Named, progress)
	if err != nil {
		return api.Report{}, err
	}
	report.Online = true
	for _, d := range h.o.Volumes.Doubts() {
		report.Findings = append(report.Findings, d.finding())
	}
	for _, d := range h.o.Entrances {
		report.Findings = append(report.Findings, d.check()...)
	}
	st := h.afterElections(ctx)
	report.Findings = slices.Concat(report.Findings, h.check(st), checkPasts(st), checkClocks(st), checkHosts(st), h.o.Machines(ctx), h.o.Prices(), h.o.Alerts())
	return report, nil
}

// check reports the groups and volumes that Status lists as problems.
func (h *Health) check(st cluster.Status) (findings []api.Finding) {
	for _, problem := range h.groupProblems(st) {
		findings = append(findings, api.Finding{
			Severity: api.SeverityError, Subject: "cluster", Message: problem,
			Hint: "start the hosts that scstore host ls shows as not reachable: nothing can be changed without a majority",
		})
	}
	for _, problem := range h.o.Volumes.Problems() {
		findings = append(findings, api.Finding{Severity: api.SeverityWarning, Subject: "cluster", Message: problem, Hint: "see scstore volume info"})
	}
	return append(findings, h.o.Shortfalls()...)
}

func (d Doubt) finding() api.Finding {
	f := api.Finding{Severity: api.SeverityError, Subject: d.Name, VolumeID: d.ID.String(), Message: "this host does not serve the volume: " + d.Err.Error()}
	if d.Name != f.VolumeID {
		f.Volume = d.Name
	}
	if hint, ok := errors.AsType[*scstore.HintError](d.Err); ok {
		f.Hint = hint.Hint
	}
	return f
}
