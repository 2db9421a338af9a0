package drill

import (
	"context"
	"fmt"
	"slices"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/base/retry"
	"scstore/internal/base/wallclock"
	"scstore/internal/storage/history/rules"
)

// reportPatience is how long a drill waits until the log knows that this host has a restore point.
const reportPatience = 10 * time.Second

// choosePoint sets the restore point of a subject, and the age of its data.
func (st *stage) choosePoint(ctx context.Context, sub *subject, at string) error {
	var err error
	switch {
	case at != "":
		err = st.pointAt(ctx, sub, at)
	case sub.Host() == st.Here:
		err = st.pointOfOwner(ctx, sub)
	default:
		sub.pointMs = wallclock.Now().UnixMilli()
		m := rules.MachineOf(&sub.VM)
		if err = st.propose(ctx, sub.group, meta.AddDrillPoint{Volumes: m.Volumes(), Disk: st.Here, AtMs: sub.pointMs, Machine: m.Encode()}); err == nil {
			sub.verdict.DataAgeMs = st.lag(ctx, sub)
		}
	}
	if err == nil && !retry.Until(ctx, reportPatience, func() bool { return st.hasPoint(sub) }) { // I1
		return failure{fmt.Errorf("host %s does not have all disks of %s as they were at %s", sub.verdict.Host, sub.Name, rules.PointName(sub.pointMs))}
	}
	return err
}

func (st *stage) pointAt(ctx context.Context, sub *subject, at string) error {
	h, err := st.Host.History(ctx, api.HistoryQuery{Name: sub.Name, Of: api.SubjectVM, At: at})
	if err == nil {
		p := h.Points[0]
		sub.pointMs, sub.verdict.Point, sub.verdict.DataAgeMs = p.At.UnixMilli(), p.Name, new(max(wallclock.Now().Sub(p.At).Milliseconds(), 0))
	}
	return err
}

// pointOfOwner seals the disks of a VM of this host, whose newest writes are in no position yet.
func (st *stage) pointOfOwner(ctx context.Context, sub *subject) error {
	pause, err := st.Recorder.Pause(ctx, sub.Disks[0].Volume, sub.group, "", nil)
	if err != nil {
		return err
	}
	defer pause.End()
	name, err := pause.KeepPresent(ctx, meta.PointTimed)
	sub.pointMs, _ = rules.ParsePointName(name)
	sub.verdict.DataAgeMs = new(int64)
	return err
}

// machine returns a subject as it was at its point.
func (st *stage) machine(sub *subject) (m rules.Machine) {
	st.view(sub.group, func(s *meta.State) {
		p, _ := s.Past().Point(sub.Disks[0].Volume, sub.pointMs)
		m, _ = rules.DecodeMachine(p.Machine)
	})
	return m
}

func (st *stage) hasPoint(sub *subject) (yes bool) {
	ids := st.machine(sub).Volumes()
	st.view(sub.group, func(s *meta.State) {
		yes = len(ids) > 0 && !slices.ContainsFunc(ids, func(id scstore.VolumeID) bool {
			p, has := s.Past().Point(id, sub.pointMs)
			return !has || !slices.Contains(s.CompleteHolders(id, p.Position), st.Here)
		})
	})
	return yes
}

// lag returns the age of the oldest write that the point of a subject lacks; nil if that is unknown.
func (st *stage) lag(ctx context.Context, sub *subject) *int64 {
	lag := int64(0)
	for _, id := range sub.Volumes() {
		var mine scstore.Position
		sealedMs := int64(0) // nothing that was written before this time is missing
		st.view(sub.group, func(s *meta.State) {
			point, _ := s.Past().Point(id, sub.pointMs)
			mine = point.Position
			for _, p := range s.Past().Points(id) {
				if p.Position.Compare(mine) <= 0 {
					sealedMs = p.AtMs
				}
			}
		})
		v, _ := st.Host.Get(ctx, api.KindVolume, st.pathOf(id)) // without it, only the history can tell
		switch w := v.Where; {
		case w != nil && st.ownerKnowsLag(w, mine):
			lag = max(lag, w.OnlyForMs)
		case sealedMs != 0:
			lag = max(lag, sub.pointMs-sealedMs)
		default:
			return nil
		}
	}
	return &lag
}

// ownerKnowsLag reports whether api.Where.OnlyForMs, which is about the best copy, holds for a position of this host.
func (st *stage) ownerKnowsLag(w *api.Where, mine scstore.Position) bool {
	here := st.Log.HostName(st.Here)
	return w.Unknown == "" && !w.OnlyForLonger && !slices.ContainsFunc(w.Copies, func(c api.CopyInfo) bool {
		return c.Host == here && c.Leftover || c.Host != here && c.Host != w.Owner && c.Position.Compare(mine) > 0
	})
}
