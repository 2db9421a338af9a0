package qemu

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"net/netip"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/vmm"
)

// The guest's agent is qemu-guest-agent. A guest may send anything in its place.
//
// Source: https://www.qemu.org/docs/master/interop/qemu-ga-ref.html
const (
	agentTimeout  = 5 * time.Second
	freezeTimeout = time.Minute
	maxAddresses  = 32
	frozenName    = "frozen" // exists while the guest's file systems may be frozen
	resync        = 0xff     // makes the agent drop a half-read command, and precedes its answer to that
)

// withAgent calls f with a session. Errors: ErrUnreachable.
func (m *machine) withAgent(ctx context.Context, limit time.Duration, f func(session) error) error {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	if err := m.hasAgent(ctx); err != nil {
		return err
	}
	if err := m.talk(ctx, f); err != nil {
		return fmt.Errorf("ask the guest's agent: %v: %w", cmp.Or(ctx.Err(), err), scstore.ErrUnreachable)
	}
	return nil
}

// hasAgent returns an error unless a program in the guest has opened the agent's port.
func (m *machine) hasAgent(ctx context.Context) error {
	type port struct {
		Label string
		Open  bool `json:"frontend-open"`
	}
	var ports []port
	if err := m.command(ctx, "query-chardev", nil, &ports); err != nil || slices.Contains(ports, port{"agent", true}) {
		return err
	}
	return scstore.Hint(fmt.Errorf("no agent runs in the guest: %w", scstore.ErrUnreachable), "install qemu-guest-agent in the guest, and start it")
}

func (m *machine) talk(ctx context.Context, f func(session) error) error {
	select {
	case m.agentTurn <- struct{}{}:
		defer func() { <-m.agentTurn }()
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	conn, err := m.dial(agentName)
	if err != nil {
		return err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })() // it ends a read
	s := newSession(conn)
	if err := s.synchronize(int32(time.Now().UnixMicro() % math.MaxInt32)); err != nil {
		return err
	}
	return f(s)
}

// synchronize skips what earlier sessions have left in the port.
func (s session) synchronize(id int32) error {
	if _, err := s.out.Write([]byte{resync}); err != nil {
		return err
	}
	if err := s.send("guest-sync-delimited", options{"id": id}); err != nil {
		return err
	}
	for {
		if _, err := s.in.ReadBytes(resync); err != nil {
			return err
		}
		if echo := int32(-1); s.receive(&echo) == nil && echo == id {
			return nil
		}
	}
}

// Identity asks the guest for its name and addresses.
func (h *Hypervisor) Identity(ctx context.Context, id meta.VMID) (out vmm.Identity, err error) {
	err = h.machine(id).withAgent(ctx, agentTimeout, func(s session) (err error) {
		out, err = s.identity()
		return err
	})
	return out, err
}

func (s session) identity() (vmm.Identity, error) {
	var host struct {
		Name string `json:"host-name"`
	}
	var cards []struct {
		Addresses []struct {
			Text string `json:"ip-address"`
		} `json:"ip-addresses"`
	}
	err := errors.Join(s.call("guest-get-host-name", nil, &host), s.call("guest-network-get-interfaces", nil, &cards))
	out := vmm.Identity{Name: printable(host.Name)}
	for _, c := range cards {
		for _, a := range c.Addresses {
			if addr, bad := netip.ParseAddr(a.Text); bad == nil && addr.IsGlobalUnicast() && len(out.Addresses) < maxAddresses {
				out.Addresses = append(out.Addresses, addr.WithZone("").String())
			}
		}
	}
	return out, err
}

// Still calls f while the guest is paused. That waits for its requests, and flushes its disks.
func (h *Hypervisor) Still(ctx context.Context, id meta.VMID, quiesce bool, f func() error) (err error) {
	m := h.machine(id)
	defer h.setClock(m)
	if quiesce {
		if err := m.hasAgent(ctx); err != nil {
			return err
		}
		m.freezing.Lock()
		defer m.freezing.Unlock()
		if err := m.write(frozenName, strings.NewReader("")); err != nil {
			return err
		}
		defer func() { err = errors.Join(err, m.thaw(context.WithoutCancel(ctx))) }()
		if err := m.withAgent(ctx, freezeTimeout, func(s session) error { return s.call("guest-fsfreeze-freeze", nil, nil) }); err != nil {
			return err
		}
	}
	goOn, err := m.pause(ctx)
	if err == nil {
		err = h.saveTPM(ctx, m)
	}
	if err == nil {
		err = f()
	}
	return errors.Join(err, goOn())
}

// thaw can be repeated. Precondition: m.freezing is held.
func (m *machine) thaw(ctx context.Context) error {
	if err := m.withAgent(ctx, freezeTimeout, func(s session) error { return s.call("guest-fsfreeze-thaw", nil, nil) }); err != nil {
		return err
	}
	return m.dir.Remove(frozenName)
}

// thawForgotten thaws a guest that a failure has left frozen.
func (h *Hypervisor) thawForgotten(m *machine) {
	if _, err := os.Stat(m.dir.Path(frozenName)); err != nil {
		return
	}
	h.background(func(ctx context.Context) {
		if m.freezing.TryLock() {
			defer m.freezing.Unlock()
			_ = m.thaw(ctx) // Process calls this again
		}
	})
}

// setClock sets the clock of a guest that was paused. After a move, QEMU needs a moment to see its agent.
func (h *Hypervisor) setClock(m *machine) {
	if m.late.Swap(true) { // an earlier call has not read the time yet
		return
	}
	h.background(func(ctx context.Context) {
		read := sync.OnceFunc(func() { m.late.Store(false) })
		defer read()
		_ = repeat(ctx, time.Second, func() error { // most guests have no agent
			return m.withAgent(ctx, freezeTimeout, func(s session) error {
				read()
				return s.call("guest-set-time", options{"time": time.Now().UnixNano()}, nil)
			})
		})
	})
}

// askToShutDown is for guests that ignore the power button. The agent does not answer.
func (m *machine) askToShutDown(ctx context.Context) error {
	return m.withAgent(ctx, agentTimeout, func(s session) error {
		if err := s.send("guest-shutdown", nil); err != nil {
			return err
		}
		return s.call("guest-ping", nil, nil) // keeps the port connected until the command was read
	})
}
