package catalog

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"scstore"
	"scstore/consensus/meta"
)

const (
	// touchPeriod is the pause between two entries with the times of Touch. It bounds what guests that keep writing add to the log.
	touchPeriod = 10 * time.Second
	// lastTouchPatience is how long a stopping host waits for the log to get the remaining times.
	lastTouchPatience = time.Second
)

// mtimes are modification times, in nanoseconds since 1970.
type mtimes map[scstore.VolumeID]int64

// touches has the modification times that this host shows, and the log does not have yet. A crash loses them, so a file
// then has the time of an earlier write.
type touches struct {
	// turn has a token while times are proposed, so that one of Touch cannot overtake a later one that a program sets.
	turn   chan struct{}
	added  chan struct{} // has a token if there may be times to publish
	urgent chan struct{} // has a token if they are due before the end of touchPeriod

	mu    sync.Mutex
	times mtimes
}

func newTouches() *touches {
	return &touches{
		turn: make(chan struct{}, 1), added: make(chan struct{}, 1), urgent: make(chan struct{}, 1), times: mtimes{},
	}
}

// Touch sets the modification time of a file whose content has changed outside a mount, and returns that time. It never waits:
// Inode shows the time at once, and other hosts get it from ServeTouches.
func (c *Catalog) Touch(id scstore.VolumeID) (mtimeNs int64) {
	t := c.touches
	t.mu.Lock()
	defer t.mu.Unlock()
	mtimeNs = now()
	t.times[id] = mtimeNs
	signal(t.added)
	return mtimeNs
}

// HastenTouch has the time of Touch published without a pause, because no further change is expected. It does not wait.
func (c *Catalog) HastenTouch(id scstore.VolumeID) {
	if _, ok := c.touches.timeOf(id); ok {
		signal(c.touches.urgent)
	}
}

// ServeTouches publishes the times of Touch until ctx ends, and then the remaining ones.
func (c *Catalog) ServeTouches(ctx context.Context) {
	for ctx.Err() == nil {
		select {
		case <-c.touches.added:
		case <-ctx.Done():
			continue
		}
		c.publishTouches(ctx)
		select {
		case <-time.After(touchPeriod):
		case <-c.touches.urgent:
		case <-ctx.Done():
		}
	}
	last, cancel := context.WithTimeout(context.WithoutCancel(ctx), lastTouchPatience)
	defer cancel()
	c.publishTouches(last)
}

// publishTouches proposes all times. They stay for the next round if that fails.
func (c *Catalog) publishTouches(ctx context.Context) {
	err := c.touches.replace(ctx, c.touches.all, func(times mtimes) error {
		var ops []meta.Op
		for id := range times {
			if inode, err := c.Inode(id); err == nil { // else the file is gone
				ops = append(ops, meta.SetAttr{ID: id, Set: meta.AttrMtime, MtimeNs: times[id], AtNs: inode.CtimeNs})
			}
		}
		for some := range slices.Chunk(ops, meta.MaxWritten) {
			if _, err := c.log.ProposeAll(ctx, meta.GroupNamespace, some); err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil {
		c.logger.Debug("other hosts do not know the modification times of some files yet", "err", err)
		signal(c.touches.added)
	}
}

// supersede calls propose, which sets the modification times of files in the log, and ends the effect of earlier touches.
func (t *touches) supersede(ctx context.Context, propose func() error, ids ...scstore.VolumeID) error {
	earlier := func() mtimes { return t.of(ids...) }
	return t.replace(ctx, earlier, func(mtimes) error { return propose() })
}

// replace passes the times that pick returns to propose. If that succeeds, it forgets those that have not changed meanwhile.
func (t *touches) replace(ctx context.Context, pick func() mtimes, propose func(mtimes) error) error {
	if len(pick()) == 0 {
		return propose(nil)
	}
	select {
	case t.turn <- struct{}{}:
		defer func() { <-t.turn }()
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	times := pick()
	if err := propose(times); err != nil {
		return err
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	for id, at := range times {
		if t.times[id] == at {
			delete(t.times, id)
		}
	}
	return nil
}

func (t *touches) all() mtimes {
	t.mu.Lock()
	defer t.mu.Unlock()
	return maps.Clone(t.times)
}

func (t *touches) of(ids ...scstore.VolumeID) mtimes {
	t.mu.Lock()
	defer t.mu.Unlock()
	times := mtimes{}
	for _, id := range ids {
		if at, ok := t.times[id]; ok {
			times[id] = at
		}
	}
	return times
}

// timeOf returns the time of a file, if the log does not have it.
func (t *touches) timeOf(id scstore.VolumeID) (mtimeNs int64, ok bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	mtimeNs, ok = t.times[id]
	return mtimeNs, ok
}

// signal puts a token into a channel, unless it has one.
func signal(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}
