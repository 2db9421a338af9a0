package sim

import (
	"bytes"
	"slices"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/storage/replica/core"
)

// spot is a position of a volume.
type spot struct {
	id scstore.VolumeID
	at scstore.Position
}

// tenure is a fence of a volume.
type tenure struct {
	id    scstore.VolumeID
	fence scstore.Fence
}

// line is a client's knowledge about the writes under one fence.
type line struct {
	acked    content
	flushed  content
	writes   []put // acknowledged since the last flush
	total    int   // all writes, including flushed ones
	owner    *host // host that serves under the fence; nil: none yet
	closed   bool  // the next fence was granted by hand-off or cancel
	revoked  bool
	fork     scstore.Position // where a forced promote ended it
	promoted bool             // fork is known
	kept     bool             // the owner's disk has it: it was served, or continues what was

	lapsed     bool             // the cluster has revoked it
	everywhere scstore.Position // of the last flush in mode sync
}

// checker follows the log and the hosts' actions, and compares them with the guarantees.
type checker struct {
	w        *World
	ref      *meta.State // has applied the whole log
	last     map[scstore.VolumeID]meta.Record
	truth    map[spot]content
	lines    map[tenure]*line
	history  map[scstore.VolumeID][]scstore.Position
	promises map[*host]map[scstore.VolumeID]scstore.Fence
	states   map[content]bool // The guarded volume has had each of these contents at some owner.
	adopters map[spot]*host
	pins     []readPin
	guest    answerLog
	removed  bool // the lost disk was removed from the group
}

type readPin struct {
	id    meta.PinID
	spot  spot
	until time.Duration // its lease lasts at least until then
}

func newChecker(w *World) *checker {
	return &checker{
		w: w, ref: w.newState(), last: map[scstore.VolumeID]meta.Record{}, truth: map[spot]content{}, lines: map[tenure]*line{},
		history: map[scstore.VolumeID][]scstore.Position{}, promises: map[*host]map[scstore.VolumeID]scstore.Fence{},
		guest: answerLog{upTo: map[scstore.Position]uint32{}}, states: map[content]bool{}, adopters: map[spot]*host{},
	}
}

// at returns a volume's content at a position.
func (k *checker) at(id scstore.VolumeID, at scstore.Position) content {
	if at != (scstore.Position{}) {
		return k.truth[spot{id, at}]
	}
	if r, ok := k.ref.Get(id); ok && !r.Base.IsZero() {
		return k.truth[spot{r.Base, r.BasePosition}]
	}
	return content{}
}

// whole returns an image with its missing blocks added.
func (k *checker) whole(id scstore.VolumeID, m image) content {
	m.fill(m.base, k.at(id, m.base))
	return m.data
}

// committed applies one more entry of the log.
func (k *checker) committed(c meta.Command) {
	r := k.ref.Apply(c)
	k.w.log.results = append(k.w.log.results, r)
	k.w.say("log %d: %T%+v: %s", len(k.w.log.entries), c.Op, c.Op, r.Code)
	if r.Code == meta.CodeOK {
		k.pinned(c.Op)
	}
	for _, id := range k.w.volumes {
		now, ok := k.ref.Get(id)
		if !ok || now.Life != meta.Live {
			continue
		}
		if last := k.last[id]; now.Head != last.Head || now.Fence != last.Fence || now.Holder != last.Holder {
			k.moved(c.Op, last, now)
		}
		k.last[id] = now
	}
}

// moved checks one change of a volume: there is one history, and each grant begins where
// the previous one ends.
func (k *checker) moved(op meta.Op, last, now meta.Record) {
	id := now.ID
	switch o := op.(type) {
	case meta.Adopt:
		o.Position, now.Parent = k.adopts(o), o.Position
		if o.ByCluster {
			k.succeeded(o.Succeed)
		}
		k.promoted(o.Promote, now.Parent, o.Lossless)
		return
	case meta.Succeed:
		k.succeeded(o)
		k.promoted(o.Promote, o.Position, o.Lossless)
		return
	case meta.Promote:
		k.promoted(o, o.Position, false)
		return
	}
	if now.Head != last.Head {
		k.extended(last, now)
	}
	if now.Fence == last.Fence {
		return
	}
	grants := k.ref.Grants(id)
	if g := grants[len(grants)-1]; now.Fence != last.Fence+1 || g.Fence != now.Fence || g.Start != now.Head {
		k.w.fail("%x: fence %d after %d begins at %s, the history ends at %s", id[0], now.Fence, last.Fence, g.Start, now.Head)
	}
	k.granted(op, tenure{id, last.Fence}, tenure{id, now.Fence}, now)
}

// extended follows the history from one head to the next.
func (k *checker) extended(last, now meta.Record) {
	at := last.Head
	for _, p := range k.ref.History(now.ID) {
		if p.Line != 0 || p.Position.Compare(at) <= 0 {
			continue
		}
		if p.Parent != at {
			k.w.fail("%x: %s follows %s, and says %s", now.ID[0], p.Position, at, p.Parent)
		}
		if _, ok := k.truth[spot{now.ID, p.Position}]; !ok {
			k.w.fail("%x@%s was committed before it was sealed", now.ID[0], p.Position)
		}
		at = p.Position
		k.history[now.ID] = append(k.history[now.ID], at)
	}
	if at != now.Head {
		k.w.fail("%x went from %s to %s", now.ID[0], last.Head, now.Head)
	}
}

// granted starts the line of the next fence.
func (k *checker) granted(op meta.Op, old, next tenure, now meta.Record) {
	before := k.lines[old]
	begin := k.at(next.id, now.Head)
	switch op.(type) {
	case meta.HandOff:
		before.closed = true
		k.w.count.HandedOff++
		if begin != before.acked {
			k.w.fail("%x was handed off at %s with %v, acknowledged were %v", next.id[0], now.Head, begin, before.acked)
		}
		k.lines[next] = &line{acked: begin, flushed: begin}
	case meta.Cancel:
		before.closed = true
		k.w.count.Cancelled++
		k.lines[next] = &line{acked: before.acked, flushed: before.acked, kept: true}
	case meta.OpenFence:
		k.lines[next] = &line{acked: begin, flushed: begin}
	case meta.Revoke:
		before.revoked = true
	case meta.TakeOver, meta.TakeOverIf:
		before.revoked, before.lapsed = true, true
		k.canBeSucceeded(next.id)
	default:
		k.w.fail("%T grants a fence", op)
	}
}

// promoted checks the loss report. The history is kept up to a position, which the one of the promote follows if that is adopted.
func (k *checker) promoted(o meta.Promote, kept scstore.Position, lossless bool) {
	k.w.count.Promotes++
	now, _ := k.ref.Get(o.ID)
	history := k.history[o.ID]
	n := slices.Index(history, kept) + 1
	if n == 0 && kept != (scstore.Position{}) || now.Head != o.Position {
		k.w.fail("%x goes on from %s after %s, which is not in its history", o.ID[0], now.Head, kept)
	}
	if k.history[o.ID] = history[:n]; kept != o.Position {
		k.history[o.ID] = append(k.history[o.ID], o.Position)
	}
	k.keepsFlushes(o.ID, o.Position, lossless)
	lost := uint64(len(history) - n)
	if o.Loss.Epochs != lost {
		k.w.fail("promote of %x to %s reports %d lost epochs, there are %d", now.ID[0], now.Head, o.Loss.Epochs, lost)
	}
	if lost > 0 {
		k.w.count.PromotesWithLoss++
	}
	if l := &k.guest; now.ID == k.w.guarded {
		l.answers = l.answers[:len(l.answers)-len(l.after(now.Head))]
	}
	begin := k.at(now.ID, now.Head)
	k.lines[tenure{now.ID, now.Fence}] = &line{acked: begin, flushed: begin}
	if old := k.lines[tenure{now.ID, now.Fence - 1}]; old != nil {
		old.fork, old.promoted = now.Head, true
	}
}

// pinned records the confirmed pins of readers.
func (k *checker) pinned(op meta.Op) {
	switch o := op.(type) {
	case meta.PutPin:
		if o.Pin.Kind == meta.PinRead {
			k.pins = append(k.pins, readPin{o.Pin.ID, spot{o.ID, o.Pin.Position}, k.w.now + time.Duration(o.Pin.LeaseMs)*time.Millisecond})
		}
	case meta.RemoveDisk:
		k.removed = true
	case meta.DropPin:
		k.pins = slices.DeleteFunc(k.pins, func(p readPin) bool { return p.id == o.Pin })
	case meta.Remove:
		k.pins = slices.DeleteFunc(k.pins, func(p readPin) bool { return p.spot.id == o.ID })
	}
	k.pins = slices.DeleteFunc(k.pins, func(p readPin) bool { return p.until <= k.w.now })
}

// line returns the line of a replica's writer.
func (k *checker) line(h *host, c *replica) *line {
	l := k.lines[tenure{c.id, c.Fence}]
	if l == nil {
		k.w.fail("%s serves %x under %d, which was never granted", h.disk, c.id[0], c.Fence)
		return &line{}
	}
	return l
}

// adopted checks the content with which an owner begins: it includes the last acknowledged
// write.
func (k *checker) adopted(h *host, c *replica) {
	l := k.line(h, c)
	if l.owner != nil && l.owner != h {
		k.w.fail("%s and %s own %x under %d", h.disk, l.owner.disk, c.id[0], c.Fence)
	}
	l.owner, l.kept = h, true
	if got := k.whole(c.id, c.open); got != l.acked {
		k.w.fail("%s owns %x under %d with %v, acknowledged were %v", h.disk, c.id[0], c.Fence, got, l.acked)
	}
}

// renewed checks an owner that goes on under another fence of its own: with all that it has
// acknowledged under the old one.
func (k *checker) renewed(h *host, c *replica, old scstore.Fence) {
	if before, now := k.lines[tenure{c.id, old}], k.line(h, c); before != nil && !now.kept {
		now.acked, now.flushed, now.writes, now.total = before.acked, before.flushed, slices.Clone(before.writes), before.total
	}
	k.adopted(h, c)
}

// acknowledged enters a write, and checks that the host may answer it.
func (k *checker) acknowledged(h *host, c *replica, p put) {
	l := k.line(h, c)
	if l.closed {
		k.w.fail("%s acknowledges a write of %x under %d after the next fence was granted", h.disk, c.id[0], c.Fence)
	}
	if l.lapsed {
		k.w.fail("%s acknowledges a write of %x under %d after it was taken over", h.disk, c.id[0], c.Fence)
	}
	if l.revoked {
		k.w.count.SplitWrites++
	}
	k.keepsPromise(h, tenure{c.id, c.Fence})
	l.acked[p.block] = p.number
	l.writes = append(l.writes, p)
	l.total++
	if c.id == k.w.guarded {
		k.states[l.acked] = true
	}
	k.w.count.Writes++
	if c.id == k.w.guarded && !l.promoted {
		k.answered(p)
	}
}

func (k *checker) keepsPromise(h *host, under tenure) {
	if under.fence <= k.promises[h][under.id] {
		k.w.fail("%s answers for %x under %d and has promised not to", h.disk, under.id[0], under.fence)
	}
}

// promised records a host's promise to refuse data.
func (k *checker) promised(h *host, id scstore.VolumeID, f scstore.Fence) {
	if k.promises[h] == nil {
		k.promises[h] = map[scstore.VolumeID]scstore.Fence{}
	}
	k.promises[h][id] = max(k.promises[h][id], f)
}

func (k *checker) writes(c *replica) int {
	if l := k.lines[tenure{c.id, c.Fence}]; l != nil {
		return l.total
	}
	return 0
}

// flushed records an acknowledged FLUSH, which covers the given number of writes.
func (k *checker) flushed(h *host, under tenure, writes int) {
	l := k.lines[under]
	k.keepsPromise(h, under)
	k.w.count.Flushes++
	for len(l.writes) > 0 && l.total-len(l.writes) < writes {
		l.flushed[l.writes[0].block] = l.writes[0].number
		l.writes = l.writes[1:]
	}
}

// crashed checks what a disk has after a crash: everything that was flushed, and a prefix
// of the rest.
func (k *checker) crashed(h *host, c *replica) {
	if c.Fence == 0 {
		return
	}
	l := k.line(h, c)
	got, want := k.whole(c.id, c.synced), l.flushed
	for n := 0; ; n++ {
		if got == want {
			if l.closed && n < len(l.writes) {
				break
			}
			l.acked, l.total = got, l.total-len(l.writes)+n
			k.guest.forget(l.writes[n:])
			l.writes = l.writes[:n]
			return
		}
		if n == len(l.writes) {
			break
		}
		want[l.writes[n].block] = l.writes[n].number
	}
	if got == l.acked {
		return
	}
	k.w.fail("%s keeps %v of %x through a crash, flushed were %v, acknowledged %v", h.disk, got, c.id[0], l.flushed, l.acked)
}

// sealed records the content of a position, and checks that it never differs.
func (k *checker) sealed(h *host, c *replica, v version) {
	at, got := spot{c.id, v.at}, k.whole(c.id, v.image)
	if known, ok := k.truth[at]; ok && known != got {
		k.w.fail("%x@%s is %v and %v", c.id[0], v.at, known, got)
	}
	if k.truth[at] = got; c.id == k.w.guarded {
		k.guest.upTo[v.at] = k.w.puts
	}
	if l := k.line(h, c); got != l.acked {
		k.w.fail("%s seals %x@%s with %v, acknowledged were %v", h.disk, c.id[0], v.at, got, l.acked)
	}
}

// surrendered checks that everything written under a lost fence was kept.
func (k *checker) surrendered(h *host, c *replica) {
	if l, got := k.line(h, c), k.whole(c.id, c.open); got != l.acked {
		k.w.fail("%s keeps %v of %x under the lost fence %d, acknowledged were %v", h.disk, got, c.id[0], c.Fence, l.acked)
	}
}

// replica checks that a disk's versions equal the volume at their positions.
func (k *checker) replica(h *host, c *replica) {
	for _, v := range c.versions {
		if got, want := k.whole(c.id, v.image), k.at(c.id, v.at); got != want {
			k.w.fail("%s shows %v as %x@%s, which is %v", h.disk, got, c.id[0], v.at, want)
		}
	}
}

// owners checks that only one host at a time acknowledges writes, except for owners that a
// forced promote has cut off.
func (k *checker) owners() {
	for _, id := range k.w.volumes {
		var first *replica
		for _, h := range k.w.data() {
			c := h.copyOf(id)
			if !h.acknowledges(c) {
				continue
			}
			if first == nil {
				first = c
				continue
			}
			low := min(first.Fence, c.Fence)
			if l := k.lines[tenure{id, low}]; first.Fence == c.Fence || l == nil || !l.revoked {
				k.w.fail("two hosts acknowledge writes of %x, under %d and %d", id[0], first.Fence, c.Fence)
			}
			k.w.count.SplitSteps++
		}
	}
}

// disks compares the disks with the log, and checks that every root is still readable.
func (k *checker) disks() {
	for _, id := range k.w.volumes {
		for _, h := range k.w.data() {
			k.replica(h, h.copyOf(id))
		}
		for _, r := range k.ref.Replicas(id) {
			h := k.w.hostOf(r.Disk)
			for _, at := range r.Holds {
				if !h.lost && h.copyOf(id).complete(at) == nil && !k.awaitsName(h, spot{id, at}) {
					k.w.fail("%s is said to hold %x@%s", h.disk, id[0], at)
				}
			}
		}
		for _, r := range k.ref.Roots(id) {
			k.readable(spot{id, r.Position}, r.Kind.String())
		}
	}
	for _, p := range k.pins {
		k.readable(p.spot, "confirmed pin")
	}
	k.readers()
}

// readers checks that a position stays readable from its pin on, for as long as a program has it open (I18).
func (k *checker) readers() {
	for _, h := range k.w.data() {
		for _, c := range h.copies {
			record, _ := k.ref.Get(c.id)
			for _, r := range c.readers {
				if r.pinned && !r.excused && record.Life == meta.Live {
					k.readable(spot{c.id, r.at}, "a reader at "+string(h.disk))
				}
			}
		}
	}
}

// unpinned is called when a host proposes to end a pin. It checks that the host's own jump does not need that pin any more (I18).
func (k *checker) unpinned(h *host, c *replica, v *core.View, id meta.PinID) {
	pin := v.Pins[slices.IndexFunc(v.Pins, func(p meta.Pin) bool { return p.ID == id })]
	if holder := k.w.hostOf(pin.Disk); holder != h {
		for _, r := range holder.copyOf(c.id).readers {
			r.excused = r.excused || r.at == pin.Position
		}
		return
	}
	if pin.Kind != meta.PinJump || !c.copy.Retention().Wanted {
		return
	}
	mine, _ := v.Mine()
	running := c.jump != nil && !c.jump.fills && c.jump.to == pin.Position
	unreported := c.complete(pin.Position) != nil && v.InHistory(pin.Position) && core.NewestOf(mine).Compare(pin.Position) < 0
	if running || unreported {
		k.w.fail("%s ends its pin of %x@%s before the log knows that it has the position", h.disk, c.id[0], pin.Position)
	}
}

// readable checks that a position can be read from the remaining disks. If a disk was lost
// for good, its unique data may be lost.
func (k *checker) readable(at spot, why string) {
	if k.w.lostHost == nil && !k.held(at, nil) {
		k.w.fail("nobody has %x@%s any more (%s)", at.id[0], at.at, why)
	}
}

// held reports whether a disk has a position, or has its changes and some disk holds their base. via has the positions
// that wait for this one: a chain may be as long as the moves in a row, but not a circle.
func (k *checker) held(at spot, via []scstore.Position) bool {
	if at.at == (scstore.Position{}) {
		return true
	}
	return !slices.Contains(via, at.at) && slices.ContainsFunc(k.w.data(), func(h *host) bool {
		v := h.copyOf(at.id).version(at.at)
		return !h.lost && (k.awaitsName(h, at) || v != nil && (v.missing == 0 || k.held(spot{at.id, v.base}, append(via, at.at))))
	})
}

// ended checks what must hold once the world is at rest.
func (k *checker) ended() {
	k.disks()
	want := k.ref.AppendTo(nil)
	for _, h := range k.w.hosts {
		if !h.lost && !bytes.Equal(h.state.AppendTo(nil), want) {
			k.w.fail("%s has applied the same log and has another state", h.disk)
		}
	}
	for at, l := range k.lines {
		if l.revoked && l.promoted && l.kept {
			k.branched(at, l)
		}
	}
}

// branched checks that everything written under a lost fence was kept.
func (k *checker) branched(at tenure, l *line) {
	// An adopted tail may also have later writes, which the owner has sent and then lost in a crash.
	if r, ok := k.ref.Get(at.id); !ok || r.Life != meta.Live || k.at(at.id, l.fork).includes(l.acked) {
		return
	}
	if l.owner != nil && l.owner.lost || l.owner == nil && k.w.lostHost != nil {
		return
	}
	now, _ := k.ref.Holder(at.id)
	kept := func(left leftover) bool { return k.whole(at.id, left.image) == l.acked }
	for _, h := range k.w.data() {
		// A later promote has found no copy to continue from. The writes become a branch only when it ends.
		if now.Phase == meta.PhaseRevoked && !h.lost && slices.ContainsFunc(h.copyOf(at.id).left, kept) {
			return
		}
		for _, b := range h.copyOf(at.id).branches {
			if r, ok := k.ref.Get(b.id); ok && r.Kind == meta.KindBranch && k.whole(at.id, b.image) == l.acked {
				k.w.count.Branches++
				return
			}
		}
	}
	k.w.fail("%v of %x, acknowledged under the lost fence %d, is in no branch", l.acked, at.id[0], at.fence)
}
