package replica

import (
	"sync/atomic"
	"time"

	"scstore"
)

// traffic counts the I/O of clients on a volume at this host.
type traffic struct {
	read, written atomic.Int64 // bytes
	degraded      atomic.Bool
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
		t := Traffic{ReadBytes: r.traffic.read.Load(), WrittenBytes: r.traffic.written.Load(), Degraded: r.traffic.degraded.Load(), Stalled: !r.leaseHolds()}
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
