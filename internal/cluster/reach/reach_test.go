package reach

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/cluster/view"
	"scstore/propagate/quicnet"
)

var self, near, lost = scstore.StoreID{1}, scstore.StoreID{2}, scstore.StoreID{3}

// fakeNet has one connection, to the host near.
type fakeNet struct {
	received uint64
	answer   quicnet.AnswerFunc
}

func (n *fakeNet) Status() []quicnet.PeerStatus {
	peer := quicnet.PeerStatus{Disk: near, Links: 1, ReceivedBytes: n.received}
	return []quicnet.PeerStatus{peer, {Disk: lost}}
}

func (n *fakeNet) Request(ctx context.Context, to scstore.StoreID, _ quicnet.Class, _ quicnet.Kind, payload []byte) ([]byte, error) {
	if to != near {
		return nil, scstore.ErrUnreachable
	}
	return n.answer(ctx, quicnet.Peer{Disk: self}, payload)
}

// viewOf returns a view in which a start of the host lost has recorded an address.
func viewOf(boots uint64, address string) *view.View {
	return &view.View{Hosts: map[meta.HostID]meta.Host{
		self.Disk(): {Disk: self.Disk(), State: meta.HostActive},
		near.Disk(): {Disk: near.Disk(), State: meta.HostActive},
		lost.Disk(): {Disk: lost.Disk(), State: meta.HostActive, Boots: boots, Addresses: []string{address}},
	}}
}

func TestHears_OnlyWhilePacketsCome(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := &fakeNet{}
		m := NewMonitor(self.Disk(), network, nil)
		m.Observe()
		time.Sleep(quietAfter)
		m.Observe()
		if !m.Hears(near.Disk()) || m.Hears(lost.Disk()) {
			t.Errorf("hears the connected host: %v, the other: %v", m.Hears(near.Disk()), m.Hears(lost.Disk()))
		}
		time.Sleep(time.Second)
		if m.Hears(near.Disk()) {
			t.Error("a quiet host is heard")
		}
		network.received++
		if !m.Hears(near.Disk()) {
			t.Error("a packet has come, and the host is still quiet")
		}
	})
}

func TestConnect_LearnsNewerAddressesWithoutALeader(t *testing.T) {
	current := viewOf(1, "old:1")
	directory := NewDirectory(func() *view.View { return current })
	informed := NewDirectory(func() *view.View { return viewOf(2, "reported:1") })
	m := NewMonitor(self.Disk(), &fakeNet{answer: informed.AnswerWhere}, directory)
	want := func(when, address string) {
		t.Helper()
		if got, err := directory.Resolve(t.Context(), lost); err != nil || !slices.Equal(got, []string{address}) {
			t.Errorf("%s: got %v, %v, want %s", when, got, err, address)
		}
	}
	m.Connect(t.Context(), true)
	want("with a leader", "old:1")
	m.Connect(t.Context(), false)
	want("without a leader", "reported:1")
	current = viewOf(2, "recorded:1")
	want("once the view has that start", "recorded:1")
	current.Hosts[lost.Disk()] = meta.Host{Disk: lost.Disk(), State: meta.HostRemoved}
	if _, err := directory.Resolve(t.Context(), lost); !errors.Is(err, scstore.ErrRemoved) {
		t.Errorf("a removed host: %v", err)
	}
}

func TestHello_ReadsTheAnswersOfAllReleases(t *testing.T) {
	fixed := func(answer []byte) quicnet.AnswerFunc {
		return func(context.Context, quicnet.Peer, []byte) ([]byte, error) { return answer, nil }
	}
	for what, row := range map[string]struct {
		answer quicnet.AnswerFunc
		level  meta.Level
		err    error
	}{
		"this release": {AnswerHello, meta.MaxLevel, nil},
		"release 0.1":  {fixed(nil), meta.LevelFirst, nil},
		"cut":          {fixed([]byte{1}), 0, scstore.ErrInvalid},
	} {
		level, err := NewMonitor(self.Disk(), &fakeNet{answer: row.answer}, nil).Hello(t.Context(), near.Disk())
		if level != row.level || !errors.Is(err, row.err) {
			t.Errorf("%s: got %d, %v, want %d, %v", what, level, err, row.level, row.err)
		}
	}
}
