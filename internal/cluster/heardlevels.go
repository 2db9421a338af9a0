package cluster

import (
	"context"
	"fmt"
	"slices"
	"sync"

	"scstore"
	"scstore/consensus/meta"
)

// heardLevels remembers which level each other host has named since its latest start. A removal cannot wait for a host
// that is down, and without meta.LevelHistory it would be final. So for that level the host's last word counts.
type heardLevels struct {
	byDisk sync.Map // of heardLevel
}

type heardLevel struct {
	boots uint64 // see meta.Host
	level meta.Level
}

// hostsBelow returns the other hosts, unless the namespace has a level, which shows that they all know it.
func hostsBelow(c *Cluster, level meta.Level) (hosts []meta.Host) {
	_ = c.View(meta.GroupNamespace, func(s *meta.State) { // the log only fails when the host ends
		if s.Level() < level {
			hosts = s.Hosts()
		}
	})
	return slices.DeleteFunc(hosts, func(h meta.Host) bool { return h.State == meta.HostRemoved || h.Disk == c.disk })
}

func (l *heardLevels) of(h meta.Host) (meta.Level, bool) {
	stored, _ := l.byDisk.Load(h.Disk)
	heard, ok := stored.(heardLevel)
	return heard.level, ok && heard.boots == h.Boots
}

// refresh asks the connected hosts that have started since they were last asked.
func (l *heardLevels) refresh(c *Cluster) {
	for _, h := range hostsBelow(c, meta.LevelHistory) {
		if _, known := l.of(h); known || !slices.ContainsFunc(c.Status().Hosts, func(s HostStatus) bool { return s.Disk == h.Disk && s.Answers() }) {
			continue
		}
		if level, err := c.reach.Hello(c.ctx, h.Disk); err == nil {
			l.byDisk.Store(h.Disk, heardLevel{h.Boots, level})
		}
	}
}

// checkAll returns an error unless all hosts know a level. Errors: ErrBusy.
func (l *heardLevels) checkAll(ctx context.Context, c *Cluster, level meta.Level) error {
	for _, h := range hostsBelow(c, level) {
		knows, err := c.reach.Hello(ctx, h.Disk)
		if last, known := l.of(h); err != nil && known && level == meta.LevelHistory {
			knows, err = last, nil
		}
		if err != nil {
			return scstore.Hint(fmt.Errorf("cannot find out which release host %s runs: %v: %w", h.Name, err, scstore.ErrBusy), "start that host, or remove it from the cluster")
		} else if knows < level {
			return scstore.Hint(fmt.Errorf("host %s runs an earlier release: %w", h.Name, scstore.ErrBusy), "upgrade that host")
		}
	}
	return nil
}
