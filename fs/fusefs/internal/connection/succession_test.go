package connection

import (
	"os"
	"slices"
	"syscall"
	"testing"

	"github.com/hanwen/go-fuse/v2/fuse"

	"scstore/fs/fusefs/internal/ledger"
)

// succession is the processes of one connection, on a kernel that can resend.
type succession struct {
	t      *testing.T
	kernel int // its end of the device
	device *Device
	file   *os.File
}

func (s succession) check(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

func newSuccession(t *testing.T) succession {
	s := succession{t: t}
	pair, err := syscall.Socketpair(syscall.AF_UNIX, syscall.SOCK_SEQPACKET|syscall.SOCK_CLOEXEC|syscall.SOCK_NONBLOCK, 0)
	s.check(err)
	s.kernel, s.device = pair[0], NewDevice(pair[1])
	s.file, err = ledger.NewFile()
	s.check(err)
	t.Cleanup(func() {
		s.device.Close()
		s.check(syscall.Close(s.kernel))
		s.check(s.file.Close())
	})
	return s
}

// open returns the connection of another process, and the content of its ledger.
func (s succession) open() (*Connection, ledger.Records) {
	init := make(Request, inHeaderBytes+20)
	native.PutUint32(init[inHeaderBytes+16:], fuse.CAP_HAS_RESEND>>32)
	table, records, err := ledger.Open(s.file)
	s.check(err)
	return &Connection{Init: init, Device: s.device, Ledger: table}, records
}

// keep passes the connection through a keeper, which reads one more request.
func (s succession) keep(read Request) {
	c, records := s.open()
	unanswered, err := c.Resume(records)
	s.check(err)
	s.check(c.Suspend(append(unanswered, read)))
}

// serve starts a host, and checks which requests it gets from the ledger, and whether it asks the kernel for all.
func (s succession) serve(resends bool, want ...uint64) *Connection {
	s.t.Helper()
	c, records := s.open()
	unanswered, err := c.Resume(records)
	s.check(err)
	s.check(c.Resend())
	var got []uint64
	for _, request := range unanswered {
		got = append(got, request.ID())
	}
	slices.Sort(got)
	n, _ := syscall.Read(s.kernel, make([]byte, outHeaderBytes)) // it fails if nothing was sent
	if asked := n > 0; asked != resends || !slices.Equal(got, want) {
		s.t.Errorf("the ledger has %v, and the kernel was asked: %v; want %v and %v", got, asked, want, resends)
	}
	return c
}

func forget(id uint64) Request {
	r := bufferedWrite(id)
	native.PutUint32(r[4:], opForget)
	return r
}

func TestSuccession_OnlyACrashNeedsTheKernel(t *testing.T) {
	s := newSuccession(t)
	first, _ := s.open()
	s.check(first.Suspend([]Request{bufferedWrite(1)}))
	s.keep(bufferedWrite(2))
	s.serve(false, 1, 2)

	s.keep(bufferedWrite(3)) // that host has crashed
	s.keep(forget(4))
	third := s.serve(true, 4)

	s.check(third.Suspend(nil))
	s.serve(false)
}

func TestSuccession_LeavesManyBytesToTheKernel(t *testing.T) {
	s := newSuccession(t)
	first, _ := s.open()
	large := append(bufferedWrite(1), make([]byte, MaxTransfer)...)
	s.check(first.Suspend(slices.Repeat([]Request{large}, maxSavedBytes/MaxTransfer)))
	s.serve(true)
}

// Release 0.5 always asks the kernel, and leaves the records that it does not know.
func TestSuccession_IgnoresRequestsThatAnEarlierReleaseHasAnswered(t *testing.T) {
	s := newSuccession(t)
	first, _ := s.open()
	s.check(first.Suspend([]Request{bufferedWrite(1)}))
	earlier, records := s.open()
	if records[ledger.Key{Kind: ledger.Request, Number: 1}] != nil {
		t.Error("release 0.5 would get the request twice")
	}
	s.check(earlier.Ledger.Put(suspendedKey, []byte{resendIfPossible}))
	s.check(s.serve(true).Suspend(nil))
	s.serve(false)
}
