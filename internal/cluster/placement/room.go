package placement

import (
	"context"
	"math"
	"sync"
	"time"

	"scstore/consensus/meta"
	"scstore/internal/api"
)

// roomAge is how long RefreshRoom believes that a disk is full or not, for every 32 hosts: each asks all others.
const roomAge = 5 * time.Second

// rooms remembers which hosts have a full disk. A full host cannot tell the log.
type rooms struct {
	mu    sync.Mutex
	known map[meta.HostID]room
}

type room struct {
	full  bool
	bytes *int64 // see api.Figures.RoomBytes
	asked time.Time
}

func (r *rooms) of(host meta.HostID) room {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.known[host]
}

func (r *rooms) note(host meta.HostID, got api.Figures) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.known == nil {
		r.known = map[meta.HostID]room{}
	}
	r.known[host] = room{got.Full, got.RoomBytes, time.Now()}
}

// IsFull reports whether the disk of a host was full when it last answered that question.
func (p *Placer) IsFull(host meta.HostID) bool { return p.rooms.of(host).full }

// FirstWithRoom returns the index of the best candidate whose disk is not full, unless that one breaks more rules than the best of all.
// The ranking does not ask a host that has a copy for space, but an owner with a full disk cannot write.
func (p *Placer) FirstWithRoom(c Choice) int {
	for i, h := range c.Hosts {
		if !p.IsFull(c.Disk(i)) && len(h.Breaks) <= len(c.Hosts[0].Breaks) {
			return i
		}
	}
	return 0
}

// Room returns how much data a host could take when it last answered that question; unlimited if it never has.
func (p *Placer) Room(host meta.HostID) int64 {
	if bytes := p.rooms.of(host).bytes; bytes != nil {
		return *bytes
	}
	return math.MaxInt64
}

// RefreshRoom asks those of some hosts whether their disks are full that have not said it lately.
func (p *Placer) RefreshRoom(ctx context.Context, hosts []meta.HostID) {
	p.learnRoom(ctx, hosts, roomAge*time.Duration(1+len(hosts)/32), measureTimeout)
}

func (p *Placer) learnRoom(ctx context.Context, hosts []meta.HostID, age, patience time.Duration) {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	var asking sync.WaitGroup
	defer asking.Wait()
	for _, host := range hosts {
		if time.Since(p.rooms.of(host).asked) >= age {
			asking.Go(func() {
				if got, err := p.Measure(ctx, host); err == nil {
					p.rooms.note(host, got.Figures)
				}
			})
		}
	}
}
