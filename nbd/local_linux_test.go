package nbd

import (
	"bytes"
	"errors"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"sync"
	"testing"
	"time"
)

// polledPair returns the two ends of a connection. The server's end is polled, and has the only token for that.
func polledPair(t *testing.T) (server *localConn, client net.Conn) {
	t.Helper()
	t.Chdir(t.TempDir()) // a socket's path must be short
	l, err := net.ListenUnix("unix", &net.UnixAddr{Net: "unix", Name: "socket"})
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	if client, err = net.Dial("unix", l.Addr().String()); err != nil {
		t.Fatal(err)
	}
	accepted, err := l.AcceptUnix()
	if err != nil {
		t.Fatal(err)
	}
	server = newLocalConn(accepted, func() bool { return true })
	server.pollers, server.cadence = make(chan struct{}, 1), cadence{quickWaits: minQuickWaits}
	if !server.unwatch() {
		t.Fatal("the socket is not polled")
	}
	t.Cleanup(func() {
		_ = errors.Join(server.Close(), client.Close()) // the test may have closed them
		if len(server.pollers) > 0 {
			t.Error("a closed connection still counts as polling")
		}
	})
	return server, client
}

// The client echoes what one goroutine writes, while the reader tries to poll before each read.
func TestLocalConn_KeepsTheStreamWhileItChangesItsState(t *testing.T) {
	server, client := polledPair(t)
	sent := make([]byte, 16<<20)
	_, _ = rand.NewChaCha8([32]byte{}).Read(sent)
	var running sync.WaitGroup
	defer running.Wait()
	defer server.Close()
	running.Go(func() { _, _ = io.CopyN(client, client, int64(len(sent))) }) // the comparison shows a failure
	running.Go(func() {
		rng := rand.New(rand.NewPCG(1, 1))
		for rest := sent; len(rest) > 0; {
			n, err := server.Write(rest[:min(len(rest), 1<<rng.IntN(20))])
			if err != nil {
				t.Error(err)
				return
			}
			rest = rest[n:]
		}
	})
	got := make([]byte, len(sent))
	for at := 0; at < len(got); {
		server.cadence = cadence{quickWaits: minQuickWaits}
		n, err := server.Read(got[at:min(at+5000, len(got))])
		if err != nil {
			t.Fatal(err)
		}
		at += n
	}
	if !bytes.Equal(got, sent) {
		t.Error("the bytes have changed")
	}
}

func TestLocalConn_EndsLikeAnySocketWhileItIsPolled(t *testing.T) {
	for name, c := range map[string]struct {
		end  func(server, client net.Conn) error
		want error
	}{
		"a hang-up": {func(_, client net.Conn) error { return client.Close() }, io.EOF},
		"a close":   {func(server, _ net.Conn) error { return server.Close() }, os.ErrClosed},
		"a deadline, although a request waits": {func(server, client net.Conn) error {
			_, err := client.Write([]byte{1})
			return errors.Join(err, server.SetDeadline(time.Now()))
		}, os.ErrDeadlineExceeded},
	} {
		t.Run(name, func(t *testing.T) {
			server, client := polledPair(t)
			if err := c.end(server, client); err != nil {
				t.Fatal(err)
			}
			if _, err := server.Read(make([]byte, 1)); !errors.Is(err, c.want) {
				t.Errorf("read: %v, want %v", err, c.want)
			}
			if _, err := server.Write([]byte{1}); !isDisconnect(err) {
				t.Errorf("write: %v, want the end of the connection", err)
			}
		})
	}
}

func TestLocalConn_ShowsItsClientWhileItIsPolled(t *testing.T) {
	server, client := polledPair(t)
	if pid := processOf(server); pid != os.Getpid() {
		t.Errorf("the client is process %d, want %d", pid, os.Getpid())
	}
	p := newPresence(server)
	if err := errors.Join(p.check(true), client.Close()); err != nil {
		t.Fatal(err)
	}
	if err := p.check(true); !errors.Is(err, errHungUp) {
		t.Errorf("after the hang-up: %v", err)
	}
}

func TestCadence_PollsOnlyForQuickClientsAndOnFreeProcessors(t *testing.T) {
	var c cadence
	for range minQuickWaits {
		if c.worthPolling(0) {
			t.Fatal("it polls before the client has proved to be quick")
		}
		c.slept(0, pollTime/2)
	}
	if !c.worthPolling(0) {
		t.Error("it does not poll for a quick client")
	}
	c.polled(0, displacedAfter)
	if c.worthPolling(restFactor*displacedAfter) || !c.worthPolling(maxPollRest) {
		t.Error("it does not rest for a while after another thread has needed the processor")
	}
	c.slept(0, pollTime)
	if c.worthPolling(maxPollRest) {
		t.Error("it polls after the client has paused")
	}
}

func TestMaxPollers_NoneOnOneProcessorOrUnderASmallLimit(t *testing.T) {
	for _, c := range []struct{ usable, present, want int }{{1, 1, 0}, {2, 2, 1}, {16, 16, 8}, {2, 16, 0}, {4, 16, 1}} {
		if got := maxPollers(c.usable, c.present); got != c.want {
			t.Errorf("%d of %d processors: %d may poll, want %d", c.usable, c.present, got, c.want)
		}
	}
}
