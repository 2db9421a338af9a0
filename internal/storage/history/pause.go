package history

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/base/retry"
	"scstore/internal/storage/history/rules"
)

// Pause is a time in which a family gets no restore points by time, because a rollback changes its disks one by one.
type Pause struct {
	rec    *Recorder
	family family
	track  *track
}

// Pause begins one for the family of a volume of this host. If snapshot is the name of a restore point, this host does
// not drop that point meanwhile. The caller must call End. Errors: ErrNotFound, ctx's.
func (rec *Recorder) Pause(ctx context.Context, id scstore.VolumeID, g meta.GroupID, snapshot string) (*Pause, error) {
	f, ok := rec.familyOf(id, g)
	if !ok {
		return nil, fmt.Errorf("volume %s: %w", id, scstore.ErrNotFound)
	}
	if f.owner != rec.Here { // the disks of its VM have several owners
		f.ids, f.machine = []scstore.VolumeID{id}, ""
	}
	p := &Pause{rec, f, rec.trackOf(&f)}
	select {
	case p.track.turn <- struct{}{}:
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
	if atMs, isPoint := rules.ParsePointName(snapshot); isPoint {
		p.spare(atMs)
	}
	return p, nil
}

func (p *Pause) spare(atMs int64) {
	p.rec.mu.Lock()
	defer p.rec.mu.Unlock()
	p.track.spared = append(p.track.spared, atMs)
}

// KeepPresent makes a restore point now, with or without a policy, and returns its name. The name is empty if the
// cluster cannot have restore points yet, because a host is down or runs an earlier release.
func (p *Pause) KeepPresent(ctx context.Context, why meta.PointKind) (name string, err error) {
	rec, f := p.rec, &p.family
	if !rec.Log.TryRaise(ctx, f.group, meta.LevelHistory) {
		return "", nil
	}
	keepMs := cmp.Or(rec.policyOf(rec.policies(), f).KeepMs, rules.Grace.Milliseconds())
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
	p.rec.mu.Lock()
	p.track.spared = nil
	p.rec.mu.Unlock()
	<-p.track.turn
	p.rec.want(&p.family)
}
