package placement

import (
	"context"
	"slices"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/cluster/verdict"
	"scstore/vmm/schedule"
)

// Successors ranks those of some hosts that the rules allow to take a volume over, with its VM if it has one. It asks
// them for their hardware if that is not known, and whether their disks are full. Their load does not count, because
// the answer should be the same at every host and a moment later. The list is never nil.
func (p *Placer) Successors(ctx context.Context, id scstore.VolumeID, g meta.GroupID, holders []meta.HostID) []verdict.Successor {
	v, request := p.succession(id, g, holders)
	p.learnRoom(ctx, holders, time.Second, successorPatience)
	p.offers.forgetSilence(holders...)
	p.learnFor(ctx, v, successorPatience, func(h *schedule.Host) bool { return slices.Contains(holders, v.Disks[h.Name]) }, *v.subject())
	return p.successors(v, request, holders)
}

// KnownSuccessors is Successors without a question to another host. It is for many volumes in a row, after RefreshOffers.
func (p *Placer) KnownSuccessors(id scstore.VolumeID, g meta.GroupID, holders []meta.HostID) []verdict.Successor {
	v, request := p.succession(id, g, holders)
	return p.successors(v, request, holders)
}

// RefreshOffers asks the hosts that answer for their hardware, unless they have said it lately.
func (p *Placer) RefreshOffers(ctx context.Context, answers func(meta.HostID) bool) {
	v := p.hosts()
	for _, disk := range v.Disks {
		if answers(disk) {
			p.offers.forgetSilence(disk)
		}
	}
	p.learnOffers(ctx, v, measureTimeout, nil, func(h *schedule.Host) bool { return answers(v.Disks[h.Name]) })
}

func (p *Placer) succession(id scstore.VolumeID, g meta.GroupID, holders []meta.HostID) (*View, schedule.Request) {
	q := Query{Purpose: schedule.Recover, Volume: id, Group: g, OwnerAnswers: true, unmeasured: true, alone: len(holders) < 2}
	p.namespace(func(s *meta.State) { q.Machine, _ = s.Path(id) })
	v := p.viewFor(&q)
	v.subject().Behind = nil // it changes with every epoch
	return v, q.Request
}

func (p *Placer) successors(v *View, r schedule.Request, holders []meta.HostID) []verdict.Successor {
	list, needs := []verdict.Successor{}, v.subject().Needs
	for _, c := range schedule.Place(&v.World, r).Hosts {
		h := &v.Hosts[slices.IndexFunc(v.Hosts, func(h schedule.Host) bool { return h.Name == c.Host })]
		s := verdict.Successor{Disk: v.Disks[c.Host], Lacks: h.Lacks(needs), Unknown: h.Offers == nil, Full: p.IsFull(v.Disks[c.Host])}
		if h.Accel == schedule.AccelNone {
			s.Lacks = []string{"a hypervisor"}
		}
		if slices.Contains(holders, s.Disk) {
			list = append(list, s)
		}
	}
	full := map[bool]int{true: 1}
	slices.SortStableFunc(list, func(a, b verdict.Successor) int { return full[a.Full] - full[b.Full] })
	return list
}
