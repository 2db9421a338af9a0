package nbd_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"strings"
	"sync/atomic"
	"testing"

	"scstore/internal/testkit"
	"scstore/nbd"
	"scstore/nbd/nbdtest"
)

// The requests are more than TCP's buffers hold, so the end of the connection arrives only if the server reads ahead.
func TestHangUp_DropsTheWritesBehindOneThatWaitsOverTCP(t *testing.T) {
	var writes atomic.Int32
	held, release := context.WithCancel(t.Context())
	e, _ := memory(t, mib, nbdtest.Hooks{Write: func(int64, int) error {
		writes.Add(1)
		<-held.Done()
		return nil
	}})
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	go func() { _ = e.server.Serve(t.Context(), l) }() // it ends with the test
	nc, err := net.Dial("tcp", l.Addr().String())
	run(t, func() (net.Conn, error) { return nc, err }, func(r *raw) {
		r.begin(false, false)
		for handle := range uint64(nbd.MaxBacklogBytes / 2 / 4096) {
			r.send(append(requestBytes(0, tWrite, handle, 0, 4096), make([]byte, 4096)...))
		}
		tcp := nc.(*net.TCPConn)
		if err := errors.Join(r.err, tcp.CloseWrite()); err != nil {
			t.Fatal(err)
		}
		testkit.Eventually(t, "the server's machine has received everything", func() bool {
			sockets, _ := os.ReadFile("/proc/net/tcp")
			closeWait := fmt.Sprintf(":%04X 0100007F:%04X 08 ", l.Addr().(*net.TCPAddr).Port, tcp.LocalAddr().(*net.TCPAddr).Port)
			return strings.Contains(string(sockets), closeWait) && writes.Load() > 0
		})
		release()
		testkit.Eventually(t, "the connection has ended", func() bool { return e.exports.open.Load() == 0 })
	})
	if n := writes.Load(); n != 1 {
		t.Errorf("%d writes have reached the device, want only the one that was there", n)
	}
}
