package propose

import (
	"fmt"
	"maps"
	"slices"

	"scstore"
	"scstore/consensus/meta"
)

// reports has the positions that this host reports to a group. Guarded by Proposer.mu.
type reports struct {
	next map[scstore.VolumeID][]meta.AckItem // items of the next report
	sent []reported                          // items of reports that may still be applied

	forgotten uint64 // the latest report whose items were removed from sent
}

// reported is one item of a report.
type reported struct {
	seq uint64
	id  scstore.VolumeID
	at  scstore.Position
}

// maxReported limits the items of reports that may still be applied. At the limit reports are empty. Once the log
// has applied one of those, no earlier one can be applied any more.
const maxReported = 16 * meta.MaxAcks

// forget removes the items of all reports up to the latest applied one.
func (k *reports) forget(latest uint64) {
	k.forgotten = max(k.forgotten, latest)
	k.sent = slices.DeleteFunc(k.sent, func(o reported) bool { return o.seq <= latest })
}

// Hold sets a volume's items in the next report to a group. It reports whether they have changed.
func (p *Proposer) Hold(g meta.GroupID, id scstore.VolumeID, items []meta.AckItem) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	next := p.reports[g].next
	if len(items) == 0 {
		delete(next, id)
		return false
	}
	more := !slices.Equal(next[id], items)
	next[id] = items
	return more
}

// Reported returns the positions of a volume on which the group may rely, although the caller's view of it does not show
// that. They must not be removed. latest is the number of the latest report in that view.
func (p *Proposer) Reported(g meta.GroupID, id scstore.VolumeID, latest uint64) []scstore.Position {
	list, outdated := p.inReports(g, id, latest)
	if !outdated {
		return list
	}
	// A caller with a newer view has had reports forgotten that this one does not show yet. The state has their positions.
	_ = p.o.Log.View(g, func(st *meta.State) { // the log only fails when the host ends
		for _, r := range st.Replicas(id) {
			if r.Disk == p.o.Disk {
				list = append(append(list, r.Holds...), r.Partial)
			}
		}
	})
	return slices.DeleteFunc(list, func(at scstore.Position) bool { return at == scstore.Position{} })
}

// inReports returns the positions of a volume in reports that may still be applied, and whether later reports than latest are
// known to be applied.
func (p *Proposer) inReports(g meta.GroupID, id scstore.VolumeID, latest uint64) (list []scstore.Position, outdated bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	known := p.reports[g]
	if known == nil {
		return nil, false
	}
	known.forget(latest)
	for _, item := range known.next[id] {
		list = append(list, item.Position)
	}
	for _, o := range known.sent {
		if o.id == id {
			list = append(list, o.at)
		}
	}
	return list, latest < known.forgotten
}

// Report sends a report to each group for which there is news: steps W8 and W9. After a start it
// sends one even if it is empty, because package replica removes nothing before a report of this
// start was applied (I6).
func (p *Proposer) Report() {
	for _, g := range p.o.Groups {
		latest := uint64(0)
		if err := p.o.Log.View(g, func(st *meta.State) { latest = st.Reported(p.o.Disk) }); err != nil {
			continue
		}
		key := fmt.Sprint("report", uint64(g))
		if op, ok := p.report(g, key, latest); ok {
			p.Propose(key, g, op)
		}
	}
}

// ReportNow sends the report to a group at once, because a flush waits for it. latest is the number of the latest
// applied report.
func (p *Proposer) ReportNow(g meta.GroupID, latest uint64) {
	if op, ok := p.report(g, "", latest); ok {
		p.ProposeNow(fmt.Sprint("report now", op.Seq), g, op)
	}
}

// report returns the next report to a group, and false if none is due. key names the proposals that it must not follow
// too soon.
func (p *Proposer) report(g meta.GroupID, key string, latest uint64) (meta.Ack, bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	known := p.reports[g]
	known.forget(latest)
	if len(known.next) == 0 && latest>>32 == p.o.Boot || p.recent(key, p.o.Now()) {
		return meta.Ack{}, false
	}
	op := meta.Ack{Disk: p.o.Disk, Seq: p.next()}
	if len(known.sent) > maxReported-meta.MaxAcks {
		return op, true
	}
	for _, id := range slices.SortedFunc(maps.Keys(known.next), compareIDs) {
		n := min(len(known.next[id]), meta.MaxAcks-len(op.Items))
		op.Items = append(op.Items, known.next[id][:n]...)
		if known.next[id] = known.next[id][n:]; len(known.next[id]) > 0 {
			break
		}
		delete(known.next, id)
	}
	known.record(op)
	return op, true
}

// ReportOf returns a report that the caller proposes itself, because it must precede another operation.
func (p *Proposer) ReportOf(g meta.GroupID, items []meta.AckItem) meta.Ack {
	p.mu.Lock()
	defer p.mu.Unlock()
	op := meta.Ack{Disk: p.o.Disk, Seq: p.next(), Items: items}
	p.reports[g].record(op)
	return op
}

// record remembers the items of a report that may be applied from now on.
func (k *reports) record(op meta.Ack) {
	for _, item := range op.Items {
		k.sent = append(k.sent, reported{op.Seq, item.ID, item.Position})
	}
}

func compareIDs(a, b scstore.VolumeID) int { return slices.Compare(a[:], b[:]) }
