package replica

import (
	"context"
	"encoding/binary"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/propagate"
	"scstore/propagate/quicnet"
	"scstore/propagate/reuse"
)

// traffic counts what this host has received for a volume, and has the state of its copies for metrics.
type traffic struct {
	tally      propagate.Tally // of what was fetched
	reuse      reuse.Getter
	degraded   atomic.Bool
	replicated atomic.Bool // this host writes it, and another one should have a copy
}

// Traffic describes the use of a volume at this host.
type Traffic struct {
	ID                      scstore.VolumeID
	ReadBytes, WrittenBytes int64         // since the host has started
	Lag                     time.Duration // age of the oldest write that no placed copy has
	Degraded                bool          // a site of its sync placement is not in the in-sync set
	Stalled                 bool          // its lease is over
}

// Traffic lists the volumes for which there is something to say, in any order. It waits for no disk.
func (s *Set) Traffic() (list []Traffic) {
	for _, r := range s.all() {
		t := Traffic{Degraded: r.traffic.degraded.Load(), Stalled: !r.owner.LeaseHolds()}
		t.ReadBytes, t.WrittenBytes = r.devices.Traffic()
		if since := r.shown.Load().exposed; since != 0 {
			t.Lag = s.now() - since
		}
		if t != (Traffic{}) {
			t.ID = r.id
			list = append(list, t)
		}
	}
	return list
}

// Lag returns the highest Traffic.Lag of some volumes. It is nil if this host replicates none of them, because a lag of
// zero would look safe.
func (s *Set) Lag(ids []scstore.VolumeID) *time.Duration {
	var highest time.Duration
	known := false
	for _, id := range ids {
		if r, ok := s.lookup(id); ok && r.traffic.replicated.Load() {
			known = true
			if since := r.shown.Load().exposed; since != 0 {
				highest = max(highest, s.now()-since)
			}
		}
	}
	if !known {
		return nil
	}
	return &highest
}

// Waited returns how long requests for a volume have waited for blocks of other hosts, since it was
// last booted from here.
func (s *Set) Waited(id scstore.VolumeID) time.Duration {
	if r, ok := s.lookup(id); ok {
		return r.devices.Waited()
	}
	return 0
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
