package api

import (
	"context"
	"fmt"
	"strconv"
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

type (
	portOf struct {
		Name string `path:"name"`
		Port string `path:"port"`
	}
	attaching struct {
		Name string `path:"name"`
		Port string `path:"port"`
		Body AttachPort
	}
	exposedAt struct {
		Listen uint16 `path:"listen"`
	}
	addressOf struct {
		Address string `path:"address"`
	}
	addressWith[B any] struct {
		Address string `path:"address"`
		Body    B
	}
)

var listNetworks = declare(op[none, []Network]{
	id: "Networks", route: "GET /v1/networks", rule: need(reader, InAny),
	serve: func(ctx context.Context, s Service, _ none) ([]Network, error) { return s.Networks(ctx) },
})

// Networks lists the networks by name.
func (c Calls) Networks(ctx context.Context) ([]Network, error) {
	return listNetworks.call(ctx, c, none{})
}

var getNetwork = declare(op[named, Network]{
	id: "Network", route: "GET /v1/networks/{name}", rule: need(reader, InNetwork),
	serve: func(ctx context.Context, s Service, in named) (Network, error) { return s.Network(ctx, in.Name) },
})

// Network describes a network.
func (c Calls) Network(ctx context.Context, name string) (Network, error) {
	return getNetwork.call(ctx, c, named{name})
}

var createNetwork = declare(op[with[CreateNetwork], Network]{
	id: "CreateNetwork", route: "POST /v1/networks", rule: need(operator, InCluster), created: true,
	serve: func(ctx context.Context, s Service, in with[CreateNetwork]) (Network, error) {
		return s.CreateNetwork(ctx, in.Body)
	},
	audit: func(in with[CreateNetwork], v Network) Change {
		return changed(EventNetwork, in.Body.Name, "was created", "subnet", v.Subnet)
	},
})

// CreateNetwork creates a network.
func (c Calls) CreateNetwork(ctx context.Context, req CreateNetwork) (Network, error) {
	return createNetwork.call(ctx, c, with[CreateNetwork]{req})
}

var removeNetwork = declare(op[named, none]{
	id: "RemoveNetwork", route: "DELETE /v1/networks/{name}", rule: need(operator, InCluster),
	serve: func(ctx context.Context, s Service, in named) (none, error) {
		return none{}, s.RemoveNetwork(ctx, in.Name)
	},
	audit: func(in named, _ none) Change { return changed(EventNetwork, in.Name, "was removed") },
})

// RemoveNetwork removes a network without ports.
func (c Calls) RemoveNetwork(ctx context.Context, name string) error {
	return removeNetwork.do(ctx, c, named{name})
}

var attachPort = declare(op[attaching, Port]{
	id: "AttachPort", route: "PUT /v1/networks/{name}/ports/{port}", rule: need(operator, InNetwork),
	serve: func(ctx context.Context, s Service, in attaching) (Port, error) {
		return s.AttachPort(ctx, in.Name, in.Port, in.Body)
	},
	audit: func(in attaching, v Port) Change {
		return changed(EventPort, in.Name+"/"+in.Port, "was attached at host "+v.Host, "host", v.Host, "address", v.Address)
	},
})

// AttachPort creates a port at the host, or moves it there.
func (c Calls) AttachPort(ctx context.Context, network, port string, req AttachPort) (Port, error) {
	return attachPort.call(ctx, c, attaching{network, port, req})
}

var detachPort = declare(op[portOf, none]{
	id: "DetachPort", route: "DELETE /v1/networks/{name}/ports/{port}", rule: need(operator, InNetwork),
	serve: func(ctx context.Context, s Service, in portOf) (none, error) {
		return none{}, s.DetachPort(ctx, in.Name, in.Port)
	},
	audit: func(in portOf, _ none) Change { return changed(EventPort, in.Name+"/"+in.Port, "was removed") },
})

// DetachPort removes a port.
func (c Calls) DetachPort(ctx context.Context, network, port string) error {
	return detachPort.do(ctx, c, portOf{network, port})
}

var exposePort = declare(op[with[Exposed], Exposed]{
	id: "Expose", route: "POST /v1/exposed", rule: need(operator, InCluster), created: true,
	serve: func(ctx context.Context, s Service, in with[Exposed]) (Exposed, error) { return s.Expose(ctx, in.Body) },
	audit: func(_ with[Exposed], v Exposed) Change {
		to := fmt.Sprintf("%s/%s:%d", v.Network, v.Port, v.Target)
		return changed(EventExposed, number(v.Listen), "leads to "+to, "to", to)
	},
})

// Expose makes a TCP port of a network reachable at every host.
func (c Calls) Expose(ctx context.Context, req Exposed) (Exposed, error) {
	return exposePort.call(ctx, c, with[Exposed]{req})
}

var unexposePort = declare(op[exposedAt, none]{
	id: "Unexpose", route: "DELETE /v1/exposed/{listen}", rule: need(operator, InCluster),
	serve: func(ctx context.Context, s Service, in exposedAt) (none, error) {
		return none{}, s.Unexpose(ctx, in.Listen)
	},
	audit: func(in exposedAt, _ none) Change { return changed(EventExposed, number(in.Listen), "was closed") },
})

// Unexpose closes an exposed port.
func (c Calls) Unexpose(ctx context.Context, listen uint16) error {
	return unexposePort.do(ctx, c, exposedAt{listen})
}

var listFlows = declare(op[none, []Flow]{
	id: "Flows", route: "GET /v1/flows", rule: need(reader, InAny),
	serve: func(ctx context.Context, s Service, _ none) ([]Flow, error) { return s.Flows(ctx) },
})

// Flows returns the traffic of the host's ports.
func (c Calls) Flows(ctx context.Context) ([]Flow, error) {
	return listFlows.call(ctx, c, none{})
}

var setGateway = declare(op[namedWith[SetGateway], Network]{
	id: "SetGateway", route: "PUT /v1/networks/{name}/gateway", rule: need(operator, InCluster),
	serve: func(ctx context.Context, s Service, in namedWith[SetGateway]) (Network, error) {
		return s.SetGateway(ctx, in.Name, in.Body.On)
	},
	audit: func(in namedWith[SetGateway], _ Network) Change {
		what := "has no gateway"
		if in.Body.On {
			what = "has a gateway"
		}
		return changed(EventNetwork, in.Name, what, "gateway", strconv.FormatBool(in.Body.On))
	},
})

// SetGateway switches the NAT gateway of a network on or off.
func (c Calls) SetGateway(ctx context.Context, network string, on bool) (Network, error) {
	return setGateway.call(ctx, c, namedWith[SetGateway]{network, SetGateway{on}})
}

var setDNS = declare(op[namedWith[SetDNS], Network]{
	id: "SetDNS", route: "PUT /v1/networks/{name}/dns", rule: need(operator, InNetwork),
	serve: func(ctx context.Context, s Service, in namedWith[SetDNS]) (Network, error) {
		return s.SetDNS(ctx, in.Name, in.Body.Servers)
	},
	audit: func(in namedWith[SetDNS], v Network) Change {
		return changed(EventNetwork, in.Name, "has other name servers", "dns", commas(v.DNS))
	},
})

// SetDNS sets the name servers that guests get.
func (c Calls) SetDNS(ctx context.Context, network string, servers []string) (Network, error) {
	return setDNS.call(ctx, c, namedWith[SetDNS]{network, SetDNS{servers}})
}

var setRouting = declare(op[namedWith[Routing], Network]{
	id: "SetRouting", route: "PUT /v1/networks/{name}/routing", rule: need(operator, InCluster),
	serve: func(ctx context.Context, s Service, in namedWith[Routing]) (Network, error) {
		return s.SetRouting(ctx, in.Name, in.Body)
	},
	audit: func(in namedWith[Routing], v Network) Change {
		return changed(EventNetwork, in.Name, "has other peers or routes", "router", v.Router)
	},
})

// SetRouting replaces the peers and routes of a network.
func (c Calls) SetRouting(ctx context.Context, name string, req Routing) (Network, error) {
	return setRouting.call(ctx, c, namedWith[Routing]{name, req})
}

var setRule = declare(op[namedWith[SetRule], NetRule]{
	id: "SetRule", route: "POST /v1/networks/{name}/rules", rule: need(operator, InNetwork),
	serve: func(ctx context.Context, s Service, in namedWith[SetRule]) (NetRule, error) {
		return s.SetRule(ctx, in.Name, in.Body.NetRule, in.Body.Remove)
	},
	audit: func(in namedWith[SetRule], v NetRule) Change {
		what := "has a new rule"
		if in.Body.Remove {
			what = "has lost a rule"
		}
		return changed(EventNetwork, in.Name, what,
			"port", v.Port, "group", v.Group, "direction", v.Direction, "traffic", v.Traffic, "peer", v.Peer, "deny", strconv.FormatBool(v.Deny))
	},
})

// SetRule adds a firewall rule, or removes it.
func (c Calls) SetRule(ctx context.Context, network string, r NetRule, remove bool) (NetRule, error) {
	return setRule.call(ctx, c, namedWith[SetRule]{network, SetRule{r, remove}})
}

var listAddresses = declare(op[none, []Address]{
	id: "Addresses", route: "GET /v1/addresses", rule: need(reader, InAny),
	serve: func(ctx context.Context, s Service, _ none) ([]Address, error) { return s.Addresses(ctx) },
})

// Addresses lists the public addresses.
func (c Calls) Addresses(ctx context.Context) ([]Address, error) {
	return listAddresses.call(ctx, c, none{})
}

var addAddress = declare(op[addressWith[AddAddress], Address]{
	id: "AddAddress", route: "PUT /v1/addresses/{address}", rule: need(admin, InCluster),
	serve: func(ctx context.Context, s Service, in addressWith[AddAddress]) (Address, error) {
		return s.AddAddress(ctx, in.Address, in.Body.Host)
	},
	audit: func(in addressWith[AddAddress], v Address) Change {
		return changed(EventAddress, in.Address, "was added at host "+v.Host, "host", v.Host)
	},
})

// AddAddress adds a public address of a host.
func (c Calls) AddAddress(ctx context.Context, address, host string) (Address, error) {
	return addAddress.call(ctx, c, addressWith[AddAddress]{address, AddAddress{host}})
}

var attachAddress = declare(op[addressWith[PortName], Address]{
	id: "AttachAddress", route: "PUT /v1/addresses/{address}/port", rule: need(operator, InCluster),
	serve: func(ctx context.Context, s Service, in addressWith[PortName]) (Address, error) {
		return s.AttachAddress(ctx, in.Address, in.Body)
	},
	audit: func(in addressWith[PortName], _ Address) Change {
		to, what := in.Body, "was detached"
		if to.Port != "" {
			what = "was attached to " + to.Network + "/" + to.Port
		}
		return changed(EventAddress, in.Address, what, "network", to.Network, "port", to.Port)
	},
})

// AttachAddress gives a public address to a port, or takes it away.
func (c Calls) AttachAddress(ctx context.Context, address string, to PortName) (Address, error) {
	return attachAddress.call(ctx, c, addressWith[PortName]{address, to})
}

var removeAddress = declare(op[addressOf, none]{
	id: "RemoveAddress", route: "DELETE /v1/addresses/{address}", rule: need(admin, InCluster),
	serve: func(ctx context.Context, s Service, in addressOf) (none, error) {
		return none{}, s.RemoveAddress(ctx, in.Address)
	},
	audit: func(in addressOf, _ none) Change { return changed(EventAddress, in.Address, "was removed") },
})

// RemoveAddress removes a public address.
func (c Calls) RemoveAddress(ctx context.Context, address string) error {
	return removeAddress.do(ctx, c, addressOf{address})
}
