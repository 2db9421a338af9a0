package sim

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/storage/replica/protocol"
	"scstore/propagate"
)

// How long a world runs, by its own clock.
const (
	chaosMin, chaosMax = 8 * time.Second, 25 * time.Second
	// SettleTime is the maximum time from the end of all faults until the world is at rest.
	SettleTime = 120 * time.Second
)

// Bug is a rule that a world deliberately breaks, to show that the checkers notice.
type Bug int

// The bugs.
const (
	NoBug             Bug = iota
	BugIgnoreDoubt        // a source in doubt answers clients again after a while
	BugForgetMark         // a restarted source ignores the draining mark
	BugTrustProposal      // a target takes ownership when it has proposed the hand-off
	BugLastCounts         // of HandOff and Cancel the last one counts (meta)
	BugReusedEpoch        // a restarted owner continues numbering from the committed head
	BugDroppedRoot        // a host deletes versions to which a root refers
	BugDroppedPin         // a pin is confirmed but not kept (meta)
	BugReleaseEarly       // a host deletes data when it has requested it
	BugRevokedAccepts     // a revoked fence still accepts data
	BugFlushUnchecked     // the fence is not checked after fdatasync
	BugHalfJump           // a replica shows an incomplete jump
	BugUnderReport        // a forced promote reports too small a loss
	BugContinuesEarly     // a restarted host lets a paused guest continue because of an old state
	BugUnverified         // a copy does not verify the blocks of a position without a digest in the log
	BugMovesAlone         // the scheduler takes every world to have a majority
	BugLeavesBlocks       // a host that leaves is done when its VM runs elsewhere
	BugOutstaysLease      // an owner acknowledges after its lease
	BugTakesEarly         // a successor does not wait for the end of the lease
	BugFlushesAlone       // a flush in mode sync does not wait for the in-sync set
	BugIgnoresBound       // an owner acknowledges although a copy has passed its bound
	BugTakesAnyCopy       // a successor takes over from a copy without a bound
	BugReadsInDoubt       // a source answers forwarded reads after its freeze

	// These are planted in the machines that real hosts run.
	BugCountsUncommitted
	BugSkipsMember
	BugUnpinsEarly
)

var protocolBugs = map[Bug]protocol.Bug{
	BugCountsUncommitted: protocol.BugCountsUncommitted,
	BugSkipsMember:       protocol.BugSkipsMember,
	BugUnpinsEarly:       protocol.BugUnpinsEarly,
}

// Options are the options of Run.
type Options struct {
	Seed  uint64 // of all random choices
	Bug   Bug
	Trace bool // keep one line for each event
}

// Count counts what a world has exercised.
type Count struct {
	Writes, Flushes, Reads                                          int
	Moves, HandedOff, Cancelled, Dropped, DroppedInDoubt            int
	Requested, ForwardedReads                                       int // announced hand-offs that a write has begun; reads at their destinations
	TetheredMoves                                                   int // to an owner that lacks blocks
	Blind                                                           int // owners that began without a map
	Crashes, RestartsInDoubt, Lost                                  int
	Promotes, PromotesWithLoss, Branches                            int
	SplitWrites                                                     int // acknowledged under a revoked fence
	SplitSteps                                                      int // steps at which two hosts acknowledged
	Jumps, JumpsDone, JumpsInterrupted, Releases, Snapshots, Clones int
	Pushes, Appends, Paces, Adoptions                               int
	Removed                                                         int // copies that nothing needed
	GivenUp                                                         int // spare positions that hosts have dropped
	Undigested                                                      int // epochs that were committed without a digest
	WrongBlocks                                                     int // in answers to jumps
	Stranded                                                        int // volumes with all copies on the lost host
	Migrations, Migrated                                            int // of the running VM
	Scheduled, Withheld                                             int // moves that the scheduler began; its checks without a majority
	Notices, LeftLive, LeftCold                                     int
	RoomFlushes, RoomTakeovers                                      int // of the guarded volume, while it had local copies
	SyncFlushes, Takeovers                                          int // of the guarded volume
	Surplus                                                         int // times that an owner found a copy in the in-sync set replaced
	BoundedTakeovers, LostMs                                        int // that may have lost flushes; the spans of the writes that they have lost
	Refusals, Stalls                                                int // for the limit on the loss: takeovers that did not begin, owners that had to wait
	Settled                                                         int // worlds that came to rest
}

// World is a set of hosts, links, a log and clients, driven by one seed.
type World struct {
	o      Options
	rng    *rand.Rand
	now    time.Duration
	seq    uint64
	events queue
	trace  []string
	err    error
	count  Count

	dataHosts int // So many of hosts come before the witness.

	hosts    []*host
	lostHost *host
	cut      [][]bool // by sender and receiver
	delay    time.Duration
	lossIn   int
	calm     time.Duration // The pauses between actions are so many times as long as usual.
	losing   bool          // whether there are still faults

	log       groupLog
	volumes   []scstore.VolumeID // all volumes so far
	check     *checker
	answerer  *propagate.Answerer
	receiver  *propagate.Receiver
	puts      uint32
	ids       int
	weights   [actions]int
	clientsAt *host // of the VM

	guarded   scstore.VolumeID // has automatic failover; zero: none
	maxLossMs int64            // of that volume
	congested bool             // its copies get nothing
	refused   session          // the last one after which it was not taken over
	isolated  *host            // is cut off from all, whatever else heals
}

// Report is the result of a world.
type Report struct {
	Count Count
	Trace []string // with Options.Trace
	Took  time.Duration
}

// Run runs one world to its end. The error is the first broken guarantee.
func Run(o Options) (Report, error) {
	w := &World{o: o, rng: rand.New(rand.NewPCG(o.Seed, 11)), answerer: &propagate.Answerer{}, receiver: &propagate.Receiver{}}
	w.check = newChecker(w)
	w.build()
	w.losing = true
	w.lead()
	w.act()
	w.clients()
	if !w.guarded.IsZero() {
		w.after(w.between(time.Second, 6*time.Second), w.isolate)
	}
	if w.maxLossMs > 0 {
		w.after(w.between(time.Second, 6*time.Second), w.congest)
	}
	end := w.between(chaosMin, chaosMax)
	for n := 0; w.now < end && w.err == nil; n++ {
		w.stepChecked(n)
	}
	w.heal()
	w.settle()
	if w.err == nil && w.lostHost == nil {
		w.emptyHost()
	}
	if w.err == nil {
		w.check.ended()
		w.count.Settled++
		for _, id := range w.volumes {
			if w.stranded(id) {
				w.count.Stranded++
			}
		}
	}
	return Report{Count: w.count, Trace: w.trace, Took: w.now}, w.err
}

// settle runs the world until it is at rest.
func (w *World) settle() {
	for n, end := 0, w.now+SettleTime; w.err == nil && !w.settled(); n++ {
		if w.now > end {
			w.fail("not settled: %w", w.unsettled())
		}
		for range 16 {
			w.stepChecked(n)
		}
	}
}

func (w *World) stepChecked(n int) {
	if w.err != nil {
		return
	}
	w.step()
	w.check.owners()
	w.check.guests()
	if n%32 == 0 {
		w.check.disks()
	}
}

// newState returns the group's empty state, with the planted bug if it concerns the state.
func (w *World) newState() *meta.State {
	s := meta.NewGroup(meta.FirstVolumes)
	w.plant(s)
	return s
}

func (w *World) plant(s *meta.State) {
	switch w.o.Bug {
	case BugLastCounts:
		s.Plant(meta.BugBothWin)
	case BugDroppedPin:
		s.Plant(meta.BugDroppedPin)
	default:
	}
}

// build creates hosts and volumes.
func (w *World) build() {
	w.delay = w.between(time.Millisecond, 90*time.Millisecond)
	w.lossIn, w.calm = 8+w.rng.IntN(40), 1
	for i := range w.weights {
		w.weights[i] = 1 + w.rng.IntN(8)
		if w.one(6) {
			w.weights[i] = 0
		}
	}
	w.dataHosts = 3
	if w.hasRoom() {
		w.dataHosts = w.roomHosts() + w.distantHosts()
	}
	n := w.dataHosts
	if w.one(4) {
		n++
	}
	w.cut = make([][]bool, n)
	for i := range n {
		w.cut[i] = make([]bool, n)
		h := &host{w: w, n: i, disk: meta.DiskID(fmt.Sprintf("disk-%c", 'a'+i)), site: w.siteOf(i), witness: i == w.dataHosts}
		w.hosts = append(w.hosts, h)
		h.start()
	}
	w.log.leader = w.hosts[0]
	for _, h := range w.data() {
		w.commit(meta.Command{Op: meta.AdmitDisk{Disk: h.disk, Site: h.site}})
	}
	for range 2 + w.rng.IntN(3) {
		id := w.newVolume()
		w.commit(meta.Command{Op: meta.CreateVolume{ID: id, SizeBytes: sizeBytes}})
		w.place(id)
		w.commit(meta.Command{Op: meta.OpenFence{ID: id, Holder: w.anyData().disk}})
	}
	w.newVM()
	w.guard()
}

func (w *World) newVolume() scstore.VolumeID {
	id := scstore.VolumeID{0: byte(len(w.volumes) + 1)}
	w.volumes = append(w.volumes, id)
	return id
}

// place chooses a placement.
func (w *World) place(id scstore.VolumeID) {
	p := meta.Placement{Mode: meta.ModeAsync, Failover: meta.FailoverManual}
	for _, h := range w.data() {
		if !w.one(4) {
			p.Sites = append(p.Sites, h.site)
		}
	}
	if p.Sites = slices.Compact(p.Sites); w.one(6) {
		p.Mode = meta.ModeLazy
	}
	w.commit(meta.Command{Op: meta.SetPlacement{ID: id, Placement: p}})
}

// data returns the hosts that have volumes.
func (w *World) data() []*host { return w.hosts[:w.dataHosts] }

func (w *World) anyData() *host { return w.hosts[w.rng.IntN(w.dataHosts)] }

func (w *World) anyVolume() scstore.VolumeID { return w.volumes[w.rng.IntN(len(w.volumes))] }

func (w *World) hostOf(d meta.DiskID) *host {
	i := slices.IndexFunc(w.hosts, func(h *host) bool { return h.disk == d })
	return w.hosts[max(i, 0)]
}

// heal ends all faults. What is lost for good stays lost.
func (w *World) heal() {
	w.say("from here on nothing fails")
	w.losing, w.isolated, w.congested = false, nil, false
	for i := range w.cut {
		clear(w.cut[i])
	}
	for _, h := range w.hosts {
		if !h.up && !h.lost {
			h.start()
		}
	}
	w.operate()
}

// operate is the person who makes the repairs that need one.
func (w *World) operate() {
	w.after(time.Second, w.operate)
	if w.log.leader == nil {
		return
	}
	h := w.log.leader
	if vm, ok := h.state.VM(vmID); ok && vm.Wanted == meta.VMStopped {
		h.ask("vm", meta.SetVM{ID: vmID, Wanted: meta.VMRunning})
	}
	if l := w.lostHost; l != nil && !w.check.removed {
		h.ask("remove"+string(l.disk), meta.RemoveDisk{Disk: l.disk})
	}
	for _, id := range w.volumes {
		t, ok := h.state.Holder(id)
		switch {
		case !ok, w.stranded(id):
		case t.Phase == meta.PhaseRevoked, t.Holder != "" && w.hostOf(t.Holder).lost, w.sourceLost(id):
			h.promote(id)
		case t.Holder == "" && t.Fence == 0:
			w.openFence(h, id)
		}
	}
}

// openFence makes a host the first owner of a volume.
func (w *World) openFence(h *host, id scstore.VolumeID) {
	r, _ := h.state.Get(id)
	for _, o := range w.data() {
		if o.up && (r.Base.IsZero() || o.copyOf(r.Base).complete(r.BasePosition) != nil) {
			h.ask("open"+id.String(), meta.OpenFence{ID: id, Holder: o.disk})
			return
		}
	}
}

// settled reports whether the world is at rest.
func (w *World) settled() bool { return w.unsettled() == nil }

var errBusy = errors.New("entries are being applied")

func (w *World) unsettled() error {
	for _, h := range w.hosts {
		if h.lost {
			continue
		}
		if h.applied != len(w.log.entries) {
			return errBusy
		}
		busy := slices.ContainsFunc(h.promotions, func(p *promotion) bool { return !w.stranded(p.id) })
		if len(h.sources)+len(h.targets)+len(h.marks) > 0 || busy || h.release != nil {
			return fmt.Errorf("%s has %d sources, %d targets, %d marks, %d promotions", h.disk, len(h.sources), len(h.targets), len(h.marks), len(h.promotions))
		}
	}
	for _, id := range w.volumes {
		if err := w.unsettledVolume(id); err != nil {
			return err
		}
	}
	return w.unsettledVM()
}

// sourceLost reports whether a tethered owner waits for blocks that no longer exist
// anywhere. Only a promote to an older position helps.
func (w *World) sourceLost(id scstore.VolumeID) bool {
	r, ok := w.check.ref.Get(id)
	return ok && w.lostHost != nil && !w.check.held(spot{id, r.Head}, nil)
}

// stranded reports whether all copies of the history were on the lost host.
func (w *World) stranded(id scstore.VolumeID) bool {
	if w.lostHost == nil {
		return false
	}
	r, _ := w.check.ref.Get(id)
	if r.Head == (scstore.Position{}) {
		return !r.Base.IsZero()
	}
	var alive []meta.DiskID
	for _, h := range w.data() {
		if !h.lost {
			alive = append(alive, h.disk)
		}
	}
	return len(w.check.ref.PromoteCandidates(id, alive)) == 0
}

func (w *World) unsettledVolume(id scstore.VolumeID) error {
	ref := w.check.ref
	t, ok := ref.Holder(id)
	if !ok {
		return nil
	}
	for _, f := range ref.Forks(id) {
		if f.Waiting && t.Phase != meta.PhaseRevoked && !w.hostOf(f.Owner).lost {
			return fmt.Errorf("%x waits for what %s has under %d", id[0], f.Owner, f.Fence)
		}
	}
	if w.stranded(id) {
		return nil
	}
	if t.Holder == "" || t.Phase != meta.PhaseNormal {
		return fmt.Errorf("%x is held by %q, %s", id[0], t.Holder, t.Phase)
	}
	owner := w.hostOf(t.Holder)
	c := owner.copyOf(id)
	r, _ := ref.Get(id)
	if !owner.acknowledges(c) || c.Fence != t.Fence || len(c.Pending) > 0 || c.open.missing != 0 || c.dirty() {
		return fmt.Errorf("%s owns %x under %d: serves %v under %d, %d epochs pending, missing %x",
			owner.disk, id[0], t.Fence, owner.acknowledges(c), c.Fence, len(c.Pending), c.open.missing)
	}
	p, _ := ref.PlacementOf(id)
	if p.CountsHosts() {
		return w.lacksCopies(id)
	}
	for _, h := range w.data() {
		placed := slices.Contains(p.Sites, h.site) && p.Mode != meta.ModeLazy && !h.lost && h != owner && r.Head != (scstore.Position{})
		if placed && !slices.Contains(ref.CompleteHolders(id, r.Head), h.disk) {
			return fmt.Errorf("%s does not have %x@%s", h.disk, id[0], r.Head)
		}
	}
	for _, f := range ref.Forks(id) {
		if f.Waiting {
			return fmt.Errorf("%x waits for what %s has under %d", id[0], f.Owner, f.Fence)
		}
	}
	return nil
}
