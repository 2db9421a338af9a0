package network

import (
	"context"
	"fmt"
	"strings"

	"scstore"
	"scstore/consensus/meta"
	"scstore/net/overlay"
)

// GuestCards gives the port of a virtual machine a network device in place of its socket, for a platform such as
// libvirt. The device can be made before the port comes to this host with its disk.
type GuestCards struct{ Networks *Networks }

// pairOf returns the devices that belong to the name from deviceName.
func pairOf(name string) overlay.Pair { return overlay.Pair{Host: name + "h", Guest: name + "g"} }

// Add creates a guest's device. Errors: ErrNotFound if no port has it; ErrBusy if another guest uses it.
func (c GuestCards) Add(ctx context.Context, device string) error {
	if network, _ := c.find(device); network == nil { // the port may be new
		if _, err := c.Networks.o.Cluster.Ready(ctx); err != nil {
			return err
		}
	}
	return c.change(device, func(pair overlay.Pair, network *meta.Network) error {
		if network == nil {
			return scstore.Hint(fmt.Errorf("no port has the device %s: %w", device, scstore.ErrNotFound), "replace the domain's <interface> with the output of scstore net qemu NETWORK PORT --libvirt")
		}
		return pair.Create(int(network.MTU))
	})
}

// Remove removes a guest's device. Errors: ErrBusy if a guest uses it.
func (c GuestCards) Remove(device string) error {
	return c.change(device, func(pair overlay.Pair, _ *meta.Network) error { return pair.Remove() })
}

// change changes the devices of a port while it is unplugged. The next update plugs it in again.
func (c GuestCards) change(device string, do func(overlay.Pair, *meta.Network) error) error {
	n, pair := c.Networks, pairOf(strings.TrimSuffix(device, "g"))
	if !strings.HasPrefix(device, devicePrefix) || pair.Guest != device {
		return fmt.Errorf("%q is not the device of a port: %w", device, scstore.ErrInvalid)
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	if pair.InUse() {
		return fmt.Errorf("another guest at this host uses the device %s: %w", device, scstore.ErrBusy)
	}
	network, id := c.find(device)
	if n.devices[id] != nil {
		n.unplugLocked(id)
		defer signal(n.changed)
	}
	return do(pair, network)
}

func (c GuestCards) find(device string) (*meta.Network, overlay.PortID) {
	list, _, _ := c.Networks.read() // the log only fails when the host ends
	for i := range list {
		for _, p := range list[i].Ports {
			if p.Kind == meta.PortSocket && pairOf(deviceName(&list[i], p)).Guest == device {
				return &list[i], portID(&list[i], p)
			}
		}
	}
	return nil, overlay.PortID{}
}
