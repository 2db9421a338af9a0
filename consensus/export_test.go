package consensus

import (
	"context"
	"time"

	"github.com/lni/vfs"

	"scstore"
	"scstore/consensus/meta"
)

// ProposeBytes puts bytes into a group's log as they are, as another version's host
// might.
func (c *Cluster) ProposeBytes(ctx context.Context, id scstore.GroupID, b []byte) error {
	g, err := c.group(id)
	if err != nil {
		return err
	}
	ctx, cancel := c.bounded(ctx)
	defer cancel()
	_, err = c.host.SyncPropose(ctx, g.session, b)
	return err
}

// PlainEntry is an entry as hosts propose them.
func PlainEntry(cluster scstore.ClusterID, group scstore.GroupID, c meta.Command) []byte {
	return entry{group: group, commands: []meta.Command{c}}.encode(cluster)
}

// NewerEntry is an entry of a version to come.
func NewerEntry(cluster scstore.ClusterID, group scstore.GroupID, c meta.Command) []byte {
	b := PlainEntry(cluster, group, c)
	b[4]++
	sum := entryChecksum(b, cluster)
	return append(append(b[:40:40], byte(sum>>24), byte(sum>>16), byte(sum>>8), byte(sum)), b[entryHeaderBytes:]...)
}

// Disturb gives a host another digest for its newest entry, as another refusal did in release
// 0.1.
func (c *Cluster) Disturb(id scstore.GroupID) {
	g, err := c.group(id)
	if err != nil {
		panic(err)
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	fingerprints := g.shown.past.fingerprints
	fingerprints[len(fingerprints)-1].Digest++
}

// Pause stops a replica for a while, as a leader does whom nobody follows.
func (c *Cluster) Pause(id scstore.GroupID, d time.Duration) error {
	g, err := c.group(id)
	if err != nil {
		return err
	}
	return g.restart(c.ctx, d, false)
}

// LogFS is the file system that the library uses on a real disk.
func LogFS(under vfs.FS, dir string) vfs.FS {
	return newLogFS(under, &space{}, &synced{under: under, dir: dir, logs: map[string]prefix{}})
}
