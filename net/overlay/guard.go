package overlay

import (
	"context"
	"fmt"
	"sync"
	"time"

	"scstore"
	"scstore/net/filter"
	"scstore/net/vswitch"
)

const (
	// HandOverTime is how long a port that has come from another host waits for its connections.
	HandOverTime = 15 * time.Second
	// MaxQuestions is how many questions of one port the host answers at the same time. More are dropped.
	MaxQuestions = 64
)

// tracker has the connections of a port of this host. It outlives the port's device.
type tracker struct {
	mu sync.Mutex
	filter.Tracker
}

// Departure has the connections of a port that has left this host. The caller of SetNetworks brings them to the
// new one, which calls Adopt.
type Departure struct {
	Port  PortID
	To    scstore.DiskID
	Flows []filter.Flow
}

func (v *Overlay) now() time.Duration { return time.Since(v.begun) }

// track gives each port of this host that has a policy a tracker, and returns what the others leave.
func (v *Overlay) track(networks []vswitch.Network, table, before *vswitch.Table) (left []Departure) {
	v.mu.Lock()
	defer v.mu.Unlock()
	for id, t := range v.trackers {
		if table.Guard(id.VNI, id.MAC).Policy != nil {
			continue
		}
		if to := table.Host(id.VNI, id.MAC); to != "" && to != v.o.Here {
			t.mu.Lock()
			left = append(left, Departure{id, to, t.Export(v.now())})
			t.mu.Unlock()
		}
		delete(v.trackers, id)
	}
	for _, n := range networks {
		for _, p := range n.Ports {
			if id := (PortID{n.VNI, p.MAC}); p.Host == v.o.Here && p.Policy != nil && v.trackers[id] == nil {
				v.trackers[id] = &tracker{}
				if was := before.Host(id.VNI, id.MAC); was != "" && was != v.o.Here {
					v.trackers[id].Await(v.now() + HandOverTime)
				}
			}
		}
	}
	return left
}

func (v *Overlay) tracker(id PortID) *tracker {
	v.mu.RLock()
	defer v.mu.RUnlock()
	return v.trackers[id]
}

// Uses reports whether a port of this host has an open TCP connection through a host.
func (v *Overlay) Uses(port PortID, via scstore.DiskID) bool {
	t := v.tracker(port)
	if t == nil {
		return false
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.Uses(via, v.now())
}

// Adopt takes over the connections of a port. It can be repeated. Errors: ErrBusy if the port is not here yet.
func (v *Overlay) Adopt(d Departure) error {
	t := v.tracker(d.Port)
	if t == nil {
		return fmt.Errorf("port %x is not here: %w", d.Port.MAC, scstore.ErrBusy)
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.Import(d.Flows, v.now())
	return nil
}

// pass executes a verdict of the inspector about frames of the port, as far as its rules allow.
func (r *reader) pass(table *vswitch.Table, verdict vswitch.Verdict, frames [][]byte) {
	guard, leaves := table.Guard(r.port.id.VNI, r.port.id.MAC), verdict.Action == vswitch.Leave
	inside := verdict.Action == vswitch.Deliver || verdict.Action == vswitch.Send || verdict.Action == vswitch.Copy && !vswitch.IsARP(frames[0])
	if !leaves && (!guard.Inside || !inside) {
		r.act(table, verdict, frames)
		return
	}
	t, now := r.v.tracker(r.port.id), r.v.now()
	judge := func(frame []byte) vswitch.Verdict {
		if t == nil || guard.Policy == nil { // the port has just come, or left
			return vswitch.Verdict{Reason: vswitch.ReasonMoved}
		}
		t.mu.Lock()
		defer t.mu.Unlock()
		if inside && t.SendsInside(guard.Policy, vswitch.Packet(frame), now) {
			return verdict
		} else if leaves {
			if via, ok := t.Sends(guard.Policy, vswitch.Packet(frame), now); ok {
				return table.Leave(r.port.id.VNI, via)
			}
		}
		return vswitch.Verdict{Reason: vswitch.ReasonFiltered}
	}
	begin, run := 0, vswitch.Verdict{}
	for i, frame := range frames {
		if next := judge(frame); !next.Same(run) {
			r.act(table, run, frames[begin:i])
			begin, run = i, next
		}
	}
	r.act(table, run, frames[begin:])
}

// admit returns the frames that a port of this host may get, at the beginning of their list.
func (v *Overlay) admit(id PortID, from scstore.DiskID, frames [][]byte) [][]byte {
	guard := v.table.Load().Guard(id.VNI, id.MAC)
	if guard.Policy == nil {
		return frames
	}
	t, now, kept := v.tracker(id), v.now(), frames[:0]
	if t == nil { // the port has just come, or left
		t = &tracker{}
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, frame := range frames {
		via := scstore.DiskID("")
		if vswitch.MAC(frame[6:]) == guard.Uplink {
			via = from
		}
		if via == "" && (!guard.Inside || vswitch.IsARP(frame)) || t.Receives(guard.Policy, vswitch.Packet(frame), via, now) {
			kept = append(kept, frame)
		}
	}
	if len(kept) < len(frames) {
		v.metrics.drop(vswitch.ReasonFiltered, len(frames)-len(kept))
	}
	return kept
}

// Service answers a question for the service address; nil is no answer. It returns soon after ctx has ended.
type Service func(ctx context.Context, q *vswitch.Question) []byte

// ask answers a question of the port in the background.
func (r *reader) ask(q *vswitch.Question) {
	select {
	case r.questions <- struct{}{}:
	default:
		r.v.metrics.drop(vswitch.ReasonQueueFull, 1)
		return
	}
	r.v.readers.Go(func() {
		defer func() { <-r.questions }()
		answer := r.v.o.Service(r.v.life, q)
		if answer == nil {
			r.v.metrics.drop(vswitch.ReasonUnanswered, 1)
			return
		}
		r.v.metrics.answered.Inc()
		r.v.write(r.port, [][]byte{q.Answer(answer)})
	})
}
