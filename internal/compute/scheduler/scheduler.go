// Package scheduler measures the cluster, asks package schedule where VMs should run, and carries the
// answer out. It also empties this host when it has to leave.
//
//	meter     counts the demand on this host's machines, which follows them
//	figures   this host's resources, and the list of all hosts
//	survey    gathers all hosts' measurements into a schedule.World
//	plan      the API's calls that only read
//	policy    changes of policies; the price file
//	act       the checks of the deciding host, and its moves
//	marks     this host's mark: set by people or by the provider's notices, ended by time
//	drain     ends whatever depends on this host, round after round
//	depart    moves this host's machines before a deadline
//	copies    keeps a copy of a spot host's data at a host that stays
//
// The leader of the namespace decides. It writes each decision to the log before it moves a VM, and the log
// takes one open decision at a time. So a host without a majority moves nothing, and two leaders do not
// move two sets. A host that leaves decides about its own machines.
//
// Concurrency: all methods of Scheduler are safe for concurrent use.
package scheduler

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/base/retry"
	"scstore/internal/cluster"
	"scstore/internal/cluster/placement"
	"scstore/internal/compute/dependents"
	"scstore/internal/compute/notice"
	"scstore/internal/network"
	"scstore/vmm/schedule"
)

// MinPeriod and MaxPeriod limit Settings.Period.
const (
	MinPeriod = 500 * time.Millisecond
	MaxPeriod = 24 * time.Hour
)

// LedLog has the replicated state. *cluster.Cluster is one, and says more about the methods.
type LedLog interface {
	cluster.Log
	Leader(g meta.GroupID) (meta.HostID, bool)
	Status() cluster.Status
}

// Hosts are the other hosts of the cluster. *peers.Hosts says more.
type Hosts interface {
	Client(ctx context.Context, disk meta.HostID) (*api.Client, error)
}

// Service is the part of api.Service that carries plans out.
type Service interface {
	Cluster(ctx context.Context) (api.Cluster, error)
	MigrateVM(ctx context.Context, name string, req api.Migrate, progress func(done, total int64)) (api.Migration, error)
	Move(ctx context.Context, name string, req api.Move, progress func(done, total int64)) (api.MoveReport, error)
	Placement(ctx context.Context, name string) (api.Placement, error)
	SetPlacement(ctx context.Context, name string, p api.Placement) (api.Placement, error)
}

// Machines are those of this host. *lifecycle.Manager says more.
type Machines interface {
	Sizes() []api.VMSize
	CanRun(ctx context.Context, name string, host meta.HostID, live bool) error
	RateTo(ctx context.Context, host meta.HostID) (int64, error)
}

// Networks count traffic. *network.Networks says more.
type Networks interface {
	TakeTraffic() ([]network.Traffic, error)
	ClientRTTs() map[scstore.VolumeID]time.Duration
}

// Settings are what the operator of a host says. The zero value is the default.
type Settings struct {
	Prices     string        // file with the prices of the cluster
	Period     time.Duration // between two checks
	Notices    string        // as for notice.New
	NoticeTime time.Duration // that is left after a notice without a time
}

// Prepared are Settings that were checked.
type Prepared struct {
	settings Settings
	period   schedule.Period
	source   *notice.Source // nil: nobody is asked
}

// Prepare checks settings. It contacts nobody. Errors: ErrInvalid.
func Prepare(s Settings) (p Prepared, err error) {
	s.Period, s.NoticeTime = cmp.Or(s.Period, time.Duration(schedule.DefaultPeriod)), cmp.Or(s.NoticeTime, notice.DefaultTime)
	p = Prepared{settings: s, period: schedule.Period(s.Period)}
	switch {
	case s.Period < MinPeriod || s.Period > MaxPeriod:
		err = fmt.Errorf("--schedule-period %v, want %v to %v: %w", s.Period, MinPeriod, MaxPeriod, scstore.ErrInvalid)
	case s.NoticeTime < 0:
		err = fmt.Errorf("--notice-time %v: %w", s.NoticeTime, scstore.ErrInvalid)
	case s.Notices != "":
		p.source, err = notice.New(s.Notices)
	}
	return p, err
}

// Options are the options of New.
type Options struct {
	Prepared
	Here      meta.HostID
	Log       LedLog
	Hosts     Hosts
	Service   Service
	Placer    *placement.Placer
	Finder    *dependents.Finder
	Machines  Machines
	Networks  Networks
	Names     func() (map[scstore.VolumeID]string, error) // of all volumes and images
	DataBytes func(scstore.VolumeID) (int64, bool)        // that a volume stores here, if that is known soon
	// Fetch makes this host hold a complete copy. *replica.Set.Acquire says more.
	Fetch     func(ctx context.Context, id scstore.VolumeID, progress func(done, total int64)) error
	FreeBytes func() (free, reclaimable int64) // on this host's disk
	// OlderBytes counts what the snapshots and restore points of a volume keep at this host.
	OlderBytes func(context.Context, scstore.VolumeID, meta.GroupID) (int64, error)
	// CheckLeaving returns why lack of space keeps a volume at this host.
	CheckLeaving func(scstore.VolumeID) error
	// CanDecide reports whether this host has the space to propose the moves of a drain.
	CanDecide func() bool
	// RunJob carries out work as a job of this host.
	RunJob     func(ctx context.Context, kind, about string, work func(context.Context, func(done, total int64)) (api.Result, error)) error
	Tell       func(context.Context, api.Event)
	Logger     *slog.Logger
	Registerer prometheus.Registerer
}

// Scheduler is this host's part of the scheduler.
type Scheduler struct {
	*meter
	*planner
	*leaver
	*policies
}

var _ api.Scheduling = (*Scheduler)(nil)

// New returns a scheduler, which does nothing by itself until Serve.
func New(o Options) *Scheduler {
	h := &here{o}
	m := &meter{here: h, counted: time.Now()}
	s := &Scheduler{meter: m, planner: &planner{here: h, meter: m}, leaver: &leaver{here: h, meter: m}, policies: &policies{here: h}}
	o.Registerer.MustRegister(collector{h})
	return s
}

// Serve measures, decides and follows notices until ctx ends.
func (s *Scheduler) Serve(ctx context.Context) {
	var tasks sync.WaitGroup
	defer tasks.Wait()
	every := func(period time.Duration, do func(context.Context)) {
		tasks.Go(func() {
			for do(ctx); pause(ctx, period); {
				do(ctx)
			}
		})
	}
	o := &s.meter.Options
	every(o.countPeriod(), s.count)
	every(o.settings.Period, s.check)
	tasks.Go(func() { s.mindMark(ctx) })
	if o.settings.Prices != "" {
		every(pricesPeriod, s.readPrices)
	}
}

// Dependents lists what would stop or be lost without a host.
func (s *Scheduler) Dependents(ctx context.Context, host string) ([]api.Dependent, error) {
	return s.meter.Finder.Dependents(retry.Ensure(ctx), host)
}

// Acquire fetches a complete copy, unless this host is being drained itself.
func (s *Scheduler) Acquire(ctx context.Context, id scstore.VolumeID, progress func(done, total int64)) error {
	if err := s.meter.Placer.Admit(s.meter.Here, "", nil, false); err != nil {
		return err
	}
	return s.meter.Fetch(ctx, id, progress)
}

// pause reports whether a time has passed before ctx has ended.
func pause(ctx context.Context, d time.Duration) bool {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
		return true
	case <-ctx.Done():
		return false
	}
}

// here is what all parts share: the options, and short questions to the replicated state. Reading that only fails
// when the host ends, so its errors are not returned.
type here struct{ Options }

func (h *here) namespace(f func(*meta.State)) { _ = h.Log.View(meta.GroupNamespace, f) }

func (h *here) groups(f func(*meta.State)) {
	for _, g := range cluster.VolumeGroupIDs() {
		_ = h.Log.View(g, f)
	}
}

func (h *here) hosts() (hosts cluster.Hosts) {
	h.namespace(func(s *meta.State) { hosts = cluster.HostsOf(s) })
	return hosts
}

func (h *here) self() (self meta.Host) {
	h.namespace(func(s *meta.State) { self, _ = s.Host(h.Here) })
	return self
}

func (h *here) machines() (list []meta.PlacedVM) {
	h.groups(func(s *meta.State) { list = append(list, s.VMs()...) })
	return list
}

func (h *here) prices() schedule.Prices {
	text := ""
	h.namespace(func(s *meta.State) { text = s.Schedules().Prices() })
	p, _ := schedule.ParsePrices(text) // it was checked before it was proposed
	return p
}

// inUse reports whether the cluster has ever been told something for the scheduler.
func (h *here) inUse() (yes bool) {
	h.namespace(func(s *meta.State) { yes = s.Level() >= meta.LevelSchedule })
	return yes
}

// propose proposes an operation of meta.LevelSchedule.
func (h *here) propose(ctx context.Context, g meta.GroupID, op meta.Op) (meta.Result, error) {
	ctx, raised := retry.Ensure(ctx), false
	if _ = h.Log.View(g, func(s *meta.State) { raised = s.Level() >= meta.LevelSchedule }); !raised {
		if _, err := h.Log.Raise(ctx, g, meta.LevelSchedule); err != nil {
			return meta.Result{}, err
		}
	}
	return h.Log.Propose(ctx, g, op)
}

// clip shortens a text for the log.
func clip(text string, bytes int) string {
	return strings.ToValidUTF8(text[:min(len(text), bytes)], "")
}
