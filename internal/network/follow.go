package network

import (
	"context"
	"sync"
	"time"

	"scstore/consensus/meta"
)

const (
	// The shortest and the longest pause before something that has failed is tried again. After a
	// start of the machine a device's namespace may not exist yet.
	minNetworkRetry = 200 * time.Millisecond
	maxNetworkRetry = 10 * time.Second
	// lookForNamespaces is how often this host checks that the namespaces of its devices are still
	// there, and its uplinks as it left them. A container that restarts has a new namespace.
	lookForNamespaces = 2 * time.Second
)

// retries paces what has failed: each pause is twice as long as the one before, until there was
// no trouble for a while.
type retries struct {
	pause time.Duration
	last  time.Time
}

// next returns the pause after a failure.
func (r *retries) next(now time.Time) time.Duration {
	r.pause = min(2*r.pause, maxNetworkRetry)
	if r.pause == 0 || now.Sub(r.last) > 2*maxNetworkRetry {
		r.pause = minNetworkRetry
	}
	r.last = now
	return r.pause
}

// watch reports changes by the commands of a group.
func (n *Networks) watch(ctx context.Context, g meta.GroupID) {
	w, err := n.o.Cluster.Watch(g)
	if err != nil {
		return // the log is closed
	}
	defer w.Close()
	for {
		signal(n.changed)
		for changed := false; !changed; {
			e, err := w.Next(ctx)
			if err != nil {
				return
			}
			changed = e.Gap || e.Changes(meta.ChangesNetworks) && !n.absorb(e.Command.Op)
		}
	}
}

// signal puts a token into a channel, unless it has one.
func signal(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// Serve keeps the networks up to date with the log until ctx ends.
func (n *Networks) Serve(ctx context.Context) {
	var watchers sync.WaitGroup
	defer watchers.Wait()
	for _, g := range append([]meta.GroupID{meta.GroupNamespace}, n.o.Groups...) {
		watchers.Go(func() { n.watch(ctx, g) })
	}
	watchers.Go(func() { n.publish(ctx) })
	watchers.Go(func() { n.inherit(ctx) })
	told := ""
	for pace := (retries{}); ctx.Err() == nil; {
		err := n.update(ctx)
		var again <-chan time.Time
		if err != nil || n.incomplete() {
			again = time.After(pace.next(time.Now()))
		}
		text := ""
		if err != nil {
			text = err.Error()
		}
		if text != "" && text != told && ctx.Err() == nil {
			n.o.Logger.Warn("networks are not up to date", "err", err)
		}
		told = text
		n.await(ctx, again, &pace)
	}
}

// inherit removes the table of an earlier process if no network needs it. That is known once the log is up to date.
func (n *Networks) inherit(ctx context.Context) {
	if _, err := n.o.Cluster.Ready(ctx); err == nil && n.anyExit(func(x *exits) bool { x.kernel.Inherit(); return x.kernel.Lost() }) {
		signal(n.changed)
	}
}

// await returns when the networks have to be updated. A device that has ended is created again
// after a pause, because the next one may end as soon.
func (n *Networks) await(ctx context.Context, again <-chan time.Time, pace *retries) {
	look := time.NewTicker(lookForNamespaces)
	defer look.Stop()
	if !n.hasNamespaces() && !n.anyExit(func(x *exits) bool { return len(x.list) > 0 }) {
		look.Stop()
	}
	for {
		select {
		case <-n.changed:
			return
		case <-again:
			return
		case <-n.ended:
			again = time.After(pace.next(time.Now()))
		case <-look.C:
			if n.misplaced() || n.anyExit((*exits).outdated) {
				return
			}
		case <-ctx.Done():
			return
		}
	}
}

// incomplete reports whether a device of this host is not open, or an exposed port.
func (n *Networks) incomplete() bool {
	return n.anyDevice(func(d *device) bool { return d.err != nil }) || n.anyRelay(func(r *exposure) bool { return r.err != nil }) || n.anyExit((*exits).broken)
}

func (n *Networks) anyExit(is func(*exits) bool) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return is(&n.exits)
}

// hasNamespaces reports whether a device of this host is in a namespace with a name.
func (n *Networks) hasNamespaces() bool {
	return n.anyDevice(func(d *device) bool { return d.place.Netns != "" })
}

// misplaced reports whether a device is in a namespace that another one has replaced.
func (n *Networks) misplaced() bool {
	return n.anyDevice(func(d *device) bool { return d.err == nil && d.place.Netns != "" && !d.namespace.Is(d.place.Netns) })
}

func (n *Networks) anyRelay(is func(*exposure) bool) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, r := range n.relays {
		if is(r) {
			return true
		}
	}
	return false
}

func (n *Networks) anyDevice(is func(*device) bool) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, d := range n.devices {
		if is(d) {
			return true
		}
	}
	return false
}
