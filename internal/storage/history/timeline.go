package history

import (
	"context"
	"fmt"
	"slices"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/base/retry"
	"scstore/internal/base/shell"
	"scstore/internal/base/wallclock"
	"scstore/internal/cluster"
	"scstore/internal/control"
	"scstore/internal/control/family"
	"scstore/internal/storage/history/rules"
)

// currentTimeout is how long a listing waits for the latest decisions. Without a majority it shows what this host knows.
const currentTimeout = 3 * time.Second

// Timelines lists restore points.
type Timelines struct{ *state }

// History is that of api.Histories.
func (tl *Timelines) History(ctx context.Context, q api.HistoryQuery) (api.History, error) {
	out, err := tl.history(ctx, q)
	if err != nil {
		return api.History{}, fmt.Errorf("history of %q: %w", q.Name, err)
	}
	return out, nil
}

func (tl *Timelines) history(ctx context.Context, q api.HistoryQuery) (out api.History, err error) {
	soon, cancel := context.WithTimeout(retry.Look(ctx), currentTimeout)
	defer cancel()
	if err := control.CatchUp(soon, tl.Log); err != nil {
		out.Warnings = append(out.Warnings, "this host has no quorum, and may not know the newest restore points")
	}
	sub, err := tl.families.Named(q.Name, q.Of)
	if err != nil {
		return out, err
	}
	policies := tl.policies.Tree()
	p := tl.policyOf(policies, &sub.Family)
	out.From = tl.originOf(policies, &sub.Family)
	out.Name, out.VM, out.Policy, out.LastDrill = q.Name, sub.NamesAVM, describePolicy(p), tl.lastDrill(&sub.Family)
	if p.KeepMs > 0 {
		out.CapBytes = p.Cap(sub.SizeBytes)
	}
	if text := tl.shortfall(&sub.Family, p); text != "" {
		out.Warnings = append(out.Warnings, "its history "+text)
	}
	if former := tl.formerOf(&sub.Family); !former.IsZero() {
		show := func(ms int64) string { return time.UnixMilli(ms).UTC().Format(time.RFC3339) }
		note := "what it had before " + show(former.SinceMs) + " stays under its former policy until " + show(former.UntilMs)
		out.Warnings = append(out.Warnings, note)
	}
	points := tl.points(&sub)
	if q.At == "" {
		out.Snapshots = describeDecisions(sub.Name, tl.decisions(&sub.Family, p))
	} else if points, err = tl.choose(points, q, &out); err != nil {
		return out, err
	}
	out.Points = []api.RestorePoint{}
	for _, p := range points {
		out.Points = append(out.Points, tl.describe(p, sub.NamesAVM && q.At != ""))
	}
	return out, nil
}

// point is a restore point of all volumes of a subject.
type point struct {
	meta.RestorePoint       // with the sum of ChangedBytes
	withinMs          int64 // as api.RestorePoint.ChangedWithinMs
	holders           []meta.HostID
	disks             []api.VMDisk
}

// points returns the restore points of a subject that some host has. Those of a VM leave out the disks that it has lost since.
func (tl *Timelines) points(sub *family.Match) (list []point) {
	tl.view(sub.Group, func(s *meta.State) {
		all := s.Past().Points(sub.Volume)
		for i, first := range all {
			p, ids := point{RestorePoint: first, holders: s.CompleteHolders(sub.Volume, first.Position)}, []scstore.VolumeID{sub.Volume}
			var m rules.Machine
			if sub.NamesAVM {
				m, _ = rules.DecodeMachine(first.Machine)
				ids = m.Volumes()
			}
			p.ChangedBytes, p.withinMs = 0, rules.WrittenWithinMs(all, i)
			for _, id := range ids {
				part, has := s.Past().Point(id, first.AtMs)
				if holders := s.CompleteHolders(id, part.Position); slices.Contains(sub.IDs, id) {
					p.holders = slices.DeleteFunc(p.holders, func(d meta.HostID) bool { return !has || !slices.Contains(holders, d) })
				}
				p.ChangedBytes += part.ChangedBytes
				p.disks = append(p.disks, api.VMDisk{ID: id, SizeBytes: part.SizeBytes, Seed: id == m.Seed, Variables: id == m.Variables})
			}
			if len(p.holders) > 0 && len(ids) > 0 {
				list = append(list, p)
			}
		}
	})
	return list
}

// choose returns the one point that a query names. It passes over those that only silent hosts have, with a warning.
func (tl *Timelines) choose(points []point, q api.HistoryQuery, out *api.History) ([]point, error) {
	at, err := time.Parse(time.RFC3339Nano, q.At)
	if err != nil {
		return nil, fmt.Errorf("time %.60q, want the form of RFC 3339: %w", q.At, scstore.ErrInvalid)
	} else if len(points) == 0 {
		return nil, scstore.Hint(fmt.Errorf("it has no restore points: %w", scstore.ErrNotFound), "start keeping restore points: scstore history set %s --keep 7d", shell.Operand(q.Name))
	}
	var plain []meta.RestorePoint
	for _, p := range points {
		plain = append(plain, p.RestorePoint)
	}
	best, err := rules.Choose(plain, at)
	switch now := wallclock.Now(); {
	case err != nil:
		return nil, err
	case points[best].AtMs == at.UnixMilli():
		return points[best : best+1], nil
	case at.Sub(now) > currentTimeout:
		return nil, fmt.Errorf("%s is in the future: it is %s now: %w", at.Format(time.RFC3339), now.In(at.Location()).Format(time.RFC3339), scstore.ErrInvalid)
	case out.Policy == nil || out.Policy.KeepMs == 0:
		out.Warnings = append(out.Warnings, "no policy keeps its history, so it may have been written between this restore point and that time")
	}
	hosts := tl.Log.Status().Hosts
	for i := best; i >= 0; i-- {
		if points[i].AtMs > at.UnixMilli() || !slices.ContainsFunc(hosts, func(h cluster.HostStatus) bool { return h.Answers() && slices.Contains(points[i].holders, h.Disk) }) {
			continue
		}
		if i < best {
			out.Warnings = append(out.Warnings, fmt.Sprintf("restore point %s is nearer, but only hosts that do not answer have it", rules.PointName(points[best].AtMs)))
		}
		return points[i : i+1], nil
	}
	return nil, fmt.Errorf("only host %s has its restore point of that time: %w", tl.Log.HostName(points[best].holders[0]), scstore.ErrUnreachable)
}

func (tl *Timelines) describe(p point, withMachine bool) api.RestorePoint {
	out := api.RestorePoint{Name: rules.PointName(p.AtMs), At: time.UnixMilli(p.AtMs).UTC(), ChangedBytes: p.ChangedBytes, ChangedWithinMs: p.withinMs, BeforeRollback: p.Kind == meta.PointUndo}
	tl.view(meta.GroupNamespace, func(s *meta.State) {
		for _, d := range p.holders {
			h, _ := s.Host(d)
			out.Hosts = append(out.Hosts, string(h.Site)+"/"+h.Name)
		}
		if !withMachine {
			return
		}
		m, _ := rules.DecodeMachine(p.Machine)
		out.CPUs, out.MemoryBytes, out.Disks = int(m.CPUs), m.MemoryBytes, p.disks
		for i := range out.Disks {
			out.Disks[i].Volume, _ = s.Path(out.Disks[i].ID)
		}
	})
	slices.Sort(out.Hosts)
	return out
}

func describeDecisions(of string, decisions []rules.Decision) (list []api.ScheduledSnapshot) {
	for _, d := range decisions {
		list = append(list, api.ScheduledSnapshot{Name: of + "@" + d.Name, At: d.At.UTC(), Stays: d.Stays, Reasons: d.Reasons})
	}
	return list
}
