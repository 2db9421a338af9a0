package nbd_test

import (
	"bytes"
	"context"
	"io"
	"log/slog"
	"net"
	"strings"
	"sync"
	"testing"

	"scstore/fs/blockdev"
	"scstore/nbd"
	"scstore/nbd/nbdtest"
)

func contains(s, part string) bool { return strings.Contains(s, part) }

// lockedBuffer is a log that several goroutines write.
type lockedBuffer struct {
	mu sync.Mutex
	b  bytes.Buffer
}

func (l *lockedBuffer) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.Write(p)
}

func (l *lockedBuffer) Len() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.Len()
}

func TestServer_StrangersDoNotFillTheLog(t *testing.T) {
	const rounds = 2000
	name := strings.Repeat("\x01ä", 1365)
	flood := map[string]func(r *raw){
		"info":        func(r *raw) { r.option(tInfo, infoData(name), false) },
		"go":          func(r *raw) { r.option(tGo, infoData(name), false) },
		"bad info":    func(r *raw) { r.option(tInfo, []byte(name), false) },
		"contexts":    func(r *raw) { r.option(tSetMeta, metaData(name, "base:allocation"), false) },
		"unknown":     func(r *raw) { r.option(77, []byte(name), false) },
		"known names": func(r *raw) { r.option(tInfo, infoData("disk"), false) },
	}
	for what, step := range flood {
		t.Run(what, func(t *testing.T) {
			log := &lockedBuffer{}
			e := serve(t, map[string]blockdev.Device{"disk": nbdtest.NewMemDevice(mib, false, nbdtest.Hooks{})},
				nbd.Options{Logger: slog.New(slog.NewTextHandler(log, nil))})
			nc, err := net.Dial("unix", e.socket)
			if err != nil {
				t.Fatal(err)
			}
			defer nc.Close()
			r := (&raw{nc: nc}).greet(3).option(tStructured, nil, false)
			for range rounds {
				step(r)
			}
			if r.err != nil {
				t.Fatal(r.err)
			}
			if n := log.Len(); n > 128*kib {
				t.Errorf("%d options made %d bytes of log", rounds, n)
			}
		})
	}
}

func TestServer_ConnectionsThatComeAndGoDoNotFillTheLog(t *testing.T) {
	log := &lockedBuffer{}
	e := serve(t, map[string]blockdev.Device{"disk": nbdtest.NewMemDevice(mib, false, nbdtest.Hooks{})},
		nbd.Options{Logger: slog.New(slog.NewTextHandler(log, nil))})
	for i := range 1000 {
		nc, err := net.Dial("unix", e.socket)
		if err != nil {
			t.Fatal(err)
		}
		if i%2 == 0 {
			(&raw{nc: nc}).begin(true, false)
		} else if _, err := nc.Write(bytes.Repeat([]byte("GET / HTTP/1.1\r\n"), 10)); err != nil {
			t.Fatal(err)
		}
		_ = nc.Close()
	}
	if n := log.Len(); n > 128*kib {
		t.Errorf("1000 connections made %d bytes of log", n)
	}
}

func TestServer_IdleConnectionsKeepNobodyOut(t *testing.T) {
	const most = 20
	e := serve(t, map[string]blockdev.Device{"disk": nbdtest.NewMemDevice(mib, false, nbdtest.Hooks{})},
		nbd.Options{MaxConnections: 4, MaxHandshakes: most})
	idle := make([]net.Conn, 3*most)
	for i := range idle {
		nc, err := net.Dial("unix", e.socket)
		if err != nil {
			t.Fatal(err)
		}
		defer nc.Close()
		idle[i] = nc
	}
	for range 10 {
		c, err := nbd.Dial(t.Context(), e.url("disk"), nbd.DialOptions{})
		if err != nil {
			t.Fatal(err)
		}
		if err := c.WriteAt(t.Context(), []byte("x"), 0, 0); err != nil {
			t.Error(err)
		}
		if err := c.Close(); err != nil {
			t.Error(err)
		}
	}
	// The oldest were closed, with the greeting of 18 bytes or before it.
	if got, _ := io.ReadAll(idle[0]); len(got) > 18 {
		t.Errorf("the oldest of too many idle connections got %d bytes", len(got))
	}
	// The newest connection may continue.
	last := &raw{nc: idle[len(idle)-1]}
	if last.begin(true, false); last.err != nil {
		t.Errorf("the youngest idle connection: %v", last.err)
	}
}

// A connection that only asked about an export neither keeps that in use nor ends with
// it.
func TestServer_WhoOnlyAskedLivesOn(t *testing.T) {
	ctx, revoke := context.WithCancel(t.Context())
	defer revoke()
	e := serve(t, map[string]blockdev.Device{
		"disk": nbdtest.NewMemDevice(mib, false, nbdtest.Hooks{}), "other": nbdtest.NewMemDevice(mib, false, nbdtest.Hooks{}),
	}, nbd.Options{})
	e.exports.revoked = ctx
	nc, err := net.Dial("unix", e.socket)
	if err != nil {
		t.Fatal(err)
	}
	defer nc.Close()
	r := (&raw{nc: nc}).greet(3).option(tStructured, nil, false).option(tInfo, infoData("disk"), false).
		option(tSetMeta, metaData("disk", "base:allocation"), false).option(tListMeta, metaData("disk"), false)
	if n := e.exports.open.Load(); n != 0 || r.err != nil {
		t.Fatalf("%d exports are in use by a connection that only asked, %v", n, r.err)
	}
	revoke()
	e.exports.forget("disk")
	r.out = nil
	r.option(tInfo, infoData("disk"), false).option(tGo, infoData("disk"), false).option(tInfo, infoData("other"), false)
	if got, want := strings.Join(r.out, ", "), "unknown, unknown, info, info, ack"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
