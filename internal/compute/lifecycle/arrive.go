package lifecycle

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/fs/blockdev"
	"scstore/internal/api"
	"scstore/internal/base/retry"
	"scstore/nbd"
	"scstore/propagate/quicnet"
	"scstore/propagate/stripe"
	"scstore/vmm"
)

// Receive serves a stream of kind quicnet.KindMemory: this host is the target of a live migration.
func (p *processes) Receive(ctx context.Context, from quicnet.Peer, s *quicnet.Stream) error {
	in := bufio.NewReaderSize(s, maxLineBytes)
	line, err := in.ReadSlice('\n')
	if err != nil {
		return fmt.Errorf("read the header of a memory: %w", err)
	}
	var first header
	if err := json.Unmarshal(line, &first); err != nil {
		return fmt.Errorf("read the header of a memory: %v: %w", err, scstore.ErrInvalid)
	}
	switch {
	case first.Probe:
		return answerProbe(in, s)
	case first.Stripe:
		return p.arrivals.bring(ctx, from.Disk.Disk(), first.ID, incoming{s, in})
	}
	if err = p.receive(ctx, from.Disk.Disk(), first, s); err == nil {
		return nil
	}
	p.Logger.Warn("a virtual machine does not arrive", "vm", first.ID, "peer", from.Host, "err", err)
	wire, _ := api.NewError(err)
	return json.NewEncoder(s).Encode(reply{Error: &wire})
}

// receive starts a process, passes the memory to it, and answers before and after each of these
// steps.
func (p *processes) receive(ctx context.Context, from meta.HostID, first header, out io.Writer) error {
	ctx = retry.Begin(ctx, 0, nil)
	vm, err := p.arriving(ctx, from, first)
	if err != nil {
		return err
	}
	a := p.arrivals.expect(first.ID, from)
	defer p.arrivals.end(vm.ID)
	_, needed := vm.Uses()
	if err := p.fits(needed, vm.ID); err != nil {
		return err
	}
	spec, err := p.spec(vm)
	if err != nil {
		return err
	}
	if first.Spec != nil {
		spec = first.Spec.Cabled(spec.Nets)
	}
	if err := p.fetchCD(ctx, spec.CD); err != nil { // a source of an earlier release has not sent it
		return err
	}
	source := &replies{out: json.NewEncoder(out)}
	if err := source.send(reply{}); err != nil {
		return err
	}
	memory, err := a.memory(ctx)
	if err != nil {
		return err
	}
	defer memory.Close()
	first.complete(&spec, vm.Arguments, memory)
	begun := time.Now()
	if err := p.alone(ctx, vm.ID, func() error { return p.Hypervisor.Start(ctx, spec) }); err != nil {
		return err
	}
	p.Logger.Info("a virtual machine arrives", "vm", vm.Name, "peer", p.hosts().Name(from), "dur", time.Since(begun))
	defer context.AfterFunc(a.ended, func() { _ = source.send(reply{Continues: true}) })() // only for the source's report
	held := false
	if err = source.send(reply{}); err == nil {
		err = p.Hypervisor.ReceiveMemory(ctx, vm.ID, memory, source, func() error {
			held = true
			return source.send(reply{})
		})
	}
	if err == nil && first.PostCopy {
		err = source.send(reply{})
	}
	if err != nil && held { // the log decides whether the guest is here, and then reports its end
		return err
	}
	if err != nil {
		ctx := context.WithoutCancel(ctx)
		return errors.Join(err, p.alone(ctx, vm.ID, func() error { return p.Hypervisor.Kill(ctx, vm.ID) }))
	}
	<-ctx.Done() // the source ends the stream when it knows the decision
	return nil
}

// complete makes a process wait for its memory. Its kernel and seed are read from the beginning of that.
func (h *header) complete(spec *vmm.Spec, arguments string, memory io.Reader) {
	spec.Arriving, spec.PostCopy = true, h.PostCopy
	if h.KernelBytes > 0 {
		spec.Kernel = &vmm.Kernel{Image: io.LimitReader(memory, h.KernelBytes), Arguments: arguments}
		if h.InitrdBytes > 0 {
			spec.Kernel.Initrd = io.LimitReader(memory, h.InitrdBytes)
		}
	}
	if h.SeedBytes > 0 {
		spec.Seed = io.LimitReader(memory, h.SeedBytes)
	}
}

// arriving returns the VM of a header, as the log knows it now. Errors: ErrInvalid if it
// does not migrate from that host.
func (p *processes) arriving(ctx context.Context, from meta.HostID, first header) (*record, error) {
	var list []meta.PlacedVM
	if err := p.Log.Read(ctx, first.Group, func(s *meta.State) { list = s.VMs() }); err != nil {
		return nil, err
	}
	i := slices.IndexFunc(list, func(vm meta.PlacedVM) bool { return vm.ID.String() == first.ID })
	if i < 0 || list[i].Disk != from || list[i].Run != first.Run || list[i].Wanted != meta.VMMigrating {
		return nil, fmt.Errorf("virtual machine %s does not migrate: %w", first.ID, scstore.ErrInvalid)
	}
	return &record{PlacedVM: list[i], group: first.Group}, nil
}

// replies writes the target's lines. Its calls may overlap.
type replies struct {
	mu  sync.Mutex
	out *json.Encoder
}

func (r *replies) send(line reply) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.out.Encode(line)
}

// Write sends what the process asks for.
func (r *replies) Write(p []byte) (int, error) {
	if err := r.send(reply{Asks: p}); err != nil {
		return 0, err
	}
	return len(p), nil
}

// arrivals are the VMs whose memory comes here, by id.
type arrivals struct {
	mu   sync.Mutex
	list map[string]*arrival
}

// arrival connects a VM's process with disks that are still at another host.
type arrival struct {
	from    meta.HostID
	streams chan incoming // with its memory

	gate  blockdev.Gate // always shut
	ended context.Context
	end   context.CancelFunc
}

// incoming is a stream that has arrived for the memory of a VM.
type incoming struct {
	*quicnet.Stream
	in io.Reader // the stream after its header
}

// expect lets the process of a VM connect to its disks before this host owns them, until end. The
// process then connects again, to the real ones.
func (l *arrivals) expect(id string, from meta.HostID) *arrival {
	a := &arrival{from: from, streams: make(chan incoming, stripes)}
	_ = a.gate.Pause(context.Background()) // does not wait: the gate is new
	a.ended, a.end = context.WithCancel(context.Background())
	l.mu.Lock()
	defer l.mu.Unlock()
	l.list[id] = a
	return a
}

// of returns the arrival of a VM, or nil.
func (l *arrivals) of(id string) *arrival {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.list[id]
}

// end reverses expect: the VM has arrived, or does not come.
func (l *arrivals) end(id meta.VMID) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if a := l.list[id.String()]; a != nil {
		a.end()
		delete(l.list, id.String())
	}
}

// bring gives a stream to the VM whose memory it brings.
func (l *arrivals) bring(ctx context.Context, from meta.HostID, id string, s incoming) error {
	if a := l.of(id); a != nil && a.from == from {
		select {
		case a.streams <- s:
			<-ctx.Done() // the source ends the stream
			return nil
		default:
		}
	}
	return fmt.Errorf("virtual machine %s does not arrive, or has all of its streams: %w", id, scstore.ErrInvalid)
}

// memory returns the memory that the streams of an arrival bring. The caller must close it.
func (a *arrival) memory(ctx context.Context) (io.ReadCloser, error) {
	var streams []io.Reader
	var all []incoming
	for range stripes {
		select {
		case s := <-a.streams:
			streams, all = append(streams, s.in), append(all, s)
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		}
	}
	r, w := io.Pipe()
	go func() { // ends with the streams, or after r was closed
		err := stripe.Copy(w, streams, func() {
			for _, s := range all {
				s.Cancel(scstore.ErrClosed)
			}
		})
		_ = w.CloseWithError(err) // always nil
	}()
	return r, nil
}

// arrivingDisk is a disk at another host. Only its size is ever read, because the gate is shut.
type arrivingDisk struct {
	blockdev.Device
	size int64
}

// Size returns the disk's size.
func (d arrivingDisk) Size() int64 { return d.size }

// ReadOnly reports that it can be written.
func (arrivingDisk) ReadOnly() bool { return false }

// Arriving returns the export of a disk whose VM arrives here.
func (p *processes) Arriving(disk meta.Record, g meta.GroupID) (nbd.Export, bool) {
	vm, ok := p.MachineOf(disk.ID, g)
	a := p.arrivals.of(vm.ID.String())
	if !ok || a == nil || vm.Host() == p.Self.Disk {
		return nbd.Export{}, false
	}
	return nbd.Export{Device: arrivingDisk{size: disk.SizeBytes}, Gate: &a.gate, Revoked: a.ended, Close: func() error { return nil }}, true
}
