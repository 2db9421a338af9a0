package move

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"scstore"
	"scstore/consensus/handoff"
	"scstore/consensus/meta"
	"scstore/internal/base/failpoint"
	"scstore/internal/storage/replica/core"
	"scstore/internal/storage/replica/message"
)

// Target is a hand-off to this host. One goroutine, its loop, passes events to the core
// (handoff.Target) and carries out the actions that the core returns.
type Target struct {
	all     *Mover
	id      meta.HandOffID
	group   meta.GroupID
	from    meta.DiskID
	volumes []message.PreparedVolume // from PREPARE
	here    []Arriving               // the same volumes at this host
	rtt     time.Duration
	steps   *handoff.Target // only the loop uses it

	at []scstore.Position // of the volumes, whose maps are here; the loop sets it before it closes prepared

	early    context.Context // ends with the decision, which makes preparations pointless
	stop     context.CancelCauseFunc
	prepared chan struct{} // closed when the target is ready
	done     chan struct{} // closed when the hand-off has ended here

	proposing atomic.Int32
	deferred  bool // only the loop uses it: the first proposal was left to the source

	mu      sync.Mutex // a leaf
	news    targetNews
	why     error // why it ended
	wake    chan struct{}
	landing chan struct{} // closed when RELEASE has arrived
}

// targetNews has the events that other goroutines report to the loop.
type targetNews struct {
	release  *message.Release
	decision handoff.Decision
	finals   []handoff.Final
}

// answerPrepare handles PREPARE. It replies with READY when everything is prepared. A repeated
// PREPARE gets the same reply.
func (m *Mover) answerPrepare(ctx context.Context, from meta.DiskID, request []byte) ([]byte, error) {
	q, err := message.ParsePrepare(request)
	if err != nil {
		return nil, err
	}
	t, err := m.targetFor(ctx, from, q)
	if err != nil {
		return nil, fmt.Errorf("prepare hand-off %s: %w", q.ID, err)
	}
	select {
	case <-t.prepared:
	case <-t.done:
		if err := t.failure(); err != nil {
			return nil, fmt.Errorf("prepare hand-off %s: %w", q.ID, err)
		}
		return nil, fmt.Errorf("hand-off %s is decided: %w", q.ID, scstore.ErrFenced)
	case <-ctx.Done():
		return nil, fmt.Errorf("prepare hand-off %s: not yet ready: %w", q.ID, scstore.ErrBusy)
	}
	return t.ready().AppendTo(nil), nil
}

// failure returns why the hand-off has ended without a decision, or nil.
func (t *Target) failure() error {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.why
}

// ready returns READY. Precondition: the target is prepared.
func (t *Target) ready() message.Ready {
	answer := message.Ready{ID: t.id}
	for i, v := range t.volumes {
		answer.Volumes = append(answer.Volumes, message.ReadyVolume{ID: v.ID, At: t.at[i]})
	}
	return answer
}

// targetFor returns the hand-off of a PREPARE, and begins it if it is new. Before that, a
// linearizable read checks that the hand-off is intended. So this host has applied the intent.
func (m *Mover) targetFor(ctx context.Context, from meta.DiskID, q message.Prepare) (*Target, error) {
	if !slices.Contains(m.o.Groups, q.Group) {
		return nil, fmt.Errorf("group %d: %w", q.Group, scstore.ErrNotFound)
	}
	var ids []scstore.VolumeID
	for _, v := range q.Volumes {
		ids = append(ids, v.ID)
	}
	m.mu.Lock()
	t := m.targets[q.ID]
	m.mu.Unlock()
	if t == nil {
		intended := false
		if err := m.o.Log.Read(ctx, q.Group, func(st *meta.State) {
			intended = slices.ContainsFunc(st.Moves(), func(o meta.Move) bool {
				return o.ID == q.ID && o.From == from && o.To == m.o.Self.Disk && slices.Equal(o.Volumes, ids)
			})
		}); err != nil {
			return nil, err
		}
		if !intended {
			return nil, fmt.Errorf("it is not intended: %w", scstore.ErrFenced)
		}
		if m.o.Full() {
			return nil, scstore.Hint(fmt.Errorf("host %s: %w", m.o.HostName(m.o.Self.Disk), scstore.ErrNoSpace), "free space on the destination host, or choose another host")
		}
		var err error
		if t, err = m.newTarget(from, q); err != nil {
			return nil, err
		}
	}
	if t.from != from || !slices.Equal(t.volumes, q.Volumes) {
		return nil, fmt.Errorf("an earlier request for it was different: %w", scstore.ErrInvalid)
	}
	return t, nil
}

// newTarget begins a hand-off to this host.
func (m *Mover) newTarget(from meta.DiskID, q message.Prepare) (*Target, error) {
	t := &Target{
		all: m, id: q.ID, group: q.Group, from: from, volumes: q.Volumes, rtt: m.o.RTT(from),
		prepared: make(chan struct{}), done: make(chan struct{}), wake: make(chan struct{}, 1), landing: make(chan struct{}),
	}
	for _, v := range q.Volumes {
		t.here = append(t.here, m.o.Arriving(v.ID))
	}
	m.mu.Lock()
	if other := m.targets[q.ID]; other != nil { // a concurrent PREPARE was faster
		m.mu.Unlock()
		return other, nil
	}
	t.early, t.stop = context.WithCancelCause(m.ctx)
	m.targets[q.ID] = t
	m.mu.Unlock()
	steps, todo := handoff.NewTarget(q.ID, t.rtt)
	t.steps = steps
	err := t.join()
	if err == nil && !m.start(func(ctx context.Context) { t.run(ctx, todo) }) {
		err = fmt.Errorf("host %s is closing: %w", m.o.HostName(m.o.Self.Disk), scstore.ErrBusy)
	}
	if err != nil {
		t.end(err)
		return nil, err
	}
	return t, nil
}

// join reserves the volumes for this hand-off.
func (t *Target) join() error {
	for i, v := range t.here {
		if err := v.Join(t, t.group, t.volumes[i]); err != nil {
			return err
		}
	}
	return nil
}

// Announced reports whether the hand-off is one that follows its writer.
func (t *Target) Announced() bool { return handoff.IsAnnounced(t.id) }

// Named returns the positions of a volume that PREPARE and READY named. Both hosts must keep them
// until the hand-off has ended.
func (t *Target) Named(id scstore.VolumeID) (list []scstore.Position) {
	for i, v := range t.volumes {
		if v.ID != id {
			continue
		}
		list = append(list, v.At)
		select {
		case <-t.prepared:
			list = append(list, t.at[i])
		default:
		}
	}
	return list
}

// answerRelease handles RELEASE. The reply only confirms its arrival.
func (m *Mover) answerRelease(_ context.Context, from meta.DiskID, request []byte) ([]byte, error) {
	q, err := message.ParseRelease(request)
	if err != nil {
		return nil, err
	}
	m.mu.Lock()
	t := m.targets[q.ID]
	m.mu.Unlock()
	if t == nil {
		return nil, nil // it was decided, or this host restarted: only the log matters now
	}
	if !t.fits(from, q) {
		return nil, fmt.Errorf("release of hand-off %s does not fit what was prepared: %w", q.ID, scstore.ErrInvalid)
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.news.release == nil {
		t.news.release = &q
		close(t.landing)
		t.ring()
	}
	return nil, nil
}

// fits reports whether a RELEASE matches the PREPARE.
func (t *Target) fits(from meta.DiskID, m message.Release) bool {
	if from != t.from || m.Group != t.group || len(m.Volumes) != len(t.volumes) {
		return false
	}
	for i, v := range m.Volumes {
		if p := t.volumes[i]; v.ID != p.ID || v.SizeBytes != p.SizeBytes || v.Fence != p.Fence {
			return false
		}
	}
	return true
}

// read reports the decision in the applied state to the loop, as Source.read does.
func (t *Target) read() {
	h := core.HandOff{ID: t.id, From: t.from, To: t.all.o.Self.Disk}
	for _, v := range t.volumes {
		h.Volumes, h.Fences = append(h.Volumes, v.ID), append(h.Fences, v.Fence)
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	var d handoff.Decision
	var finals []handoff.Final
	if err := t.all.o.Log.View(t.group, func(st *meta.State) { d, finals, _ = h.Decision(st, true) }); err != nil {
		t.all.o.Logger.Debug("hand-off: the state can't be read", "hand_off", t.id, "err", err)
	}
	if d != handoff.Undecided && t.news.decision == handoff.Undecided {
		t.news.decision, t.news.finals = d, finals
		t.stop(fmt.Errorf("the hand-off is decided: %w", scstore.ErrFenced))
		t.ring()
	}
}

func (t *Target) ring() {
	select {
	case t.wake <- struct{}{}:
	default:
	}
}

// run is the loop.
func (t *Target) run(ctx context.Context, todo []handoff.Action) {
	defer t.end(nil)
	for {
		for len(todo) > 0 && ctx.Err() == nil {
			action := todo[0]
			t.all.o.Logger.Debug("hand-off", "hand_off", t.id, "action", action.String())
			todo = append(todo[1:], t.do(ctx, action)...)
		}
		if t.steps.Phase() >= handoff.Owner || ctx.Err() != nil {
			return
		}
		todo = t.await(ctx)
	}
}

// await waits for the next event, and returns the core's actions.
func (t *Target) await(ctx context.Context) []handoff.Action {
	var tick <-chan time.Time
	if due := t.steps.Due(); due != 0 {
		timer := time.NewTimer(max(due-t.all.o.Now(), 0))
		defer timer.Stop()
		tick = timer.C
	}
	select {
	case <-ctx.Done():
		return nil
	case <-tick:
		return t.steps.Tick(t.all.o.Now())
	case <-t.wake:
	}
	t.mu.Lock()
	n := t.news
	t.mu.Unlock()
	var todo []handoff.Action
	if n.release != nil && t.steps.Phase() == handoff.Held && t.land(*n.release) {
		failpoint.Hit("target:released") // RELEASE is durable here, and nothing was proposed
		todo = t.steps.Release(finalsOf(n.release), t.all.o.Now())
	}
	if n.decision != handoff.Undecided {
		todo = t.steps.Applied(n.decision, n.finals) // replaces the proposal
	}
	return todo
}

// finalsOf returns the finals of a RELEASE as the core's type.
func finalsOf(m *message.Release) (list []handoff.Final) {
	for _, v := range m.Volumes {
		list = append(list, handoff.Final{Volume: v.ID, Parent: v.Final.Parent, Position: v.Final.Position, Digest: v.Final.Digest})
	}
	return list
}

// do carries out one action, and returns the actions that follow from its result.
func (t *Target) do(ctx context.Context, a handoff.Action) []handoff.Action {
	switch a {
	case handoff.Prepare:
		if err := t.prepare(); err != nil {
			t.mu.Lock()
			t.why = err
			t.mu.Unlock()
			return t.steps.Failed()
		}
		return t.steps.Prepared()
	case handoff.SendReady:
		close(t.prepared) // answerPrepare waits for it
		if handoff.IsAnnounced(t.id) {
			t.all.start(t.request)
		}
	case handoff.ProposeHandOff:
		t.propose()
	case handoff.Own:
		t.own()
	case handoff.OwnBlind:
		t.awaitRelease(ctx)
		t.own()
	case handoff.LetGo:
		t.letGo()
	case handoff.ProposeIntent, handoff.AskToPrepare, handoff.SealRound, handoff.Drain, handoff.SealFinal, handoff.SendRelease,
		handoff.ProposeCancel, handoff.ProposeDrop, handoff.Resume, handoff.ServeNext, handoff.GiveUp: // the source's
	}
	return nil
}

// prepare fetches the maps of the positions in PREPARE, and opens the volumes. Requests to them
// wait for the decision.
func (t *Target) prepare() error {
	ctx, cancel := context.WithTimeout(t.early, handoff.PrepareTimeout)
	defer cancel()
	at := make([]scstore.Position, len(t.here))
	if err := together(len(t.here), func(i int) (err error) {
		at[i], err = t.here[i].FetchMap(ctx, t.volumes[i].At, t.from)
		return err
	}); err != nil {
		return err
	}
	if err := t.checkSpace(ctx); err != nil {
		return err
	}
	for i, v := range t.here {
		if err := v.Hold(t.volumes[i].SizeBytes, t.from); err != nil {
			return err
		}
	}
	t.at = at
	return nil
}

// checkSpace reserves the space for the missing blocks. Without it, the guests would find the disk full. Errors: ErrNoSpace.
func (t *Target) checkSpace(ctx context.Context) error {
	if handoff.IsAnnounced(t.id) { // that was done before the guest came here
		return nil
	}
	var ids []scstore.VolumeID
	for _, v := range t.volumes {
		ids = append(ids, v.ID)
	}
	o := &t.all.o
	err := o.Admit(ctx, ids)
	if errors.Is(err, scstore.ErrNoSpace) {
		return scstore.Hint(fmt.Errorf("host %s: %w", o.HostName(o.Self.Disk), err), "free space on the destination host, or choose another host")
	}
	return err
}

// land adds the last epochs, from RELEASE, to the maps: it marks the changed blocks as remote. It
// reports whether all maps then show the final positions. If a map is no longer at the position
// that READY named, RELEASE is of no use. Then this host fetches the whole map after it has applied
// the entry.
func (t *Target) land(m message.Release) bool {
	return together(len(m.Volumes), func(i int) error {
		err := t.here[i].Land(m.Volumes[i], t.at[i])
		if err != nil {
			t.all.o.Logger.Warn("hand-off: RELEASE can't be used", "volume", m.Volumes[i].ID, "hand_off", t.id, "err", err)
		}
		return err
	}) == nil
}

// awaitRelease waits up to two round trips for RELEASE, if the entry was applied before it came.
// RELEASE saves a request for the map.
func (t *Target) awaitRelease(ctx context.Context) {
	t.mu.Lock()
	finals := t.news.finals
	t.mu.Unlock()
	if t.at == nil {
		return // it was never prepared
	}
	timer := time.NewTimer(max(2*t.rtt, handoff.MinProposeInterval))
	defer timer.Stop()
	select {
	case <-t.landing:
	case <-timer.C:
		return
	case <-ctx.Done():
		return
	}
	t.mu.Lock()
	m := *t.news.release
	t.mu.Unlock()
	if slices.Equal(finalsOf(&m), finals) {
		t.land(m)
	}
}

// propose proposes the deciding entry: the same one as the source.
//
// For mode sync it leaves the first attempt to the source, whose entry also keeps that host in the in-sync set.
func (t *Target) propose() {
	if !t.deferred && slices.ContainsFunc(t.here, Arriving.Synchronous) {
		t.deferred = true
		return
	}
	t.mu.Lock()
	m := *t.news.release
	t.mu.Unlock()
	op := meta.HandOff{ID: t.id, To: t.all.o.Self.Disk}
	for _, v := range m.Volumes {
		op.Volumes = append(op.Volumes, meta.Handed{ID: v.ID, Fence: v.Fence, Parent: v.Final.Parent, Final: v.Final.Position, Digest: v.Final.Digest})
	}
	t.all.some(&t.proposing, maxProposals, func(ctx context.Context) {
		ctx, cancel := context.WithTimeout(ctx, entryPatience(t.rtt))
		defer cancel()
		if _, err := t.all.o.Log.Propose(ctx, t.group, op); err != nil {
			t.all.o.Logger.Debug("hand-off: the entry was not taken", "hand_off", t.id, "err", err)
		}
		t.read()
	})
}

// own begins to serve the volumes that the state gives this host.
func (t *Target) own() {
	failpoint.Hit("target:applied") // the entry was applied, and nothing was done about it
	for i, v := range t.here {
		if err := v.Own(); err != nil {
			t.all.o.Logger.Error("hand-off: a volume is not served yet", "volume", t.volumes[i].ID, "hand_off", t.id, "err", err)
		}
	}
}

// letGo undoes prepare.
func (t *Target) letGo() {
	for i, v := range t.here {
		if err := v.LetGo(t, t.from); err != nil {
			t.all.o.Logger.Warn("hand-off: the prepared map is still here", "volume", t.volumes[i].ID, "hand_off", t.id, "err", err)
		}
	}
}

// end removes the hand-off.
func (t *Target) end(err error) {
	t.all.mu.Lock()
	delete(t.all.targets, t.id)
	t.all.mu.Unlock()
	for _, v := range t.here {
		v.Leave(t)
	}
	t.mu.Lock()
	if t.why == nil {
		t.why = err
	}
	t.mu.Unlock()
	t.stop(errors.New("the hand-off has ended"))
	close(t.done)
	if t.all.ctx.Err() != nil {
		return
	}
	var ids []scstore.VolumeID
	for _, v := range t.volumes {
		ids = append(ids, v.ID)
	}
	t.all.o.Review(t.group, ids) // reviews ignored the volumes during the hand-off
}
