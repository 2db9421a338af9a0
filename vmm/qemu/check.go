package qemu

import (
	"context"
	"fmt"
	"os"
	"sync"
	"time"

	"scstore"
	"scstore/vmm"
)

// probeAge is how long a host emulates before it tries KVM again. Meanwhile it goes on emulating.
const probeAge = 10 * time.Minute

// abilities is what the probes have found.
type abilities struct {
	vmm.Accel
	confinement
}

// probes runs the probes, one run at a time. They belong to no caller, so one that gives up costs the next nothing.
type probes struct {
	mu      sync.Mutex
	found   *abilities    // nil before the first success
	err     error         // of the latest run
	at      time.Time     // when that ended
	running chan struct{} // closed at its end; nil if there is no run
}

// Check returns how VMs run here. The first call takes as long as the probes.
func (h *Hypervisor) Check(ctx context.Context) (vmm.Accel, error) {
	a, err := h.check(ctx)
	if err != nil {
		return vmm.Accel{}, err
	}
	return a.Accel, nil
}

func (h *Hypervisor) check(ctx context.Context) (*abilities, error) {
	if err := h.Installed(); err != nil {
		return nil, err
	}
	p := &h.probes
	p.mu.Lock()
	if p.running == nil && (p.found == nil || p.found.Name != vmm.KVM && hasKVM() && time.Since(p.at) > probeAge) {
		p.running = make(chan struct{})
		h.background(h.runProbes)
	}
	found, running := p.found, p.running
	p.mu.Unlock()
	if found != nil {
		return h.installed(*found), nil
	}
	select {
	case <-running:
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	case <-h.life.Done():
		return nil, fmt.Errorf("the hypervisor: %w", scstore.ErrClosed)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.found == nil {
		return nil, p.err
	}
	return h.installed(*p.found), nil
}

func (h *Hypervisor) runProbes(ctx context.Context) {
	found, err := h.probe(ctx)
	p := &h.probes
	p.mu.Lock()
	defer p.mu.Unlock()
	if err == nil && (p.found == nil || p.found.Name != found.Name) {
		h.o.Logger.Info("virtual machines can run", "accel", found.Name, "why", found.Why)
	}
	if p.err, p.at = err, time.Now(); err == nil {
		p.found = found
	}
	close(p.running)
	p.running = nil
}

func (h *Hypervisor) probe(ctx context.Context) (*abilities, error) {
	if err := os.MkdirAll(h.o.Dir, 0o700); err != nil {
		return nil, fmt.Errorf("make the directory of the VMs: %w", err)
	}
	if err := h.noteBoot(); err != nil {
		h.o.Logger.Warn("no VM will start by itself when this host boots", "err", err)
	}
	a := &abilities{confinement: h.findConfinement(ctx)}
	a.Accel = a.chooseAccel(ctx, h.o.Dir)
	return a, a.describe(ctx)
}
