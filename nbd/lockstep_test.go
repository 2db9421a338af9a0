package nbd_test

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"scstore/nbd"
	"scstore/nbd/nbdtest"
)

// A database commits in lockstep, and each flush covers the write before it. After one slow flush,
// flushes hold no other request back.
func TestServer_LockstepEndsWithASlowFlush(t *testing.T) {
	var writes, covered atomic.Int64
	entered, release := make(chan struct{}), make(chan struct{})
	var slow atomic.Bool
	e, _ := memory(t, mib, nbdtest.Hooks{
		Write: func(int64, int) error { writes.Add(1); return nil },
		Flush: func(context.Context) error {
			at := writes.Load()
			if slow.Load() {
				entered <- struct{}{}
				<-release
			}
			covered.Store(at)
			return nil
		},
	})
	c := e.dial(t, "disk", nbd.DialOptions{})
	done := make(chan *nbd.Request, 2)
	submit := func(r nbd.Request) {
		r.Done = func(r *nbd.Request) { done <- r }
		if err := c.Submit(&r); err != nil {
			t.Fatal(err)
		}
	}
	await := func() nbd.Command {
		r := <-done
		if r.Err != nil {
			t.Fatal(r.Err)
		}
		return r.Cmd
	}
	for n := range int64(100) {
		for _, r := range []nbd.Request{{Cmd: nbd.CmdWrite, Data: []byte{1}}, {Cmd: nbd.CmdFlush}} {
			submit(r)
			await()
		}
		if covered.Load() != n+1 {
			t.Fatalf("commit %d was answered after a flush of %d writes", n+1, covered.Load())
		}
	}
	slow.Store(true)
	submit(nbd.Request{Cmd: nbd.CmdFlush})
	<-entered
	time.Sleep(20 * time.Millisecond) // at least: the flush is not quick
	release <- struct{}{}
	await()

	submit(nbd.Request{Cmd: nbd.CmdFlush})
	<-entered
	submit(nbd.Request{Cmd: nbd.CmdWrite, Data: []byte{1}})
	if cmd := await(); cmd != nbd.CmdWrite {
		t.Errorf("the first reply is to %v", cmd)
	}
	release <- struct{}{}
	await()
}
