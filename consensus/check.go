package consensus

import (
	"context"
	"errors"
	"fmt"
	"math"
	"os"
	"time"

	"github.com/lni/dragonboat/v4"
	"github.com/lni/dragonboat/v4/config"
	"github.com/lni/dragonboat/v4/raftio"
	pb "github.com/lni/dragonboat/v4/raftpb"
	"github.com/lni/vfs"

	"scstore"
	"scstore/consensus/meta"
)

// checkTicks delays elections for hours in the replicas that Check starts.
const checkTicks = 1 << 16

// Check examines the folder of a Cluster that no process has open: whose it is, and whether
// its log opens and knows these replicas. It calls read with the state of each group up to
// the last entry that this host knows to be decided. It sends and proposes nothing. Errors:
// ErrInvalid, ErrCorrupt, ErrVersion; the system's; ctx's cause.
func Check(ctx context.Context, dir string, cluster scstore.ClusterID, disk scstore.StoreID, groups []Group, read func(scstore.GroupID, *meta.State)) error {
	c, err := openStopped(ctx, dir, ClusterOptions{Cluster: cluster, Disk: disk}, groups)
	if err != nil {
		return err
	}
	for _, g := range groups {
		if err = c.AwaitDecided(ctx, g.ID); err == nil {
			err = c.View(g.ID, func(s *meta.State) { read(g.ID, s) })
		}
		if err != nil {
			break
		}
	}
	return errors.Join(err, c.Close())
}

// openStopped opens the log of a stopped host without a network and without elections.
func openStopped(ctx context.Context, dir string, o ClusterOptions, groups []Group) (*Cluster, error) {
	entries, err := os.ReadDir(dir)
	switch {
	case errors.Is(err, os.ErrNotExist):
		return nil, lostLog(fmt.Errorf("the directory %q is missing: %w", dir, scstore.ErrCorrupt))
	case err == nil && len(entries) == 0:
		return nil, lostLog(fmt.Errorf("the directory %q is empty: %w", dir, scstore.ErrCorrupt))
	case err != nil:
		return nil, err
	}
	o.Transport, o.ElectionTicks, o.PreferInterval = deafFactory{}, checkTicks, time.Hour
	o.FS = orDefault[vfs.FS](o.FS, vfs.Default) // free space does not matter: nothing is written
	o.SnapshotEntries = math.MaxInt32           // a snapshot would remove the entries that somebody may want to read
	for _, g := range groups {
		o.Groups = append(o.Groups, Group{ID: g.ID, Replica: g.Replica, NonVoting: g.NonVoting})
	}
	return OpenCluster(ctx, dir, o)
}

// AwaitDecided waits until this host has applied all entries that its log knew to be decided at the start. It
// needs no other host. Errors: the group's if it is halted; ctx's cause.
func (c *Cluster) AwaitDecided(ctx context.Context, id scstore.GroupID) error {
	g, err := c.group(id)
	if err != nil {
		return err
	}
	last, err := c.lastDecided(id)
	if err != nil {
		return err
	}
	for {
		g.mu.RLock()
		applied, halted := g.shown.past.last().Index, g.halted
		g.mu.RUnlock()
		if halted != nil || applied >= last {
			return halted
		}
		if err := sleep(ctx, time.Millisecond); err != nil { // programs wait for this at a restart
			return err
		}
	}
}

// lastDecided returns the index of the last entry with commands that this host's log knows
// to be decided, or 0 if there is none after the newest snapshot.
func (c *Cluster) lastDecided(id scstore.GroupID) (last uint64, err error) {
	err = c.call(func(host *dragonboat.NodeHost) error {
		log, err := host.GetLogReader(uint64(id))
		if err != nil {
			return err
		}
		state, _ := log.NodeState()
		first, _ := log.GetRange()
		for low := max(first, log.Snapshot().Index+1); low <= state.Commit; {
			entries, err := log.Entries(low, state.Commit+1, MaxSharedBytes)
			if err != nil || len(entries) == 0 {
				return err
			}
			for _, e := range entries {
				if (e.Type == pb.ApplicationEntry || e.Type == pb.EncodedEntry) && len(e.Cmd) > 0 {
					last = e.Index
				}
			}
			low = entries[len(entries)-1].Index + 1
		}
		return nil
	})
	return last, err
}

// deafFactory creates a transport that reaches no host.
type deafFactory struct{}

func (deafFactory) Create(config.NodeHostConfig, raftio.MessageHandler, raftio.ChunkHandler) raftio.ITransport {
	return deaf{}
}

func (deafFactory) Validate(string) bool { return true }

type deaf struct{}

var errDeaf = fmt.Errorf("nothing is sent: %w", scstore.ErrClosed)

func (deaf) Name() string { return "deaf" }
func (deaf) Start() error { return nil }
func (deaf) Close() error { return nil }

func (deaf) GetConnection(context.Context, string) (raftio.IConnection, error) { return nil, errDeaf }

func (deaf) GetSnapshotConnection(context.Context, string) (raftio.ISnapshotConnection, error) {
	return nil, errDeaf
}
