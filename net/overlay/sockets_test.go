package overlay

import (
	"net"
	"path/filepath"
	"syscall"
	"testing"
	"time"
)

func TestSockets_ConnectWhenAMachineListens(t *testing.T) {
	dir := t.TempDir()
	sockets, err := WatchSockets(dir)
	if err != nil {
		t.Fatal(err)
	}
	defer sockets.Close()
	device, frames := sockets.Open("s"), make(chan string)
	go func() {
		defer close(frames)
		for got, err := device.ReadFrames(); err == nil; got, err = device.ReadFrames() {
			frames <- string(got[0])
		}
	}()
	for range 3 { // each VM removes its socket when it ends
		l, err := new(net.ListenConfig).Listen(t.Context(), "unix", filepath.Join(dir, "s"))
		if err != nil {
			t.Fatal(err)
		}
		conn, err := l.Accept()
		if err != nil {
			t.Fatal(err)
		}
		if _, err := conn.Write([]byte("\x00\x00\x00\x02hi")); err != nil || <-frames != "hi" {
			t.Errorf("the frame did not arrive: %v", err)
		}
		_, _ = l.Close(), conn.Close()
		time.Sleep(minRedial) // so that the device mostly finds no socket, and needs the report
	}
	_ = device.Close()
	<-frames
	if len(sockets.waiting) > 0 {
		t.Errorf("closed devices are still woken: %v", sockets.waiting)
	}
}

func TestSocket_PollsOnlyWithoutReports(t *testing.T) {
	reported, alone := &socket{created: make(chan struct{})}, &socket{}
	for _, c := range []struct {
		s    *socket
		err  error
		want time.Duration
	}{{reported, syscall.ENOENT, 0}, {reported, syscall.ECONNREFUSED, maxStaleRedial}, {reported, syscall.EAGAIN, maxRedial}, {alone, syscall.ENOENT, maxRedial}} {
		if got := c.s.nextPause(time.Hour, c.err); got != c.want {
			t.Errorf("after %v: a pause of %v, want %v", c.err, got, c.want)
		}
	}
}
