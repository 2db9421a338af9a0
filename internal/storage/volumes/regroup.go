package volumes

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/base/retry"
	"scstore/internal/base/shell"
	"scstore/internal/cluster"
)

// Groups moves the records of volumes between the groups of the log.
type Groups struct {
	*state
}

// gather moves the records of volumes into one group, if that takes no other step. Errors: ErrInvalid, ErrBusy; those of Regroup.
func (gs *Groups) gather(ctx context.Context, volumes []place) (meta.GroupID, error) {
	g, err := gs.meetingPoint(volumes)
	for _, p := range volumes {
		if err == nil && p.group != g {
			err = gs.moveIfFree(ctx, p, g)
		}
	}
	return g, err
}

// meetingPoint returns the group whose volumes, of some, would be the hardest to free from it.
func (gs *Groups) meetingPoint(volumes []place) (meta.GroupID, error) {
	best, weights := volumes[0].group, map[meta.GroupID]int{}
	for _, p := range volumes {
		b, err := gs.findBond(p)
		if err != nil {
			return 0, err
		}
		weights[p.group] += b.weight()
		if weights[p.group] > weights[best] {
			best = p.group
		}
	}
	return best, nil
}

// findBond returns what keeps a volume in its group.
func (gs *Groups) findBond(p place) (b bond, err error) {
	err = gs.Log.View(p.group, func(s *meta.State) { b = bondOf(s, p) })
	b.port = gs.checkNoPort(p.ID)
	return b, err
}

// moveIfFree moves the record of a volume that nothing keeps in its group.
func (gs *Groups) moveIfFree(ctx context.Context, p place, to meta.GroupID) error {
	b, err := gs.findBond(p)
	if err != nil {
		return err
	}
	if err := b.refusal(gs.hostName); err != nil {
		return err
	}
	if err := gs.Regroup(ctx, p.ID, p.group, to); err != nil {
		return fmt.Errorf("combine volume %q with the other disks: %w", p.Name, err)
	}
	return nil
}

// Regroup moves a volume's record to another group. Guests write on meanwhile. Whatever ends this
// command, FinishPassages completes or undoes what it began. Errors: ErrBusy while the volume moves
// or has a port; ErrInvalid, ErrNoSpace, ErrNoMajority.
func (gs *Groups) Regroup(ctx context.Context, id scstore.VolumeID, from, to meta.GroupID) error {
	pass := meta.Passage{ID: id, From: from, To: to}
	if err := gs.checkNoPort(id); err != nil {
		return err
	}
	var needed meta.Level
	if err := gs.Log.View(from, func(s *meta.State) { pass.N, needed = s.NextPassage(id), levelToImport(s, id) }); err != nil {
		return err
	}
	if _, err := gs.Log.Raise(retry.Ensure(ctx), to, needed); err != nil {
		return err
	}
	if _, err := gs.propose(ctx, pass.From, meta.Freeze{ID: pass.ID, To: to, N: pass.N}); err != nil {
		return err
	}
	return gs.finishPassage(retry.Anew(ctx), pass)
}

// levelToImport returns the level that another group needs to take the record of a volume.
func levelToImport(s *meta.State, id scstore.VolumeID) meta.Level {
	placement, _ := s.PlacementOf(id)
	switch {
	case s.Level() >= meta.LevelHosts && (placement.CountsHosts() || s.DisplacedFrom(id) != ""):
		return meta.LevelHosts
	case s.Level() >= meta.LevelStreams && (placement.Mode == meta.ModeSync || slices.ContainsFunc(s.Grants(id), meta.Grant.Adopted)):
		return meta.LevelStreams // its copies may have flushes that only a successor of that level would adopt
	case s.Level() >= meta.LevelTies: // the times of its placement go along
		return meta.LevelTies
	case s.Past().Has(id):
		return meta.LevelHistory
	case s.Level() >= meta.LevelPromises:
		return meta.LevelPromises
	}
	return meta.LevelFirst
}

// checkNoPort returns an error if a port of a network is at the volume: it names the group.
func (gs *Groups) checkNoPort(id scstore.VolumeID) (err error) {
	viewed := gs.Log.View(meta.GroupNamespace, func(s *meta.State) {
		for _, n := range s.NetworksAt(id) {
			if i := slices.IndexFunc(n.Ports, func(o meta.Port) bool { return o.Volume == id }); i >= 0 {
				err = scstore.Hint(fmt.Errorf("it has port %q of network %q: %w", n.Ports[i].Name, n.Name, scstore.ErrBusy),
					"detach the port first: scstore net detach %s %s", shell.Operand(n.Name), shell.Operand(n.Ports[i].Name))
			}
		}
	})
	return errors.Join(viewed, err)
}

// finishPassage completes a passage that has begun, or removes what a cancelled one has left. Hosts
// may do this at the same time: each step may be repeated, and only one of Forward and Unfreeze
// takes effect.
//
// The old group keeps its note of where the volume is now (there is no DropForward): a host that
// was down finds its copy's record by it.
func (gs *Groups) finishPassage(ctx context.Context, p meta.Passage) error {
	record, leaves, left := "", false, false
	if err := gs.Log.Read(ctx, p.From, func(s *meta.State) {
		record, leaves = s.Export(p.ID)
		to, forwarded := s.Forwarded(p.ID)
		left = forwarded && to == p.To
	}); err != nil {
		return err
	}
	if !leaves && !left {
		_, err := gs.propose(ctx, p.To, meta.DropImport{ID: p.ID, N: p.N})
		return err
	}
	if leaves {
		if _, err := gs.propose(ctx, p.To, meta.Import{From: p.From, N: p.N, Record: record}); err != nil {
			if !errors.Is(err, scstore.ErrIndeterminate) { // it is not there
				_, undone := gs.propose(ctx, p.From, meta.Unfreeze{ID: p.ID, N: p.N})
				err = errors.Join(err, undone)
			}
			return err
		}
		if _, err := gs.propose(ctx, p.From, meta.Forward{ID: p.ID, N: p.N}); err != nil {
			return err
		}
	}
	if _, err := gs.propose(ctx, meta.GroupNamespace, meta.Relink{ID: p.ID, From: p.From, To: p.To}); err != nil && !errors.Is(err, scstore.ErrNotFound) {
		return err // a volume without a name is removed later
	}
	_, err := gs.propose(ctx, p.To, meta.Activate{ID: p.ID, N: p.N})
	return err
}

// FinishPassages completes the passages that were under way at the last call, too, in the groups
// that this host leads: their command has ended, or is slow. It returns those of now.
func (gs *Groups) FinishPassages(ctx context.Context, before map[meta.Passage]bool) map[meta.Passage]bool {
	now := map[meta.Passage]bool{}
	for _, g := range cluster.VolumeGroupIDs() {
		if !gs.leads(g) {
			continue
		}
		var list []meta.Passage
		err := gs.Log.View(g, func(s *meta.State) { list = s.Passages() })
		for _, p := range list {
			now[p] = true
			if before[p] {
				err = errors.Join(err, gs.finishPassage(ctx, p))
			}
		}
		if err != nil && ctx.Err() == nil {
			gs.Logger.Warn("a volume is between two groups of the log", "group", uint64(g), "err", err)
		}
	}
	return now
}
