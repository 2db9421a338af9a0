package qemu

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"strings"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/vmm"
)

const (
	// specName is the file with the vmm.Spec of a process. It is written before a device is added, and after one
	// was removed. So it may have too many, and QEMU says which of them are there.
	specName = "spec.json"
	// unplugTimeout is how long a guest may take to release a device.
	unplugTimeout = 30 * time.Second
	maxSeedBytes  = 256 << 20
	repeatPeriod  = 200 * time.Millisecond
)

func (m *machine) writeSpec(s *vmm.Spec) error {
	text, err := json.Marshal(s)
	if err == nil {
		err = m.write(specName+".new", bytes.NewReader(text))
	}
	if err != nil {
		return fmt.Errorf("save the devices of a VM: %w", err)
	}
	m.exports.set(exportsOf(s))
	return os.Rename(m.dir.Path(specName+".new"), m.dir.Path(specName))
}

// readSpec returns what writeSpec has written. Errors: ErrNotFound.
func (m *machine) readSpec() (s vmm.Spec, err error) {
	text, err := os.ReadFile(m.dir.Path(specName))
	if errors.Is(err, fs.ErrNotExist) {
		err = scstore.ErrNotFound
	} else if err == nil {
		err = json.Unmarshal(text, &s)
	}
	if err != nil {
		return s, fmt.Errorf("read the devices of a VM: %w", err)
	}
	return s, nil
}

// Spec returns the current devices of a process.
func (h *Hypervisor) Spec(ctx context.Context, id meta.VMID) (s vmm.Spec, err error) {
	m := h.machine(id)
	if s, err = m.readSpec(); err != nil {
		return s, err
	}
	has, err := m.plugged(ctx)
	s.Disks = slices.DeleteFunc(s.Disks, func(d vmm.Disk) bool { return !has(nodeName(d.Number)) })
	s.Nets = slices.DeleteFunc(s.Nets, func(n vmm.Net) bool { return !has(netName(n.Number)) })
	for s.AddedCPUs > 0 && !has(cpuName(s.CPUs+s.AddedCPUs-1)) {
		s.AddedCPUs--
	}
	if last := len(s.AddedMemory) - 1; last >= 0 && !has(memoryModule(last)) {
		s.AddedMemory = s.AddedMemory[:last]
	}
	if m.wasReset() {
		s = s.Rebooted()
	}
	return s, err
}

// Seed returns the seed that was made for a process.
func (h *Hypervisor) Seed(id meta.VMID) ([]byte, error) {
	content, err := read(h.machine(id).dir, seedName, maxSeedBytes)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	return content, err
}

// plugged returns which devices QEMU has.
func (m *machine) plugged(ctx context.Context) (has func(name string) bool, err error) {
	type child struct{ Name string }
	var list []child
	err = m.command(ctx, "qom-list", options{"path": peripheral}, &list)
	return func(name string) bool { return slices.Contains(list, child{deviceID(name)}) }, err
}

// Change removes and adds devices.
func (h *Hypervisor) Change(ctx context.Context, now, next vmm.Spec) error {
	m := h.machine(now.ID)
	before, after := h.devices(&now, m.accel().Name), h.devices(&next, m.accel().Name)
	// A disk that the guest has given up since the last change is closed while the host still serves it. After a restart
	// of the host QEMU connects to it once more for that, and would stand still until it could.
	if err := m.closeExports(ctx, before); err != nil {
		return err
	}
	if err := m.writeSpec(&now); err != nil { // an earlier release has not
		return err
	}
	if err := m.dir.Remove(resetName); err != nil { // now has its effect
		return err
	}
	for _, d := range except(before, after) {
		if err := m.unplug(ctx, d); err != nil {
			return err
		}
	}
	if err := m.closeExports(ctx, except(before, except(before, after))); err != nil {
		return err
	}
	if now.CD != next.CD {
		m.exports.set(append(exportsOf(&now), exportsOf(&next)...))
		if err := h.changeCD(ctx, m, next.CD); err != nil {
			return err
		}
	}
	if err := m.writeSpec(&next); err != nil {
		return err
	}
	newCards := slices.DeleteFunc(slices.Clone(next.Nets), func(n vmm.Net) bool {
		return slices.ContainsFunc(now.Nets, func(o vmm.Net) bool { return o.Number == n.Number })
	})
	return h.connecting(m, newCards, func() error {
		for _, d := range except(after, before) {
			if err := m.plug(ctx, d); err != nil {
				return err
			}
		}
		return nil
	})
}

// except returns the devices of a that b lacks.
func except(a, b []device) []device {
	return slices.DeleteFunc(slices.Clone(a), func(d device) bool {
		return slices.ContainsFunc(b, func(o device) bool { return o.name == d.name })
	})
}

func (m *machine) plug(ctx context.Context, d device) error {
	if d.behind != nil {
		m.removeBehind(ctx, d) // left by an attempt that was interrupted
		if err := m.command(ctx, d.kind.add, d.behind, nil); err != nil {
			return err
		}
	}
	return m.command(ctx, "device_add", d.options, nil)
}

func (m *machine) removeBehind(ctx context.Context, d device) {
	if d.kind.remove != "" {
		_ = m.command(ctx, d.kind.remove, options{"id": d.name}, nil) // it may not be there
	}
}

// unplug asks the guest to give up a device until it has: while it boots it does not listen.
func (m *machine) unplug(ctx context.Context, d device) error {
	err := repeat(ctx, unplugTimeout, func() error {
		_ = m.command(ctx, "device_del", options{"id": deviceID(d.name)}, nil) // refused while it is under way, and afterwards
		has, err := m.plugged(ctx)
		if err == nil && has(d.name) {
			err = scstore.Hint(fmt.Errorf("the guest has not released the device within %v: %w", unplugTimeout, scstore.ErrBusy),
				"stop using the device in the guest, or stop the VM, then repeat the command; if the guest releases the device in the meantime, it is attached again")
		}
		return err
	})
	if err == nil {
		m.removeBehind(ctx, d)
	}
	return err
}

// closeExports ends the NBD connections of all disks except some. QEMU frees a node a moment after its device.
func (m *machine) closeExports(ctx context.Context, kept []device) error {
	var nodes []struct {
		Name string `json:"node-name"`
	}
	err := m.command(ctx, "query-named-block-nodes", options{"flat": true}, &nodes)
	for _, node := range nodes {
		disk, _, _ := strings.Cut(node.Name, "-") // see ResizeDisk
		if err == nil && strings.HasPrefix(disk, diskPrefix) && !slices.ContainsFunc(kept, func(d device) bool { return d.name == disk }) {
			err = repeat(ctx, unplugTimeout, func() error { return m.command(ctx, "blockdev-del", options{"node-name": node.Name}, nil) })
		}
	}
	return err
}

// changeCD empties the drive, even if the guest has locked it, and puts in an export unless that is empty.
func (h *Hypervisor) changeCD(ctx context.Context, m *machine, export string) error {
	if err := m.eject(ctx); err != nil {
		return err
	}
	_ = m.command(ctx, "blockdev-del", options{"node-name": cdNode}, nil) // the drive may have been empty
	if export != "" {
		if err := m.command(ctx, "blockdev-add", h.export(cdNode, export, true), nil); err != nil {
			return err
		}
		if err := m.insertCD(ctx); err != nil {
			return err
		}
	}
	return m.command(ctx, "blockdev-close-tray", options{"id": cdDrive}, nil)
}

// eject opens the drive's tray and takes out what is in it.
func (m *machine) eject(ctx context.Context) error {
	return m.command(ctx, "eject", options{"id": cdDrive, "force": true}, nil)
}

// insertCD puts cdNode on the tray. The guest can close that at any time; a reset of the drive while it boots does.
func (m *machine) insertCD(ctx context.Context) error {
	return repeat(ctx, unplugTimeout, func() error {
		if err := m.eject(ctx); err != nil {
			return err
		}
		return m.command(ctx, "blockdev-insert-medium", options{"id": cdDrive, "node-name": cdNode}, nil)
	})
}

// repeat calls f until it succeeds, or returns its last error after the limit.
func repeat(ctx context.Context, limit time.Duration, f func() error) error {
	for until := time.Now().Add(limit); ; {
		if err := f(); err == nil || time.Now().After(until) {
			return err
		}
		select {
		case <-time.After(repeatPeriod):
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}
