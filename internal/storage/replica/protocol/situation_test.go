package protocol

import (
	"errors"
	"reflect"
	"slices"
	"testing"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/storage/replica/core"
)

const (
	ms   = time.Millisecond
	size = 1 << 20
)

var (
	volume  = scstore.VolumeID{1}
	mirror  = Mirror{Site: "b", Disk: "b1"}
	options = Options{Volume: volume, SealInterval: time.Second, Peers: Peers{
		RoundTrip: func(meta.DiskID) time.Duration { return 2 * ms },
		Hears:     func(meta.DiskID) bool { return true },
	}}
)

// step is a row of a table: at a time, an event leads to some actions.
type step struct {
	now   time.Duration
	story string
	event any
	want  do
}

type do []Action

var nothing do

// play runs a table on two new machines.
func play(t *testing.T, steps []step) {
	t.Helper()
	owner, follower := NewOwner(options), NewCopy(options)
	for _, s := range steps {
		var got []Action
		switch e := s.event.(type) {
		case OwnerEvent:
			got = owner.Step(s.now, e)
		case CopyEvent:
			got = follower.Step(s.now, e)
		}
		got = slices.DeleteFunc(got, isRoutine)
		if !slices.EqualFunc(got, s.want, same) {
			t.Fatalf("%s\ngot  %#v\nwant %#v", s.story, got, s.want)
		}
	}
}

// isRoutine reports whether an action only keeps the host's books. The tables leave these out.
func isRoutine(action Action) bool {
	switch a := action.(type) {
	case Obey, StayActive, ReviewNow, SetTimer, ForgetCommitted, PruneBackfill:
		return true
	case Report:
		return len(a.Items) == 0
	}
	return false
}

// same compares actions, but not the keys of proposals or the texts of errors.
func same(got, want Action) bool {
	switch g := got.(type) {
	case Propose:
		g.Key = ""
		got = g
	case Append:
		if len(g.Changes) == 0 {
			g.Changes = nil
			got = g
		}
	case Answer:
		if w, ok := want.(Answer); ok && errors.Is(g.Err, w.Err) {
			g.Err = w.Err
			got = g
		}
	}
	return reflect.DeepEqual(got, want)
}

func at(e scstore.Epoch) scstore.Position { return scstore.Position{Fence: 1, Epoch: e} }

func propose(op meta.Op) Propose { return Propose{Op: op, Urgent: true} }

func commit(e scstore.Epoch) Propose {
	return propose(meta.CommitEpoch{ID: volume, Fence: 1, Parent: at(e - 1), Epoch: e})
}

func push(from, to scstore.Epoch) Push {
	return Push{Mirror: mirror, Disk: "b1", Fence: 1, From: at(from), To: at(to), SizeBytes: size}
}

func report(e scstore.Epoch) Report {
	return Report{Items: []meta.AckItem{{ID: volume, Position: at(e), Complete: true}}}
}

// situation describes the log and both hosts at one time, by epochs.
type situation struct {
	sealed    scstore.Epoch // The owner has this epoch on its disk.
	committed scstore.Epoch // The log has it.
	reported  scstore.Epoch // The log knows that the copy has it.
	stored    scstore.Epoch // The copy has it on its disk.
	pinned    scstore.Epoch // The copy has a pin on it.

	member      bool // The copy is in the in-sync set.
	handingOver bool // The owner is handing the volume over to the copy's host.
	draining    bool // That hand-off is in doubt.
	revoked     bool // The owner's fence is revoked, and both hosts refuse it.
	streams     bool // All hosts know the stream. Otherwise each flush needs a commit.
	tail        bool // The copy has writes of the stream after the epoch that it has stored.
}

// view returns the log as a host sees it.
func (m situation) view(disk meta.DiskID) *core.View {
	head := at(m.committed)
	v := &core.View{
		Disk: disk, Site: meta.SiteID(disk[:1]), Boot: 1, Reported: 1 << 32,
		ID: volume, Known: true, Live: true, Promises: true, Streams: m.streams,
		Record:     meta.Record{Kind: meta.KindVolume, Life: meta.Live, Head: head, Fence: 1, SizeBytes: size},
		Tenure:     meta.Tenure{Holder: "a1", Fence: 1, Phase: meta.PhaseNormal},
		Placement:  meta.Placement{Mode: meta.ModeSync, Sites: []meta.SiteID{"b"}},
		Protection: meta.Protection{Timing: meta.Timing{DegradeMs: 3000}, InSyncSinceMs: 1},
		Roots:      []meta.Root{{Kind: meta.RootHead, Position: head}},
		Replicas: []meta.Replica{
			{Disk: "a1", Site: "a", Complete: head, Holds: []scstore.Position{head}},
			{Disk: "b1", Site: "b", Complete: at(m.reported), Holds: []scstore.Position{at(m.reported)}, Synced: m.member},
		},
	}
	for e := range m.committed {
		v.History = append(v.History, meta.Point{Position: at(e + 1)})
	}
	if m.member {
		v.InSync = []meta.SiteID{"b"}
	}
	if m.pinned != 0 {
		v.Pins = []meta.Pin{core.NewPin("b1", volume, at(m.pinned), meta.PinJump).Pin}
		v.Roots = append(v.Roots, meta.Root{Kind: meta.RootJump, Position: at(m.pinned), Disk: "b1"})
	}
	if m.revoked {
		v.Tenure = meta.Tenure{Fence: 2, Phase: meta.PhaseRevoked}
	}
	if disk == "b1" {
		v.Choices = []meta.DiskID{disk}
	}
	return v
}

func (m situation) here(f *core.Facts, d core.Doing) core.Here {
	if m.revoked {
		f.Floor = 1
	}
	return core.Here{Facts: f, Doing: d, Role: core.RoleOf(f, d), Marks: slices.Clone(f.Holds)}
}

func (m situation) owner() OwnerState {
	f := &core.Facts{Fence: 1, Head: at(m.sealed), Waits: true}
	for e := m.reported; e <= m.sealed; e++ {
		f.Holds = append(f.Holds, at(e))
		if e > m.committed {
			f.Pending = append(f.Pending, core.Point{Position: at(e), Parent: at(e - 1)})
		}
	}
	if m.draining {
		f.Draining = &core.Draining{Final: core.Point{Position: f.Head}}
	}
	here := m.here(f, core.Doing{Table: true, Source: m.handingOver})
	return OwnerState{View: m.view("a1"), Here: here, Serving: true, HasDevice: true, SizeBytes: size}
}

func (m situation) copy() CopyState {
	f := &core.Facts{Holds: slices.Compact([]scstore.Position{at(m.reported), at(m.stored)})}
	if m.tail {
		f.Tail = &core.Tail{Fence: 1, Writer: "a1", Base: at(m.stored), Written: true}
	}
	return CopyState{
		View: m.view("b1"), Here: m.here(f, core.Doing{Table: true, Target: m.handingOver}), SizeBytes: size,
		BaseComplete: func() bool { return true },
		HasBase:      func(scstore.VolumeID, scstore.Position) bool { return true },
	}
}

func (m situation) endOfSeal(round uint64) Sealed {
	return Sealed{Seal: Seal{Round: round}, Fence: 1, At: at(m.sealed), OwnerState: m.owner()}
}

func (m situation) arrivalOf(p Push) PushArrived {
	return PushArrived{Fence: p.Fence, From: p.From, To: p.To, Here: m.copy().Here, HasRoom: true}
}

func (m situation) question() HoldsAsked {
	return HoldsAsked{Revoked: 1, View: m.view("b1"), Here: m.copy().Here}
}
