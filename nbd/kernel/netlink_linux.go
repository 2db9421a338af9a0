package kernel

import (
	"fmt"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"scstore/nbd"
)

// The driver's commands and attributes, from linux/nbd-netlink.h.
const (
	cmdConnect     = 1
	cmdDisconnect  = 2
	cmdReconfigure = 3

	attrIndex       = 1
	attrSize        = 2
	attrBlockSize   = 3
	attrTimeout     = 4
	attrServerFlags = 5
	attrSockets     = 7
	attrDeadTimeout = 8
	attrBackend     = 10

	attrSocketItem = 1 // within attrSockets
	attrSocketFD   = 1 // within attrSocketItem
)

func number(kind int, n uint64) *nl.RtAttr { return nl.NewRtAttr(kind, nl.Uint64Attr(n)) }

func sockets(list ...nbd.Negotiated) *nl.RtAttr {
	attr := nl.NewRtAttr(attrSockets|unix.NLA_F_NESTED, nil)
	for _, s := range list {
		attr.AddRtAttr(attrSocketItem|unix.NLA_F_NESTED, nil).AddRtAttr(attrSocketFD, nl.Uint32Attr(uint32(s.File.Fd())))
	}
	return attr
}

// header is struct genlmsghdr with a command.
type header byte

func (h header) Serialize() []byte { return []byte{byte(h), 1, 0, 0} }
func (h header) Len() int          { return len(h.Serialize()) }

// command sends a command for the device to the driver.
func (d *Device) command(cmd header, attrs ...*nl.RtAttr) error {
	family, err := netlink.GenlFamilyGet("nbd")
	if err != nil {
		return fmt.Errorf("find the NBD driver: %w", err)
	}
	request := nl.NewNetlinkRequest(int(family.ID), unix.NLM_F_ACK)
	request.AddData(cmd)
	request.AddData(nl.NewRtAttr(attrIndex, nl.Uint32Attr(d.index)))
	request.AddData(nl.NewRtAttr(attrBackend, nl.ZeroTerminated(d.backend)))
	for _, attr := range attrs {
		request.AddData(attr)
	}
	_, err = request.Execute(unix.NETLINK_GENERIC, 0)
	return err
}
