package qemu

import (
	"bytes"
	"errors"
	"io"
	"strings"
	"testing"
	"time"

	"scstore/vmm"
)

// busyGuest is a kernel (Multiboot) that counts in 128 pages, compares each with the number of its rounds,
// and prints a dot after 16384 rounds, or ! for a page that is wrong. The processor remembers all of
// these pages.
var busyGuest = []byte{
	0x02, 0xb0, 0xad, 0x1b, 0x00, 0x00, 0x01, 0x00, 0xfe, 0x4f, 0x51, 0xe4, // magic, flags, checksum
	0x00, 0x00, 0x10, 0x00, 0x00, 0x00, 0x10, 0x00, 0x65, 0x00, 0x10, 0x00, // where it belongs,
	0x65, 0x00, 0x10, 0x00, 0x20, 0x00, 0x10, 0x00, // and begins
	0x31, 0xdb, // xor ebx, ebx
	0xbf, 0x00, 0x00, 0x40, 0x00, // mov edi, 4 MiB
	0x89, 0x1f, // zero: mov [edi], ebx
	0x81, 0xc7, 0x00, 0x10, 0x00, 0x00, // add edi, 4096
	0x81, 0xff, 0x00, 0x00, 0x48, 0x00, // cmp edi, 4.5 MiB
	0x72, 0xf0, // jb zero
	0xbf, 0x00, 0x00, 0x40, 0x00, // round: mov edi, 4 MiB
	0x39, 0x1f, // page: cmp [edi], ebx
	0x75, 0x21, // jne wrong
	0xff, 0x07, // inc dword [edi]
	0x81, 0xc7, 0x00, 0x10, 0x00, 0x00, // add edi, 4096
	0x81, 0xff, 0x00, 0x00, 0x48, 0x00, // cmp edi, 4.5 MiB
	0x72, 0xec, // jb page
	0x43,       // inc ebx
	0xb0, 0x2e, // mov al, '.'
	0x66, 0xf7, 0xc3, 0xff, 0x3f, // test bx, 0x3fff
	0x75, 0xdd, // jnz round
	0x66, 0xba, 0xf8, 0x03, // say: mov dx, 0x3f8
	0xee,       // out dx, al
	0xeb, 0xd6, // jmp round
	0xb0, 0x21, // wrong: mov al, '!'
	0xeb, 0xf5, // jmp say
}

// says reads the console of a busy guest until it has printed some dots.
func says(t *testing.T, h *Hypervisor) {
	t.Helper()
	c, err := h.Console(id)
	if err != nil {
		t.Fatal(err)
	}
	time.AfterFunc(time.Minute, func() { _ = c.Close() })
	defer c.Close()
	text := make([]byte, 1)
	for range 100 {
		if _, err := io.ReadFull(c, text); err != nil {
			t.Fatalf("the guest says nothing: %v", err)
		}
		if text[0] == '!' {
			t.Fatal("a page of the guest is not as it left it")
		}
	}
}

// move moves the VM of a specification to another hypervisor.
func move(t *testing.T, from, to *Hypervisor, s vmm.Spec) {
	t.Helper()
	ctx := t.Context()
	s.Arriving, s.Kernel = true, kernel()
	if err := to.Start(ctx, s); err != nil {
		t.Fatal(err)
	}
	r, w := io.Pipe()
	received := make(chan error, 1)
	go func() { received <- to.ReceiveMemory(ctx, id, r, io.Discard, func() error { return nil }) }()
	sent, err := from.SendMemory(ctx, id, w, 1<<20, false) // slow enough for several passes
	if err != nil {
		t.Fatal(err)
	}
	if err := sent.FirstPass(ctx, func(_, _ int64) {}); err != nil {
		t.Fatal(err)
	}
	says(t, from) // the disks are prepared
	if _, err := sent.Finish(ctx); err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(w.Close(), <-received, to.Continue(ctx, id), from.Kill(ctx, id)); err != nil {
		t.Fatal(err)
	}
}

func kernel() *vmm.Kernel { return &vmm.Kernel{Image: bytes.NewReader(busyGuest), Arguments: "busy"} }

// A guest that changes the same memory all the time finds each page as it left it, whatever the
// layout of its memory.
//
//test:slow
func TestHypervisor_ABusyGuestKeepsItsMemory(t *testing.T) {
	for _, model := range fixedModels {
		t.Run(strings.ReplaceAll(model, ".", "_"), func(t *testing.T) {
			s := spec(1)
			s.CPUModel, s.Kernel = model, kernel()
			from, to := open(t, t.TempDir()), open(t, t.TempDir())
			if err := from.Start(t.Context(), s); err != nil {
				t.Fatal(err)
			}
			says(t, from)
			move(t, from, to, s)
			says(t, to)
		})
	}
}

// A guest is paused while its move begins. If all of its memory is sent by then, it must not continue:
// the other host would not get what it writes.
func TestHypervisor_AGuestThatIsSentAtOnceStaysPaused(t *testing.T) {
	ctx, from, to := t.Context(), open(t, t.TempDir()), open(t, t.TempDir())
	s := spec(1)
	s.CPUModel = fixedModels[0]
	if err := from.Start(ctx, s); err != nil {
		t.Fatal(err)
	}
	wait(t, from, vmm.Running)
	s.Arriving = true
	if err := to.Start(ctx, s); err != nil {
		t.Fatal(err)
	}
	r, w := io.Pipe()
	received := make(chan error, 1)
	go func() { received <- to.ReceiveMemory(ctx, id, r, io.Discard, func() error { return nil }) }()

	m := from.machine(id)
	l, err := m.listen(memoryName)
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	sent := &sending{m: m, copied: make(chan error, 1), limit: maxBandwidth}
	goOn, err := sent.start(ctx, false)
	if err != nil {
		t.Fatal(err)
	}
	if sent.conn, err = l.Accept(); err != nil {
		t.Fatal(err)
	}
	go func() {
		_, err := io.Copy(w, sent)
		sent.copied <- err
	}()
	if err := sent.follow(ctx, func(m migration) (bool, error) { return m.Status == allSent, nil }); err != nil {
		t.Fatal(err)
	}
	if err := goOn(); err != nil {
		t.Fatal(err)
	}
	if p, err := from.Process(ctx, id); err != nil || p.Phase == vmm.Running {
		t.Errorf("the guest continues: %+v, %v", p, err)
	}
	if err := sent.FirstPass(ctx, func(_, _ int64) {}); err != nil {
		t.Fatal(err)
	}
	if _, err := sent.Finish(ctx); err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(w.Close(), <-received, to.Continue(ctx, id), sent.conn.Close()); err != nil {
		t.Fatal(err)
	}
	wait(t, to, vmm.Running)
}
