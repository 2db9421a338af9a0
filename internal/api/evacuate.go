package api

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"golang.org/x/sync/errgroup"

	"scstore"
	"scstore/internal/base/plural"
)

// MaxParallelMoves is how many VMs of an evacuation move at once, at most.
const MaxParallelMoves = 32

// Evacuate is a request to move all VMs away from a place.
type Evacuate struct {
	From           string `json:"from" names:"place"`         // SITE or SITE/HOST
	To             string `json:"to,omitempty" names:"place"` // empty: all others
	Parallel       int    `json:"parallel,omitempty"`         // VMs that move at once; 0: one
	BytesPerSecond int64  `json:"bytes_per_second,omitempty"` // of memory, for all VMs together; 0: no limit
	DryRun         bool   `json:"dry_run"`
}

// Err returns the reason of the first VM that stayed, or nil.
func (e *Evacuation) Err() error {
	stayed := slices.DeleteFunc(slices.Clone(e.VMs), func(l EvacuatedVM) bool { return l.Error == nil })
	if len(stayed) == 0 {
		return nil
	}
	some := fmt.Sprintf("%d of %s", len(stayed), plural.Count(len(e.VMs), "virtual machine"))
	return scstore.Hint(fmt.Errorf("%s stayed at %s: virtual machine %q: %w", some, e.From, stayed[0].VM, stayed[0].Error.Err()),
		"fix the cause, and repeat the command to move the remaining VMs")
}

// evacuate is a job. The service begins another one for each move.
func evacuate(ctx context.Context, s Service, in with[Evacuate], progress progress) (Evacuation, error) {
	req := in.Body
	parallel, each := min(max(1, req.Parallel), MaxParallelMoves), Migrate{DryRun: req.DryRun}
	if req.BytesPerSecond > 0 {
		each.BytesPerSecond = max(1, req.BytesPerSecond/int64(parallel))
	}
	all, err := s.Evacuation(ctx, req.From, req.To)
	if err != nil {
		return all, err
	}
	all.DryRun = req.DryRun
	sum := sharedProgress{report: progress}
	for _, vm := range all.VMs {
		sum.total += vm.MemoryBytes
	}
	var moves errgroup.Group
	moves.SetLimit(parallel)
	for i := range all.VMs {
		vm := &all.VMs[i]
		moves.Go(func() error {
			moveAway(ctx, s, vm, each, sum.part(vm.MemoryBytes))
			return nil
		})
	}
	return all, moves.Wait()
}

// moveAway moves a VM to the first host that takes it, and records the outcome in vm.
func moveAway(ctx context.Context, s Service, vm *EvacuatedVM, req Migrate, progress func(done, total int64)) {
	if vm.Error != nil { // no host may take it
		return
	}
	var reasons error
	for _, req.To = range vm.To {
		var m Migration
		req.IgnoreAffinity = slices.Contains(vm.BreaksAffinity, req.To)
		err := context.Cause(ctx)
		if err == nil {
			m, err = s.MigrateVM(ctx, vm.VM, req, progress)
		}
		if err == nil {
			vm.Migration = &m
			return
		}
		if reasons = errors.Join(reasons, err); !isOfHost(err) {
			break
		}
	}
	if reasons == nil {
		reasons = fmt.Errorf("another host: %w", scstore.ErrNotFound)
	}
	e, _ := NewError(reasons)
	vm.Error = &e
}

// isOfHost reports whether another host may take a VM that one has refused: it lacks space, does not
// answer, has no QEMU, or another processor or version.
func isOfHost(refused error) bool {
	return slices.ContainsFunc([]error{scstore.ErrNoSpace, scstore.ErrUnreachable, scstore.ErrNotFound, scstore.ErrVersion},
		func(kind error) bool { return errors.Is(refused, kind) })
}

// sharedProgress adds up the progress of several VMs.
type sharedProgress struct {
	report func(done, total int64)
	total  int64

	mu   sync.Mutex // also held during report
	done int64
}

// part returns the progress function for a VM that counts for so many bytes.
func (p *sharedProgress) part(bytes int64) func(done, total int64) {
	var counted int64
	return func(done, total int64) {
		p.mu.Lock()
		defer p.mu.Unlock()
		now := int64(float64(bytes) * float64(done) / float64(max(total, 1)))
		p.done, counted = p.done+now-counted, now
		p.report(p.done, p.total)
	}
}
