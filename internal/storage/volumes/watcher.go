package volumes

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"scstore"
	"scstore/consensus/handoff"
	"scstore/consensus/meta"
	"scstore/internal/storage/replica"
)

const (
	// watchInterval is the time between two checks of the announcements that concern this host.
	watchInterval = 250 * time.Millisecond
	// idleWatchInterval is that time while there are none. An export that is opened or closed ends the wait.
	idleWatchInterval = 5 * time.Second
	// maxRenewInterval limits the time between two renewals, so that most of a lease is left when the last client leaves.
	maxRenewInterval = 20 * time.Second
)

// Watcher follows the clients of announced moves. At a destination it renews the announcement while a client is there. At
// an owner it starts the hand-off when the last writer has left, which moves a guest that only reads.
type Watcher struct {
	*state
	local *LocalUse
	wake  chan struct{}

	mu      sync.Mutex
	watched map[handoff.Announcement]*watched
}

// watched is what a host knows about an announcement beyond the log. Watcher.mu guards it.
type watched struct {
	replica.Announcement
	since   time.Time // when this process announced it; zero if it did not
	left    bool      // a writer has left the owner
	renewed time.Time
	busy    bool // a request is under way
}

// departure describes a client that has left a writable export.
type departure struct {
	volume scstore.VolumeID
	since  time.Time // when it connected
	writer bool      // it has written, or it runs a guest
}

// watch returns the record of an announcement. mu is held.
func (w *Watcher) watch(a replica.Announcement) *watched {
	if w.watched[a.ID] == nil {
		w.watched[a.ID] = &watched{Announcement: a}
	}
	return w.watched[a.ID]
}

// announced records that this host has just made an announcement.
func (w *Watcher) announced(a replica.Announcement) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.watch(a).since = time.Now()
	w.wakeUp()
}

// leaves records a departure. NBD does not say whether a client means to write. One that came after the announcement
// and only looked, such as nbdinfo or a backup, must not move the volume.
func (w *Watcher) leaves(d departure) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if a, ok := w.announcements().Of(d.volume); ok && a.From == w.Here {
		known := w.watch(a)
		known.left = known.left || d.writer || d.since.Before(known.since)
		w.wakeUp()
	}
}

func (w *Watcher) wakeUp() {
	select {
	case w.wake <- struct{}{}:
	default:
	}
}

// Watch runs until ctx ends, which must be before the NBD server ends its connections: they would look like departures.
func (w *Watcher) Watch(ctx context.Context) {
	var requests sync.WaitGroup
	defer requests.Wait()
	for ctx.Err() == nil {
		for _, u := range w.local.guests.Sweep() {
			w.leaves(departure{volume: u.Volume, since: time.Now(), writer: u.Writes() && !u.Displaced})
		}
		pause := idleWatchInterval
		list, ended := w.refresh()
		for _, a := range list {
			pause = watchInterval
			if request := w.due(a); request != nil && ctx.Err() == nil {
				requests.Go(func() { request(ctx) })
			}
		}
		for _, a := range ended {
			requests.Go(func() { w.finish(ctx, a) })
		}
		select {
		case <-ctx.Done():
		case <-w.wake:
		case <-time.After(pause):
		}
	}
}

// refresh returns the announcements from and to this host, and those that have ended since the last call.
func (w *Watcher) refresh() (list, ended []replica.Announcement) {
	w.mu.Lock()
	defer w.mu.Unlock()
	list = slices.DeleteFunc(w.announcements().List(), func(a replica.Announcement) bool { return a.From != w.Here && a.To != w.Here })
	maps.DeleteFunc(w.watched, func(id handoff.Announcement, known *watched) bool {
		gone := !slices.ContainsFunc(list, func(a replica.Announcement) bool { return a.ID == id })
		if gone {
			ended = append(ended, known.Announcement)
		}
		return gone
	})
	return list, ended
}

// due returns the request that an announcement needs now, or nil.
func (w *Watcher) due(a replica.Announcement) func(context.Context) {
	if !a.Current {
		return nil
	}
	used := slices.ContainsFunc(a.Volumes(), w.local.isWritten)
	w.mu.Lock()
	defer w.mu.Unlock()
	known, request := w.watch(a), w.announcements().Take
	switch {
	case known.busy:
		return nil
	case a.To == w.Here && used && time.Since(known.renewed) >= min(a.Lease/4, maxRenewInterval):
		known.renewed, request = time.Now(), w.announcements().Renew
	case a.Begun, known.left && !used:
	default:
		return nil
	}
	known.busy = true
	return func(ctx context.Context) {
		// A request that waited long for its host could arrive when the volume has a writer again.
		ctx, cancel := context.WithTimeout(ctx, askTimeout)
		defer cancel()
		if err := request(ctx, a); err != nil {
			w.Logger.Debug("a request for an announced move will be repeated", "to", w.hostName(a.To), "err", err)
		}
		w.mu.Lock()
		defer w.mu.Unlock()
		known.busy = false
	}
}

// finish does at the former owner what the command does after an ordinary move.
func (w *Watcher) finish(ctx context.Context, a replica.Announcement) {
	for g, intent := range a.Intents {
		var d meta.Decision
		_ = w.Log.View(g, func(s *meta.State) { d, _ = s.Decided(intent.ID) }) // the log only fails when the host ends
		if a.From != w.Here || d.Outcome != meta.OutcomeHandedOff {
			continue
		}
		for _, id := range intent.Volumes {
			w.Protection.Planner.KeepFormer(ctx, id, g, w.Here)
			if name, ok := w.local.names.NameHere(id.String()); ok {
				w.Moved(ctx, name, w.hostName(a.From), w.hostName(a.To))
			}
		}
	}
}
