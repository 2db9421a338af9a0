// Package network is Neutron: networks, subnets, ports, security groups, routers and floating IPs. Requests change
// records, from which wire.go derives the routing and the rules of scstore's networks. I1 to I3 are the invariants of
// package cloud.
package network
