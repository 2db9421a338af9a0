package account

import (
	"context"
	"errors"
	"fmt"
	"time"

	"golang.org/x/sync/errgroup"

	"scstore"
	"scstore/consensus/meta"
	"scstore/consensus/meta/accounts"
	"scstore/internal/api"
	"scstore/internal/api/caller"
	"scstore/internal/base/retry"
	"scstore/internal/base/shell"
	"scstore/internal/base/wallclock"
	"scstore/internal/cluster"
)

// reservationLife is how long a reservation counts if its host ends before it is released.
const reservationLife = 2 * time.Minute

// quotas keeps projects within their quotas.
//
// The use of a project is counted from its records, so it cannot drift. But counting and then creating
// would let ten clients at three hosts all take the last place. So a request first puts a reservation
// into the log, which orders them. It then reads the earlier reservations, and after that the use. An
// earlier request is thus counted at least once. It may be counted twice; so a request that does not fit
// waits until the earlier ones have ended, and is refused only then.
type quotas struct{ records }

// Spend calls work if the project of a name has room for the amount that more returns. Without a quota
// it calls only work. Errors: ErrNoSpace; ErrBusy; those of the functions.
func (q quotas) Spend(ctx context.Context, name string, more func() (api.Amount, error), work func() error) error {
	var p accounts.Project
	if err := q.view(func(s *accounts.State) { p, _ = s.Project(caller.ProjectOf(name)) }); err != nil {
		return err
	}
	if _, passedOn := caller.Host(ctx); passedOn || p.Quota == (accounts.Amount{}) {
		return work()
	}
	amount, err := more()
	if err != nil {
		return err
	}
	ctx = retry.Ensure(ctx)
	now := wallclock.Now()
	own := accounts.Reservation{ID: newID(), Amount: accounts.Amount(amount), ExpiresAtMs: now.Add(reservationLife).UnixMilli()}
	if err := q.propose(ctx, accounts.Reserve{Project: p.Name, Reservation: own, NowMs: now.UnixMilli()}); err != nil {
		return fmt.Errorf("reserve room in project %q: %w", p.Name, err)
	}
	defer func() { _ = q.propose(retry.Anew(ctx), accounts.Unreserve{Project: p.Name, ID: own.ID}) }() // else it expires
	others := retry.For{What: "other requests in project " + p.Name, Err: scstore.ErrBusy}
	if err := retry.Do(ctx, others, func(err error) bool { return errors.Is(err, scstore.ErrBusy) }, func(ctx context.Context) error { return q.fits(ctx, p.Name, own) }); err != nil {
		return err
	}
	return work()
}

// fits checks a reservation. Errors: ErrNoSpace; ErrBusy if that depends on earlier ones.
func (q quotas) fits(ctx context.Context, project string, own accounts.Reservation) error {
	var p accounts.Project
	if err := q.view(func(s *accounts.State) { p, _ = s.Project(project) }); err != nil {
		return err
	}
	if own.Machines+own.CPUs+own.MemoryBytes > 0 { // the names of volumes are in the same group as the reservations
		var all errgroup.Group
		for _, g := range cluster.VolumeGroupIDs() {
			all.Go(func() error { return q.log.Read(ctx, g, func(*meta.State) {}) })
		}
		if err := all.Wait(); err != nil {
			return err
		}
	}
	used, err := q.used(project)
	if err != nil {
		return err
	}
	earlier := p.ReservedBefore(own.ID, wallclock.Now().UnixMilli())
	switch excess := p.Quota.Excess(used.Plus(earlier), own.Amount); {
	case excess == "":
		return nil
	case earlier != accounts.Amount{}:
		return scstore.ErrBusy
	default:
		return scstore.Hint(fmt.Errorf("the quota of project %q allows %s: %w", project, excess, scstore.ErrNoSpace),
			"remove something, or ask an admin for more: scstore project set %s --help", shell.Operand(project))
	}
}

// Stored returns the volumes and bytes of a volume, or of everything in a folder.
func (q quotas) Stored(ctx context.Context, name string) (api.Amount, error) {
	var sum accounts.Amount
	err := q.log.Read(retry.Ensure(ctx), meta.GroupNamespace, func(s *meta.State) { sum = storedAt(s, name) })
	return api.Amount(sum), err
}

// used counts the volumes and VMs of a project.
func (r records) used(project string) (sum accounts.Amount, err error) {
	err = r.log.View(meta.GroupNamespace, func(s *meta.State) { sum = storedAt(s, project) })
	for _, g := range cluster.VolumeGroupIDs() {
		err = errors.Join(err, r.log.View(g, func(s *meta.State) {
			u := s.VMUsage(project)
			sum = sum.Plus(accounts.Amount{Machines: u.VMs, MemoryBytes: u.MemoryBytes, CPUs: u.CPUs})
		}))
	}
	return sum, err
}

func storedAt(s *meta.State, path string) accounts.Amount {
	inode, _, err := s.Resolve(path)
	if err != nil {
		return accounts.Amount{}
	}
	return stored(s, inode)
}

func stored(s *meta.State, inode scstore.Inode) (sum accounts.Amount) {
	if inode.Type == scstore.FileRegular {
		return accounts.Amount{Volumes: 1, Bytes: inode.SizeBytes}
	}
	list, _ := s.List(inode.ID, "", meta.MaxNames) // only folders have entries
	for _, e := range list {
		sum = sum.Plus(stored(s, e.Inode))
	}
	return sum
}
