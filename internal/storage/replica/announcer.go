package replica

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"time"

	"scstore"
	"scstore/consensus/handoff"
	"scstore/consensus/meta"
	"scstore/internal/base/retry"
	"scstore/internal/storage/replica/message"
	"scstore/propagate/quicnet"
)

// noticePatience limits a message or a proposal that keeps an announcement going. It is repeated later.
const noticePatience = 5 * time.Second

// Announcement is a move that waits for the first write at its destination. It is made only of intents in the log, so
// it survives restarts of both hosts. Meanwhile the owner serves and seals as usual, and the destination follows it like
// a placed copy.
type Announcement struct {
	ID       handoff.Announcement
	From, To meta.DiskID
	Lease    time.Duration              // it ends when it was not renewed for so long
	Intents  map[meta.GroupID]meta.Move // that are not decided
	Begun    bool                       // the volumes of another group have moved already
	Current  bool                       // false while this host applies old entries again after a start
}

// Volumes returns the volumes that have not moved yet, by rising id.
func (a Announcement) Volumes() (ids []scstore.VolumeID) {
	for _, intent := range a.Intents {
		ids = append(ids, intent.Volumes...)
	}
	return sortedIDs(ids)
}

func sortedIDs(ids []scstore.VolumeID) []scstore.VolumeID {
	return slices.SortedFunc(slices.Values(ids), func(a, b scstore.VolumeID) int { return slices.Compare(a[:], b[:]) })
}

// Announcer makes, renews and ends the announcements of a Set. It is safe for concurrent use.
type Announcer struct{ Set *Set }

// List returns the announcements in the applied state, between any hosts.
func (an Announcer) List() (list []Announcement) {
	s := an.Set
	index := map[handoff.Announcement]int{}
	an.eachGroup(func(st *meta.State) {
		for _, m := range st.Moves() {
			id, ok := handoff.AnnouncementOf(m.ID)
			if !ok {
				continue
			}
			if _, listed := index[id]; !listed {
				index[id] = len(list)
				list = append(list, Announcement{
					ID: id, From: m.From, To: m.To, Lease: time.Duration(m.LeaseMs) * time.Millisecond, Intents: map[meta.GroupID]meta.Move{}, Current: true,
				})
			}
			a := &list[index[id]]
			a.Intents[st.Group()], a.Current = m, a.Current && s.self().IsCurrent(st)
		}
	})
	an.eachGroup(func(st *meta.State) {
		for i := range list {
			d, _ := st.Decided(list[i].ID.In(st.Group()))
			list[i].Begun = list[i].Begun || d.Outcome == meta.OutcomeHandedOff
		}
	})
	return list
}

func (an Announcer) eachGroup(f func(*meta.State)) {
	for _, g := range an.Set.o.Groups {
		_ = an.Set.o.Log.View(g, f) // the log only fails when the host ends
	}
}

// Of returns the announcement of a volume, if it has one.
func (an Announcer) Of(id scstore.VolumeID) (Announcement, bool) {
	for _, a := range an.List() {
		if slices.Contains(a.Volumes(), id) {
			return a, true
		}
	}
	return Announcement{}, false
}

// Standby opens a volume whose move to this host is announced. It returns nil for any other.
func (an Announcer) Standby(id scstore.VolumeID, g meta.GroupID) *Standby {
	if v, err := an.Set.view(g, id); err != nil || !v.Expected() {
		return nil
	}
	r := an.Set.join(id, g)
	r.mu.Lock()
	defer r.mu.Unlock()
	v, err := r.view()
	if err != nil {
		return nil
	}
	return r.writer.openStandby(&v)
}

// Displaced is core.View.Displaces for a volume. It is false while that is not known.
func (an Announcer) Displaced(id scstore.VolumeID, since scstore.Fence) bool {
	g, _ := an.Set.groupOf(id) // without a group there is no view
	v, err := an.Set.view(g, id)
	return err == nil && v.Current() && v.Known && v.Displaces(since)
}

// Changed reports whether a volume that has been away since a fence has come back with other content.
func (an Announcer) Changed(id scstore.VolumeID, since scstore.Fence) bool {
	g, _ := an.Set.groupOf(id) // without a group there is no view
	v, err := an.Set.view(g, id)
	return err == nil && v.Owns() && (v.Start.Fence > since || v.PromotedSince(since))
}

// Announce announces a move of volumes that this host owns. It first waits as MoveTogether does, and returns when the
// destination opens the volumes as standbys. o.Ready is called when the intents are in the log. Errors: those of
// MoveTogether; ErrVersion if the destination runs an earlier release. The announcement is withdrawn after an error.
func (an Announcer) Announce(ctx context.Context, ids []scstore.VolumeID, to meta.DiskID, lease time.Duration, o MoveOptions, progress func(done, total int64)) (Announcement, error) {
	s := an.Set
	a := Announcement{From: s.o.Disk, To: to, Lease: lease, Intents: map[meta.GroupID]meta.Move{}, Current: true}
	if _, err := rand.Read(a.ID[:]); err != nil {
		return a, fmt.Errorf("draw an id: %w", err)
	}
	for _, id := range sortedIDs(ids) {
		r, err := s.known(id)
		if err == nil {
			err = leaving{r}.awaitReady(ctx, to, o, progress)
		}
		if err != nil {
			return a, err
		}
		g := r.groupID()
		a.Intents[g] = meta.Move{ID: a.ID.In(g), From: a.From, To: to, Volumes: append(a.Intents[g].Volumes, id)}
	}
	if err := an.notify(ctx, to, message.Notice{Step: message.StepCheck, ID: a.ID.In(0), Volumes: a.Volumes()}); err != nil {
		return a, err
	}
	err := an.Renew(ctx, a)
	if err == nil && o.Ready != nil {
		err = o.Ready(ctx)
	}
	if err == nil {
		err = an.Expect(ctx, a)
	}
	if err != nil {
		for g, intent := range a.Intents { // if this is lost, the lease ends the intent
			s.proposer.Propose("drop"+intent.ID.String(), g, meta.DropIntent{ID: intent.ID})
		}
	}
	return a, err
}

// Renew begins the lease of an announcement anew. Errors: those of meta.Intent and of the log.
func (an Announcer) Renew(ctx context.Context, a Announcement) error {
	for g, intent := range a.Intents {
		intent.LeaseMs, intent.Renewal = a.Lease.Milliseconds(), 0
		if _, err := an.Set.o.Log.Propose(retry.Ensure(ctx), g, meta.Intent{Move: intent}); err != nil {
			return err
		}
		// With a leader at a third site the first write would wait longer, and nothing worse.
		lead, cancel := context.WithTimeout(ctx, noticePatience)
		_ = an.Set.o.Log.Lead(lead, g, a.From, a.To)
		cancel()
	}
	return nil
}

// Expect returns when the destination has applied an announcement. Errors: those of the network.
func (an Announcer) Expect(ctx context.Context, a Announcement) error {
	return an.notifyEach(ctx, a, message.StepExpect)
}

// Take makes the destination begin the hand-off without a write. It does not wait for its end. Errors: those of the network.
func (an Announcer) Take(ctx context.Context, a Announcement) error {
	if a.To == an.Set.o.Disk {
		an.Set.mover.Take(a.ID)
		return nil
	}
	return an.notifyEach(ctx, a, message.StepTake)
}

// Cancel ends an announcement. The log decides between this and the hand-off. Errors: ErrExists if volumes have moved;
// those of the log.
func (an Announcer) Cancel(ctx context.Context, a Announcement) error {
	late := fmt.Errorf("host %s has taken over already: %w", an.Set.o.HostName(a.To), scstore.ErrExists)
	if a.Begun {
		return late
	}
	for g, intent := range a.Intents {
		result, err := an.Set.o.Log.Propose(retry.Ensure(ctx), g, meta.DropIntent{ID: intent.ID})
		if result.Outcome == meta.OutcomeHandedOff {
			return late
		} else if err != nil && result.Outcome == 0 {
			return err
		}
	}
	return nil
}

func (an Announcer) notifyEach(ctx context.Context, a Announcement, step message.Step) error {
	for g, intent := range a.Intents {
		if err := an.notify(ctx, a.To, message.Notice{Step: step, ID: intent.ID, Group: g, Volumes: intent.Volumes}); err != nil {
			return err
		}
	}
	return nil
}

func (an Announcer) notify(ctx context.Context, to meta.DiskID, m message.Notice) error {
	ctx, cancel := context.WithTimeout(ctx, handoff.PrepareTimeout)
	defer cancel()
	host := an.Set.o.HostName(to)
	_, err := an.Set.o.Net.Request(ctx, to, quicnet.ClassRaft, quicnet.KindNotice, m.AppendTo(nil))
	switch {
	case err == nil:
		return nil
	case quicnet.OutcomeOf(err) == quicnet.OutcomeRefused && errors.Is(err, scstore.ErrNotFound):
		return scstore.Hint(fmt.Errorf("host %s runs an earlier release: %w", host, scstore.ErrVersion), "update that host")
	case errors.Is(err, scstore.ErrNoSpace):
		return scstore.Hint(fmt.Errorf("host %s: %w", host, err), "free space on the destination host, or choose another host")
	}
	return fmt.Errorf("host %s: %w", host, err)
}

// answer handles NOTICE at the destination. It never returns ErrNotFound, which is how earlier releases refuse it.
func (an Announcer) answer(ctx context.Context, _ meta.DiskID, request []byte) ([]byte, error) {
	m, err := message.ParseNotice(request)
	if err != nil {
		return nil, err
	}
	switch m.Step {
	case message.StepCheck:
		err = an.checkSpace(ctx, m.Volumes)
	case message.StepExpect:
		err = an.awaitIntent(ctx, m)
	case message.StepTake:
		a, _ := handoff.AnnouncementOf(m.ID)
		an.Set.mover.Take(a)
	}
	if errors.Is(err, scstore.ErrNotFound) {
		err = fmt.Errorf("%v: %w", err, scstore.ErrBusy)
	}
	return nil, err
}

// awaitIntent waits until the volumes of an announced hand-off can be opened for writing here.
func (an Announcer) awaitIntent(ctx context.Context, m message.Notice) error {
	for _, id := range m.Volumes {
		if !retry.Until(ctx, noticePatience, func() bool {
			v, _ := an.Set.view(m.Group, id)
			return v.Owns() || v.Tenure.Move == m.ID && an.Standby(id, m.Group) != nil
		}) {
			return fmt.Errorf("it is not ready for volume %s: %w", id, scstore.ErrBusy)
		}
	}
	return nil
}

// checkSpace refuses volumes whose missing blocks do not fit. An ordinary hand-off checks that while it prepares, which
// is too late here: by then the guest has moved. Errors: ErrNoSpace.
func (an Announcer) checkSpace(ctx context.Context, ids []scstore.VolumeID) error {
	s := an.Set
	var sizes int64
	for _, id := range ids {
		var g meta.GroupID
		retry.Until(ctx, noticePatience, func() bool { g, _ = s.groupOf(id); return g != 0 }) // the volume may be new
		v, err := s.view(g, id)
		if err != nil {
			return err
		}
		sizes += v.Record.SizeBytes
	}
	if s.Full() {
		return fmt.Errorf("its disk is full: %w", scstore.ErrNoSpace)
	} else if 2*sizes <= s.space.Unreserved().ForWork() { // they fit with their bases, and their copies reserve the space as they begin
		return nil
	}
	for _, id := range ids {
		d, err := s.OpenNewest(ctx, id)
		if err != nil {
			return err
		}
		d.Release()
	}
	return s.admitMove(ctx, ids, noticePatience)
}
