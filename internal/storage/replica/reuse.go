package replica

import (
	"context"
	"encoding/binary"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/storage/replica/table"
	"scstore/internal/storage/replica/transfer"
	"scstore/propagate"
	"scstore/propagate/quicnet"
	"scstore/propagate/reuse"
)

const (
	// scanAfter is the shortest transfer, in blocks, for which this host's volumes are added to the index.
	scanAfter = transfer.SpanBlocks
	// A transfer waits for that as long as it would take at 400 Mbit/s, and at most scanPatience.
	scanWaitPerBlock = 80 * time.Microsecond
	scanPatience     = 15 * time.Second
)

// Projects says which volumes may share content. Its methods may read the applied state, and must not wait.
type Projects interface {
	// Of returns the same text for the volumes of one project.
	Of(id scstore.VolumeID) string
	// IsPublic reports whether all projects may read an image.
	IsPublic(id scstore.VolumeID) bool
}

// oneProject is a cluster without projects.
type oneProject struct{}

func (oneProject) Of(scstore.VolumeID) string     { return "" }
func (oneProject) IsPublic(scstore.VolumeID) bool { return false }

// stock offers the blocks of this host's volumes to transfers. Fetched blocks enter the index as they
// arrive. What was written here, or before this start, is read once, when a transfer could use it.
type stock struct {
	s       *Set
	index   reuse.Index
	scanned uint64 // blocks; used by the one scan that runs

	mu       sync.Mutex // a leaf
	unread   map[*Replica]bool
	scanning chan struct{} // closed when the scan ends; nil without one
}

var _ reuse.Host = (*stock)(nil)

// Project is that of reuse.Host.
func (k *stock) Project(id scstore.VolumeID) string { return k.s.o.Projects.Of(id) }

// MayReuse is that of reuse.Host.
func (k *stock) MayReuse(project string, from scstore.VolumeID) bool {
	return k.Project(from) == project || k.s.o.Projects.IsPublic(from)
}

// ReadBlock is that of reuse.Host. It reads the head of a table, so it keeps nothing from being removed.
func (k *stock) ReadBlock(at reuse.Place, p []byte) bool {
	t, err := k.s.o.Blocks.Table(at.Volume)
	if err != nil || at.Block.Offset() >= t.SizeBytes() {
		return false
	}
	gaps, _, err := t.ReadBlocks(at.Block, p, nil, false)
	return err == nil && len(gaps) == 0
}

// add makes the next scan read a volume.
func (k *stock) add(r *Replica) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.unread[r] = true
}

func (k *stock) remove(r *Replica) {
	k.mu.Lock()
	defer k.mu.Unlock()
	delete(k.unread, r)
}

// Prepare is that of reuse.Host.
func (k *stock) Prepare(ctx context.Context, blocks uint64) {
	if blocks < scanAfter {
		return
	}
	k.mu.Lock()
	done, list := k.scanning, []*Replica(nil)
	if done == nil && len(k.unread) > 0 {
		done, list = make(chan struct{}), slices.Collect(maps.Keys(k.unread))
		k.scanning, k.unread = done, map[*Replica]bool{}
	}
	k.mu.Unlock()
	if done == nil || list != nil && !k.s.spawn(func(ctx context.Context) { k.scan(ctx, list, done) }) {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, min(time.Duration(blocks)*scanWaitPerBlock, scanPatience))
	defer cancel()
	select {
	case <-done:
	case <-ctx.Done():
	}
}

// scan adds volumes to the index, images first. All other volumes together get as many entries as the
// index has, so that a host with terabytes does not read them.
func (k *stock) scan(ctx context.Context, list []*Replica, done chan struct{}) {
	var others []*Replica
	budget := uint64(reuse.MaxEntries)
	for _, r := range list {
		if v, err := r.view(); err == nil && v.Record.Kind == meta.KindImage {
			budget -= k.read(ctx, r, budget)
		} else {
			others = append(others, r)
		}
	}
	for _, r := range others {
		k.scanned += k.read(ctx, r, reuse.MaxEntries-k.scanned)
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	k.scanning = nil
	close(done)
}

// read adds at most limit blocks of a volume to the index, and returns their number.
func (k *stock) read(ctx context.Context, r *Replica, limit uint64) (n uint64) {
	r.mu.Lock()
	t, creating := r.table, r.facts.Creating
	r.mu.Unlock()
	if creating {
		k.add(r)
	}
	if t == nil || creating || limit == 0 || t.SizeBytes() < transfer.SpanBytes {
		return 0
	}
	add, buf := k.index.Adder(r.id, k.Project(r.id)), make([]byte, transfer.SpanBytes)
	err := table.EachPiece(t, t.Blocks(), func(p scstore.Piece) error {
		for at := p.First; p.State == scstore.PieceData && at < p.End() && n < limit && ctx.Err() == nil; {
			count := min(uint64(p.End()-at), transfer.SpanBlocks, limit-n)
			part := buf[:count*scstore.BlockSize]
			if _, _, err := t.ReadBlocks(at, part, nil, false); err != nil { // if it has gaps by now, the entries fail to verify
				return err
			}
			reuse.Hash(at, part, add)
			at, n = at+scstore.BlockIndex(count), n+count
		}
		if n == limit {
			return errStopped
		}
		return ctx.Err()
	})
	if err != nil {
		k.s.log.Debug("transfers reuse only a part of a volume", "volume", r.id, "err", err)
	}
	return n
}

// Received returns what the hosts with copies of a volume have received for it since they have started. It
// leaves out those that do not answer at once.
func (s *Set) Received(ctx context.Context, id scstore.VolumeID) map[meta.DiskID]propagate.Savings {
	all := map[meta.DiskID]propagate.Savings{s.o.Disk: s.receivedHere(id)}
	for disk, b := range s.askHolders(ctx, id, quicnet.KindReceived, id[:]) {
		var got propagate.Savings
		if _, err := binary.Decode(b, binary.BigEndian, &got); err == nil {
			all[disk] = got
		}
	}
	return all
}

func (s *Set) receivedHere(id scstore.VolumeID) (got propagate.Savings) {
	if r, ok := s.lookup(id); ok {
		got = r.traffic.tally.Sum()
	}
	return got
}

// answerReceived answers KindReceived: a volume's id. The answer has the fields of propagate.Savings, in
// 8 bytes each.
func (sv *server) answerReceived(_ context.Context, _ meta.DiskID, request []byte) ([]byte, error) {
	if len(request) != len(scstore.VolumeID{}) {
		return nil, fmt.Errorf("request of %d bytes: %w", len(request), scstore.ErrInvalid)
	}
	return binary.Append(nil, binary.BigEndian, sv.s.receivedHere(scstore.VolumeID(request)))
}

const (
	// MaxAsked is how many holders of a volume get a request that nothing depends on.
	MaxAsked = 8
	// askSlack is how much longer than three round trips they may take.
	askSlack = 300 * time.Millisecond
)

// askHolders sends such a request to the other hosts with a copy or a map of a volume, and returns the answers.
func (s *Set) askHolders(ctx context.Context, id scstore.VolumeID, kind quicnet.Kind, request []byte) map[meta.DiskID][]byte {
	g, err := s.groupOf(id)
	if err != nil {
		return nil
	}
	v, _ := s.view(g, id) // without it nobody is asked
	var mu sync.Mutex
	var asking sync.WaitGroup
	answers, asked := map[meta.DiskID][]byte{}, 0
	for _, m := range v.Replicas {
		rtt := s.o.Net.RTT(m.Disk)
		if m.Disk == s.o.Disk || rtt == 0 || s.o.Net.Version(m.Disk) < quicnet.WireSums || asked == MaxAsked {
			continue
		}
		asked++
		asking.Go(func() {
			ctx, cancel := context.WithTimeout(ctx, 3*rtt+askSlack)
			defer cancel()
			if b, err := s.o.Net.Request(ctx, m.Disk, quicnet.ClassManifest, kind, request); err == nil {
				mu.Lock()
				defer mu.Unlock()
				answers[m.Disk] = b
			}
		})
	}
	asking.Wait()
	return answers
}
