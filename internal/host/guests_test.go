package host

import (
	"context"
	"fmt"
	"io"
	"sync"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/vmm"
)

// guests is a hypervisor without processes: its guests start, shut down, change and migrate at once. Tests write
// their disks through the exports that a QEMU would use.
type guests struct {
	vmm.Hypervisor // says what guests can have here

	examine func(vmm.Spec) bool

	mu   sync.Mutex
	list map[meta.VMID]*guest
}

type guest struct {
	spec  vmm.Spec
	phase vmm.Phase
}

// with calls f for the guest of a VM. Errors: ErrNotFound.
func (g *guests) with(id meta.VMID, f func(*guest)) error {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.list[id] == nil {
		return fmt.Errorf("no process: %w", scstore.ErrNotFound)
	}
	f(g.list[id])
	return nil
}

func (g *guests) enter(id meta.VMID, phase vmm.Phase) error {
	return g.with(id, func(p *guest) { p.phase = phase })
}

func (g *guests) Start(_ context.Context, s vmm.Spec) error {
	p := &guest{s, vmm.Running}
	if s.Arriving {
		p.phase = vmm.Held
	}
	if s.Seed != nil {
		if _, err := io.Copy(io.Discard, s.Seed); err != nil {
			return err
		}
	}
	p.spec.Seed, p.spec.Arriving = nil, false
	g.mu.Lock()
	defer g.mu.Unlock()
	g.list[s.ID] = p
	return nil
}

func (g *guests) Kill(_ context.Context, id meta.VMID) error {
	g.mu.Lock()
	defer g.mu.Unlock()
	delete(g.list, id)
	return nil
}

func (g *guests) Machines() (list []meta.VMID, err error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for id := range g.list {
		list = append(list, id)
	}
	return list, nil
}

func (g *guests) Process(_ context.Context, id meta.VMID) (p vmm.Process, _ error) {
	_ = g.with(id, func(now *guest) { p = vmm.Process{Phase: now.phase, Run: now.spec.Run, Asked: len(now.spec.Asked) > 0} }) // else it is absent
	return p, nil
}

func (g *guests) Spec(_ context.Context, id meta.VMID) (s vmm.Spec, err error) {
	return s, g.with(id, func(p *guest) { s = p.spec })
}

func (g *guests) Change(_ context.Context, now, next vmm.Spec) error {
	return g.with(now.ID, func(p *guest) { p.spec = next })
}

func (g *guests) Pause(_ context.Context, id meta.VMID) error     { return g.enter(id, vmm.Held) }
func (g *guests) Continue(_ context.Context, id meta.VMID) error  { return g.enter(id, vmm.Running) }
func (g *guests) PowerDown(_ context.Context, id meta.VMID) error { return g.enter(id, vmm.Off) }

func (*guests) Accel(meta.VMID) vmm.Accel                                          { return vmm.Accel{} }
func (*guests) Resident(meta.VMID) int64                                           { return 0 }
func (*guests) Seed(meta.VMID) ([]byte, error)                                     { return nil, nil }
func (*guests) Wake(context.Context, meta.VMID) error                              { return nil }
func (*guests) AfterBoot(func() error) error                                       { return nil }
func (*guests) Close() error                                                       { return nil }
func (*guests) ResizeDisk(context.Context, meta.VMID, int, string, int64) error    { return nil }
func (*guests) Still(_ context.Context, _ meta.VMID, _ bool, f func() error) error { return f() }

// Identity answers only for the clones of drills, if their test is content with them.
func (g *guests) Identity(ctx context.Context, id meta.VMID) (vmm.Identity, error) {
	if s, err := g.Spec(ctx, id); err == nil && api.InDrill(s.Name) && g.examine != nil && g.examine(s) {
		return vmm.Identity{}, nil
	}
	return vmm.Identity{}, scstore.ErrUnreachable
}

func (g *guests) SendMemory(_ context.Context, id meta.VMID, to io.Writer, _ int64, _ bool) (vmm.Sending, error) {
	return &sending{guests: g, id: id, to: to}, nil
}

func (*guests) ReceiveMemory(_ context.Context, id meta.VMID, from io.Reader, _ io.Writer, held func() error) error {
	memory, err := io.ReadAll(from)
	if err != nil || string(memory) != id.String() {
		return fmt.Errorf("memory %q: %v: %w", memory, err, scstore.ErrInvalid)
	}
	return held()
}

// sending sends the id of a VM as its memory. It has no post-copy.
type sending struct {
	vmm.Sending
	guests *guests
	id     meta.VMID
	to     io.Writer
}

func (s *sending) FirstPass(context.Context, func(done, total int64)) error {
	_, err := io.WriteString(s.to, s.id.String())
	return err
}

func (s *sending) Finish(context.Context) (time.Time, error) {
	return time.Now(), s.guests.enter(s.id, vmm.Held)
}

func (*sending) Cancel(context.Context) {}
