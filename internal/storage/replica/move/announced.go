package move

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"scstore"
	"scstore/consensus/handoff"
	"scstore/consensus/meta"
	"scstore/internal/base/failpoint"
	"scstore/internal/base/retry"
	"scstore/internal/storage/replica/message"
	"scstore/propagate/quicnet"
)

// takePause is the time between two attempts to prepare an announced hand-off.
const takePause = 200 * time.Millisecond

// Take begins the announced hand-offs to this host that belong to an announcement, unless they have begun. It does not
// wait. Each is attempted until the log has decided it.
func (m *Mover) Take(a handoff.Announcement) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, g := range m.o.Groups {
		id := a.In(g)
		if m.closed || m.taking[id] {
			continue
		}
		m.taking[id] = true
		m.wg.Go(func() {
			m.take(g, id)
			m.mu.Lock()
			defer m.mu.Unlock()
			delete(m.taking, id)
		})
	}
}

func (m *Mover) take(g meta.GroupID, id meta.HandOffID) {
	for told := false; m.ctx.Err() == nil; {
		intent, q, ok := m.announced(g, id)
		if !ok || intent.To != m.o.Self.Disk {
			return
		}
		for i, v := range q.Volumes {
			q.Volumes[i].At = m.o.Arriving(v.ID).Nearest(g)
		}
		t, err := m.newTarget(intent.From, q)
		if err == nil {
			t.read() // the decision may have come before there was a Target to review
			<-t.done
			err = t.failure()
		}
		if err != nil && !told {
			told = true
			m.o.Logger.Warn("an announced hand-off cannot begin yet", "hand_off", id, "err", err)
		}
		select {
		case <-time.After(takePause):
		case <-m.ctx.Done():
		}
	}
}

// announced returns the intent of an announced hand-off, with the sizes and fences of its volumes. It finds none while
// this host applies old entries again after a start.
func (m *Mover) announced(g meta.GroupID, id meta.HandOffID) (intent meta.Move, q message.Prepare, ok bool) {
	_ = m.o.Log.View(g, func(st *meta.State) { // the log only fails when the host ends
		moves := st.Moves()
		i := slices.IndexFunc(moves, func(o meta.Move) bool { return o.ID == id })
		if ok = i >= 0 && handoff.IsAnnounced(id) && m.o.Self.IsCurrent(st); !ok {
			return
		}
		intent, q = moves[i], message.Prepare{ID: id, Group: g}
		for _, volume := range intent.Volumes {
			rec, _ := st.Get(volume)
			q.Volumes = append(q.Volumes, message.PreparedVolume{ID: volume, SizeBytes: rec.SizeBytes, Fence: rec.Fence})
		}
	})
	return intent, q, ok
}

// request sends READY to the source of an announced hand-off, again and again until the log has decided.
func (t *Target) request(context.Context) {
	ready := t.ready().AppendTo(nil)
	again := time.NewTicker(max(2*t.rtt, handoff.MinProposeInterval))
	defer again.Stop()
	failpoint.Hit("target:requests") // a write waits here, and the owner does not know
	for {
		ctx, cancel := context.WithTimeout(t.early, sendPatience)
		_, err := t.all.o.Net.Request(ctx, t.from, quicnet.ClassRaft, quicnet.KindReady, ready)
		if cancel(); err != nil {
			t.all.o.Logger.Debug("hand-off: the owner has not begun", "hand_off", t.id, "err", err)
		}
		select {
		case <-again.C:
		case <-t.early.Done():
			return
		}
	}
}

// answerReady handles a READY that no PREPARE has asked for: it begins the source of an announced hand-off. Errors:
// ErrBusy, also if that is running already; ErrNotFound; ErrInvalid.
func (m *Mover) answerReady(_ context.Context, from meta.DiskID, request []byte) ([]byte, error) {
	ready, err := message.ParseReady(request)
	if err != nil {
		return nil, err
	}
	for _, g := range m.o.Groups {
		if intent, q, ok := m.announced(g, ready.ID); ok && intent.From == m.o.Self.Disk && intent.To == from {
			return nil, m.beginRequested(from, q, ready)
		}
	}
	return nil, fmt.Errorf("announced hand-off %s: %w", ready.ID, scstore.ErrNotFound)
}

func (m *Mover) beginRequested(to meta.DiskID, q message.Prepare, ready message.Ready) error {
	var volumes []Leaving
	for _, v := range q.Volumes {
		volumes = append(volumes, m.o.Leaving(v.ID))
	}
	s := m.newSource(q.ID, to, volumes)
	s.news.intended = true
	if !s.takeReady(ready) {
		return s.abandon(fmt.Errorf("hand-off %s was announced for other volumes: %w", q.ID, scstore.ErrInvalid))
	}
	if err := s.join(); err != nil {
		return err
	}
	if !slices.EqualFunc(q.Volumes, s.fences, func(v message.PreparedVolume, f scstore.Fence) bool { return v.Fence == f }) {
		return s.abandon(fmt.Errorf("hand-off %s was announced under other fences: %w", q.ID, scstore.ErrBusy))
	}
	failpoint.Hit("source:requested") // READY has arrived, and requests are still answered here
	if !s.begin(handoff.Requested(q.ID, s.rtt, m.o.Now())) {
		return fmt.Errorf("this host is closing: %w", scstore.ErrClosed)
	}
	s.read() // the intent may have been dropped before there was a Source to review
	return nil
}

// TakeBack is Continue for an announced hand-off of which a volume is still written here, and has no draining mark.
// Cancel would take the volumes from the guest, which waits at the target. If the log has not decided, the crash came
// between two marks, so nothing was sent: the marks are removed, and the next READY begins another attempt.
func (m *Mover) TakeBack(id meta.HandOffID, to meta.DiskID, volumes []Leaving) {
	m.start(func(ctx context.Context) {
		g := volumes[0].Group()
		current := func() (is bool) { // an older state may lack a decision on which this host has acted
			_ = m.o.Log.View(g, func(st *meta.State) { is = m.o.Self.IsCurrent(st) }) // the log only fails when the host ends
			return is
		}
		for !retry.Until(ctx, time.Minute, current) {
			if ctx.Err() != nil {
				return
			}
		}
		var err error
		if intent, _, undecided := m.announced(g, id); undecided {
			for _, v := range volumes {
				err = errors.Join(err, v.Resume())
			}
			m.o.Review(g, intent.Volumes)
		} else {
			err = m.Continue(id, to, volumes)
		}
		if err != nil {
			m.o.Logger.Error("hand-off: the volumes stay as they are", "hand_off", id, "err", err)
		}
	})
}
