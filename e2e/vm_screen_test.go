package e2e_test

import (
	"bufio"
	"encoding/binary"
	"image"
	"image/color"
	"io"
	"net"
	"os/exec"
	"strings"
	"testing"
	"time"

	"scstore/e2e"
	"scstore/internal/testkit"
)

// viewer is a VNC viewer that knows uncompressed pictures (RFC 6143).
type viewer struct {
	t       testing.TB
	conn    net.Conn
	in      *bufio.Reader
	picture *image.RGBA
}

// view opens a VM's screen as a person does.
func view(t testing.TB, dir, name string) *viewer {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), program, "--host", "unix:"+dir+"/api.sock", "vm", "console", name, "--graphical")
	cmd.Env = append(cmd.Environ(), "TMPDIR="+t.TempDir())
	said, err := cmd.StdoutPipe()
	check(t, err)
	check(t, e2e.StartChild(cmd))
	t.Cleanup(func() { _ = cmd.Wait() }) // the context kills it
	url, err := bufio.NewReader(said).ReadString('\n')
	check(t, err)
	conn, err := new(net.Dialer).DialContext(t.Context(), "unix", strings.TrimPrefix(strings.TrimSpace(url), "vnc+unix://"))
	check(t, err)
	t.Cleanup(func() { _ = conn.Close() })
	v := &viewer{t: t, conn: conn, in: bufio.NewReader(conn)}
	v.send(v.take(12)...) // the version
	v.take(2)
	v.send(1) // no password
	v.take(4)
	v.send(1)
	v.picture = image.NewRGBA(image.Rect(0, 0, v.short(), v.short()))
	v.take(16 + 2) // QEMU's pixels are blue, green, red and a spare byte
	v.take(v.short())
	v.send(2, 0, 0, 2, 0, 0, 0, 0, 0xff, 0xff, 0xff, 0x21) // raw, and changes of the size
	return v
}

func (v *viewer) send(b ...byte) {
	v.t.Helper()
	_, err := v.conn.Write(b)
	check(v.t, err)
}

func (v *viewer) take(n int) []byte {
	v.t.Helper()
	b := make([]byte, n)
	check(v.t, v.conn.SetReadDeadline(time.Now().Add(bootLimit)))
	_, err := io.ReadFull(v.in, b)
	check(v.t, err)
	return b
}

func (v *viewer) short() int { return int(binary.BigEndian.Uint16(v.take(2))) }

// look asks for the whole picture, and returns how many of its pixels are not black.
func (v *viewer) look() (lit int) {
	v.t.Helper()
	size := v.picture.Rect.Max
	v.send(3, 0, 0, 0, 0, 0, byte(size.X>>8), byte(size.X), byte(size.Y>>8), byte(size.Y))
	if kind := v.take(2)[0]; kind != 0 {
		v.t.Fatalf("a message of kind %d", kind)
	}
	for range v.short() {
		x, y, width, height := v.short(), v.short(), v.short(), v.short()
		if v.take(4)[0] != 0 {
			v.picture = image.NewRGBA(image.Rect(0, 0, width, height))
			continue
		}
		for i, p := 0, v.take(4*width*height); len(p) > 0; i, p = i+1, p[4:] {
			v.picture.SetRGBA(x+i%width, y+i/width, color.RGBA{p[2], p[1], p[0], 0xff})
			if p[0]|p[1]|p[2] != 0 {
				lit++
			}
		}
	}
	return lit
}

// shows waits until something is on the screen.
func (v *viewer) shows() {
	v.t.Helper()
	testkit.Eventually(v.t, "the screen shows something", func() bool { return v.look() > 100 })
}
