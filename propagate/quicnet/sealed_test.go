package quicnet

import (
	"bytes"
	"testing"
	"time"

	"scstore/internal/testkit"
)

// sealedPair starts two hosts and returns the first one's link for datagrams, once the other end answered.
func sealedPair(t *testing.T, versionOfB uint16) (a *Net, l *link, atB <-chan string) {
	t.Helper()
	w := newWorld(t)
	a, atA := w.listener(t, 1, nil)
	heard := make(chan string, MaxDatagramQueue)
	b := w.open(t, 2, nil)
	b.wireMax = versionOfB
	b.HandleDatagrams(kindWord, func(_ Peer, words [][]byte) {
		for _, word := range words {
			heard <- string(word)
		}
	})
	if err := b.Start(); err != nil {
		t.Fatal(err)
	}
	if err := a.sendWord(disk(2), []byte("ping")); err != nil {
		t.Fatal(err)
	}
	<-heard
	if err := b.sendWord(disk(1), []byte("pong")); err != nil {
		t.Fatal(err)
	}
	<-atA
	p, err := a.peer(disk(2))
	if err != nil {
		t.Fatal(err)
	}
	return a, p.datagramLink(), heard
}

func TestSealed_PacketsOfAllLengthsArriveInOrder(t *testing.T) {
	a, l, atB := sealedPair(t, WireMax)
	testkit.Eventually(t, "the peer has its keys", l.sealing.ready.Load)
	var words [][]byte
	for i := range 200 {
		words = append(words, bytes.Repeat([]byte{'a' + byte(i%26)}, []int{1000, 1000, 1000, 1000, 10, 1, 1100}[i%7]))
	}
	before := l.sealing.session.numbers.Load()
	if sent, err := a.SendDatagrams(disk(2), kindWord, []byte("+"), words); sent != len(words) || err != nil {
		t.Fatalf("sent %d: %v", sent, err)
	}
	for i, word := range words {
		if got := <-atB; got != "+"+string(word) {
			t.Fatalf("word %d: b heard %d bytes, want %d", i, len(got), 1+len(word))
		}
	}
	if sealed := l.sealing.session.numbers.Load() - before; sealed != uint64(len(words)) {
		t.Errorf("%d words went beside QUIC, want all %d", sealed, len(words))
	}
	words[3] = make([]byte, 1<<14)
	if sent, err := a.SendDatagrams(disk(2), kindWord, nil, words[:5]); sent != 3 || err == nil {
		t.Errorf("sent %d before the one that is too large: %v", sent, err)
	}
}

func TestSealed_AreAccompaniedAfterTheClockWasSetBack(t *testing.T) {
	a, l, _ := sealedPair(t, WireMax)
	testkit.Eventually(t, "the peer has its keys", l.sealing.ready.Load)
	l.sealing.accompanied.Store(time.Now().Add(time.Hour).UnixNano())
	if err := a.sendWord(disk(2), []byte("word")); err != nil {
		t.Fatal(err)
	}
	if last := time.Unix(0, l.sealing.accompanied.Load()); last.After(time.Now()) {
		t.Errorf("no packet of QUIC until %v", last)
	}
}

func TestSealed_NotWithOlderHosts(t *testing.T) {
	a, l, atB := sealedPair(t, wireSealed-1)
	if l.sealing != nil {
		t.Error("packets for a host of an older version are sealed")
	}
	if err := a.sendWord(disk(2), []byte("again")); err != nil {
		t.Fatal(err)
	}
	if got := <-atB; got != "again" {
		t.Errorf("b heard %q", got)
	}
}
