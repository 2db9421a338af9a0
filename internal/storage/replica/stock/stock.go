// Package stock offers the blocks that this host and its site have to transfers, so that they do not come from
// another site again. It is the Host of package reuse.
//
// Fetched blocks enter the index as they arrive. What was written here, or before this start, is read when a
// transfer could use it (scan.go). For blocks that the index lacks, the other hosts of the site are asked by
// their sums (ask.go, serve.go, message.go).
//
// Invariants:
//
//	I1 It holds no pin and no mark, so it keeps no block from being freed and no volume from being removed.
//	I2 A scan looks only at volumes that were written since their last one, and reads only those blocks.
//	I3 A neighbour's block is used only if it has the sum that the source has sent.
//	I4 A neighbour sends only blocks that the asking volume could reuse if it were there.
//	I5 Whatever a neighbour does, the transfer goes on.
package stock

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"scstore"
	"scstore/fs/block"
	"scstore/internal/storage/replica/transfer"
	"scstore/propagate/reuse"
)

// Projects says which volumes may share content. Its methods may read the applied state, and must not wait.
type Projects interface {
	// Of returns the same text for the volumes of one project.
	Of(id scstore.VolumeID) string
	// IsPublic reports whether all projects may read an image.
	IsPublic(id scstore.VolumeID) bool
}

// Cluster knows volumes and hosts. Its methods may read the applied state, and must not wait.
type Cluster interface {
	// IsImage reports whether a volume is an image.
	IsImage(id scstore.VolumeID) bool
	// Owns reports whether guests of this host may write a volume.
	Owns(id scstore.VolumeID) bool
	// Awaited reports whether flushes of a volume wait for this site.
	Awaited(id scstore.VolumeID) bool
	// Neighbours returns the other hosts of this site that may have blocks; none if the source is at this site.
	Neighbours(source scstore.DiskID) []scstore.DiskID
}

// Options configures a Stock. All are required.
type Options struct {
	Blocks   *block.Store
	Net      transfer.Net
	Projects Projects
	Cluster  Cluster
	// Spawn runs f in a goroutine that its owner ends and joins. It reports false if that is closed.
	Spawn  func(f func(ctx context.Context)) bool
	Logger *slog.Logger
}

// Stock is safe for concurrent use.
type Stock struct {
	Index reuse.Index

	o        Options
	scanned  atomic.Uint64 // blocks
	patience atomic.Int64  // see SetPatience
	serving  chan struct{} // has a token for each query that is answered

	mu         sync.Mutex // only locks of the store come after it
	scans      scans
	round      round // of the latest transfer
	neighbours map[scstore.DiskID]*neighbour
	askers     map[scstore.DiskID]asker
	turn       int // rotates the neighbours of a large site
}

var _ reuse.SiteHost = (*Stock)(nil)

// New returns a Stock that knows no blocks yet.
func New(o Options) *Stock {
	var first [8]byte // so that neighbours do not take a round of this start for one of the last
	rand.Read(first[:])
	return &Stock{
		o: o, serving: make(chan struct{}, MaxServed), round: round{number: binary.BigEndian.Uint64(first[:])},
		scans:      scans{credit: reuse.MaxEntries, due: map[scstore.VolumeID]time.Time{}},
		neighbours: map[scstore.DiskID]*neighbour{}, askers: map[scstore.DiskID]asker{},
	}
}

// SetPatience makes each wait for a scan or a neighbour last at least d. With it, tests do not depend on the
// speed of their machine.
func (k *Stock) SetPatience(d time.Duration) { k.patience.Store(int64(d)) }

// atLeast returns the length of such a wait.
func (k *Stock) atLeast(d time.Duration) time.Duration {
	if least := time.Duration(k.patience.Load()); least > 0 {
		return max(d, least)
	}
	return d
}

// Project is that of reuse.Host.
func (k *Stock) Project(id scstore.VolumeID) string { return k.o.Projects.Of(id) }

// MayReuse is that of reuse.Host.
func (k *Stock) MayReuse(project string, from scstore.VolumeID) bool {
	return k.Project(from) == project || k.o.Projects.IsPublic(from)
}

// ReadBlock is that of reuse.Host. It reads the head of a table, so it keeps nothing from being removed.
func (k *Stock) ReadBlock(at reuse.Place, p []byte) bool {
	t, err := k.o.Blocks.Table(at.Volume)
	if err != nil || at.Block.Offset() >= t.SizeBytes() {
		return false
	}
	gaps, _, err := t.ReadBlocks(at.Block, p, nil, false)
	return err == nil && len(gaps) == 0
}

// Awaited is that of reuse.SiteHost.
func (k *Stock) Awaited(id scstore.VolumeID) bool { return k.o.Cluster.Awaited(id) }

// Staging is that of reuse.SiteHost. It spares scans the blocks of jumps. An owner's fetched blocks are no writes
// to the store, and those of its guests must still count.
func (k *Stock) Staging(id scstore.VolumeID) (end func()) {
	t, err := k.o.Blocks.Table(id)
	if err != nil || k.o.Cluster.Owns(id) {
		return func() {}
	}
	return t.Unnoted()
}

// Add makes the next scan read a volume that was here before this start. Of later data the store tells.
func (k *Stock) Add(id scstore.VolumeID) {
	if t, err := k.o.Blocks.Table(id); err == nil {
		t.NoteAll()
	}
}

// Remove says that a volume's table is gone.
func (k *Stock) Remove(id scstore.VolumeID) {
	k.Index.Remove(id)
	k.mu.Lock()
	defer k.mu.Unlock()
	delete(k.scans.due, id)
}
