package api

import (
	"net"

	"scstore"
)

// Network is a network with its ports.
type Network struct {
	Name    string    `json:"name"`
	ID      string    `json:"id"`  // the VNI, which no other network ever gets
	VNI     uint32    `json:"vni"` // VXLAN network identifier
	Subnet  string    `json:"subnet"`
	MTU     int       `json:"mtu"`     // of its ports, in bytes
	Overlay string    `json:"overlay"` // between hosts of one site: OverlayQUIC or OverlayKernel
	Service string    `json:"service"` // address at which every host answers DHCP, DNS and pings
	Domain  string    `json:"domain"`  // the name of a port is PORT.DOMAIN
	Ports   []Port    `json:"ports"`
	Exposed []Exposed `json:"exposed,omitempty"`
	Paths   []Path    `json:"paths,omitempty"`   // to hosts with ports, if there was traffic
	Gateway bool      `json:"gateway,omitempty"` // the hosts lead it to the outside
	Exit    *Exit     `json:"exit,omitempty"`    // how the host that answers does
	DNS     []string  `json:"dns,omitempty"`     // name servers that guests get instead of Service
	Rules   []NetRule `json:"rules,omitempty"`

	Isolated bool `json:"isolated,omitempty"` // other networks may have the same subnet
	Routing
}

// Port is a port of a network.
type Port struct {
	Name    string `json:"name"`
	Address string `json:"address"`
	MAC     string `json:"mac"`
	Host    string `json:"host"`
	Site    string `json:"site"`
	Netns   string `json:"netns,omitempty"`   // network namespace of the device
	Device  string `json:"device"`            // its name at the host; the path of a virtual machine's socket
	Machine bool   `json:"machine,omitempty"` // it belongs to a virtual machine, and is where the machine's disk is
	Gateway bool   `json:"gateway,omitempty"` // the host's own, for exposed ports
	Problem string `json:"problem,omitempty"` // why a port of the host that answers has no device

	RestrictedBy scstore.Rank `json:"restricted_by,omitempty"` // of its rules that deny: no lower rank can detach it
}

// Exposed is a TCP port of a network's port that is reachable from outside: every host listens
// on a port of its own and relays connections.
type Exposed struct {
	Listen  uint16 `json:"listen"`                  // at the hosts
	Network string `json:"network" names:"network"` // may be empty in a request if only one network has the port
	Port    string `json:"port"`                    // name of the network's port
	Target  uint16 `json:"target"`                  // its TCP port
	Proxy   bool   `json:"proxy"`                   // begin with the client's address (PROXY protocol, version 2)
	Problem string `json:"problem,omitempty"`       // why the host that answers does not listen

	From []string `json:"from,omitempty"` // addresses and subnets of those who may connect; empty: all
	// Name is kept pointing at the hosts, by updates at the name server Server that Key signs. Answers have no Key.
	Name   string `json:"name,omitempty"`
	Server string `json:"server,omitempty"`
	Key    string `json:"key,omitempty"`
}

// Path is the way from the host that answers to another one.
type Path struct {
	Host string `json:"host"`
	MTU  int    `json:"mtu"` // largest packet of a network that it carries now, in bytes
}

// CreateNetwork is a request for a network.
type CreateNetwork struct {
	Name    string `json:"name"`
	Subnet  string `json:"subnet"`            // IPv4, such as 10.20.0.0/24
	MTU     int    `json:"mtu,omitempty"`     // 0: what paths of 1460 bytes and more carry
	Overlay string `json:"overlay,omitempty"` // OverlayQUIC or OverlayKernel; empty: the first
	Gateway bool   `json:"gateway,omitempty"` // the hosts lead it to the outside

	Isolated bool `json:"isolated,omitempty"` // other networks may have the same subnet
}

// AttachPort is a request for a port.
type AttachPort struct {
	Netns   string `json:"netns,omitempty"`               // network namespace for the device; empty: the host's own
	Disk    string `json:"disk,omitempty" names:"volume"` // the port is for the virtual machine with this volume
	Address string `json:"address,omitempty"`             // empty: the lowest free one
	Move    bool   `json:"move,omitempty"`                // from where it is
}

// Flow is the traffic between a port and all ports at one site.
type Flow struct {
	Network        string `json:"network"`
	Port           string `json:"port"`
	Site           string `json:"site"`
	SentFrames     uint64 `json:"sent_frames"`
	SentBytes      uint64 `json:"sent_bytes"`
	ReceivedFrames uint64 `json:"received_frames"`
	ReceivedBytes  uint64 `json:"received_bytes"`
}

// The ways of frames between hosts of one site. Between sites it is always the first.
const (
	OverlayQUIC   = "quic"   // encrypted, through the hosts' processes
	OverlayKernel = "kernel" // VXLAN of the kernel, not encrypted
)

// MAC returns the text of an Ethernet address.
func MAC(a [6]byte) string { return net.HardwareAddr(a[:]).String() }
