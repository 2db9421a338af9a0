package overlay

import (
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/netip"
	"os"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"scstore"
	"scstore/net/vswitch"
)

const (
	tunDevice = "/dev/net/tun"
	// MaxDeviceName is the longest name of a device, in bytes.
	MaxDeviceName = unix.IFNAMSIZ - 1
	// deviceQueue is how many frames wait until they are read. The kernel drops more.
	deviceQueue = 1000
)

// TAP describes a network device of the kernel whose wire is a port.
type TAP struct {
	Name string // at most MaxDeviceName bytes
	MAC  vswitch.MAC
	MTU  int
	Addr netip.Prefix // the device's address, with the length of the subnet
	// Router is the default route of the namespace, unless that has one; zero: none.
	Router netip.Addr
}

// OpenTAP creates a device in a namespace and brings it up. It exists until Close. Errors:
// ErrExists for a name that is in use; ErrInvalid if this process may not create devices.
func OpenTAP(n *Namespace, o TAP) (Device, error) {
	var t *tap
	err := n.Do(func() (err error) {
		if t, err = createTAP(o.Name); err == nil {
			err = o.configure()
		}
		return err
	})
	if err != nil && t != nil {
		_ = t.Close() // which removes the device
	}
	if err != nil {
		return nil, explain(fmt.Errorf("create the device %s: %w", o.Name, err))
	}
	return t, nil
}

// explain adds what a person can do.
func explain(err error) error {
	switch {
	case errors.Is(err, fs.ErrPermission):
		return scstore.Hint(fmt.Errorf("%v: %w", err, scstore.ErrInvalid), "run the scstore host as root, or with CAP_NET_ADMIN and CAP_SYS_ADMIN")
	case errors.Is(err, fs.ErrNotExist), errors.Is(err, unix.ENODEV), errors.Is(err, unix.ENXIO):
		return scstore.Hint(fmt.Errorf("%v: %w", err, scstore.ErrInvalid), "provide %s: modprobe tun", tunDevice)
	case errors.Is(err, unix.EBUSY):
		return fmt.Errorf("%v: %w", err, scstore.ErrExists)
	}
	return err
}

// createTAP creates a device in the namespace of the calling thread.
func createTAP(name string) (*tap, error) {
	fd, err := unix.Open(tunDevice, unix.O_RDWR|unix.O_CLOEXEC|unix.O_NONBLOCK, 0)
	if err != nil {
		return nil, fmt.Errorf("open %s: %w", tunDevice, err)
	}
	request, err := unix.NewIfreq(name)
	if err == nil {
		request.SetUint16(unix.IFF_TAP | unix.IFF_NO_PI | unix.IFF_VNET_HDR)
		err = unix.IoctlIfreq(fd, unix.TUNSETIFF, request)
	}
	if err != nil {
		return nil, errors.Join(err, unix.Close(fd))
	}
	_ = unix.IoctlSetInt(fd, unix.TUNSETOFFLOAD, unix.TUN_F_CSUM|unix.TUN_F_TSO4|unix.TUN_F_TSO6) // else the kernel divides packets itself
	t := &tap{file: os.NewFile(uintptr(fd), name)}                                                // only now the runtime can wait for the file
	if t.conn, err = t.file.SyscallConn(); err != nil {
		return nil, errors.Join(err, t.Close())
	}
	return t, nil
}

// configure sets up the device in the namespace of the calling thread.
func (o TAP) configure() error {
	link, err := netlink.LinkByName(o.Name)
	if err != nil {
		return fmt.Errorf("find it: %w", err)
	}
	steps := []struct {
		what string
		do   func() error
	}{
		{"set its MAC address", func() error { return netlink.LinkSetHardwareAddr(link, o.MAC[:]) }},
		{"set its MTU", func() error { return netlink.LinkSetMTU(link, o.MTU) }},
		{"set its queue", func() error { return netlink.LinkSetTxQLen(link, deviceQueue) }},
		{"bring it up", func() error { return netlink.LinkSetUp(link) }},
		{"add its address", func() error {
			return netlink.AddrReplace(link, &netlink.Addr{IPNet: &net.IPNet{IP: o.Addr.Addr().AsSlice(), Mask: net.CIDRMask(o.Addr.Bits(), 32)}})
		}},
		{"add its route", func() error {
			if !o.Router.IsValid() {
				return nil
			}
			if err := netlink.RouteAdd(&netlink.Route{LinkIndex: link.Attrs().Index, Gw: o.Router.AsSlice()}); !errors.Is(err, unix.EEXIST) {
				return err
			}
			return nil
		}},
	}
	for _, step := range steps {
		if err := step.do(); err != nil {
			return fmt.Errorf("%s: %w", step.what, err)
		}
	}
	return nil
}
