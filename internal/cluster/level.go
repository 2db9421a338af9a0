package cluster

import (
	"context"
	"errors"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/base/retry"
)

// Raise lets a group follow the rules of a later level, if every host of the cluster knows them.
// Earlier releases cannot join or continue in the cluster from then on. It returns false if the
// group had that level already. Errors: ErrBusy if a host runs an earlier release or does not
// answer, with a hint; those of Propose. It can be repeated.
func (c *Cluster) Raise(ctx context.Context, g meta.GroupID, level meta.Level) (bool, error) {
	return raise(ctx, c, g, level, &heardLevels{})
}

// raise is Raise, with what is known of hosts that do not answer.
func raise(ctx context.Context, c *Cluster, g meta.GroupID, level meta.Level, heard *heardLevels) (bool, error) {
	if err := c.Read(ctx, meta.GroupNamespace, func(*meta.State) {}); err != nil {
		return false, err
	}
	known := false
	if err := c.View(g, func(s *meta.State) { known = s.Level() >= level }); err != nil || known {
		return false, err
	}
	if err := heard.checkAll(ctx, c, level); err != nil {
		return false, err
	}
	if _, err := c.Propose(ctx, g, meta.SetLevel{Level: level}); err != nil {
		return false, err
	}
	c.log.Info("earlier releases cannot join this cluster any more", "group", uint64(g), "feature_level", uint64(level))
	return true, nil
}

// raiseAgain is how long TryRaise remembers that a host is down or runs an earlier release.
const raiseAgain = 10 * time.Second

// TryRaise is Raise for a caller that can do without the level, and reports whether the group has it. It raises the
// namespace too, so that no host has to be asked for other groups.
func (c *Cluster) TryRaise(ctx context.Context, g meta.GroupID, level meta.Level) (has bool) {
	if c.View(g, func(s *meta.State) { has = s.Level() >= level }) != nil || has {
		return has
	}
	if at := c.unraised.Load(); at != nil && time.Since(*at) < raiseAgain {
		return false
	}
	ctx = retry.Ensure(ctx)
	_, err := raise(ctx, c, meta.GroupNamespace, level, &c.levels)
	if err == nil {
		_, err = c.Raise(ctx, g, level)
	}
	if errors.Is(err, scstore.ErrBusy) {
		c.unraised.Store(new(time.Now()))
		c.log.Warn("the cluster keeps the rules of an earlier release", "feature_level", uint64(level), "err", err)
	}
	return err == nil
}

// CanRaise reports whether TryRaise would succeed now. It changes nothing.
func (c *Cluster) CanRaise(ctx context.Context, level meta.Level) bool {
	return c.levels.checkAll(ctx, c, level) == nil
}
