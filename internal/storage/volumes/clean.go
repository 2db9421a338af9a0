package volumes

import (
	"context"
	"errors"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/base/retry"
	"scstore/internal/cluster"
)

// Times for cleaning up after removals and interrupted commands.
const (
	cleanEvery   = time.Minute     // interval of cleaning
	lookEvery    = 5 * time.Second // interval of checking the majorities
	orphanGrace  = time.Hour       // for records without a name
	ownGrace     = 4 * time.Second // for records without a name whose volume this host owns and is not creating; a name may be on its way
	clonesPeriod = 50 * time.Millisecond
	maxRemovals  = 16 // of the content of removed files, at once
)

// Cleaner removes the remainders of removals and of interrupted commands.
type Cleaner struct {
	*state
	records *records
	making  *making
	groups  *Groups
	census  *Census
}

// Serve regularly removes remainders in the groups that this host leads, until ctx ends. It calls
// tick every few seconds.
func (c *Cleaner) Serve(ctx context.Context, tick func()) {
	again, look := time.NewTicker(cleanEvery), time.NewTicker(lookEvery)
	defer again.Stop()
	defer look.Stop()
	passages := map[meta.Passage]bool{}
	seen, own, savedAt := map[meta.GroupID]*sweep{}, map[meta.GroupID]*sweep{}, uint64(0)
	removals := map[meta.GroupID]*sweep{meta.GroupNamespace: {}}
	for _, g := range cluster.VolumeGroupIDs() {
		seen[g], own[g], removals[g] = &sweep{}, &sweep{}, &sweep{}
	}
	for {
		select {
		case <-look.C:
			tick()
			passages = c.groups.FinishPassages(ctx, passages)
			for g, s := range removals {
				if !c.leads(g) {
					*s = sweep{}
				} else if err := s.run(c.version(g), false, func(*ages) error { return c.afterRemovals(ctx, g) }); err != nil && ctx.Err() == nil {
					c.Logger.Debug("others still wait for a removed host", "group", uint64(g), "err", err)
				}
			}
			if c.census.AllNamed() {
				continue
			}
			for g, s := range own {
				err := s.run(c.version(meta.GroupNamespace, g), c.making.isMakingAny(), func(a *ages) error { return c.removeOwn(ctx, g, a, time.Now()) })
				if err != nil && ctx.Err() == nil {
					c.Logger.Debug("unfinished volumes of this host are not removed yet", "group", uint64(g), "err", err)
				}
			}
			continue
		case <-again.C:
			if at := c.version(append(cluster.VolumeGroupIDs(), meta.GroupNamespace)...); at != savedAt {
				savedAt = at
				if err := c.records.SaveNames(); err != nil {
					c.Logger.Debug("cannot save the names", "err", err)
				}
			}
		case <-ctx.Done():
			return
		}
		for _, g := range cluster.VolumeGroupIDs() {
			if !c.leads(g) {
				seen[g] = &sweep{}
				continue
			}
			err := seen[g].run(c.version(meta.GroupNamespace, g), false, func(a *ages) error {
				err := c.removeKept(ctx, g)
				if c.census.AllNamed() {
					clear(*a)
					return err
				}
				return errors.Join(err, c.removeNameless(ctx, g, a, time.Now()))
			})
			if err != nil && ctx.Err() == nil {
				c.Logger.Debug("cannot clean a group", "group", uint64(g), "err", err)
			}
		}
	}
}

// afterRemovals proposes, in a group that this host leads, what removed hosts will not propose
// any more.
func (c *Cleaner) afterRemovals(ctx context.Context, g meta.GroupID) error {
	var list []meta.Op
	err := c.Log.View(g, func(s *meta.State) { list = s.AfterRemovals() })
	for _, op := range list {
		_, failed := c.propose(ctx, g, op)
		err = errors.Join(err, failed)
	}
	return err
}

// sweep is a regular search of a group for remainders. It costs nothing while nothing changes.
type sweep struct {
	ages   ages
	doneAt uint64 // version of the state in which nothing was left to do; 0: none
}

// run searches the group unless nothing can have changed. version is that of the state before
// the search; later is set if something may become a remainder without a change of the state.
func (s *sweep) run(version uint64, later bool, search func(*ages) error) error {
	if version == s.doneAt {
		return nil
	}
	s.doneAt = 0
	err := search(&s.ages)
	if err == nil && len(s.ages) == 0 && !later {
		s.doneAt = version
	}
	return err
}

// version returns a number that grows with every change of these groups, as this host applies
// them. It is never 0.
func (c *Cleaner) version(groups ...meta.GroupID) uint64 {
	n := uint64(1)
	for _, g := range groups {
		_ = c.Log.View(g, func(s *meta.State) { n += s.Applied() }) // an unreadable group is reported elsewhere
	}
	return n
}

// ages records when this host first saw some records without a name. Their age is measured
// from then, because their creation time is from another host's clock.
type ages map[scstore.VolumeID]time.Time

// since keeps the records that still exist, and returns those that were first seen at least
// d ago.
func (a *ages) since(now time.Time, d time.Duration, records []meta.Record) (old []meta.Record) {
	next := ages{}
	for _, r := range records {
		first, known := (*a)[r.ID]
		if !known {
			first = now
		}
		if next[r.ID] = first; now.Sub(first) >= d {
			old = append(old, r)
		}
	}
	*a = next
	return old
}

// removeNameless removes records that have had no name for a long time while this host led
// the group.
func (c *Cleaner) removeNameless(ctx context.Context, g meta.GroupID, seen *ages, now time.Time) error {
	return c.removeOrphans(ctx, g, seen, orphanGrace, now, func(meta.Record) bool { return true })
}

// removeOwn removes records without a name whose volumes this host owns and is not
// creating. They remain if this host was killed after it had created the record and before
// the name.
func (c *Cleaner) removeOwn(ctx context.Context, g meta.GroupID, seen *ages, now time.Time) error {
	return c.removeOrphans(ctx, g, seen, ownGrace, now, func(r meta.Record) bool { return r.Holder == c.Here && !c.making.isMaking(r.ID) })
}

// removeOrphans removes the records that have had no name for at least grace and for which
// mayGo returns true.
func (c *Cleaner) removeOrphans(ctx context.Context, g meta.GroupID, seen *ages, grace time.Duration, now time.Time, mayGo func(meta.Record) bool) error {
	var records []meta.Record
	err := c.Log.View(g, func(s *meta.State) {
		for _, r := range s.Records() {
			if needsName(s, r) && s.Clones(r.ID) == 0 && mayGo(r) {
				records = append(records, r)
			}
		}
	})
	if err == nil {
		err = c.Log.View(meta.GroupNamespace, func(s *meta.State) { records = withoutName(s, g, records) })
	}
	if err != nil {
		return err
	}
	old := seen.since(now, grace, records)
	if len(old) == 0 {
		return nil
	}
	// If the record had a name when it was read, this read sees the name.
	if err := c.Log.Read(ctx, meta.GroupNamespace, func(s *meta.State) { old = withoutName(s, g, old) }); err != nil {
		return err
	}
	for _, r := range old {
		c.Logger.Info("removing an unfinished volume", "volume", r.ID.String(), "group", uint64(g))
		if _, failed := c.propose(ctx, g, meta.Remove{ID: r.ID}); failed != nil && !errors.Is(failed, scstore.ErrNotFound) {
			err = errors.Join(err, failed) // for example the base of clones; continue with the others
		}
	}
	return err
}

// needsName reports whether a record counts as unfinished as long as it has no name.
func needsName(s *meta.State, r meta.Record) bool {
	return r.Life == meta.Live && !r.InTrash && r.Kind != meta.KindBranch && !s.Arriving(r.ID)
}

// removeKept removes the snapshots of replica.Keep on which no clone is based. If a program is just
// copying such a file, its clone is refused, and the program copies the bytes instead.
func (c *Cleaner) removeKept(ctx context.Context, g meta.GroupID) error {
	var unused []meta.DeleteSnapshot
	err := c.Log.View(g, func(s *meta.State) {
		for _, r := range s.Snapshotted() {
			for _, snap := range s.Snapshots(r.ID) {
				isBase := func(root meta.Root) bool { return root.Kind == meta.RootClone && root.Position == snap.Position }
				if isKept(snap) && !slices.ContainsFunc(s.Roots(r.ID), isBase) {
					unused = append(unused, meta.DeleteSnapshot{ID: r.ID, Name: snap.Name})
				}
			}
		}
	})
	for _, op := range unused {
		_, failed := c.propose(ctx, g, op)
		err = errors.Join(err, failed)
	}
	return err
}

// DropContent removes the volumes of removed files, in the groups that this host leads. Volumes
// that it misses are removed later, as records without a name.
func (c *Cleaner) DropContent(ctx context.Context) {
	feed, err := c.Tree.Follow()
	if err != nil {
		return // the host ends
	}
	defer feed.Close()
	var removals errgroup.Group
	removals.SetLimit(maxRemovals)
	for {
		changes, err := feed.Next(ctx)
		if err != nil {
			break
		}
		for _, gone := range changes {
			if gone.Content == 0 || !c.leads(gone.Content) {
				continue
			}
			removals.Go(func() error {
				if c.mayReturn(ctx, gone) {
					return nil
				}
				if _, err := c.propose(ctx, gone.Content, meta.Remove{ID: gone.ID}); err != nil && !errors.Is(err, scstore.ErrNotFound) && ctx.Err() == nil {
					c.Logger.Debug("the content of a removed file stays for the sweep", "volume", gone.ID.String(), "err", err)
				}
				return nil
			})
		}
	}
	_ = removals.Wait() // none has an error
}

// mayReturn reports whether the content of a deleted inode is in the trash, or has been brought back from there.
func (c *Cleaner) mayReturn(ctx context.Context, gone meta.Change) (yes bool) {
	hasTrash := false
	_ = c.Log.View(gone.Content, func(s *meta.State) { // the log only fails when the host ends
		_, yes = s.Past().Removal(gone.ID)
		hasTrash = s.Level() >= meta.LevelHistory
	})
	if yes || !hasTrash {
		return yes
	}
	// A volume gets its inode back before it leaves the trash, so this read sees that.
	err := c.Log.Read(retry.Ensure(ctx), meta.GroupNamespace, func(s *meta.State) { _, yes = s.Inode(gone.ID) })
	return yes || err != nil
}

// withoutName returns the records of a group that are not the content of a file in the namespace, and won't be. A
// removed file that may still be open counts as a file.
func withoutName(names *meta.State, g meta.GroupID, records []meta.Record) []meta.Record {
	return slices.DeleteFunc(records, func(r meta.Record) bool {
		inode, ok := names.Inode(r.ID)
		return ok && (inode.Group == 0 || inode.Group == g)
	})
}
