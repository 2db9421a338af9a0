package nbd_test

import (
	"bytes"
	"context"
	"errors"
	"net"
	"os"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"scstore/fs/blockdev"
	"scstore/internal/testkit"
	"scstore/nbd"
	"scstore/nbd/nbdtest"
)

// deaf lists clients that send requests but never read replies, by their requests.
func deaf() map[string]func(handle uint64) []byte {
	request := func(flags, cmd uint16, length uint32) func(uint64) []byte {
		return func(handle uint64) []byte { return requestBytes(flags, cmd, handle, 0, length) }
	}
	return map[string]func(handle uint64) []byte{
		"reads in place":     request(0, tRead, 64*kib),
		"long reads":         request(0, tRead, 2*mib),
		"reads that wait":    func(h uint64) []byte { return requestBytes(0, tRead, h, 4*mib, 64*kib) },
		"flushes":            request(0, tFlush, 0),
		"zeroes with FUA":    request(tFUA, tZero, 4096),
		"block status":       request(0, tStatus, 8*mib),
		"errors with a text": request(0, 99, 0),
		"writes": func(h uint64) []byte {
			return append(requestBytes(0, tWrite, h, 0, 512), make([]byte, 512)...)
		},
	}
}

// fill sends requests until the server takes no more for a while: then everything
// between it and the client is full.
func fill(t *testing.T, nc net.Conn, request func(handle uint64) []byte) {
	t.Helper()
	var batch []byte
	for h := range uint64(1000) {
		batch = append(batch, request(h)...)
	}
	for {
		if err := nc.SetWriteDeadline(time.Now().Add(200 * time.Millisecond)); err != nil {
			t.Fatal(err)
		}
		n, err := nc.Write(batch)
		if n == 0 && errors.Is(err, os.ErrDeadlineExceeded) {
			return
		}
		if err != nil && !errors.Is(err, os.ErrDeadlineExceeded) {
			t.Fatal(err)
		}
		if n < len(batch) { // a request was cut off: what follows completes it
			batch = append(batch[n:len(batch):len(batch)], batch[:n]...)
		}
	}
}

func TestServer_AClientThatDoesNotReadDelaysNobody(t *testing.T) {
	for name, request := range deaf() {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			d := nbdtest.NewMemDevice(8*mib, false, nbdtest.Hooks{ReadNow: func(off int64, _ int) bool { return off < 4*mib }})
			if err := d.WriteAt(random(8*mib, 1), 0); err != nil {
				t.Fatal(err)
			}
			e := serve(t, map[string]blockdev.Device{"disk": d}, nbd.Options{})
			e.exports.gate = &blockdev.Gate{}
			nc, err := net.Dial("unix", e.socket)
			if err != nil {
				t.Fatal(err)
			}
			defer nc.Close()
			r := (&raw{nc: nc}).begin(true, true)
			if r.err != nil {
				t.Fatal(r.err)
			}
			fill(t, nc, request)

			// After a pause, as in a hand-off, other clients continue.
			if err := e.exports.gate.Pause(t.Context()); err != nil {
				t.Fatal(err)
			}
			e.exports.gate.Resume()
			other := e.dial(t, "disk", nbd.DialOptions{})
			if err := other.WriteAt(t.Context(), make([]byte, 4096), 0, nbd.CmdFlagFUA); err != nil {
				t.Error(err)
			}
			if err := e.exports.gate.Pause(t.Context()); err != nil {
				t.Fatal(err)
			}
			e.exports.gate.Resume()

			// So does a stop: the server's own time limit for it is longer.
			began := time.Now()
			e.stop(t)
			if took := time.Since(began); took > nbd.DefaultCloseTimeout*9/10 {
				t.Errorf("the stop took %s", took)
			}
		})
	}
}

func TestServer_AClientThatDoesNotReadIsCutOff(t *testing.T) {
	d := nbdtest.NewMemDevice(8*mib, false, nbdtest.Hooks{})
	e := serve(t, map[string]blockdev.Device{"disk": d}, nbd.Options{SendTimeout: 50 * time.Millisecond})
	nc, err := net.Dial("unix", e.socket)
	if err != nil {
		t.Fatal(err)
	}
	defer nc.Close()
	r := (&raw{nc: nc}).begin(true, true)
	for h := uint64(0); r.err == nil && e.exports.open.Load() > 0; h++ {
		if _, err := nc.Write(requestBytes(tDF, tRead, h, 0, mib)); err != nil {
			break // the server has hung up
		}
	}
	testkit.Eventually(t, "the export is closed", func() bool { return e.exports.open.Load() == 0 })
}

// Clients that ask for much and read nothing do not use up the host's memory, and others get
// theirs.
//
//test:slow
func TestServer_ClientsThatDoNotReadKeepNoMemory(t *testing.T) {
	const long = nbd.MaxPayload
	d := nbdtest.NewMemDevice(long, false, nbdtest.Hooks{})
	data := random(long, 1)
	if err := d.WriteAt(data, 0); err != nil {
		t.Fatal(err)
	}
	reg := prometheus.NewRegistry()
	e := serve(t, map[string]blockdev.Device{"disk": d}, nbd.Options{MaxReplyBytes: long, Registerer: reg}) // one reply
	for range 3 {
		nc, err := net.Dial("unix", e.socket)
		if err != nil {
			t.Fatal(err)
		}
		defer nc.Close()
		(&raw{nc: nc}).begin(false, false).send(requestBytes(0, tRead, 7, 0, long))
	}
	testkit.Eventually(t, "a client has the memory", func() bool { return metric(t, reg, "scstore_nbd_reply_bytes") == long })
	c := e.dial(t, "disk", nbd.DialOptions{SimpleReplies: true})
	got := make([]byte, long)
	if err := c.ReadAt(t.Context(), got, 0); err != nil || !bytes.Equal(got, data) {
		t.Errorf("a client that reads got %v, the data differ: %v", err, !bytes.Equal(got, data))
	}
	if n := metric(t, reg, "scstore_nbd_deaf_clients_total"); n == 0 {
		t.Error("no client was disconnected")
	}
}

// oneClient is a listener that accepts one connection, in memory.
type oneClient struct {
	nc     chan net.Conn
	closed context.Context
	net.Listener
	close func()
}

func (l oneClient) Accept() (net.Conn, error) {
	select {
	case nc := <-l.nc:
		return nc, nil
	case <-l.closed.Done():
		return nil, net.ErrClosed
	}
}

func (l oneClient) Close() error { l.close(); return nil }

// In virtual time, so that only the reader's pauses count.
func TestServer_ASlowReaderIsNotCutOff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const timeout = time.Minute
		d := nbdtest.NewMemDevice(8*mib, false, nbdtest.Hooks{})
		if err := d.WriteAt(random(8*mib, 1), 0); err != nil {
			t.Fatal(err)
		}
		server := nbd.NewServer(nbd.Options{Exports: &exports{devices: map[string]blockdev.Device{"disk": d}}, SendTimeout: timeout})
		l := oneClient{nc: make(chan net.Conn, 1)}
		l.closed, l.close = context.WithCancel(t.Context())
		nc, theirs := net.Pipe()
		l.nc <- theirs
		served := make(chan error, 1)
		go func() { served <- server.Serve(t.Context(), l) }()
		r := (&raw{nc: nc}).begin(false, false)
		r.send(requestBytes(0, tRead, 7, 0, 8*mib))
		// All of it takes longer than one step of it may take.
		for range 8 {
			r.read((16 + 8*mib) / 8)
			time.Sleep(timeout * 3 / 4)
		}
		if r.err != nil {
			t.Errorf("a slow reader got %v", r.err)
		}
		if err := errors.Join(nc.Close(), server.Close(), <-served); err != nil {
			t.Error(err)
		}
	})
}

func TestServer_TheHandshakeTimeLimitCoversWriting(t *testing.T) {
	devices := map[string]blockdev.Device{}
	for i := range 200 {
		devices[string(random(2000, uint64(i)))] = nbdtest.NewMemDevice(mib, false, nbdtest.Hooks{})
	}
	e := serve(t, devices, nbd.Options{HandshakeTimeout: 300 * time.Millisecond})
	nc, err := net.Dial("unix", e.socket)
	if err != nil {
		t.Fatal(err)
	}
	defer nc.Close()
	if _, err := nc.Write(be.AppendUint32(nil, 3)); err != nil {
		t.Fatal(err)
	}
	// It asks for lists and does not read them: the server hangs up.
	for deadline := time.Now().Add(20 * time.Second); ; {
		if _, err := nc.Write(optionBytes(tList, nil)); err != nil {
			return
		}
		if time.Now().After(deadline) {
			t.Fatal("the server still listens to a client that does not read")
		}
	}
}
