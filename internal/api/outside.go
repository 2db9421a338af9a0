package api

import (
	"scstore"
)

// DefaultNetwork is created, with a gateway, when it gets its first port.
const DefaultNetwork = "default"

// Exit says how a host leads a network to the outside.
type Exit struct {
	Kind string `json:"kind"`
	Why  string `json:"why"`
}

// The kinds of exits.
const (
	ExitKernel = "nftables"
	ExitUser   = "user space" // TCP and UDP only, and no public addresses
	ExitNone   = "none"
)

// Routing says where the packets go that are not for a network's own subnet.
type Routing struct {
	Peers       []string `json:"peers,omitempty" names:"network"` // networks whose ports it reaches, if they name it too
	Routes      []Route  `json:"routes,omitempty"`                // that the hosts follow
	GuestRoutes []Route  `json:"guest_routes,omitempty"`          // that DHCP names
	Router      string   `json:"router,omitempty"`                // the default route that DHCP names; empty: Service, with a gateway
	Interface   string   `json:"interface,omitempty"`             // an address at which the hosts route, besides Service
}

// Route sends the packets for a subnet to the port with an address.
type Route struct {
	To  string `json:"to"`
	Via string `json:"via"`
}

// NetRule allows or denies connections of a port, or of all ports in a group. With both Port and Group, and
// nothing else, it puts the port into the group.
type NetRule struct {
	Port      string `json:"port,omitempty"`
	Group     string `json:"group,omitempty"`
	Direction string `json:"direction,omitempty"` // RuleIn or RuleOut: who begins the connection; or RuleSource
	Traffic   string `json:"traffic,omitempty"`   // such as tcp/443, udp/5000-5100, tcp, icmp, icmp/8, ip/112, all
	Peer      string `json:"peer,omitempty"`      // the address or subnet of the other end; empty: any
	Deny      bool   `json:"deny,omitempty"`
	Opens     bool   `json:"opens,omitempty"` // in answers: it also reaches hosts and private ranges

	// SetBy is in answers, unless a project's operator or an earlier release has added the rule.
	SetBy scstore.Rank `json:"set_by,omitempty"`
}

// ManagedGroups begins the names of the groups of rules whose members the OpenStack API chooses.
const ManagedGroups = "openstack-"

// The directions of a NetRule.
const (
	RuleIn  = "in"
	RuleOut = "out"

	RuleSource = "source" // the port may also send from the addresses of Peer
)

// Address is a public address.
type Address struct {
	Address string `json:"address"`
	Host    string `json:"host"`
	Site    string `json:"site"`
	Network string `json:"network,omitempty"` // with Port: to which it is attached
	Port    string `json:"port,omitempty"`
	Problem string `json:"problem,omitempty"` // why it may not work, as far as the host that answers knows
}

// PortName names a port.
type PortName struct {
	Network string `json:"network" names:"network"`
	Port    string `json:"port"`
}

// SetGateway is a request to switch the NAT gateway of a network.
type SetGateway struct {
	On bool `json:"on"`
}

// SetDNS is a request for the name servers of a network's guests.
type SetDNS struct {
	Servers []string `json:"servers"`
}

// SetRule is a request to add or remove a firewall rule.
type SetRule struct {
	NetRule
	Remove bool `json:"remove,omitempty"`
}

// AddAddress is a request for a public address.
type AddAddress struct {
	Host string `json:"host,omitempty" names:"host"` // empty: the one that answers
}
