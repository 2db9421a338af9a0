package placement

import (
	"context"
	"sync"
	"time"

	"scstore/consensus/meta"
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
	asked time.Time
}

func (r *rooms) of(host meta.HostID) room {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.known[host]
}

func (r *rooms) note(host meta.HostID, full bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.known == nil {
		r.known = map[meta.HostID]room{}
	}
	r.known[host] = room{full, time.Now()}
}

// IsFull reports whether the disk of a host was full when it last answered that question.
func (p *Placer) IsFull(host meta.HostID) bool { return p.rooms.of(host).full }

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
					p.rooms.note(host, got.Full)
				}
			})
		}
	}
}
