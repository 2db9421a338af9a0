package overlay

import (
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"os"
	"sync"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/asm"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

const (
	// VXLANPort is the UDP port of VXLAN (RFC 7348).
	VXLANPort   = 4789
	vxlanDevice = "scsvxlan"
	// MaxRoutes is how many ports the kernel knows.
	MaxRoutes = 1 << 16
)

// Kernel makes the kernel forward frames between network devices of hosts at one site, over a VXLAN
// device and without encryption. This process tells the kernel where ports are. All other frames
// pass through this process.
//
// For each port there are two more devices, in a separate namespace: the other end of the tenant's
// device, and a TAP for frames that this process has to handle.
type Kernel struct {
	inside *Namespace
	vxlan  int // index of the device
	routes *ebpf.Map

	mu     sync.Mutex
	remote map[PortID]netip.Addr // ports at other hosts
}

// OpenKernel creates the VXLAN device, which sends and receives in a namespace. Errors:
// ErrExists if another program uses the UDP port there; ErrInvalid if the kernel or the rights
// of this process do not suffice.
func OpenKernel(underlay *Namespace) (k *Kernel, err error) {
	k = &Kernel{remote: map[PortID]netip.Addr{}}
	if k.inside, err = NewNamespace(); err != nil {
		return nil, err
	}
	if err = k.open(underlay); err != nil {
		return nil, errors.Join(explain(fmt.Errorf("open the overlay of the kernel: %w", err)), k.Close())
	}
	return k, nil
}

func (k *Kernel) open(underlay *Namespace) (err error) {
	k.routes, err = ebpf.NewMap(&ebpf.MapSpec{Name: "scstore_routes", Type: ebpf.Hash, KeySize: routeKeyBytes, ValueSize: routeBytes, MaxEntries: MaxRoutes, Flags: noPreallocation})
	if err != nil {
		return fmt.Errorf("create its table: %w", err)
	}
	if err := underlay.Do(func() error {
		link := &netlink.Vxlan{Name: vxlanDevice, FlowBased: true, Port: VXLANPort, Learning: false}
		if err := netlink.LinkAdd(link); err != nil {
			return fmt.Errorf("create the device %s on UDP port %d: %w", vxlanDevice, VXLANPort, err)
		}
		err := netlink.LinkSetNsFd(link, int(k.inside.file.Fd())) // its socket stays here
		if err != nil {
			err = errors.Join(fmt.Errorf("move %s: %w", vxlanDevice, err), netlink.LinkDel(link))
		}
		return err
	}); err != nil {
		return err
	}
	arrive, err := load("scstore_arrive", arriveProgram(k.routes))
	if err != nil {
		return err
	}
	defer arrive.Close()
	return k.inside.Do(func() error {
		k.vxlan, err = bringUp(vxlanDevice, 0)
		if err != nil {
			return err
		}
		return attach(k.vxlan, arrive)
	})
}

// bringUp brings a device up and returns its index; mtu 0 leaves its MTU.
func bringUp(name string, mtu int) (int, error) {
	link, err := netlink.LinkByName(name)
	if err == nil && mtu > 0 {
		err = netlink.LinkSetMTU(link, mtu)
	}
	if err == nil {
		err = netlink.LinkSetUp(link)
	}
	if err != nil {
		return 0, fmt.Errorf("bring %s up: %w", name, err)
	}
	return link.Attrs().Index, nil
}

// attach runs a program for each frame that a device receives.
func attach(device int, p *ebpf.Program) error {
	err := netlink.QdiscAdd(&netlink.GenericQdisc{
		LinkIndex: device, Handle: netlink.MakeHandle(0xffff, 0), Parent: netlink.HANDLE_CLSACT, QdiscType: "clsact",
	})
	if err == nil {
		err = netlink.FilterAdd(&netlink.BpfFilter{
			LinkIndex: device, Parent: netlink.HANDLE_MIN_INGRESS, Handle: 1, Priority: 1, Protocol: unix.ETH_P_ALL,
			Fd: p.FD(), Name: "scstore", DirectAction: true,
		})
	}
	if err != nil {
		return fmt.Errorf("attach a program: %w", err)
	}
	return nil
}

// Close removes the devices. Precondition: all ports are closed.
func (k *Kernel) Close() error {
	if k == nil {
		return nil
	}
	var err error
	if k.routes != nil {
		err = k.routes.Close()
	}
	return errors.Join(err, k.inside.Close())
}

// SetRemote replaces the ports at other hosts that the kernel reaches by itself, with the
// addresses of their hosts.
func (k *Kernel) SetRemote(ports map[PortID]netip.Addr) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	var errs []error
	for id := range k.remote {
		if _, stays := ports[id]; !stays {
			errs = append(errs, k.routes.Delete(routeKey(id)))
		}
	}
	for id, host := range ports {
		if k.remote[id] != host {
			errs = append(errs, k.routes.Put(routeKey(id), routeTo(k.vxlan, host)))
		}
	}
	k.remote = maps.Clone(ports)
	return errors.Join(errs...)
}

// kernelPort is the device of a port whose frames the kernel forwards. Reading and writing it
// is for the others.
type kernelPort struct {
	*tap
	k     *Kernel
	id    PortID
	outer string // the other end of the tenant's device
}

// OpenPort creates a device for a tenant, as OpenTAP does. Errors: as OpenTAP.
func (k *Kernel) OpenPort(tenant *Namespace, id PortID, o TAP) (Device, error) {
	p := &kernelPort{k: k, id: id, outer: o.Name + "v"}
	if err := p.open(tenant, o); err != nil {
		return nil, errors.Join(explain(fmt.Errorf("create the device %s: %w", o.Name, err)), p.Close())
	}
	return p, nil
}

func (p *kernelPort) open(tenant *Namespace, o TAP) error {
	home := tenant
	if home == nil {
		own, err := os.Open(ownNamespace)
		if err != nil {
			return err
		}
		defer own.Close()
		home = &Namespace{own}
	}
	inner := o.Name + "t"
	if err := p.k.inside.Do(func() (err error) {
		if p.tap, err = createTAP(inner); err != nil {
			return err
		}
		tap, err := bringUp(inner, o.MTU)
		if err != nil {
			return err
		}
		if err := netlink.LinkAdd(&netlink.Veth{Name: p.outer, PeerName: o.Name, PeerNamespace: netlink.NsFd(home.file.Fd())}); err != nil {
			return fmt.Errorf("create the pair: %w", err)
		}
		outer, err := bringUp(p.outer, o.MTU)
		if err != nil {
			return err
		}
		return p.connect(o, tap, outer)
	}); err != nil {
		return err
	}
	return tenant.Do(o.configure)
}

// connect attaches the programs and adds the port to the table.
func (p *kernelPort) connect(o TAP, tap, outer int) error {
	leave, err := load("scstore_leave", leaveProgram(p.k.routes, p.id, o.Addr.Addr(), tap))
	if err != nil {
		return err
	}
	defer leave.Close() // the device keeps it
	answer, err := load("scstore_answer", redirect(asm.Mov.Imm(asm.R1, int32(outer))))
	if err != nil {
		return err
	}
	defer answer.Close()
	if err := errors.Join(attach(outer, leave), attach(tap, answer)); err != nil {
		return err
	}
	return p.k.routes.Put(routeKey(p.id), routeTo(outer, netip.Addr{}))
}

// Close removes the devices.
func (p *kernelPort) Close() error {
	err := p.k.routes.Delete(routeKey(p.id))
	if errors.Is(err, ebpf.ErrKeyNotExist) { // it was not opened completely
		err = nil
	}
	if p.tap != nil {
		err = errors.Join(err, p.tap.Close())
	}
	return errors.Join(err, p.k.inside.Do(func() error {
		link, err := netlink.LinkByName(p.outer)
		if errors.As(err, &netlink.LinkNotFoundError{}) {
			return nil
		}
		if err == nil {
			err = netlink.LinkDel(link)
		}
		return err
	}))
}
