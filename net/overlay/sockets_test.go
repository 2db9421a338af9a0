package overlay

import (
	"net"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"scstore/internal/testkit"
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

// A guest that boots speaks first, so nothing is written to the VM before its frame has to arrive.
func TestSockets_FollowAVMIntoItsNextProcess(t *testing.T) {
	for name, c := range map[string]struct{ confined, reported bool }{
		"confined": {true, true}, "confined and polled": {true, false}, "at the port's path": {false, true}, "at the port's path and polled": {false, false},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			dir := t.TempDir()
			port, folder := filepath.Join(dir, "s.sock"), dir
			if c.confined {
				folder = filepath.Join(dir, "vm")
			}
			var device Device
			if c.reported {
				sockets, err := WatchSockets(dir)
				must(t, err)
				defer sockets.Close()
				device = sockets.Open("s.sock")
			} else {
				device = OpenSocket(port)
			}
			var heard atomic.Value
			var reader sync.WaitGroup
			defer reader.Wait()
			defer device.Close()
			reader.Go(func() {
				for got, err := device.ReadFrames(); err == nil; got, err = device.ReadFrames() {
					heard.Store(string(got[len(got)-1]))
				}
			})
			for _, run := range []string{"first", "second", "third"} {
				path := filepath.Join(folder, "s.sock")
				must(t, os.MkdirAll(folder, 0o700))
				_ = os.Remove(port) // that of the last run, if there was one
				vm, err := net.ListenUnixgram("unixgram", &net.UnixAddr{Net: "unixgram", Name: path})
				must(t, err)
				if c.confined {
					must(t, os.Symlink(path, port))
				}
				testkit.Eventually(t, "a frame of the "+run+" run arrives", func() bool {
					_, _ = vm.WriteToUnix([]byte(run), &net.UnixAddr{Net: "unixgram", Name: HostPath(path)}) // QEMU drops it, too
					return heard.Load() == run
				})
				must(t, vm.Close())
				if c.confined {
					must(t, os.RemoveAll(folder))
				}
			}
		})
	}
}

// A host that was killed while it started a VM has left the link, and nothing reports when that VM listens.
func TestSocket_TriesAgainWhileALinkedVMHasAFolder(t *testing.T) {
	port, folder := filepath.Join(t.TempDir(), "s.sock"), t.TempDir()
	must(t, os.Symlink(filepath.Join(folder, "s.sock"), port))
	reported := &socket{created: make(chan struct{})}
	if _, err := dialMachine(t.Context(), port); reported.nextPause(0, err) == 0 {
		t.Errorf("the port waits for a report after %v", err)
	}
	must(t, os.Remove(folder))
	if _, err := dialMachine(t.Context(), port); reported.nextPause(0, err) != 0 {
		t.Errorf("the port of a stopped VM polls after %v", err)
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
