package screen

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync/atomic"

	"scstore"
)

// Limits, in bytes.
const (
	MaxMessage = 32 << 20 // twice the memory of a VM's graphics card
	maxText    = 1 << 20  // of a clipboard or a name
)

// Messages of viewers.
const (
	setPixelFormat = 0
	setEncodings   = 2
	updateRequest  = 3
	keyEvent       = 4
	pointerEvent   = 5
	viewerText     = 6
	qemuEvent      = 255
)

// Messages of servers.
const (
	update     = 0
	colourMap  = 1
	bell       = 2
	serverText = 3
)

// Encodings. Of those that compress, only Tight can tell a viewer that its zlib streams begin anew.
const (
	raw         = 0
	tight       = 7
	desktopSize = -223
	qemuKeys    = -258
)

// passes reports whether a server may use an encoding. The ranges are the levels of quality and compression.
func passes(e int32) bool {
	return e == raw || e == tight || e == desktopSize || e == qemuKeys || e >= -32 && e <= -23 || e >= -256 && e <= -247
}

const (
	version    = "RFB 003.008\n"
	noPassword = 1
)

// message collects the bytes of one message. After an error it reads nothing more, and numbers are 0.
type message struct {
	from  io.Reader
	bytes []byte
	err   error
}

func (m *message) refuse(what string, n int) {
	m.err = cmp.Or(m.err, fmt.Errorf("VNC: %s %d: %w", what, n, scstore.ErrInvalid))
}

// take reads n more bytes.
func (m *message) take(n int) []byte {
	had := len(m.bytes)
	if n > MaxMessage-had {
		m.refuse("a message of length", had+n)
	}
	if m.err == nil {
		m.bytes = slices.Grow(m.bytes, n)[:had+n]
		_, m.err = io.ReadFull(m.from, m.bytes[had:])
	}
	if m.err != nil {
		return nil
	}
	return m.bytes[had:]
}

// number reads one of up to four bytes.
func (m *message) number(bytes int) (n int) {
	for _, b := range m.take(bytes) {
		n = n<<8 | int(b)
	}
	return n
}

// text reads a length, and that many bytes.
func (m *message) text() {
	n := m.number(4)
	if n > maxText {
		m.refuse("a text of length", n)
	}
	m.take(n)
}

// answer writes a part of a handshake.
func (m *message) answer(to io.Writer, b ...byte) {
	if m.err == nil {
		_, m.err = to.Write(b)
	}
}

// greetServer returns what a server says about itself: size, pixel format and name.
func greetServer(from io.Reader, to io.Writer) ([]byte, error) {
	m := message{from: from}
	m.take(len(version))
	m.answer(to, []byte(version)...)
	m.take(m.number(1))
	m.answer(to, noPassword)
	if result := m.number(4); result != 0 {
		m.refuse("the server refuses with", result)
	}
	m.answer(to, 1) // other viewers may stay
	m.bytes = nil
	m.take(4 + len(pixelFormat{}))
	m.text()
	return m.bytes, m.err
}

// greetViewer is the server's side of that, for the versions 3.3, 3.7 and 3.8.
func greetViewer(viewer io.ReadWriter, about []byte) error {
	m := message{from: viewer}
	m.answer(viewer, []byte(version)...)
	switch theirs := string(m.take(len(version))); {
	case theirs == version, theirs == "RFB 003.007\n":
		m.answer(viewer, 1, noPassword)
		if m.take(1); theirs == version {
			m.answer(viewer, 0, 0, 0, 0)
		}
	case strings.HasPrefix(theirs, "RFB 003."):
		m.answer(viewer, 0, 0, 0, noPassword)
	default: // such as a web page that posts keys to a local port
		m.refuse("the viewer does not speak version", 3)
	}
	m.take(1)
	m.answer(viewer, about...)
	return m.err
}

// readRequest reads a message of a viewer, without the encodings that do not pass.
func readRequest(from io.Reader) ([]byte, error) {
	m := message{from: from}
	switch kind := m.number(1); kind {
	case setPixelFormat:
		m.take(3 + len(pixelFormat{}))
	case setEncodings:
		m.take(1)
		kept := []byte{setEncodings, 0, 0, 0}
		for range m.number(2) {
			if e := uint32(m.number(4)); passes(int32(e)) {
				kept = binary.BigEndian.AppendUint32(kept, e)
			}
		}
		binary.BigEndian.PutUint16(kept[2:], uint16(len(kept)/4-1))
		return kept, m.err
	case updateRequest:
		m.take(9)
	case keyEvent:
		m.take(7)
	case pointerEvent:
		m.take(5)
	case viewerText:
		m.take(3)
		m.text()
	case qemuEvent:
		if event := m.number(1); event != 0 {
			m.refuse("QEMU's event", event)
		}
		m.take(10)
	default:
		m.refuse("a viewer's message", kind)
	}
	return m.bytes, m.err
}

// pixelFormat says how pixels are sent.
type pixelFormat [16]byte

func (p *pixelFormat) bytes() int { return int(p[0]) / 8 }

// tightBytes is bytes for Tight, which leaves out the unused fourth one.
func (p *pixelFormat) tightBytes() int {
	if p.bytes() == 4 && string(p[4:10]) == "\x00\xff\x00\xff\x00\xff" {
		return 3
	}
	return p.bytes()
}

// resized returns the message that the screen has another size.
func resized(size [4]byte) []byte {
	return binary.BigEndian.AppendUint32(append([]byte{update, 0, 0, 1, 0, 0, 0, 0}, size[:]...), 1<<32+desktopSize)
}

// updates reads the messages of one server.
type updates struct {
	message
	pixels *atomic.Pointer[pixelFormat]
	size   [4]byte // of the screen
	reset  bool    // the viewer was told that the zlib streams are new
}

// next returns a message, which is valid until the next call.
func (u *updates) next() ([]byte, error) {
	u.bytes = u.bytes[:0]
	switch kind := u.number(1); kind {
	case update:
		u.take(1)
		for range u.number(2) {
			u.rectangle()
		}
	case colourMap:
		u.take(3)
		u.take(6 * u.number(2))
	case bell:
	case serverText:
		u.take(3)
		u.text()
	default:
		u.refuse("a server's message", kind)
	}
	return u.bytes, u.err
}

func (u *updates) rectangle() {
	u.take(4)
	width, height := u.number(2), u.number(2)
	switch encoding := int32(u.number(4)); encoding {
	case raw:
		u.take(width * height * u.pixels.Load().bytes())
	case tight:
		u.tight(width, height)
	case desktopSize:
		binary.BigEndian.PutUint32(u.size[:], uint32(width<<16|height))
	case qemuKeys:
	default:
		u.refuse("encoding", int(encoding))
	}
}

func (u *updates) tight(width, height int) {
	const fill, jpeg, hasFilter, palette, resetAll, shortest = 8, 9, 4, 1, 0x0f, 12
	method, pixel := u.number(1)>>4, u.pixels.Load().tightBytes()
	if !u.reset && u.err == nil {
		u.bytes[len(u.bytes)-1] |= resetAll
		u.reset = true
	}
	plain := width * height * pixel
	switch {
	case method == fill:
		u.take(pixel)
		return
	case method == jpeg:
		plain = shortest
	case method > jpeg:
		u.refuse("Tight's method", method)
	case method&hasFilter != 0 && u.number(1) == palette:
		colours := u.number(1) + 1
		u.take(colours * pixel)
		if plain = width * height; colours == 2 {
			plain = (width + 7) / 8 * height
		}
	}
	if plain < shortest {
		u.take(plain)
		return
	}
	length := u.number(1) // 7, 7 and 8 bits
	for shift := 7; shift <= 14 && length>>shift != 0; shift += 7 {
		length = length&(1<<shift-1) | u.number(1)<<shift
	}
	u.take(length)
}
