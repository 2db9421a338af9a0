package api

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"strconv"

	"scstore"
)

// Networks are the layer-2 networks of tenants, which connect ports at any hosts.
type Networks interface {
	// Networks lists the networks by name.
	Networks(ctx context.Context) ([]Network, error)
	// Network describes one. Errors: ErrNotFound.
	Network(ctx context.Context, name string) (Network, error)
	// CreateNetwork creates a network. Errors: ErrExists (the name, or a part of the subnet),
	// ErrInvalid, ErrNoSpace.
	CreateNetwork(ctx context.Context, req CreateNetwork) (Network, error)
	// RemoveNetwork removes a network without ports. Errors: ErrNotFound, ErrBusy.
	RemoveNetwork(ctx context.Context, name string) error
	// AttachPort creates a port with its device at the host that answers, or for a virtual
	// machine; or it moves a port there. It may be repeated. Errors: ErrNotFound (the
	// network, the namespace, the disk), ErrExists (it is elsewhere; the address),
	// ErrNoSpace, ErrInvalid.
	AttachPort(ctx context.Context, network, port string, req AttachPort) (Port, error)
	// DetachPort removes a port of any host. Errors: ErrNotFound.
	DetachPort(ctx context.Context, network, port string) error
	// Expose makes a TCP port of a network's port reachable at every host, and returns when
	// the host that answers listens. Errors: ErrNotFound, ErrExists, ErrInvalid, ErrNoSpace.
	Expose(ctx context.Context, req Exposed) (Exposed, error)
	// Unexpose ends that. Errors: ErrNotFound.
	Unexpose(ctx context.Context, listen uint16) error
	// Flows returns the traffic of the ports of the host that answers.
	Flows(ctx context.Context) ([]Flow, error)
}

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

func networkPath(name string) string { return "/v1/networks/" + pathSegment(name) }

func portPath(network, port string) string {
	return networkPath(network) + "/ports/" + pathSegment(port)
}

// Networks lists the networks.
func (c *Client) Networks(ctx context.Context) ([]Network, error) {
	return call[[]Network](ctx, c, http.MethodGet, "/v1/networks", nil)
}

// Network describes a network.
func (c *Client) Network(ctx context.Context, name string) (Network, error) {
	return call[Network](ctx, c, http.MethodGet, networkPath(name), nil)
}

// CreateNetwork creates a network.
func (c *Client) CreateNetwork(ctx context.Context, req CreateNetwork) (Network, error) {
	return call[Network](ctx, c, http.MethodPost, "/v1/networks", req)
}

// RemoveNetwork removes a network without ports.
func (c *Client) RemoveNetwork(ctx context.Context, name string) error {
	_, err := call[struct{}](ctx, c, http.MethodDelete, networkPath(name), nil)
	return err
}

// AttachPort creates a port at the host, or moves it there.
func (c *Client) AttachPort(ctx context.Context, network, port string, req AttachPort) (Port, error) {
	return call[Port](ctx, c, http.MethodPut, portPath(network, port), req)
}

// DetachPort removes a port.
func (c *Client) DetachPort(ctx context.Context, network, port string) error {
	_, err := call[struct{}](ctx, c, http.MethodDelete, portPath(network, port), nil)
	return err
}

// Expose makes a TCP port of a network reachable at every host.
func (c *Client) Expose(ctx context.Context, req Exposed) (Exposed, error) {
	return call[Exposed](ctx, c, http.MethodPost, "/v1/exposed", req)
}

// Unexpose ends that.
func (c *Client) Unexpose(ctx context.Context, listen uint16) error {
	_, err := call[struct{}](ctx, c, http.MethodDelete, "/v1/exposed/"+strconv.Itoa(int(listen)), nil)
	return err
}

// Flows returns the traffic of the host's ports.
func (c *Client) Flows(ctx context.Context) ([]Flow, error) {
	return call[[]Flow](ctx, c, http.MethodGet, "/v1/flows", nil)
}

// networksRoutes adds the paths for Networks.
func (s *Server) networksRoutes(mux router) {
	n := s.service
	serveCall(mux, "GET /v1/networks", func(r *http.Request) ([]Network, error) { return n.Networks(r.Context()) })
	serveCall(mux, "GET /v1/networks/{name}", func(r *http.Request) (Network, error) { return n.Network(r.Context(), r.PathValue("name")) })
	serveBody(mux, "POST /v1/networks", http.StatusCreated, func(r *http.Request, req CreateNetwork) (Network, error) {
		return n.CreateNetwork(r.Context(), req)
	})
	serveCall(mux, "DELETE /v1/networks/{name}", func(r *http.Request) (struct{}, error) {
		return struct{}{}, n.RemoveNetwork(r.Context(), r.PathValue("name"))
	})
	serveBody(mux, "PUT /v1/networks/{name}/ports/{port}", http.StatusOK, func(r *http.Request, req AttachPort) (Port, error) {
		return n.AttachPort(r.Context(), r.PathValue("name"), r.PathValue("port"), req)
	})
	serveCall(mux, "DELETE /v1/networks/{name}/ports/{port}", func(r *http.Request) (struct{}, error) {
		return struct{}{}, n.DetachPort(r.Context(), r.PathValue("name"), r.PathValue("port"))
	})
	serveBody(mux, "POST /v1/exposed", http.StatusCreated, func(r *http.Request, req Exposed) (Exposed, error) { return n.Expose(r.Context(), req) })
	serveCall(mux, "DELETE /v1/exposed/{listen}", func(r *http.Request) (struct{}, error) {
		listen, err := strconv.ParseUint(r.PathValue("listen"), 10, 16)
		if err != nil {
			return struct{}{}, fmt.Errorf("port %q: %w", r.PathValue("listen"), scstore.ErrInvalid)
		}
		return struct{}{}, n.Unexpose(r.Context(), uint16(listen))
	})
	serveCall(mux, "GET /v1/flows", func(r *http.Request) ([]Flow, error) { return n.Flows(r.Context()) })
}
