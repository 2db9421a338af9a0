package protection

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/base/retry"
	"scstore/internal/control/family"
)

// Programs save a file by writing a new one and renaming it. The file that it replaces is deleted with its copies, so the new one has to
// be protected before that: afterwards the loss of its owner would leave the name without any version.

// Naming is a new name that a program in a mount is about to give to a file or a folder.
type Naming struct {
	From, To string     // the paths; From is empty for a link
	Replaced family.Key // the volume that loses the name; zero if there is none
}

// Concerns reports whether a naming replaces a volume that has copies, or leads into another folder with a sync default.
func (s *Securer) Concerns(n Naming) bool {
	if s.placedAt(n.Replaced).Copies() {
		return true
	}
	defaults := s.defaults.Tree()
	to, policy, _ := defaultFor(defaults, n.To)
	from, _, has := defaultFor(defaults, n.From)
	return policy.Waits() && (n.From == "" || !has || from != to)
}

func (st *state) placedAt(key family.Key) (p placed) {
	if key.Group != 0 {
		st.view(key.Group, func(s *meta.State) { p = placedIn(s, key.ID) })
	}
	return p
}

// Name gives a file the placement that it is to have under a new name, waits until a copy has its content, and calls give. commit has to
// bring all writes so far into the log. If the file does not get the name, it gets its former placement back.
//
// Errors: ErrUnreachable if the placement never degrades and there is no copy in time; other placements go on without one. Those of give.
func (s *Securer) Name(ctx context.Context, file family.Key, n Naming, commit func(context.Context) error, give func() error) error {
	s.planner.naming.Store(file.ID, nil)
	defer s.planner.naming.Delete(file.ID)
	undo, err := s.placeFor(ctx, file, n)
	if err == nil && (len(undo) > 0 || n.Replaced.Group != 0) {
		err = s.awaitAsPlaced(ctx, file, n, commit)
	}
	if err == nil {
		err = give()
	}
	if err == nil || errors.Is(err, scstore.ErrIndeterminate) {
		return err
	}
	for _, op := range undo {
		if _, failed := s.Log.Propose(retry.Anew(ctx), file.Group, op.Entry()); failed != nil {
			s.Logger.Warn("a file keeps the placement of a name that it has not got", "volume", op.ID, "name", n.To, "err", failed)
		}
	}
	return err
}

// awaitAsPlaced is awaitContent, but only a placement that never degrades insists on the copy.
func (s *Securer) awaitAsPlaced(ctx context.Context, file family.Key, n Naming, commit func(context.Context) error) error {
	err := s.awaitContent(ctx, file, commit)
	strict := false
	s.view(file.Group, func(st *meta.State) {
		now := placedIn(st, file.ID)
		strict = now.neverDegrades() && (now.Mode == meta.ModeSync || !hasSyncedCopy(st, file.ID))
	})
	switch {
	case err == nil:
	case strict || !errors.Is(err, scstore.ErrUnreachable):
		return fmt.Errorf("%q stays as it is, because the file for that name has no copy yet: %w", n.To, err)
	default:
		s.Logger.Warn("a file gets its name before it has a copy", "file", n.To, "err", err)
	}
	return nil
}

// placeFor gives a file without a placement of its own that of the file which it replaces, or else the default for its new name if
// that is no weaker. It returns the operations that undo this.
func (s *Securer) placeFor(ctx context.Context, file family.Key, n Naming) (undo []meta.PlaceVolume, err error) {
	f, ok := s.planner.placedFamilyOf(file.ID, file.Group)
	if !ok || f.Lead() != file.ID || !f.inherits {
		return nil, nil
	}
	pl := s.planner.begin()
	ops, _ := pl.plan(&f, n.To) // status reports a default that the volume's rules forbid
	if old, has := s.successorOf(pl, &f, n); has {
		ops = f.lacks(func(int) placed { return old })
	} else if _, policy, _ := defaultFor(pl.defaults, n.To); policy.strength() <= f.now[0].policy().strength() {
		ops = nil
	}
	if len(ops) == 0 {
		return nil, nil
	}
	if !pl.answers[f.Owner] { // a successor relies on what that owner has promised under the old placement
		return nil, fmt.Errorf("the file for %q needs another placement, and its owner does not answer: %w", n.To, scstore.ErrUnreachable)
	}
	if err := s.raise(ctx); err != nil {
		return nil, err
	}
	for i, id := range f.IDs {
		op := f.now[i].op(id)
		op.Yields = op.Terms.Inherited
		undo = append(undo, op)
	}
	if err := pl.carryOut(ctx, &f, ops); err != nil {
		return undo, err
	}
	return undo, s.awaitInFlushes(file.ID, file.Group)
}

// successorOf returns the placement that the replaced file would have after a move to the owner of the new one.
func (s *Securer) successorOf(pl *planning, f *placedFamily, n Naming) (next placed, has bool) {
	old := s.placedAt(n.Replaced)
	if !old.Copies() {
		return next, false
	}
	var tenure meta.Tenure
	s.view(n.Replaced.Group, func(st *meta.State) { tenure, _ = st.Holder(n.Replaced.ID) })
	policy := old.policy() // with the sites that are leaving, because the new file has no other copies yet
	next = pl.choice(f, n.To, true).resolve(policy, old.terms.Inherited)
	former := old.terms.StandIn
	if former == "" {
		former = pl.homes[tenure.Holder]
	}
	if slices.Contains(policy.Sites, pl.homes[f.Owner]) && former != "" && !slices.Contains(policy.Sites, former) {
		next.Sites, next.terms.StandIn = slices.Sorted(slices.Values(append(policy.Sites, former))), former
	}
	return next, true
}

// awaitContent returns when another host has all that was written to a file, or when none is due to. Local copies do not stand in for a
// distant one here, because the loss of the site would then cost the whole file instead of its last writes. Errors: ErrUnreachable.
func (s *Securer) awaitContent(ctx context.Context, file family.Key, commit func(context.Context) error) error {
	if len(s.dueSites(file.ID, file.Group)) == 0 {
		return nil
	}
	var tenure meta.Tenure
	var wanted meta.Record
	synced := false
	if err := s.Flush(ctx, file.ID); err != nil {
		return err
	}
	s.view(file.Group, func(st *meta.State) {
		tenure, _ = st.Holder(file.ID)
		synced = hasSyncedCopy(st, file.ID)
	})
	if synced && tenure.Holder == s.Here && len(s.dueIn(file, meta.ModeAsync)) == 0 {
		return nil
	}
	if err := commit(ctx); err != nil {
		return err
	}
	s.view(file.Group, func(st *meta.State) { wanted, _ = st.Get(file.ID) })
	waiting, end := retry.Wait(ctx, retry.For{What: "the first copy of a file", Err: scstore.ErrUnreachable})
	defer end()
	lacks := func(mode meta.Mode) bool { return !s.isCopied(file, wanted, mode) && len(s.dueIn(file, mode)) > 0 }
	for lacks(meta.ModeSync) || lacks(meta.ModeAsync) {
		select {
		case <-waiting.Done():
			return context.Cause(waiting)
		case <-time.After(secureInterval):
		}
	}
	return nil
}

// isCopied reports whether a copy with some mode has the head of a record, and is in sync if that mode asks for it.
func (s *Securer) isCopied(file family.Key, wanted meta.Record, mode meta.Mode) (yes bool) {
	s.view(file.Group, func(st *meta.State) {
		now := placedIn(st, file.ID)
		yes = slices.ContainsFunc(st.Replicas(file.ID), func(r meta.Replica) bool {
			has := slices.ContainsFunc(r.Holds, func(at scstore.Position) bool { return at.Compare(wanted.Head) >= 0 })
			return r.Disk != wanted.Holder && has && cmp.Or(now.ModeAt(r.Site), now.Mode) == mode && (r.Synced || mode != meta.ModeSync)
		})
	})
	return yes
}
