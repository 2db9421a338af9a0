package history

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/base/retry"
	"scstore/internal/control/family"
	"scstore/internal/storage/history/rules"
)

// Pause is a time in which a family gets no restore points by time, because a rollback changes its disks one by one.
type Pause struct {
	rec    *Recorder
	family family.Family
	track  *track
	spared []int64
}

// Pause begins one for the family of a volume of this host. If snapshot is the name of a restore point, this host does
// not drop that point meanwhile. prepare may be nil. It runs before the pause begins, and may take long: the point is
// already safe then, and new ones are still made. The caller must call End. Errors: ErrNotFound, prepare's, ctx's.
func (rec *Recorder) Pause(ctx context.Context, id scstore.VolumeID, g meta.GroupID, snapshot string, prepare func(context.Context) error) (*Pause, error) {
	f, ok := rec.families.Of(family.Key{ID: id, Group: g})
	if !ok {
		return nil, fmt.Errorf("volume %s: %w", id, scstore.ErrNotFound)
	}
	if f.Owner != rec.Here { // the disks of its VM have several owners
		f.IDs, f.Paths, f.VM = []scstore.VolumeID{id}, []string{f.Paths[slices.Index(f.IDs, id)]}, nil
	}
	p := &Pause{rec: rec, family: f, track: rec.useTrack(&f)}
	if atMs, isPoint := rules.ParsePointName(snapshot); isPoint {
		p.spare(atMs)
	}
	if prepare != nil {
		if err := prepare(ctx); err != nil {
			p.release()
			return nil, err
		}
	}
	select {
	case p.track.turn <- struct{}{}:
		p.track.paused.Store(true)
		return p, nil
	case <-ctx.Done():
		p.release()
		return nil, context.Cause(ctx)
	}
}

func (p *Pause) spare(atMs int64) {
	p.rec.mu.Lock()
	defer p.rec.mu.Unlock()
	p.track.spared = append(p.track.spared, atMs)
	p.spared = append(p.spared, atMs)
}

// release undoes spare, and ends the use of the track. Another rollback that is being prepared keeps its own entries.
func (p *Pause) release() {
	defer p.rec.releaseTrack(p.family.Lead())
	p.rec.mu.Lock()
	defer p.rec.mu.Unlock()
	for _, atMs := range p.spared {
		i := slices.Index(p.track.spared, atMs)
		p.track.spared = slices.Delete(p.track.spared, i, i+1)
	}
	p.spared = nil
}

// KeepPresent makes a restore point now, with or without a policy, and returns its name. The name is empty if the
// cluster cannot have restore points yet, because a host is down or runs an earlier release.
func (p *Pause) KeepPresent(ctx context.Context, why meta.PointKind) (name string, err error) {
	rec, f := p.rec, &p.family
	if !rec.Log.TryRaise(ctx, f.Group, meta.LevelHistory) {
		return "", nil
	}
	keepMs := cmp.Or(rec.policyOf(rec.policies.Tree(), f).KeepMs, rules.Grace.Milliseconds())
	busy := func(err error) bool { return errors.Is(err, scstore.ErrBusy) || retry.Repeatable(err) }
	err = retry.Do(ctx, retry.For{What: "a restore point of the present content", Err: scstore.ErrBusy}, busy, func(ctx context.Context) error {
		atMs, err := rec.point(ctx, f, p.track, why, keepMs)
		if err == nil {
			name = rules.PointName(atMs)
			p.spare(atMs)
		}
		return err
	})
	if err != nil {
		return "", fmt.Errorf("keep the present content as a restore point: %w", err)
	}
	return name, nil
}

// End ends the pause.
func (p *Pause) End() {
	p.track.paused.Store(false)
	<-p.track.turn
	p.release()
	p.rec.want(&p.family)
}
