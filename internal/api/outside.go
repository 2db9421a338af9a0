package api

import (
	"context"
	"net/http"

	"scstore"
)

// Outside connects networks with the rest of the world, and limits their connections. All of its changes can be
// repeated, and return ErrBusy while a host runs an earlier release.
type Outside interface {
	// SetGateway says whether the hosts lead the ports of a network to the outside. Errors: ErrNotFound; ErrBusy
	// while it has a public address.
	SetGateway(ctx context.Context, network string, on bool) (Network, error)
	// SetDNS says which name servers guests get by DHCP: at most three. With none they ask the service address.
	// Errors: ErrNotFound, ErrInvalid.
	SetDNS(ctx context.Context, network string, servers []string) (Network, error)
	// SetRouting replaces the routing of a network. Errors: ErrNotFound, ErrInvalid.
	SetRouting(ctx context.Context, network string, r Routing) (Network, error)
	// SetRule adds a rule or removes it, and returns it as lists show it. Open connections that the rules no longer
	// allow end. Errors: ErrNotFound, ErrInvalid, ErrNoSpace; ErrDenied for a private range, unless an admin asks.
	SetRule(ctx context.Context, network string, r NetRule, remove bool) (NetRule, error)
	// Addresses lists the public addresses.
	Addresses(ctx context.Context) ([]Address, error)
	// AddAddress adds an address that a host has besides its own; "" is the host that answers. Errors:
	// ErrNotFound, ErrExists, ErrInvalid.
	AddAddress(ctx context.Context, address, host string) (Address, error)
	// AttachAddress gives it to a port; the zero value takes it away. Errors: ErrNotFound; ErrBusy if one of them
	// has another; ErrInvalid for a network without a gateway.
	AttachAddress(ctx context.Context, address string, to PortName) (Address, error)
	// RemoveAddress removes one that is not attached. Errors: ErrNotFound, ErrBusy.
	RemoveAddress(ctx context.Context, address string) error
}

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

// The bodies of requests.
type (
	gatewayBody struct {
		On bool `json:"on"`
	}
	dnsBody struct {
		Servers []string `json:"servers"`
	}
	ruleBody struct {
		NetRule
		Remove bool `json:"remove,omitempty"`
	}
	addressBody struct {
		Host string `json:"host,omitempty" names:"host"`
	}
)

func addressPath(address string) string { return "/v1/addresses/" + pathSegment(address) }

// SetGateway gives a network a gateway, or takes it away.
func (c *Client) SetGateway(ctx context.Context, network string, on bool) (Network, error) {
	return call[Network](ctx, c, http.MethodPut, networkPath(network)+"/gateway", gatewayBody{on})
}

// SetDNS says which name servers guests get.
func (c *Client) SetDNS(ctx context.Context, network string, servers []string) (Network, error) {
	return call[Network](ctx, c, http.MethodPut, networkPath(network)+"/dns", dnsBody{servers})
}

// SetRouting replaces the routing of a network.
func (c *Client) SetRouting(ctx context.Context, network string, r Routing) (Network, error) {
	return call[Network](ctx, c, http.MethodPut, networkPath(network)+"/routing", r)
}

// SetRule adds a rule, or removes it.
func (c *Client) SetRule(ctx context.Context, network string, r NetRule, remove bool) (NetRule, error) {
	return call[NetRule](ctx, c, http.MethodPost, networkPath(network)+"/rules", ruleBody{r, remove})
}

// Addresses lists the public addresses.
func (c *Client) Addresses(ctx context.Context) ([]Address, error) {
	return call[[]Address](ctx, c, http.MethodGet, "/v1/addresses", nil)
}

// AddAddress adds a public address of a host.
func (c *Client) AddAddress(ctx context.Context, address, host string) (Address, error) {
	return call[Address](ctx, c, http.MethodPut, addressPath(address), addressBody{host})
}

// AttachAddress gives a public address to a port, or takes it away.
func (c *Client) AttachAddress(ctx context.Context, address string, to PortName) (Address, error) {
	return call[Address](ctx, c, http.MethodPut, addressPath(address)+"/port", to)
}

// RemoveAddress removes a public address.
func (c *Client) RemoveAddress(ctx context.Context, address string) error {
	_, err := call[struct{}](ctx, c, http.MethodDelete, addressPath(address), nil)
	return err
}

// outsideRoutes adds the paths for Outside.
func (s *Server) outsideRoutes(mux router) {
	o := s.service
	serveBody(mux, "PUT /v1/networks/{name}/gateway", http.StatusOK, func(r *http.Request, req gatewayBody) (Network, error) {
		return o.SetGateway(r.Context(), r.PathValue("name"), req.On)
	})
	serveBody(mux, "PUT /v1/networks/{name}/dns", http.StatusOK, func(r *http.Request, req dnsBody) (Network, error) {
		return o.SetDNS(r.Context(), r.PathValue("name"), req.Servers)
	})
	serveBody(mux, "PUT /v1/networks/{name}/routing", http.StatusOK, func(r *http.Request, req Routing) (Network, error) {
		return o.SetRouting(r.Context(), r.PathValue("name"), req)
	})
	serveBody(mux, "POST /v1/networks/{name}/rules", http.StatusOK, func(r *http.Request, req ruleBody) (NetRule, error) {
		return o.SetRule(r.Context(), r.PathValue("name"), req.NetRule, req.Remove)
	})
	serveCall(mux, "GET /v1/addresses", func(r *http.Request) ([]Address, error) { return o.Addresses(r.Context()) })
	serveBody(mux, "PUT /v1/addresses/{address}", http.StatusOK, func(r *http.Request, req addressBody) (Address, error) {
		return o.AddAddress(r.Context(), r.PathValue("address"), req.Host)
	})
	serveBody(mux, "PUT /v1/addresses/{address}/port", http.StatusOK, func(r *http.Request, to PortName) (Address, error) {
		return o.AttachAddress(r.Context(), r.PathValue("address"), to)
	})
	serveCall(mux, "DELETE /v1/addresses/{address}", func(r *http.Request) (struct{}, error) {
		return struct{}{}, o.RemoveAddress(r.Context(), r.PathValue("address"))
	})
}
