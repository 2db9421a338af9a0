package quicnet

import (
	"context"
	"errors"
	"net"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"scstore"
)

// searching is a port of a simulated network on which the library searches for the largest packet, because
// it can forbid that packets are split: that of another socket.
type searching struct {
	net.PacketConn
	other *net.UDPConn
}

func (s searching) SyscallConn() (syscall.RawConn, error) { return s.other.SyscallConn() }

func (w *wan) setLimit(limit int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.limit = limit
}

// searchingOn puts a host on the network that finds out the size of packets.
func (w *wan) searchingOn(t *testing.T, n byte) func(*Options) {
	other, err := net.ListenUDP("udp4", &net.UDPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = other.Close() })
	return func(o *Options) { o.Conn = searching{w.port(n), other} }
}

// searchingPair starts two hosts that are connected on such a network, and send packets of full length. dialer
// is the one that dialed.
func searchingPair(t *testing.T, dialer byte) (a, b *Net, heard <-chan string, path *wan) {
	t.Helper()
	w := newWorld(t)
	path = newWAN(20*time.Millisecond, 10<<20)
	words := make(chan string, MaxDatagramQueue)
	a, b = w.open(t, 1, path.searchingOn(t, 1)), w.open(t, 2, path.searchingOn(t, 2))
	b.Handle(kindDrain, drain)
	b.HandleDatagrams(kindWord, func(_ Peer, all [][]byte) { words <- string(all[0]) })
	if err := errors.Join(a.Start(), b.Start()); err != nil {
		t.Fatal(err)
	}
	mustEcho(t, map[byte]*Net{1: a, 2: b}[dialer], 3-dialer, ClassRaft)
	if err := send(t.Context(), a, 2, ClassRaft, 32<<20); err != nil {
		t.Fatal(err)
	}
	if got := controlPacketBytes(a); got < 1400 {
		t.Fatalf("packets of %d bytes", got)
	}
	return a, b, words, path
}

// controlLink returns a host's connection for Raft, or nil.
func controlLink(n *Net) *link {
	p := n.all()[0]
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.slots[0]
}

// controlPacketBytes returns the length of packets on a host's connection for Raft, or 0.
func controlPacketBytes(n *Net) int {
	l := controlLink(n)
	if l == nil {
		return 0
	}
	return l.packetBytes()
}

const narrowBytes = 1272 // is what fits into an MTU of 1300

func TestSim_StreamsGoOnWhenThePathCarriesLess(t *testing.T) {
	for name, dialer := range map[string]byte{"dialed": 1, "accepted": 2} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				a, _, _, path := searchingPair(t, dialer)
				path.setLimit(narrowBytes)
				ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
				defer cancel()
				if err := send(ctx, a, 2, ClassRaft, 1<<20); !errors.Is(err, scstore.ErrUnreachable) {
					t.Errorf("a stream on the old connection: %v, want ErrUnreachable", err)
				}
				if err := send(ctx, a, 2, ClassRaft, 32<<20); err != nil {
					t.Errorf("the next stream: %v", err)
				}
				if got := controlPacketBytes(a); got < narrowBytes-30 || got > narrowBytes {
					t.Errorf("packets of %d bytes on a path for %d", got, narrowBytes)
				}
			})
		})
	}
}

// TestSim_DatagramsLearnThatThePathCarriesLess: short ones arrive all the time.
func TestSim_DatagramsLearnThatThePathCarriesLess(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, _, heard, path := searchingPair(t, 1)
		if err := a.sendWord(disk(2), []byte("short")); err != nil {
			t.Fatal(err)
		}
		<-heard
		time.Sleep(10 * time.Second) // until the size is found
		long := make([]byte, 1380)
		if err := a.sendWord(disk(2), long); err != nil {
			t.Fatal(err)
		}
		<-heard
		path.setLimit(narrowBytes)
		large, begin := (*TooLargeError)(nil), time.Now()
		for !errors.As(a.sendWord(disk(2), long), &large) {
			if time.Since(begin) > time.Hour {
				t.Fatal("datagrams vanish for an hour")
			}
			if err := a.sendWord(disk(2), []byte("short")); err != nil {
				t.Fatal(err)
			}
			time.Sleep(100 * time.Millisecond)
		}
		time.Sleep(10 * time.Second)
		if room := a.DatagramRoom(disk(2)); room < narrowBytes-80 || room > narrowBytes {
			t.Errorf("room for %d bytes on a path for %d", room, narrowBytes)
		}
	})
}

// TestSim_LossIsNoReasonToConnectAgain: the path is tested, and its connection stays.
func TestSim_LossIsNoReasonToConnectAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b, _, path := searchingPair(t, 1)
		atA, atB := controlLink(a), controlLink(b)
		path.mu.Lock()
		path.loss = 0.01
		path.mu.Unlock()
		if err := send(t.Context(), a, 2, ClassRaft, 64<<20); err != nil {
			t.Error(err)
		}
		synctest.Wait()
		if a.all()[0].tested.IsZero() {
			t.Error("the path was not tested")
		}
		// The connections are not counted: that of a test stays open at b for a while if its close is lost.
		if controlLink(a) != atA || controlLink(b) != atB {
			t.Error("the connection was replaced")
		}
	})
}

// TestSim_ACutThatEndsIsNoReasonToConnectAgain: some of the cuts end between two attempts of the path's test.
func TestSim_ACutThatEndsIsNoReasonToConnectAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, _, _, path := searchingPair(t, 1)
		for cut := 6 * time.Second; cut < 12*time.Second; cut += time.Second {
			path.setCut(true)
			time.AfterFunc(cut, func() { path.setCut(false) })
			if err := send(t.Context(), a, 2, ClassRaft, 1<<20); err != nil {
				t.Fatalf("a stream across a cut of %v: %v", cut, err)
			}
			time.Sleep(time.Minute)
		}
	})
}

func TestSim_NoStreamBeginsOnAConnectionThatTestsThePath(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b, _, _ := searchingPair(t, 1)
		probe, err := b.dialAddress(b.all()[0], slotTest, controlLink(b).conn.RemoteAddr().String(), shortestPacketBytes)
		if err != nil {
			t.Fatal(err)
		}
		time.Sleep(100 * time.Millisecond) // until a has accepted it
		time.AfterFunc(100*time.Millisecond, func() { probe.close(codeNone, "test of the path") })
		if err := send(t.Context(), a, 2, ClassAsync, 8<<20); err != nil {
			t.Error(err)
		}
	})
}
