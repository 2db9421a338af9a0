package lifecycle

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"sync/atomic"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/propagate/quicnet"
	"scstore/propagate/stripe"
	"scstore/vmm"
)

// The memory of a VM moves on streams of kind quicnet.KindMemory. The first one controls the
// migration. It begins with a line that describes the VM. The target replies with a line when it has
// room for the VM, with another one when its process waits, and with a third one when the guest is
// complete. Further streams carry the kernel, the initrd and the process's own seed, if it has them, and then
// QEMU's own stream, compressed (package stripe).
//
// With post-copy, the target's lines then also carry what its process asks for, and a last one says that it
// has everything.

const (
	// stripes is how many streams carry the memory. Each has its own connection as a rule, because a single
	// one leaves most of a long path idle.
	stripes = quicnet.DefaultBulk
	// maxLineBytes limits a line of either host.
	maxLineBytes = 64 << 10
)

// header is the first line of a stream.
type header struct {
	ID          string       `json:"id"`
	Group       meta.GroupID `json:"group"`
	Run         uint64       `json:"run"`
	KernelBytes int64        `json:"kernel_bytes"`
	InitrdBytes int64        `json:"initrd_bytes"`
	Probe       bool         `json:"probe,omitempty"`  // there is no VM: see measure
	Stripe      bool         `json:"stripe,omitempty"` // only memory follows
	PostCopy    bool         `json:"post_copy,omitempty"`
	SeedBytes   int64        `json:"seed_bytes,omitempty"`
	// Spec has the devices of the process. Earlier releases neither send nor read it: their records describe them.
	Spec *vmm.Spec `json:"spec,omitempty"`
}

// reply is a line of the target.
type reply struct {
	Error     *api.Error `json:"error,omitempty"`
	Asks      []byte     `json:"asks,omitempty"`      // by its process, for that of the source
	Continues bool       `json:"continues,omitempty"` // the guest does, from now on
}

// outlet is the source's end of the streams.
type outlet struct {
	*quicnet.Stream // controls the migration
	replies         *bufio.Reader
	pages           *stripe.Writer            // takes the memory, and sends it on the other streams
	confirmed       chan error                // for each reply after listen
	runs            atomic.Pointer[time.Time] // when this host heard that the guest continues

	ended context.Context // then all streams are cancelled
	end   context.CancelFunc
}

// stream opens a stream that begins with a line. The caller must cancel it.
func (p *processes) stream(ctx context.Context, to scstore.StoreID, first header) (*quicnet.Stream, error) {
	s, err := p.Net.OpenStream(ctx, to, quicnet.ClassHot, quicnet.KindMemory)
	if err == nil {
		if err = json.NewEncoder(s).Encode(first); err == nil {
			return s, nil
		}
		s.Cancel(scstore.ErrClosed)
	}
	return nil, err
}

// newOutlet returns an outlet without streams. One confirmation can wait in it while listen goes on: a QEMU that
// has sent everything before it could switch to post-copy waits for an answer that follows the first one.
func newOutlet(ctx context.Context, replies io.Reader) *outlet {
	o := &outlet{replies: bufio.NewReaderSize(replies, maxLineBytes), confirmed: make(chan error, 1)}
	o.ended, o.end = context.WithCancel(context.WithoutCancel(ctx))
	return o
}

// connect opens the first stream. The caller must cancel it.
func (p *processes) connect(ctx context.Context, to scstore.StoreID, first header) (*outlet, error) {
	s, err := p.stream(ctx, to, first)
	if err != nil {
		return nil, err
	}
	o := newOutlet(ctx, s)
	o.Stream = s
	context.AfterFunc(o.ended, func() { s.Cancel(scstore.ErrClosed) })
	return o, nil
}

// cancel ends all streams.
func (o *outlet) cancel() {
	o.end()
	if o.pages != nil {
		_ = o.pages.Close() // the streams were cancelled
	}
}

// complete ends the streams after the last byte of memory.
func (o *outlet) complete() error { return errors.Join(o.pages.Close(), o.CloseWrite()) }

// confirm waits for the target's next confirmation. asks takes what its process asks for meanwhile.
func (o *outlet) confirm(asks io.Writer) error {
	for {
		line, err := o.replies.ReadSlice('\n')
		if err != nil {
			return err
		}
		var r reply
		if err := json.Unmarshal(line, &r); err != nil {
			return fmt.Errorf("read the other host's answer: %v: %w", err, scstore.ErrInvalid)
		}
		switch {
		case r.Error != nil:
			return r.Error.Err()
		case r.Continues:
			o.runs.Store(new(time.Now()))
			continue
		case len(r.Asks) == 0:
			return nil
		}
		if _, err := asks.Write(r.Asks); err != nil {
			return fmt.Errorf("ask QEMU for memory: %w", err)
		}
	}
}

// listen passes the target's confirmations on to confirmed, until the streams end.
func (o *outlet) listen(asks io.Writer) {
	for {
		err := o.confirm(asks)
		select {
		case o.confirmed <- err:
		case <-o.ended.Done():
			return
		}
	}
}

// continued returns when the guest continued, as far as this host knows: at the latest now.
func (o *outlet) continued() time.Time {
	if at := o.runs.Load(); at != nil {
		return *at
	}
	return time.Now()
}

// open opens the streams of a migration, and returns when the target's process waits for the memory.
func (m *migration) open(ctx context.Context) (o *outlet, err error) {
	seed, err := m.Hypervisor.Seed(m.vm.ID)
	if err != nil {
		return nil, err
	}
	first := header{ID: m.vm.ID.String(), Group: m.vm.group, Run: m.vm.Run, PostCopy: m.req.PostCopy, SeedBytes: int64(len(seed)), Spec: &m.devices}
	boot := io.MultiReader()
	if m.vm.Kernel { // the target cannot read it from the seed yet
		r, done, err := m.openSeed(ctx, m.vm.Seed)
		if err != nil {
			return nil, err
		}
		defer done()
		first.KernelBytes, first.InitrdBytes, boot = r.Boot()
	}
	if o, err = m.connect(ctx, m.peer, first); err != nil {
		return nil, err
	}
	defer context.AfterFunc(ctx, o.end)()
	if err = m.openPages(ctx, o, first); err == nil {
		_, err = io.Copy(o.pages, io.MultiReader(boot, bytes.NewReader(seed)))
	}
	if err == nil {
		err = o.confirm(io.Discard)
	}
	if err != nil {
		o.cancel()
		return nil, err
	}
	return o, nil
}

// openPages opens the streams for the memory once the target has room.
func (m *migration) openPages(ctx context.Context, o *outlet, first header) error {
	m.Net.Fill(ctx, m.peer)
	if err := o.confirm(io.Discard); err != nil {
		return err
	}
	first.Stripe, first.Spec = true, nil
	var to []io.WriteCloser
	for range stripes {
		s, err := m.stream(ctx, m.peer, first)
		if err != nil {
			return err
		}
		context.AfterFunc(o.ended, func() { s.Cancel(scstore.ErrClosed) })
		to = append(to, counted{io.MultiWriter(s, &m.steps), s.CloseWrite})
	}
	o.pages = stripe.NewWriter(to)
	return nil
}

// counted is a stream whose bytes are counted.
type counted struct {
	io.Writer
	end func() error
}

// Close ends the sending direction.
func (c counted) Close() error { return c.end() }
