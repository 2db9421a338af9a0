package sim

import (
	"slices"
	"sort"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/cluster/verdict"
	"scstore/internal/storage/replica/core"
)

// judge returns the verdict on the guarded volume without its owner.
func (h *host) judge(owner meta.DiskID, reachable []meta.DiskID) verdict.Verdict {
	subject, _ := verdict.Read(h.state, h.w.guarded)
	world := verdict.World{Hosts: map[meta.DiskID]verdict.Host{}}
	for _, d := range reachable {
		world.Hosts[d] = verdict.Host{Answers: true}
	}
	got := verdict.Judge(&subject, world, []meta.DiskID{owner})
	if h.w.o.Bug == BugTakesAnyCopy && got.Loss == verdict.Recent && got.Successor != "" {
		got.Outcome, got.Loss, got.WithinMs = verdict.TakenOver, verdict.Bounded, h.w.maxLossMs
	}
	return got
}

// mayTake asks for the verdict before a fence is revoked. Worlds below meta.LevelPromises do without that, as if the
// copies had gone right after it.
func (h *host) mayTake(owner meta.DiskID, l core.Lapse) bool {
	if !h.w.promises() {
		return true
	}
	var reachable []meta.DiskID
	for _, other := range h.w.data() {
		if h.w.linked(h, other) && h.w.linked(other, h) {
			reachable = append(reachable, other.disk)
		}
	}
	got := h.judge(owner, reachable)
	if lapse := (session{owner, l.Last.N}); got.Loss == verdict.Recent && h.w.maxLossMs > 0 && h.w.quorum(h) && h.w.refused != lapse {
		h.w.refused = lapse
		h.w.count.Refusals++
		h.w.say("%s does not take over: %s", h.disk, got.Why)
	}
	return got.Outcome == verdict.TakenOver
}

// session is a renewal of some host.
type session struct {
	disk meta.DiskID
	n    uint64
}

// succeed completes the entry that ends a takeover, and reports whether the verdict allows one.
func (h *host) succeed(p *promotion, op *meta.Succeed, reachable []meta.DiskID) bool {
	got := h.judge(p.owner, reachable)
	if h.w.promises() { // else any host may be the successor
		op.Holder = got.Successor
	}
	op.Loss.Seconds, op.Lossless, op.TakenAtMs = (got.WithinMs+999)/1000, got.Loss == verdict.Unflushed, h.wallMs()
	return got.Outcome == verdict.TakenOver
}

// answerLog is the checker's own record of the guarded volume. Writes are numbered in the order of their answers.
type answerLog struct {
	answers []answer                    // of the writes that are in the history, or may enter it
	upTo    map[scstore.Position]uint32 // a position has the writes up to this number
	flushed uint32                      // and so has the last flush in mode sync
	safe    content                     // what the flushes of a cluster with streams have covered
}

// answer is an acknowledged write.
type answer struct {
	number uint32
	at     time.Duration
}

// after returns the writes that a position lacks.
func (l *answerLog) after(at scstore.Position) []answer {
	return l.answers[sort.Search(len(l.answers), func(i int) bool { return l.answers[i].number > l.upTo[at] }):]
}

// forget removes the writes that a crash of their owner has lost.
func (l *answerLog) forget(lost []put) {
	l.answers = slices.DeleteFunc(l.answers, func(a answer) bool {
		return slices.ContainsFunc(lost, func(p put) bool { return p.number == a.number })
	})
}

// span returns the time from the first to the last of some writes.
func span(writes []answer) time.Duration {
	if len(writes) == 0 {
		return 0
	}
	return writes[len(writes)-1].at - writes[0].at
}

// answered enters a write of the guarded volume, and checks that every bound in the log still holds (I15).
func (k *checker) answered(p put) {
	k.guest.answers = append(k.guest.answers, answer{p.number, k.w.now})
	if k.w.maxLossMs == 0 {
		return
	}
	for _, r := range k.ref.Replicas(k.w.guarded) {
		if lacks := span(k.guest.after(r.Complete)); r.WithinMs > 0 && lacks.Milliseconds() > r.WithinMs {
			k.w.fail("%s lacks the writes of %v, and the log says %d ms", r.Disk, lacks, r.WithinMs)
		}
	}
}

// canBeSucceeded checks that a takeover has not revoked the fence of a volume that no copy is allowed to take.
func (k *checker) canBeSucceeded(id scstore.VolumeID) {
	_, inSync := k.ref.PlacementOf(id)
	if k.w.promises() && len(inSync) == 0 && !slices.ContainsFunc(k.ref.Replicas(id), func(r meta.Replica) bool { return r.WithinMs > 0 }) {
		k.w.fail("%x was taken from its owner, and no copy is in sync or within a bound", id[0])
	}
}

// succeeded compares the report of a takeover with the writes that it has lost (I14, I15).
func (k *checker) succeeded(o meta.Succeed) {
	k.w.count.Takeovers++
	if p, _ := k.ref.PlacementOf(o.ID); p.Local > 1 {
		k.w.count.RoomTakeovers++
	}
	lost := k.guest.after(o.Position)
	if !o.Lossless {
		k.w.count.BoundedTakeovers++
		k.w.count.LostMs += int(span(lost).Milliseconds())
		if ms := span(lost).Milliseconds(); ms > o.Loss.Seconds*1000 || ms > k.w.maxLossMs {
			k.w.fail("%x was taken over at %s and has lost %v; reported are %d s, allowed %d ms", o.ID[0], o.Position, span(lost), o.Loss.Seconds, k.w.maxLossMs)
		}
		return
	}
	if l := k.lines[tenure{o.ID, o.Fence - 1}]; l != nil && o.Position.Compare(l.everywhere) < 0 {
		k.w.fail("%x was taken over at %s without a loss, and a flush of %s was answered", o.ID[0], o.Position, l.everywhere)
	}
	if k.w.promises() && len(lost) > 0 && lost[0].number <= k.guest.flushed {
		k.w.fail("%x was taken over at %s without a loss, and write %d was flushed at an earlier owner", o.ID[0], o.Position, lost[0].number)
	}
}
