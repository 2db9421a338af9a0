package screen

import (
	"bufio"
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"io"
	"net"
	"os/exec"
	"path/filepath"
	"sync/atomic"
	"testing"
	"time"

	"scstore"
)

// server starts a QEMU whose firmware writes on its screen, and connects to that.
func server(t *testing.T) (conn net.Conn, kill func()) {
	t.Helper()
	socket := filepath.Join(t.TempDir(), "vnc")
	cmd := exec.CommandContext(t.Context(), "qemu-system-x86_64", "-nodefaults", "-m", "16", "-device", "VGA", "-vnc", "unix:"+socket)
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = cmd.Wait() }) // the context kills it
	for until := time.Now().Add(time.Minute); ; time.Sleep(20 * time.Millisecond) {
		conn, err := new(net.Dialer).DialContext(t.Context(), "unix", socket)
		if err == nil {
			return conn, func() { _ = cmd.Process.Kill() }
		}
		if time.Now().After(until) {
			t.Fatal(err)
		}
	}
}

func encodings(list ...int32) []byte {
	b := []byte{setEncodings, 0, 0, byte(len(list))}
	for _, e := range list {
		b = binary.BigEndian.AppendUint32(b, uint32(e))
	}
	return b
}

// A viewer gets whole pictures from both servers, and each begins its zlib streams anew.
func TestFollow_AViewerOutlivesItsServer(t *testing.T) {
	const zrle, pictures = 16, 5
	first, kill := server(t)
	second, killSecond := server(t)
	viewer, relay := net.Pipe()
	servers, ended := make(chan io.ReadWriteCloser, 1), make(chan error, 1)
	servers <- second
	close(servers)
	go func() {
		ended <- Follow(t.Context(), relay, first, func(context.Context) (io.ReadWriteCloser, error) {
			if next, ok := <-servers; ok {
				return next, nil
			}
			return nil, scstore.ErrClosed
		})
	}()
	in := &updates{from: bufio.NewReader(viewer), pixels: new(atomic.Pointer[pixelFormat]), reset: true}
	about, err := greetServer(in.from, viewer)
	if err != nil {
		t.Fatal(err)
	}
	in.size = [4]byte(about)
	in.pixels.Store(new(pixelFormat(about[4:])))
	_, _ = viewer.Write(encodings(zrle, tight, desktopSize)) // a failure shows below
	for _, end := range []func(){kill, killSecond} {
		for seen, fresh := 0, false; seen < pictures; {
			_, _ = viewer.Write(append([]byte{updateRequest, 0, 0, 0, 0, 0}, in.size[:]...)) // as above
			whole, err := in.next()
			if err != nil {
				t.Fatal(err)
			}
			if len(whole) > 16 && whole[0] == update && whole[15] == tight {
				fresh = fresh || whole[16]&0x0f == 0x0f
			}
			if fresh {
				seen++
			}
		}
		end()
	}
	if _, err := io.Copy(io.Discard, viewer); err != nil || !errors.Is(<-ended, scstore.ErrClosed) {
		t.Errorf("after the last server: %v", err)
	}
}

func TestGreetViewer_RefusesAWebPage(t *testing.T) {
	conn := struct {
		io.Reader
		io.Writer
	}{bytes.NewReader([]byte("POST / HTTP/1.1\r\n\r\n")), io.Discard}
	if err := greetViewer(conn, nil); !errors.Is(err, scstore.ErrInvalid) {
		t.Errorf("got %v, want ErrInvalid", err)
	}
}

func FuzzReadRequest(f *testing.F) {
	f.Add(encodings(16, tight, desktopSize))
	f.Add([]byte{viewerText, 0, 0, 0, 0, 0, 0, 1, 'a'})
	f.Fuzz(func(t *testing.T, b []byte) {
		request, err := readRequest(bytes.NewReader(b))
		if err != nil {
			return
		}
		if again, err := readRequest(bytes.NewReader(request)); err != nil || !bytes.Equal(again, request) {
			t.Errorf("%x is read as %x, %v", request, again, err)
		}
	})
}

func FuzzUpdates(f *testing.F) {
	f.Add(resized([4]byte{2, 0, 1, 0}))
	f.Add([]byte{update, 0, 0, 1, 0, 0, 0, 0, 0, 9, 0, 9, 0, 0, 0, tight, 0x40, 1, 1, 0, 0, 0, 0, 0, 0, 0, 0, 1, 7})
	f.Fuzz(func(t *testing.T, b []byte) {
		in := &updates{from: bytes.NewReader(b), pixels: new(atomic.Pointer[pixelFormat]), reset: true}
		in.pixels.Store(&pixelFormat{32})
		if whole, err := in.next(); err == nil && !bytes.HasPrefix(b, whole) {
			t.Errorf("%x is read as %x", b, whole)
		}
	})
}
