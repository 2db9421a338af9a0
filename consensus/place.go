package consensus

import (
	"context"
	"errors"
	"fmt"
	"os"
	"sync/atomic"
	"time"

	"github.com/lni/dragonboat/v4"
	"github.com/lni/dragonboat/v4/config"
	"github.com/lni/dragonboat/v4/raftio"
	pb "github.com/lni/dragonboat/v4/raftpb"
	"github.com/lni/vfs"

	"scstore"
)

// The library records the absolute path of each snapshot that it writes. It opens that path
// to send the snapshot to a member that lags, and ends the process if there is no file. So
// after a folder was moved or its host renamed, each group takes a new snapshot before this
// host sends one. The file place-GROUP records where the group's newest snapshot was
// written. It is only compared; if it is damaged, the cost is one extra snapshot.

// place returns the content of that file while the snapshots are where the library expects
// them.
func (c *Cluster) place() ([]byte, error) {
	hostname, err := os.Hostname()
	return []byte(hostname + "\n" + c.dir + "\n"), err
}

func (c *Cluster) placeFile(id scstore.GroupID) string {
	return c.under.PathJoin(c.dir, fmt.Sprintf("place-%d", id))
}

// isPlaced reports whether the group's newest snapshot is where the library expects it.
func (c *Cluster) isPlaced(id scstore.GroupID) (bool, error) {
	want, err := c.place()
	if err != nil {
		return false, err
	}
	got, err := readSmall(c.under, c.placeFile(id))
	if isMissing(err) {
		return false, nil
	}
	return string(got) == string(want), err
}

func (c *Cluster) setPlaced(id scstore.GroupID) error {
	want, err := c.place()
	if err != nil {
		return err
	}
	return errors.Join(writeSmall(c.under, c.placeFile(id), want), syncFolder(c.under, c.dir))
}

// refresh takes a snapshot of a group that was moved, or whose digests have changed (trail.go), once there is something to store: at
// the latest, the first entry of a leader.
func (c *Cluster) refresh(g *group) {
	if g.placed.Load() || time.Now().Before(g.nextRefresh) {
		return
	}
	g.nextRefresh = time.Now().Add(c.options.PreferInterval)
	err := c.snapshot(c.ctx, g)
	if err == nil {
		err = c.setPlaced(g.id)
	}
	if err != nil {
		c.logger.Debug("cannot take a snapshot of a group that was moved", "group", g.id, "err", err)
		return
	}
	g.placed.Store(true)
}

// snapshot takes a snapshot of a group. Errors: ErrBusy if nothing was applied since the
// last one, or it is not possible now.
func (c *Cluster) snapshot(ctx context.Context, g *group) error {
	bounded, cancel := c.bounded(ctx)
	defer cancel()
	option := dragonboat.SnapshotOption{OverrideCompactionOverhead: true, CompactionOverhead: uint64(c.options.TrailingEntries)}
	var request *dragonboat.RequestState
	if err := c.call(func(host *dragonboat.NodeHost) (err error) {
		request, err = host.RequestSnapshot(uint64(g.id), option, c.timeLeft(bounded))
		return err
	}); err != nil {
		return err
	}
	select {
	case r := <-request.AppliedC():
		request.Release()
		if !r.Completed() {
			return fmt.Errorf("no snapshot: %w", scstore.ErrBusy)
		}
		return nil
	case <-bounded.Done():
		return c.waited(ctx, scstore.ErrBusy)
	}
}

// allPlaced reports whether snapshots may be sent.
func (c *Cluster) allPlaced() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, g := range c.groups {
		if !g.placed.Load() {
			return false
		}
	}
	return true
}

var errNotPlaced = fmt.Errorf("the directory was moved: no snapshot to send yet: %w", scstore.ErrBusy)

// gate is a transport that refuses to send snapshots while one of them may have a wrong
// path. The library retries.
type gate struct {
	config.TransportFactory
	open *atomic.Pointer[Cluster]
	keep func(raftio.MessageHandler)
}

func (t gate) Create(o config.NodeHostConfig, messages raftio.MessageHandler, chunks raftio.ChunkHandler) raftio.ITransport {
	t.keep(messages)
	noted := func(batch pb.MessageBatch) {
		if c := t.open.Load(); c != nil {
			c.noteSuccessors(batch)
			c.noteTransfers(batch)
		}
		messages(batch)
	}
	return gatedTransport{ITransport: t.TransportFactory.Create(o, noted, chunks), open: t.open}
}

type gatedTransport struct {
	raftio.ITransport
	open *atomic.Pointer[Cluster]
}

func (t gatedTransport) GetSnapshotConnection(ctx context.Context, target string) (raftio.ISnapshotConnection, error) {
	if c := t.open.Load(); c == nil || !c.allPlaced() {
		return nil, errNotPlaced
	}
	return t.ITransport.GetSnapshotConnection(ctx, target)
}

// writeSmall replaces a file's content. The name is durable once the folder is synced.
func writeSmall(under vfs.FS, name string, content []byte) error {
	f, err := under.Create(name + newSuffix)
	if err != nil {
		return err
	}
	_, err = f.Write(content)
	if err == nil {
		err = f.Sync()
	}
	if err := errors.Join(err, f.Close()); err != nil {
		return err
	}
	return under.Rename(name+newSuffix, name)
}
