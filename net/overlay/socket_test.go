package overlay_test

import (
	"encoding/binary"
	"errors"
	"io"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"scstore"
	"scstore/net/overlay"
)

// machine accepts the connection of a port, as QEMU does.
func machine(t *testing.T, path string) (net.Listener, net.Conn) {
	t.Helper()
	l, err := new(net.ListenConfig).Listen(t.Context(), "unix", path)
	if err != nil {
		t.Fatal(err)
	}
	conn, err := l.Accept()
	if err != nil {
		t.Fatal(err)
	}
	return l, conn
}

func TestSocket_EitherEndMayBeRestarted(t *testing.T) {
	path := filepath.Join(t.TempDir(), "s")
	device := overlay.OpenSocket(path)
	if dropped := device.WriteFrames([][]byte{[]byte("nobody"), []byte("nobody")}); dropped != 2 {
		t.Errorf("without a VM: %d frames dropped, want 2", dropped)
	}
	frames, ended := make(chan string), make(chan error, 1)
	go func() {
		for {
			batch, err := device.ReadFrames()
			if err != nil {
				ended <- err
				return
			}
			for _, frame := range batch {
				frames <- string(frame)
			}
		}
	}()
	for _, text := range []string{"first", "second"} {
		l, conn := machine(t, path)
		if _, err := conn.Write(append(binary.BigEndian.AppendUint32(nil, uint32(len(text))), text...)); err != nil {
			t.Fatal(err)
		}
		if got := <-frames; got != text {
			t.Errorf("got %q, want %q", got, text)
		}
		if device.WriteFrames([][]byte{[]byte(text)}) > 0 {
			t.Error("it drops a frame to the VM")
		}
		got := make([]byte, 4+len(text))
		if _, err := io.ReadFull(conn, got); err != nil || !strings.HasSuffix(string(got), text) {
			t.Errorf("the VM got %q, %v", got, err)
		}
		if err := errors.Join(conn.Close(), l.Close()); err != nil {
			t.Fatal(err)
		}
	}
	l, conn := machine(t, path)
	if _, err := conn.Write([]byte("\xff\xff\xff\xffno frame")); err != nil {
		t.Fatal(err)
	}
	if _, err := io.ReadFull(conn, make([]byte, 1)); err == nil {
		t.Error("the connection with a frame of 4 GiB goes on")
	}
	if err := errors.Join(device.Close(), conn.Close(), l.Close()); err != nil {
		t.Error(err)
	}
	if err := <-ended; !errors.Is(err, scstore.ErrClosed) {
		t.Errorf("got %v, want ErrClosed", err)
	}
}

// A VM that sends datagrams is found at the same path, and may be restarted, too.
func TestSocket_TakesDatagrams(t *testing.T) {
	path := filepath.Join(t.TempDir(), "s.sock")
	device := overlay.OpenSocket(path)
	read := make(chan string)
	go func() {
		defer close(read)
		for {
			batch, err := device.ReadFrames()
			if err != nil {
				return
			}
			for _, frame := range batch {
				read <- string(frame)
			}
		}
	}()
	for _, text := range []string{"first", "second"} {
		_ = os.Remove(path) // as QEMU does
		machine, err := net.ListenUnixgram("unixgram", &net.UnixAddr{Net: "unixgram", Name: path})
		if err != nil {
			t.Fatal(err)
		}
		got := make([]byte, 100)
		for n := 0; string(got[:n]) != text; { // until the device has noticed the new VM
			device.WriteFrames([][]byte{[]byte(text)})
			if err := machine.SetReadDeadline(time.Now().Add(10 * time.Millisecond)); err != nil {
				t.Fatal(err)
			}
			n, _ = machine.Read(got)
		}
		if _, err := machine.WriteToUnix([]byte(text), &net.UnixAddr{Net: "unixgram", Name: overlay.HostPath(path)}); err != nil {
			t.Fatal(err)
		}
		if got := <-read; got != text {
			t.Errorf("got %q, want %q", got, text)
		}
		if err := machine.Close(); err != nil {
			t.Fatal(err)
		}
	}
	if err := device.Close(); err != nil {
		t.Error(err)
	}
	if _, more := <-read; more {
		t.Error("it reads after Close")
	}
}
