package catalog

import (
	"context"

	"scstore/consensus"
	"scstore/consensus/meta"
)

// Feed delivers the changes of the tree by all hosts, in the order of the log.
type Feed struct{ watcher *consensus.Watcher }

// Event is the effect of one log command.
type Event struct {
	Changes []meta.Change
	Gap     bool // events were skipped: anything may have changed
}

// Follow starts a feed of future changes. To keep a copy of the tree, call Follow first and
// read the tree afterwards: the feed may repeat a change that the copy has already.
func (c *Catalog) Follow() (*Feed, error) {
	w, err := c.log.Watch(meta.GroupNamespace)
	if err != nil {
		return nil, err
	}
	return &Feed{w}, nil
}

// Next waits for the next event. Errors: ctx's cause; ErrClosed.
func (f *Feed) Next(ctx context.Context) (Event, error) {
	for {
		e, err := f.watcher.Next(ctx)
		if err != nil {
			return Event{}, err
		}
		if changes := meta.Changes(e.Command.Op, e.Result); e.Gap || len(changes) > 0 {
			return Event{Changes: changes, Gap: e.Gap}, nil
		}
	}
}

// Close ends the feed.
func (f *Feed) Close() { f.watcher.Close() }
