package quicnet

import (
	"bytes"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"scstore/internal/testkit"

	"scstore"
)

const kindWord Kind = 15 // datagram: a word

// sendWord sends one datagram. Its prefix is the first half of the word.
func (n *Net) sendWord(to scstore.StoreID, word []byte) error {
	_, err := n.SendDatagrams(to, kindWord, word[:len(word)/2], [][]byte{word[len(word)/2:]})
	return err
}

// listener starts a host that reports the datagrams that it receives.
func (w *world) listener(t *testing.T, n byte, change func(*Options)) (*Net, <-chan string) {
	t.Helper()
	heard := make(chan string, MaxDatagramQueue)
	h := w.open(t, n, change)
	h.HandleDatagrams(kindWord, func(from Peer, words [][]byte) {
		for _, b := range words {
			heard <- from.Host + ":" + string(b)
		}
	})
	if err := h.Start(); err != nil {
		t.Fatal(err)
	}
	return h, heard
}

func TestSim_DatagramsGoBothWaysAndLargerOnesSoon(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, wan := newWorld(t), newWAN(40*time.Millisecond, 0)
		a, atA := w.listener(t, 1, wan.on(1, nil))
		b, atB := w.listener(t, 2, wan.on(2, nil))
		if got := a.DatagramRoom(disk(2)); got != 0 {
			t.Errorf("room for %d bytes without a connection", got)
		}
		if err := a.sendWord(disk(2), []byte("ping")); err != nil {
			t.Fatal(err)
		}
		if got := <-atB; got != "host-1:ping" {
			t.Errorf("b heard %q", got)
		}
		if err := b.sendWord(disk(1), []byte("pong")); err != nil {
			t.Fatal(err)
		}
		if got := <-atA; got != "host-2:pong" {
			t.Errorf("a heard %q", got)
		}
		if links(a) != 1 || links(b) != 1 {
			t.Errorf("%d and %d connections, want one for both ways", links(a), links(b))
		}
		var large *TooLargeError
		err := a.sendWord(disk(2), make([]byte, 8000))
		if !errors.As(err, &large) || !errors.Is(err, scstore.ErrInvalid) || large.MaxBytes < 1100 || large.MaxBytes != a.DatagramRoom(disk(2)) {
			t.Errorf("8000 bytes: %v", err)
		}
		time.Sleep(time.Hour)
		if links(a) != 1 {
			t.Errorf("%d connections after a quiet hour, want the same one", links(a))
		}
	})
}

// TestDatagram_APathOf1500BytesCarriesAFrame uses real sockets, where the library searches
// for the largest packet.
func TestDatagram_APathOf1500BytesCarriesAFrame(t *testing.T) {
	w := newWorld(t)
	a, _ := w.listener(t, 1, nil)
	_, atB := w.listener(t, 2, nil)
	word := bytes.Repeat([]byte("x"), 1372)
	if err := a.sendWord(disk(2), word[:1]); err != nil {
		t.Fatal(err)
	}
	<-atB
	testkit.Eventually(t, "the path carries a frame", func() bool { return a.sendWord(disk(2), word) == nil })
	if got := <-atB; got != "host-1:"+string(word) {
		t.Errorf("b heard %d bytes", len(got))
	}
}

func TestSim_DatagramsToASilentPeerAreDropped(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, wan := newWorld(t), newWAN(time.Millisecond, 0)
		a, _ := w.listener(t, 1, wan.on(1, nil))
		_, atB := w.listener(t, 2, wan.on(2, nil))
		wan.setCut(true)
		var err error
		for range 2*MaxDatagramQueue + 2 {
			err = errors.Join(err, a.sendWord(disk(2), []byte("lost")))
		}
		if !errors.Is(err, scstore.ErrBusy) {
			t.Errorf("more datagrams than fit: %v, want ErrBusy", err)
		}
		time.Sleep(time.Minute)
		wan.setCut(false)
		time.Sleep(time.Minute)
		if err := a.sendWord(disk(2), []byte("again")); err != nil {
			t.Fatal(err)
		}
		if got := <-atB; got != "host-1:again" {
			t.Errorf("b heard %q", got)
		}
	})
}
