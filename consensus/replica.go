package consensus

import (
	"fmt"
	"io"

	sm "github.com/lni/dragonboat/v4/statemachine"

	"scstore"
	"scstore/consensus/meta"
)

// replica is the state machine that the log drives. The library creates a new one at each
// start of a group, restores it from a snapshot and applies the later entries.
//
// An unreadable entry or snapshot halts the group on this host. Neither it nor any later
// entry is applied, proposals and reads get the error, and no more snapshots are taken, so
// that the log keeps the entry. Cluster.Failed tells the host to end. A newer version can
// start with the folder and apply the entry. If this version skipped it instead, its state
// would differ from that of the others.
type replica struct {
	g     *group
	state *meta.State
	past  past
}

func (g *group) newReplica() *replica {
	return &replica{g: g, state: orDefault(g.options.first, meta.NewGroup(g.id))}
}

// Update applies entries in the order of the log. Step W7 is in package meta.
func (r *replica) Update(entries []sm.Entry) ([]sm.Entry, error) {
	r.g.mu.Lock()
	defer r.g.mu.Unlock()
	for i := range entries {
		if r.g.halted != nil {
			break
		}
		r.apply(entries[i])
	}
	return entries, nil
}

// apply applies one entry, answers its waiting callers on this host, and notifies the
// watchers.
// Precondition: g.mu is held.
func (r *replica) apply(raw sm.Entry) {
	e, err := parseEntry(raw.Cmd, r.g.c.options.Cluster)
	if err == nil && e.group != r.g.id {
		err = fmt.Errorf("entry of group %d: %w", e.group, scstore.ErrCorrupt)
	}
	if err != nil {
		r.halt(unreadable(fmt.Errorf("entry %d: %w", raw.Index, err)))
		return
	}
	results := make([]meta.Result, len(e.commands))
	for i, c := range e.commands {
		results[i] = r.state.Apply(c)
		r.show()
		r.announce(Event{Index: raw.Index, Applied: r.state.Applied(), Command: c, Result: results[i]})
	}
	r.past.add(raw.Index, raw.Cmd, results) // before g.mu is released, because it belongs to the state
	if applied := r.g.c.options.applied; applied != nil {
		applied(r.g.id, raw.Index, results)
	}
	if e.origin == r.g.c.origin {
		r.g.queue.applied(e.sequence, results)
	}
}

// show makes this replica's state the one that View reads, unless it is still behind its
// predecessor's.
// Precondition: g.mu is held.
func (r *replica) show() {
	if r.g.shown != r && r.state.Applied() >= r.g.shown.state.Applied() {
		r.g.shown = r
	}
}

// announce queues an event for each watcher, once.
// Precondition: g.mu is held.
func (r *replica) announce(e Event) {
	if e.Applied <= r.g.announced {
		return
	}
	r.g.announced = e.Applied
	for _, w := range r.g.watchers {
		w.publish(e)
	}
}

// unreadable adds a hint to the error of an entry or snapshot that this program cannot
// read.
func unreadable(err error) error {
	return scstore.Hint(err, "start the version of scstore that the other hosts run")
}

// halt halts the group on this host for good.
// Precondition: g.mu is held.
func (r *replica) halt(err error) {
	r.g.halted = fmt.Errorf("group %d stands still: %w", r.g.id, err)
	r.g.c.fail(r.g.halted)
}

// Lookup is not used: reads access the state directly.
func (r *replica) Lookup(any) (any, error) { return nil, nil }

// PrepareSnapshot captures the content of a snapshot; nil for a halted group.
func (r *replica) PrepareSnapshot() (any, error) {
	r.g.mu.RLock()
	defer r.g.mu.RUnlock()
	if r.g.halted != nil {
		return []byte(nil), nil
	}
	return groupSnapshot(r.g.c.options.Cluster, r.g.id, r.past.recent(), r.state), nil
}

// SaveSnapshot writes the content that PrepareSnapshot captured. Entries are applied
// meanwhile.
func (r *replica) SaveSnapshot(prepared any, w io.Writer, _ sm.ISnapshotFileCollection, _ <-chan struct{}) error {
	b, ok := prepared.([]byte)
	if !ok || len(b) == 0 {
		return sm.ErrSnapshotAborted
	}
	_, err := w.Write(b)
	return err
}

// RecoverFromSnapshot replaces the state with a later one of the same history.
func (r *replica) RecoverFromSnapshot(from io.Reader, _ []sm.SnapshotFile, _ <-chan struct{}) error {
	b, err := io.ReadAll(io.LimitReader(from, maxGroupSnapshotBytes+1))
	if err != nil {
		return err
	}
	id, fingerprints, state, err := parseGroupSnapshot(b, r.g.c.options.Cluster)
	if err == nil && (id != r.g.id || state.Group() != id) {
		err = fmt.Errorf("snapshot of group %d with the state of group %d: %w", id, state.Group(), scstore.ErrCorrupt)
	}
	r.g.mu.Lock()
	defer r.g.mu.Unlock()
	next := past{fingerprints}
	switch own := r.past.last(); {
	case err != nil:
		r.halt(unreadable(err))
		return nil
	case next.relate(own) == fingerprintDiffers: // accepting it would discard what only this host has
		r.halt(OtherPast(r.g.id, own.Index, "the leader of the cluster"))
		return nil
	}
	r.state, r.past = state, next
	r.show()
	if !r.g.begun.Load() {
		r.g.announced = state.Applied()
		return nil
	}
	r.announce(Event{Index: next.last().Index, Applied: state.Applied(), Gap: true})
	return nil
}

// Close is called when the replica has stopped. The state stays readable.
func (r *replica) Close() error { return nil }
