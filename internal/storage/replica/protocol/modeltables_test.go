package protocol

import (
	"fmt"
	"hash/maphash"
	"slices"

	"scstore/consensus/meta"
	"scstore/internal/storage/replica/core"
)

// The model has millions of states, but each host and the log have far fewer. So these get numbers, and each of their steps is computed
// once.

var modelDisks = []meta.DiskID{"a1", "b1", "c1"}

const hosts = 3

// retired stands for an owner that has learned of its successor. It takes no further part.
const retired hostID = 0

type (
	hostID  int32
	logID   int32
	inputID int32 // This is an input of a host, or an operation of the log.
)

// parcel is a message or a proposal that is on its way.
type parcel struct {
	to   uint8 // This is the number of a host, or toLog.
	boot uint8
	// lane is the same for the messages of a stream from one host to another, which arrive in order. It is 0 for all others.
	lane  uint16
	input inputID
}

const toLog = hosts

func laneOf(from, to int) uint16 { return uint16(1 + from*hosts + to) }

// hostStep is a step of a host, with its outputs as numbers.
type hostStep struct {
	next    hostID
	sent    []parcel
	reports []inputID
	*outputs
}

// modelLog is a state of the log.
type modelLog struct {
	state *meta.State
	views [hosts]inputID
}

// tables has all that has got a number.
type tables struct {
	fp      fingerprinter
	planted meta.Bug

	hosts  []*modelHost
	logs   []modelLog
	inputs []any

	hostIDs  map[uint64]hostID
	logIDs   map[[hosts]inputID]logID
	inputIDs map[uint64]inputID

	hostSteps map[[2]int32]*hostStep
	logSteps  map[[2]int32]logID
}

func newTables() *tables {
	return &tables{
		fp: fingerprinter{seed: maphash.MakeSeed(), views: map[uintptr]uint64{}}, inputs: []any{nil},
		hostIDs: map[uint64]hostID{}, logIDs: map[[hosts]inputID]logID{}, inputIDs: map[uint64]inputID{},
		hostSteps: map[[2]int32]*hostStep{}, logSteps: map[[2]int32]logID{},
	}
}

func (t *tables) input(value any) inputID {
	sum := t.fp.of(value, 0)
	id, known := t.inputIDs[sum]
	if !known {
		id = inputID(len(t.inputs))
		t.inputs, t.inputIDs[sum] = append(t.inputs, value), id
	}
	return id
}

func (t *tables) host(h *modelHost) hostID {
	sum := t.fp.of(h, h.now)
	id, known := t.hostIDs[sum]
	if !known {
		id = hostID(len(t.hosts))
		t.hosts, t.hostIDs[sum] = append(t.hosts, h), id
		t.fp.keep(h.view)
	}
	return id
}

// log gives two states the same number if they look alike to all hosts.
func (t *tables) log(state *meta.State) logID {
	l := modelLog{state: state}
	for i, disk := range modelDisks {
		v := core.ViewOf(state, core.Self{Disk: disk, Site: meta.SiteID(disk[:1])}, volume)
		v.Reported &^= 1<<32 - 1
		l.views[i] = t.input(&v)
	}
	id, known := t.logIDs[l.views]
	if !known {
		id = logID(len(t.logs))
		t.logs, t.logIDs[l.views] = append(t.logs, l), id
	}
	return id
}

func (t *tables) viewOf(l logID) *core.View { return t.inputs[t.logs[l].views[0]].(*core.View) }

func (t *tables) stepHost(id hostID, input inputID) *hostStep {
	key := [2]int32{int32(id), int32(input)}
	if step := t.hostSteps[key]; step != nil {
		return step
	}
	before := t.hosts[id]
	next, out := before.take(t.inputs[input])
	if len(t.hostSteps)%64 == 0 && t.host(before) != id {
		panic("a step has changed the host that was cloned for it, so cloneOwner lacks a field")
	}
	step := &hostStep{next: t.host(next), outputs: out}
	for _, m := range out.messages {
		p := parcel{to: uint8(slices.Index(modelDisks, m.to)), boot: uint8(m.boot), input: t.input(m.body)}
		switch m.body.(type) {
		case appendSent, Appended:
			p.lane = laneOf(slices.Index(modelDisks, next.self.Disk), int(p.to))
		}
		step.sent = append(step.sent, p)
	}
	for _, op := range out.proposals {
		step.sent = append(step.sent, parcel{to: toLog, input: t.input(op)})
	}
	for _, op := range out.reports {
		step.reports = append(step.reports, t.input(op))
	}
	out.messages, out.proposals, out.reports = nil, nil, nil
	t.hostSteps[key] = step
	return step
}

func (t *tables) stepLog(id logID, op inputID) logID {
	key := [2]int32{int32(id), int32(op)}
	next, known := t.logSteps[key]
	if !known {
		state := t.copyOfLog(id)
		state.Apply(meta.Command{Op: numbered(state, t.inputs[op].(meta.Op))})
		next = t.log(state)
		t.logSteps[key] = next
	}
	return next
}

func (t *tables) copyOfLog(id logID) *meta.State {
	state, err := meta.ParseState(t.logs[id].state.AppendTo(nil))
	if err != nil {
		panic(fmt.Sprintf("the log's state is invalid: %v", err))
	}
	state.Plant(t.planted)
	return state
}

// numbered gives a report the next number of its host's start. The model's hosts do not count, so that their states repeat.
func numbered(state *meta.State, op meta.Op) meta.Op {
	next := func(d meta.DiskID, start uint64) uint64 {
		if last := state.Reported(d); last>>32 == start>>32 {
			return last + 1
		}
		return start + 1
	}
	switch o := op.(type) {
	case meta.Ack:
		o.Seq = next(o.Disk, o.Seq)
		return o
	case meta.Release:
		o.Seq = next(o.Disk, o.Seq)
		return o
	}
	return op
}
