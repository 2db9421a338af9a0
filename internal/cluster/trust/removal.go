package trust

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/cluster/clusterfile"
	"scstore/internal/cluster/reach"
)

// pollPeriod is the time between two questions to a host for which this one waits.
const pollPeriod = 100 * time.Millisecond

// Away returns the names of the active hosts that are not connected, except one.
func (m *Manager) Away(except meta.HostID) (names []string) {
	for _, h := range m.others(m.o.View.Load()) {
		if h.Disk != except && !m.o.Hears(h.Disk) {
			names = append(names, h.Name)
		}
	}
	return names
}

// Unaware waits briefly until the active hosts know that a host was removed. It returns the names of those that still accept it.
func (m *Manager) Unaware(ctx context.Context, removed meta.HostID) (names []string) {
	ctx, cancel := context.WithTimeout(ctx, reach.Timeout)
	defer cancel()
	hosts := m.others(m.o.View.Load())
	aware := make([]bool, len(hosts))
	var asking sync.WaitGroup
	for i, h := range hosts {
		asking.Go(func() { aware[i] = m.o.Hears(h.Disk) && m.awaitRemoval(ctx, h.Disk, removed) })
	}
	asking.Wait()
	for i, h := range hosts {
		if !aware[i] {
			names = append(names, h.Name)
		}
	}
	return names
}

// awaitRemoval reports whether a host learns of a removal before ctx ends.
func (m *Manager) awaitRemoval(ctx context.Context, host, removed meta.HostID) bool {
	for {
		r, err := m.ask(ctx, host)
		if errors.Is(err, scstore.ErrNotFound) { // An earlier release cannot say. It is connected, so it follows the log.
			return true
		}
		if slices.ContainsFunc(r.Known.Hosts, func(h clusterfile.KnownHost) bool { return h.Disk == removed && h.Removed }) {
			return true
		}
		if pause(ctx, pollPeriod) != nil {
			return false
		}
	}
}

// pause returns the cause of ctx if that ends within the time.
func pause(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}
