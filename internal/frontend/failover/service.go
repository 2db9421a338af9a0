// Package failover moves everything of a site or a host at once: away after its loss, and back after its return. It decides nothing about
// data. Package verdict says what can continue where, and each volume takes the same promote or move as it would alone.
//
// Neither command keeps a state of its own. Each reads from the log what is left to do, so it can be repeated at any host after an
// interruption.
//
// Concurrency: a Service is safe for concurrent use.
package failover

import (
	"cmp"
	"context"
	"math"
	"slices"
	"strings"
	"sync"

	"golang.org/x/sync/errgroup"

	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/api/job"
	"scstore/internal/base/order"
	"scstore/internal/base/retry"
	"scstore/internal/control"
	"scstore/internal/storage/protection"
)

// Cluster is this host's membership. *cluster.Cluster is one.
type Cluster interface {
	control.Membership
	// Answers asks a host whether it is there.
	Answers(ctx context.Context, host meta.HostID) bool
}

// Volumes gives volumes other owners. *volumes.Mover is one.
type Volumes interface {
	PromoteWithout(ctx context.Context, name string, req api.Promote, silent []meta.HostID) (api.PromoteReport, error)
	Move(ctx context.Context, name string, req api.Move, progress func(done, total int64)) (api.MoveReport, error)
	CheckUnused(ctx context.Context, name string) error
}

// Machines starts and moves VMs. *lifecycle.Manager is one.
type Machines interface {
	StartVM(ctx context.Context, name string) (api.VM, error)
	MigrateVM(ctx context.Context, name string, req api.Migrate, progress func(done, total int64)) (api.Migration, error)
}

// Service carries out the calls of api.FailingOver.
type Service struct {
	Here     meta.HostID
	Log      Cluster
	Outlook  func() *protection.Outlook
	Volumes  Volumes
	Machines Machines
}

var _ api.FailingOver = (*Service)(nil)

// survey asks all hosts at once whether they are there. What this host remembers of them may be some seconds old.
func (s *Service) survey(ctx context.Context) (outlook *protection.Outlook, silent []meta.HostID) {
	outlook = s.Outlook()
	hosts := s.Log.Status().Hosts
	answers := make([]bool, len(hosts))
	var asking sync.WaitGroup
	for i, h := range hosts {
		asking.Go(func() { answers[i] = h.Disk == s.Here || h.State != meta.HostRemoved && s.Log.Answers(ctx, h.Disk) })
	}
	asking.Wait()
	for i, h := range hosts {
		if outlook.NoteAnswer(h.Disk, answers[i]); !answers[i] {
			silent = append(silent, h.Disk)
		}
	}
	return outlook, silent
}

// sortUnits puts the VMs first, in their start order, and then the other volumes by name.
func sortUnits(units []protection.Unit) {
	slices.SortFunc(units, func(a, b protection.Unit) int {
		return cmp.Or(order.TrueFirst(a.Machine != nil, b.Machine != nil), cmp.Compare(turnOf(&a), turnOf(&b)),
			strings.Compare(a.Name, b.Name))
	})
}

// turnOf returns the place of a VM in the start order. Those that have none come last.
func turnOf(u *protection.Unit) uint64 {
	if u.Machine == nil || u.Machine.Autostart == 0 {
		return math.MaxUint64
	}
	return uint64(u.Machine.Autostart)
}

// split returns the indices of the units that are VMs, and those of the others.
func split(units []protection.Unit) (machines, volumes []int) {
	for i := range units {
		if units[i].Machine != nil {
			machines = append(machines, i)
		} else {
			volumes = append(volumes, i)
		}
	}
	return machines, volumes
}

// forEach calls do for some numbers, at most limit at a time, until the context ends.
func forEach(ctx context.Context, numbers []int, limit int, do func(int)) {
	var calls errgroup.Group
	calls.SetLimit(limit)
	for _, i := range numbers {
		calls.Go(func() error {
			if ctx.Err() == nil {
				do(i)
			}
			return nil
		})
	}
	_ = calls.Wait() // do returns no error.
}

// itemOf returns the beginning of a unit's line in a report.
func itemOf(u *protection.Unit, outlook *protection.Outlook) api.Relocation {
	item := api.Relocation{Name: u.Name, VM: u.Machine != nil, From: outlook.Place(u.Owner)}
	if u.Machine == nil {
		item.With = u.Paths[1:]
	}
	return item
}

// step returns the context for the work on one unit, which has a time limit of its own and does not change the phase of the job.
func step(ctx context.Context) context.Context { return retry.Begin(job.Step(ctx), 0, nil) }

// errorOf converts an error for a report.
func errorOf(err error) *api.Error {
	if err == nil {
		return nil
	}
	e, _ := api.NewError(err)
	return &e
}

// tally reports the sizes of the units that are done.
type tally struct {
	report func(done, total int64)
	total  int64

	mu   sync.Mutex // It is also held during report.
	done int64
}

func newTally(units []protection.Unit, report func(done, total int64)) *tally {
	t := &tally{report: report}
	for i := range units {
		t.total += units[i].SizeBytes
	}
	return t
}

func (t *tally) add(u *protection.Unit) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.done += u.SizeBytes; t.report != nil {
		t.report(t.done, t.total)
	}
}
