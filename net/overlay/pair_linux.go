package overlay

import (
	"errors"
	"fmt"
	"net"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// noIPv6Address is IN6_ADDR_GEN_MODE_NONE.
const noIPv6Address = 1

// Pair is two TAP devices that act as a cable, for a hypervisor that opens a device by its name. Each device redirects
// all frames to the other one before the host's own network stack sees them. Both outlive this process, so the guest
// only loses frames while scstore restarts.
type Pair struct {
	Host, Guest string // the names, of at most MaxDeviceName bytes
}

// Exists reports whether Create has made the devices. It sets the guest's device up last.
func (p Pair) Exists() bool {
	link, err := netlink.LinkByName(p.Guest)
	return err == nil && link.Attrs().Flags&net.FlagUp != 0
}

// InUse reports whether a hypervisor has the guest's device open.
func (p Pair) InUse() bool {
	link, err := netlink.LinkByName(p.Guest)
	return err == nil && link.Attrs().RawFlags&unix.IFF_LOWER_UP != 0
}

// Create creates the devices, in place of any that a crash has left. Errors: those of OpenTAP.
func (p Pair) Create(mtu int) error {
	err := p.Remove()
	var links [2]netlink.Link
	for i, name := range []string{p.Host, p.Guest} {
		if err == nil {
			links[i], err = createLasting(name)
		}
	}
	for i, link := range links {
		if err == nil {
			err = connect(link, links[1-i], mtu)
		}
	}
	if err != nil {
		return errors.Join(explain(fmt.Errorf("create the device %s: %w", p.Guest, err)), p.Remove())
	}
	return nil
}

// createLasting creates a TAP device that stays when it is closed.
func createLasting(name string) (netlink.Link, error) {
	t, err := createTAP(name)
	if err != nil {
		return nil, err
	}
	closed := t.conn.Control(func(fd uintptr) {
		err = errors.Join(unix.IoctlSetInt(int(fd), unix.TUNSETOWNER, unix.Geteuid()), // else every user could open it
			unix.IoctlSetInt(int(fd), unix.TUNSETOFFLOAD, 0), unix.IoctlSetInt(int(fd), unix.TUNSETPERSIST, 1))
	})
	if err := errors.Join(err, closed, t.Close()); err != nil {
		return nil, err
	}
	return netlink.LinkByName(name)
}

// connect sends all that one device receives out of the other, and then sets the first one up.
func connect(from, to netlink.Link, mtu int) error {
	index, ingress := from.Attrs().Index, netlink.MakeHandle(0xffff, 0)
	_ = netlink.LinkSetIP6AddrGenMode(from, noIPv6Address) // it fails in a kernel without IPv6
	if err := errors.Join(
		netlink.LinkSetMTU(from, mtu),
		netlink.QdiscAdd(&netlink.Ingress{LinkIndex: index, Handle: ingress, Parent: netlink.HANDLE_INGRESS}),
		netlink.FilterAdd(&netlink.U32{
			LinkIndex: index, Parent: ingress, Priority: 1, Protocol: unix.ETH_P_ALL,
			Actions: []netlink.Action{netlink.NewMirredAction(to.Attrs().Index)},
		}),
	); err != nil {
		return err
	}
	return netlink.LinkSetUp(from)
}

// Open opens this host's end.
func (p Pair) Open() (Device, error) {
	t, err := createTAP(p.Host)
	if err != nil {
		return nil, explain(fmt.Errorf("open the device %s: %w", p.Host, err))
	}
	return t, nil
}

// Remove removes the devices that exist.
func (p Pair) Remove() (err error) {
	for _, name := range []string{p.Guest, p.Host} {
		if link, missing := netlink.LinkByName(name); missing == nil {
			err = errors.Join(err, netlink.LinkDel(link))
		}
	}
	return err
}
