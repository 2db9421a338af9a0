package connection

import (
	"log/slog"
	"os"
	"syscall"
	"testing"
	"time"
)

// holding answers each request at once, except for one.
type holding struct {
	id      uint64
	release chan struct{}
}

func (h holding) Handle(request Request, reply []byte) int {
	if request.ID() == h.id {
		<-h.release
	}
	return copy(reply, request.Reply(0))
}

func (holding) Answered(Request) {}

func bufferedWrite(id uint64) Request {
	r := make(Request, inHeaderBytes+40)
	native.PutUint32(r[4:], opWrite)
	native.PutUint64(r[8:], id)
	return r
}

// The request that waits follows so many like it that its goroutine keeps the turn.
func TestServer_ARequestThatWaitsDelaysNoOtherAndIsLeftToTheNextProcess(t *testing.T) {
	const held = 3 * minStreak
	pair, err := syscall.Socketpair(syscall.AF_UNIX, syscall.SOCK_SEQPACKET|syscall.SOCK_CLOEXEC, 0)
	if err != nil {
		t.Fatal(err)
	}
	kernel, device, handler := os.NewFile(uintptr(pair[0]), "kernel"), NewDevice(pair[1]), holding{held, make(chan struct{})}
	defer kernel.Close()
	s, err := Serve(device, handler, nil, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	reply := make([]byte, outHeaderBytes)
	for id := uint64(1); id < 2*held; id++ {
		if _, err := kernel.Write(bufferedWrite(id)); err != nil {
			t.Fatal(err)
		}
		if id == held {
			continue
		}
		if _, err := kernel.Read(reply); err != nil || native.Uint64(reply[8:]) != id {
			t.Fatalf("the reply to request %d is %x, %v", id, reply, err)
		}
	}
	if left := s.Stop(time.Millisecond); len(left) != 1 || left[0].ID() != held {
		t.Errorf("the unanswered requests are %x", left)
	}
	close(handler.release)
	s.Wait()
	device.Close()
	if n, _ := kernel.Read(reply); n > 0 {
		t.Errorf("there was a reply after the stop: %x", reply)
	}
}

func FuzzRequest(f *testing.F) {
	f.Add([]byte(bufferedWrite(2)))
	f.Fuzz(func(t *testing.T, b []byte) {
		r := Request(append(b, make([]byte, max(0, inHeaderBytes-len(b)))...)) // Device.Read returns no shorter one
		r.Closes()
		r.MayFail()
		reply := takeBuffer(r.replyBytes())
		defer returnBuffer(reply)
		if _, _, data, _ := r.Reads(*reply); max(r.replyBytes(), r.CompleteRead(*reply, len(data))) > len(*reply) {
			t.Errorf("the reply does not fit into %d bytes", len(*reply))
		}
	})
}
