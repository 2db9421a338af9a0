package catalog

import (
	"context"

	"scstore/consensus"
	"scstore/consensus/meta"
)

// Feed delivers the changes of the tree by all hosts, in the order of the log. It skips some if its reader falls behind,
// or if the state comes from another host. So a reader needs another way to learn of those.
type Feed struct{ watcher *consensus.Watcher }

// Follow starts a feed of future changes.
func (c *Catalog) Follow() (*Feed, error) {
	w, err := c.log.Watch(meta.GroupNamespace)
	if err != nil {
		return nil, err
	}
	return &Feed{w}, nil
}

// Next waits for the changes of the next command that has some. Errors: ctx's cause; ErrClosed.
func (f *Feed) Next(ctx context.Context) ([]meta.Change, error) {
	for {
		e, err := f.watcher.Next(ctx)
		if err != nil {
			return nil, err
		}
		if changes := meta.Changes(e.Command.Op, e.Result); len(changes) > 0 {
			return changes, nil
		}
	}
}

// Close ends the feed.
func (f *Feed) Close() { f.watcher.Close() }
