package sim

import (
	"bytes"
	"io"
	"slices"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/storage/replica/core"
	"scstore/internal/storage/replica/protocol"
	"scstore/internal/storage/space/plan"
	"scstore/propagate"
	"scstore/propagate/wire"
)

// jumpPatience is the time without progress after which a jump is abandoned.
const jumpPatience = 2 * time.Second

// jump is a replica on its way to another position.
type jump struct {
	to, from scstore.Position
	holders  []meta.DiskID // These hosts are asked. Without any, all are.
	fills    bool          // It fetches the missing blocks of versions that are here.
	core     *propagate.Jump
	base     propagate.Reader
	ready    bool // the manifest has arrived
	asking   bool
	moved    time.Duration // time of the last progress
}

// staged is the data that jumps have fetched and no replica shows. It is on disk, and the
// next attempt of the same jump uses it.
type staged struct {
	to, from scstore.Position
	stage
}

// release is an eviction that was requested.
type release struct {
	id  scstore.VolumeID
	at  scstore.Position
	seq uint64
	ask time.Duration
}

// reported is the content of a report.
type reported struct {
	seq uint64
	id  scstore.VolumeID
	at  scstore.Position
}

// newest returns the newest complete version that is part of the history, as far as this
// host knows it. The replica shows it.
func (h *host) newest(c *replica) *version {
	v := h.view(c.id)
	return c.complete(h.here(c).Newest(&v))
}

// claims returns what this disk has according to the applied state.
func (h *host) claims(id scstore.VolumeID) meta.Replica {
	for _, r := range h.state.Replicas(id) {
		if r.Disk == h.disk {
			return r
		}
	}
	return meta.Replica{}
}

// bury drops the versions of a removed volume that no clone needs.
func (h *host) bury(c *replica, v *core.View) {
	c.jump, c.readers, c.toReport, c.Tail = nil, nil, nil, nil
	here := h.here(c)
	for _, at := range c.copy.Retain(h.leaseClock(), v, &here, core.Pressure{}).Unmark {
		c.drop(at)
	}
}

// pressure asks the plan of real hosts what a full one gives up of a volume. Each position counts as one byte, and the
// host needs all that it can get.
func (h *host) pressure(v *core.View, here *core.Here) (p core.Pressure) {
	if !h.full {
		return p
	}
	holdings, keepers := core.Holdings(v, here, core.Prospects{Unused: true})
	if len(holdings) == 0 {
		return p
	}
	table := plan.Table{Volume: v.ID}
	for i, at := range here.Marks {
		table.Versions = append(table.Versions, plan.Version{At: at, Keepers: keepers[at]})
		table.Parts = append(table.Parts, plan.Part{From: i, To: i + 1, Bytes: 1})
	}
	need := plan.Need{Purpose: plan.ForScarcity, Bytes: int64(len(here.Marks)), LeastBytes: 1}
	stored := plan.Inventory{Holdings: holdings, Tables: []plan.Table{table}}
	p.Spare = slices.ContainsFunc(plan.Decide(need, stored).Steps, func(s plan.Step) bool { return s.Kind == plan.Spare })
	return p
}

// report sends the log the positions that the machines have asked to report.
func (h *host) report() {
	if h.release != nil {
		if h.w.now-h.release.ask < 3*time.Second {
			return
		}
		h.release = nil // the next report supersedes it
	}
	if at, ok := h.asked["report"]; ok && h.w.now-at < askInterval {
		return
	}
	var items []meta.AckItem
	for _, c := range h.copies {
		items, c.toReport = append(items, c.toReport...), nil
	}
	if len(items) == 0 && h.state.Reported(h.disk)>>32 == h.boot {
		return
	}
	seq := h.nextReport()
	var op meta.Op = meta.Ack{Disk: h.disk, Seq: seq, Items: items}
	if len(items) == 1 && items[0].Complete && h.w.one(2) {
		op = meta.Complete{Disk: h.disk, Seq: seq, ID: items[0].ID, Position: items[0].Position}
	}
	for _, item := range items {
		h.reported = append(h.reported, reported{seq, item.ID, item.Position})
	}
	h.ask("report", op)
}

func (h *host) isRoot(id scstore.VolumeID, at scstore.Position) bool {
	return slices.ContainsFunc(h.state.Roots(id), func(r meta.Root) bool { return r.Position == at })
}

func (h *host) nextReport() uint64 {
	h.reports++
	return h.boot<<32 | h.reports
}

// evict requests permission to delete a version.
func (h *host) evict(c *replica) {
	mine := h.claims(c.id)
	if len(mine.Holds) == 0 || h.release != nil || c.Fence != 0 || c.jump != nil {
		return
	}
	at := mine.Holds[h.w.rng.IntN(len(mine.Holds))]
	h.release = &release{id: c.id, at: at, seq: h.nextReport(), ask: h.w.now}
	h.w.say("%s asks to release %x@%s", h.disk, c.id[0], at)
	h.w.propose(h, meta.Command{Op: meta.Release{Disk: h.disk, Seq: h.release.seq, ID: c.id, Position: at}})
	if h.w.o.Bug == BugReleaseEarly {
		c.drop(at)
	}
}

// released deletes a version with the log's permission, unless this host has reported
// since: the report says that it has the version. A version that is being read stays too.
func (h *host) released(o meta.Release, r meta.Result) {
	if h.release == nil || h.release.seq != o.Seq {
		return
	}
	h.release = nil
	isRead := slices.ContainsFunc(h.copyOf(o.ID).readers, func(r *reader) bool { return r.at == o.Position })
	if r.Code == meta.CodeOK && o.Seq == h.boot<<32|h.reports && !isRead {
		h.w.say("%s releases %x@%s", h.disk, o.ID[0], o.Position)
		h.w.count.Releases++
		h.copyOf(o.ID).Tail = nil
		h.copyOf(o.ID).drop(o.Position)
	}
}

func (c *replica) drop(at scstore.Position) {
	c.versions = slices.DeleteFunc(c.versions, func(v version) bool { return v.at == at })
}

// tickJump continues or abandons a jump. Without one it fetches the blocks that versions lack, which a real host does in its store.
func (h *host) tickJump(c *replica) {
	j := c.jump
	if j == nil {
		h.fill(c)
		return
	}
	known := slices.ContainsFunc(h.state.History(c.id), func(p meta.Point) bool { return p.Position == j.to })
	if !known || h.w.now-j.moved > jumpPatience || j.from != (scstore.Position{}) && c.complete(j.from) == nil {
		h.w.count.JumpsInterrupted++
		h.failJump(c)
	} else if !j.asking {
		h.askSource(c, j)
	}
}

// fill fetches the base of a version that is here in part. If nobody has one base any more, that does not hold up the others.
func (h *host) fill(c *replica) {
	if r, ok := h.state.Get(c.id); !ok || r.Life != meta.Live {
		return
	}
	for _, v := range c.versions {
		if v.missing == 0 || !h.isRoot(c.id, v.base) || h.w.one(2) {
			continue
		}
		if base := c.complete(v.base); base != nil {
			h.install(c, *base)
			return
		}
		j := &jump{to: v.base, fills: true}
		if newest := h.newest(c); newest != nil {
			j.from = newest.at
		}
		h.beginJump(c, j)
		return
	}
}

func (h *host) failJump(c *replica) {
	if !c.jump.fills {
		h.tellCopy(c, nil, protocol.FetchFailed{})
	}
	c.jump = nil
}

// beginJump starts a jump, unless one is running.
func (h *host) beginJump(c *replica, j *jump) {
	if c.jump != nil {
		return
	}
	if j.from.Compare(j.to) >= 0 {
		j.from = scstore.Position{}
	}
	from, to := j.from, j.to
	core, err := propagate.NewJump(propagate.JumpOptions{
		Volume: c.id, From: from, To: to, Window: scstore.Extent{Count: sizeBlocks}, Root: root, RequestBlocks: 1 + h.w.rng.IntN(4),
	})
	if err != nil {
		h.w.fail("%s jumps: %v", h.disk, err)
		return
	}
	if c.staged == nil || c.staged.to != to || c.staged.from != from {
		c.staged = &staged{to: to, from: from}
		if from != (scstore.Position{}) {
			c.staged.content = c.complete(from).data
		}
		if h.w.o.Bug == BugHalfJump && from != (scstore.Position{}) {
			c.staged.wrong = func(half content) {
				if v := c.version(from); v != nil {
					v.data = half
				}
			}
		}
	}
	j.core, j.moved = core, h.w.now
	if from != (scstore.Position{}) {
		base := c.complete(from).data
		j.base = &base
	}
	c.jump = j
	c.setAside()
	h.w.count.Jumps++
	h.askSource(c, j)
}

// askSource requests the manifest, or blocks, from a host that has the position.
func (h *host) askSource(c *replica, j *jump) {
	n := h.w.rng.IntN(len(h.w.hosts))
	if len(j.holders) > 0 {
		n = h.w.hostOf(j.holders[n%len(j.holders)]).n
	}
	from := h.w.hosts[n]
	if from == h || from.witness || h.w.congested && c.id == h.w.guarded {
		return
	}
	if !j.ready {
		request := j.core.ManifestRequest().AppendTo(nil)
		h.exchange(from, j, request, func(r io.Reader) {
			if err := h.receiver(c, j).Manifest(r); err != nil {
				h.failJump(c)
				return
			}
			j.ready = true
			j.core.Have(c.staged.staged())
			h.verify(c, j)
		})
		return
	}
	id, m, ok := j.core.Next(n)
	if !ok {
		return
	}
	h.exchange(from, j, m.AppendTo(nil), func(r io.Reader) {
		if err := h.receiver(c, j).Blocks(id, r); err == nil {
			j.moved = h.w.now
		}
		h.verify(c, j)
	})
	h.after(800*time.Millisecond, func() { j.core.Close(id, false) })
}

// receiver returns the receiver for an answer. All jumps of a world share its memory.
func (h *host) receiver(c *replica, j *jump) *propagate.Receiver {
	v := h.w.receiver
	v.Jump, v.Stage, v.Base = j.core, &c.staged.stage, j.base
	return v
}

// exchange sends a request and reads the answer, unless the jump has ended.
func (h *host) exchange(from *host, j *jump, request []byte, answer func(io.Reader)) {
	j.asking = true
	h.after(800*time.Millisecond, func() { j.asking = false })
	boot := h.boot
	h.w.send(h, from, func() {
		reply := from.answer(request)
		if h.w.losing && h.w.one(8) { // the stream is cut
			reply = reply[:h.w.rng.IntN(len(reply)+1)]
		}
		h.w.send(from, h, func() {
			c := h.copyOf(j.volume())
			if h.boot == boot && c.jump == j {
				j.asking = false
				answer(bytes.NewReader(reply))
			}
		})
	})
}

func (j *jump) volume() scstore.VolumeID { return j.core.ManifestRequest().Volume }

// answer is the sender's side of a jump. It returns nothing if it cannot answer.
func (h *host) answer(request []byte) []byte {
	kind, body, err := wire.ReadFrame(bytes.NewReader(request), nil)
	if err != nil {
		h.w.fail("%s reads a request: %v", h.disk, err)
		return nil
	}
	var out bytes.Buffer
	switch kind {
	case wire.KindManifestRequest:
		m, err := wire.ParseManifestRequest(body)
		v := h.copyOf(m.Volume).complete(m.To)
		if err != nil || v == nil {
			return nil
		}
		o := propagate.Offer{Request: m, SizeBytes: sizeBytes, Changed: all(), Root: root}
		o.Digest = func(number uint64) (scstore.Digest, error) { return v.data.span(number), nil }
		if m.From == (scstore.Position{}) {
			o.Changed = changed(content{}, v.data)
		} else if old := h.copyOf(m.Volume).complete(m.From); old != nil {
			o.Changed = changed(old.data, v.data)
		}
		if _, err := o.Write(&out); err != nil {
			h.w.fail("%s offers: %v", h.disk, err)
		}
	case wire.KindBlocksRequest:
		m, err := wire.ParseBlocksRequest(body)
		v := h.copyOf(m.Volume).complete(m.Position)
		if err != nil || v == nil {
			return nil
		}
		var base propagate.Reader
		if old := h.copyOf(m.Volume).complete(m.Base); old != nil {
			base = &old.data
		}
		data := v.data
		if h.w.losing && h.w.one(10) {
			data[h.w.rng.IntN(Blocks)]++
			h.w.count.WrongBlocks++
		}
		if _, err := h.w.answerer.Answer(&out, m, &data, base); err != nil {
			h.w.fail("%s answers: %v", h.disk, err)
		}
	default:
		h.w.fail("%s gets a frame of kind %d", h.disk, kind)
	}
	return out.Bytes()
}

// verify reads the staged data back, and installs the version once it is complete.
func (h *host) verify(c *replica, j *jump) {
	for {
		number, ok := j.core.Verify()
		if !ok {
			break
		}
		digest := c.staged.span(number)
		if h.w.o.Bug == BugUnverified && h.undigested(c.id, j.to) {
			digest = h.w.check.at(c.id, j.to).span(number)
		}
		if err := j.core.Verified(number, digest); err != nil {
			h.w.say("%s: %v", h.disk, err)
			c.staged = nil
			h.failJump(c)
			return
		}
	}
	if !j.core.Done() {
		h.askSource(c, j)
		return
	}
	h.after(h.w.between(0, 20*time.Millisecond), func() {
		if c.jump == j {
			c.jump = nil
			h.w.count.JumpsDone++
			v := version{at: j.to, data: c.staged.content}
			c.staged = nil
			h.w.say("%s has %x@%s", h.disk, c.id[0], v.at)
			h.install(c, v)
			h.tellCopy(c, nil, protocol.FetchSucceeded{})
		}
	})
}

// undigested reports whether a position was committed without a digest.
func (h *host) undigested(id scstore.VolumeID, at scstore.Position) bool {
	return slices.ContainsFunc(h.state.History(id), func(p meta.Point) bool { return p.Position == at && p.Digest == scstore.Digest{} })
}

// install adds a version to the replica atomically.
func (h *host) install(c *replica, v version) {
	c.keep(v)
	c.open.fill(v.at, v.data)
	c.synced.fill(v.at, v.data)
	for i := range c.versions {
		c.versions[i].fill(v.at, v.data)
	}
	for i := range c.left {
		c.left[i].fill(v.at, v.data)
	}
	for i := range c.branches {
		c.branches[i].fill(v.at, v.data)
	}
	h.w.check.replica(h, c)
	h.reviewSoon(c)
}
