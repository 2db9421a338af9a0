package account

import (
	"context"
	"errors"
	"fmt"
	"strings"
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
	if own.Machines+own.CPUs+own.MemoryBytes > 0 || p.CountsSnapshots { // the names of volumes are in the same group as the reservations
		if err := q.readVolumeGroups(ctx); err != nil {
			return err
		}
	}
	used, err := q.used(p)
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
			"free some of the project's resources, or ask an admin to raise the quota: scstore project set %s --help", shell.Operand(project))
	}
}

// readVolumeGroups waits until this host has applied what the groups of volumes have decided so far.
func (q quotas) readVolumeGroups(ctx context.Context) error {
	var all errgroup.Group
	for _, g := range cluster.VolumeGroupIDs() {
		all.Go(func() error { return q.log.Read(ctx, g, func(*meta.State) {}) })
	}
	return all.Wait()
}

// CountingSnapshots returns the projects whose quotas include snapshots, by name.
func (q quotas) CountingSnapshots() (projects []string) {
	_ = q.view(func(s *accounts.State) { // the log only fails when the host ends
		for _, p := range s.Projects() {
			if p.CountsSnapshots {
				projects = append(projects, p.Name)
			}
		}
	})
	return projects
}

// SnapshotBytes returns the sizes of the snapshots of a volume, or of all volumes in a folder.
func (q quotas) SnapshotBytes(ctx context.Context, name string) (int64, error) {
	if err := q.readVolumeGroups(retry.Ensure(ctx)); err != nil {
		return 0, err
	}
	sum, err := q.snapshotsAt(name)
	return sum.Bytes, err
}

// snapshotsAt adds up the sizes of the snapshots at or below a path. A snapshot counts with its size, and not with the
// data that it keeps now: those grow up to that size as the guest writes, and no quota refuses a write.
func (r records) snapshotsAt(path string) (sum accounts.Amount, err error) {
	lengths := map[scstore.VolumeID]int64{}
	err = r.log.View(meta.GroupNamespace, func(s *meta.State) {
		if inode, _, err := s.Resolve(path); err == nil {
			eachFile(s, inode, func(file scstore.Inode) { lengths[file.ID] = file.SizeBytes })
		}
	})
	for _, g := range cluster.VolumeGroupIDs() {
		err = errors.Join(err, r.log.View(g, func(s *meta.State) {
			for id, length := range lengths {
				for _, snap := range s.Snapshots(id) {
					if !strings.HasPrefix(snap.Name, meta.CopyPrefix) {
						sum = sum.Plus(accounts.Amount{Bytes: min(snap.SizeBytes, length)}) // the volume of a mount's file is larger than the file
					}
				}
			}
		}))
	}
	return sum, err
}

// Stored returns the volumes and bytes of a volume, or of everything in a folder.
func (q quotas) Stored(ctx context.Context, name string) (api.Amount, error) {
	var sum accounts.Amount
	err := q.log.Read(retry.Ensure(ctx), meta.GroupNamespace, func(s *meta.State) { sum = storedAt(s, name) })
	return api.Amount(sum), err
}

// used counts the volumes and VMs of a project, and its snapshots if its quota includes them.
func (r records) used(p accounts.Project) (sum accounts.Amount, err error) {
	if p.CountsSnapshots {
		sum, err = r.snapshotsAt(p.Name)
	}
	err = errors.Join(err, r.log.View(meta.GroupNamespace, func(s *meta.State) { sum = sum.Plus(storedAt(s, p.Name)) }))
	for _, g := range cluster.VolumeGroupIDs() {
		err = errors.Join(err, r.log.View(g, func(s *meta.State) {
			u := s.VMUsage(p.Name)
			sum = sum.Plus(accounts.Amount{Machines: u.VMs, MemoryBytes: u.MemoryBytes, CPUs: u.CPUs})
		}))
	}
	return sum, err
}

func storedAt(s *meta.State, path string) (sum accounts.Amount) {
	if inode, _, err := s.Resolve(path); err == nil {
		eachFile(s, inode, func(file scstore.Inode) { sum = sum.Plus(accounts.Amount{Volumes: 1, Bytes: file.SizeBytes}) })
	}
	return sum
}

// eachFile calls f for a file, or for every file below a folder.
func eachFile(s *meta.State, inode scstore.Inode, f func(scstore.Inode)) {
	if inode.Type == scstore.FileRegular {
		f(inode)
		return
	}
	list, _ := s.List(inode.ID, "", meta.MaxNames) // only folders have entries
	for _, e := range list {
		eachFile(s, e.Inode, f)
	}
}
